"""Runs nginx with the manual's configuration in front of three nodes, and checks what its clients see."""

import re
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import httpx
from cluster import TIMEOUT_SECONDS, Cluster, free_addresses, quorate, running

MANUAL = Path(__file__).parents[2] / "docs" / "reference" / "http.md"
EVENTS = {"accept": "text/event-stream"}
PAYERS = 4


@contextmanager
def nginx(cluster: Cluster) -> Iterator[httpx.Client]:
    """Runs the manual's configuration with the cluster's addresses, and returns a client of it."""
    [configuration] = re.findall(r"```nginx\n(.*?)```", MANUAL.read_text(), re.DOTALL)
    [own], folder = free_addresses(1), cluster.folder
    addresses = {
        f"127.0.0.1:840{node + 1}": url.removeprefix("http://") for node, url in enumerate(cluster.urls)
    }
    for written, used in {**addresses, "127.0.0.1:8080": own}.items():
        assert written in configuration, written
        configuration = configuration.replace(written, used)
    kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
    folders = "".join(f"{kind}_temp_path {folder}/{kind};" for kind in kinds)
    (folder / "nginx.conf").write_text(
        f"daemon off; master_process off; pid {folder}/pid; events {{}}\n"
        f"http {{ access_log off; {folders}\n{configuration} }}"
    )
    process = subprocess.Popen(["nginx", "-c", folder / "nginx.conf", "-e", folder / "nginx.log"])
    try:
        transport = httpx.HTTPTransport(retries=8)
        yield httpx.Client(base_url=f"http://{own}", timeout=TIMEOUT_SECONDS, transport=transport)
    finally:
        process.kill()
        process.wait()


def payments(ids: range) -> list[dict[str, int]]:
    terms = {"debit_account_id": 1, "credit_account_id": 2, "amount": 1, "ledger": 1, "code": 1}
    return [{"id": id, **terms} for id in ids]


def check_the_stream(http: httpx.Client) -> None:
    """Each payment is made only after the event of the one before, so a buffered event stops the check."""
    with http.stream("GET", "/v1/changes", headers=EVENTS, timeout=10) as stream:
        lines = stream.raise_for_status().iter_lines()
        for id in range(1, 31):
            http.post("/v1/transfers", json=payments(range(id, id + 1))).raise_for_status()
            assert any(f'"transfer":{{"id":"{id}"' in line for line in lines)


def check_a_restart_of_every_node(cluster: Cluster, http: httpx.Client) -> int:
    """Returns the number of payments, of which none may fail."""
    is_done = threading.Event()

    def pay(payer: int) -> int:
        first = id = (payer + 1) * 10**9
        while not is_done.is_set():
            answer = http.post("/v1/transfers", json=payments(range(id, id + 1)))
            assert answer.status_code == 200 and answer.json()[0]["status"] == "created", answer.text
            id += 1
        return id - first

    with ThreadPoolExecutor(PAYERS) as pool:
        counts = pool.map(pay, range(PAYERS))
        try:
            for node in range(len(cluster.urls)):
                cluster.processes[node].terminate()
                assert cluster.processes[node].wait() == 0
                cluster.start(node)
                cluster.leader()
        finally:
            is_done.set()
        return sum(counts)


def check_the_proxy() -> None:
    with running(nodes=3) as cluster, nginx(cluster) as http:
        assert http.get("/v1/accounts").status_code == 403, "nodes without tokens serve nobody behind it"
    with tempfile.TemporaryDirectory(prefix="quorate-tokens-") as folder:
        tokens = Path(folder, "tokens.toml")
        check_with_tokens(tokens, quorate("cert", "token", "add", "client", "shop", "--file", tokens).strip())


def check_with_tokens(file: Path, token: str) -> None:
    with running(nodes=3, flags=[f"--http-tokens={file}"]) as cluster, nginx(cluster) as http:
        assert http.get("/v1/accounts").status_code == 401
        http.headers["authorization"] = cluster.http.headers["authorization"] = f"Bearer {token}"
        cluster.open_accounts(ledgers=1)
        check_the_stream(http)
        padded = [{**one, "user_data_128": str(2**127)} for one in payments(range(100, 8289))]
        assert len(http.post("/v1/transfers", json=padded).raise_for_status().json()) == len(padded)
        count = check_a_restart_of_every_node(cluster, http)
        for node in list(cluster.processes):
            cluster.kill(node)
        assert http.get("/v1/changes", headers=EVENTS).raise_for_status().text.startswith("retry: ")
        assert http.get("/v1/changes").status_code == 502
        print(f"behind nginx, each event arrives at once, and none of {count} payments noticed a restart")
