"""Runs the example wallet while its leader is killed, and again on a cluster that is restored from the backup."""

import json
import shutil
import subprocess
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import wallet as example
from cluster import QUORATE, TIMEOUT_SECONDS, Cluster, quorate, running
from wallet import Wallet

CUSTOMERS = [f"Café <{number}>/ü" for number in range(12)]
STATEMENT = [
    ("Top-up", "100.00", "100.00"),
    ("Flour", "12.50", "87.50"),
    ("Flour", "0.10", "87.40"),
    ("Hotel", "50.00", "87.40"),
    ("Card payment", "41.99", "45.41"),
    ("Exchange", "10.00", "35.41"),
    ("Reversal: Flour", "0.10", "35.51"),
    ("Reversal: Flour", "12.50", "48.01"),
    ("Fuel", "8.00", "48.01"),
]
FIRST_MONTH = time.gmtime()[:2]


def outcomes(wallet: Wallet, name: str) -> Iterator[str]:
    wallet.open(name, "A customer")
    yield wallet.pay(f"{name} 0", name, "mill", "1.00", "Too early")
    yield wallet.top_up(f"{name} 1", name, "100")
    yield wallet.pay(f"{name} 2", name, "mill", "12.50", "Flour")
    yield wallet.hold(f"{name} 3", name, "50", "Hotel")
    yield wallet.capture(f"{name} 4", f"{name} 3", "41.99")
    yield wallet.exchange(f"{name} 5", name, "10", "1630")
    yield wallet.reverse(f"{name} 2")
    yield wallet.hold(f"{name} 6", name, "8", "Fuel")


def check_the_books(wallet: Wallet, name: str) -> None:
    months = sorted({FIRST_MONTH, time.gmtime()[:2]})
    lines = [line for year, month in months for line in wallet.statement(name, year, month)]
    assert [(line["description"], line["amount"], line["balance"]) for line in lines] == STATEMENT, lines
    assert (lines[1]["counterparty_name"], lines[3]["state"]) == ("mill:EUR", "posted"), lines
    assert (wallet.available(name), wallet.available(name, "JPY")) == ("40.01", "1630")


def serve(nodes: list[str], name: str, is_busy: threading.Event) -> None:
    wallet = Wallet(nodes)
    for step, outcome in enumerate(outcomes(wallet, name)):
        assert outcome == ("booked" if step else "exceeds_credits"), (name, step, outcome)
        if step == 2:
            is_busy.set()
    check_the_books(wallet, name)


def restore_on_one_node(cluster: Cluster) -> None:
    newest = int(cluster.get("/v1/transfers?reversed=true&limit=1")[0]["timestamp"])
    command, deadline = (
        [QUORATE, "status", "--output=json", *cluster.contact],
        time.monotonic() + TIMEOUT_SECONDS,
    )
    while True:
        status = json.loads(subprocess.run(command, check=False, stdout=subprocess.PIPE).stdout)
        if ((status.get("backup") or {}).get("newest_ns") or 0) >= newest:
            break
        assert time.monotonic() < deadline, status
        time.sleep(0.2)
    for node in list(cluster.processes):
        cluster.kill(node)
        shutil.rmtree(cluster.folder / str(node))
    identity = [f"--data-dir={cluster.folder}/0", "--node=1", f"--nodes=1={cluster.addresses[0]}"]
    store = f"--store=file://{cluster.folder}/store"
    quorate("backup", "restore", store, "--cluster=8", *identity)
    cluster.flags = []
    cluster.start(0)


def check_the_wallet() -> None:
    assert len(Path(example.__file__).read_text().splitlines()) < 100
    with running(nodes=3, groups=3, has_store=True) as cluster:
        leader, wallet, is_busy = cluster.leader(), Wallet(cluster.urls), threading.Event()
        wallet.set_up()
        wallet.open("mill", "A supplier")
        with ThreadPoolExecutor(4) as pool:
            served = pool.map(lambda name: serve(cluster.urls, name, is_busy), CUSTOMERS)
            is_busy.wait(TIMEOUT_SECONDS)
            cluster.kill(leader)
            cluster.start(leader)
            list(served)
        restore_on_one_node(cluster)
        for name in CUSTOMERS:
            check_the_books(Wallet(cluster.urls[:1]), name)
            serve(cluster.urls[:1], name, is_busy)
        print("the wallet is right after a killed leader, after a restore, and when every call is repeated")
