"""Fills the ledger that `costs.toml` describes, and writes the files that its commands read."""

import re
import subprocess
import time
from datetime import date, timedelta
from pathlib import Path
from typing import Any

from cluster import QUORATE, Cluster, quorate

# About as much as the files of old transfers take for one of the benchmark's transfers.
DISK_BYTES_PER_TRANSFER = 52
EVICTION_SECONDS = 60
BATCH = 8_000
RULES = """cluster = 7
version = 1
from = 2026-01-01T00:00:00Z

[approvers]
first = "{}"
second = "{}"
third = "{}"

[[rule]]
name = "daily"
when = {{}}
total = {{ most = 1_000_000_000, per = "account", every = "day", begins = "00:00Z" }}

[[rule]]
name = "daily by owner"
when = {{ ledgers = [1] }}
total = {{ most = 1_000_000_000, per = "owner", every = "day", begins = "00:00Z" }}

[[rule]]
name = "frozen accounts"
when = {{ debit_marks = ["frozen"] }}
refuse = true

[[rule]]
name = "large payments"
when = {{ amount_above = 1_000_000_000 }}
report = true
"""


def payment(id: int, debit: int, **more: Any) -> dict[str, Any]:
    return {
        "id": id,
        "debit_account_id": debit,
        "credit_account_id": 5,
        "amount": 5,
        "ledger": 1,
        "code": 1,
    } | more


def open_accounts(cluster: Cluster) -> None:
    own: dict[int, dict[str, Any]] = {
        1: {"flags": ["history"], "user_data_64": 77},
        4: {"user_data_128": 44},
        6: {"flags": ["debits_must_not_exceed_credits"]},
    }
    cluster.create(
        "/v1/accounts", [{"id": id, "ledger": 1, "code": 1} | own.get(id, {}) for id in range(1, 10)]
    )
    cluster.http.put(
        "/v1/ledgers/1", json={"name": "Euros", "currency": "EUR", "scale": 2}
    ).raise_for_status()


def import_of_a_year(count: int) -> list[dict[str, Any]]:
    days = (date(2025, 1, 1) + timedelta(days=nth * 365 // count) for nth in range(count))
    return [payment(10**8 + nth, 8, credit_account_id=9, value_date=str(day)) for nth, day in enumerate(days)]


def fill(cluster: Cluster, accounts: int, transfers: int) -> str:
    """Fills the ledger, and returns a sentence about its size. `quorate bench` makes the bulk, because it is fastest."""
    batch = max(1, min(BATCH, transfers // 1_000))
    flags = [f"--accounts={accounts}", f"--batch={batch}", "--clients=2", "--first-ledger=1", "--duration=1h"]
    command = [QUORATE, "bench", *cluster.contact, "--write-for-ever", *flags]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as filler:
        try:
            paid = 0
            while paid < 100:
                assert filler.poll() is None, "the load has ended"
                due = min(100, 100 * cluster.transfers(1) // transfers)
                # The load refuses to begin in a ledger that has other accounts.
                if paid == 0 < due:
                    open_accounts(cluster)
                if paid < due:
                    cluster.create("/v1/transfers", [payment(1 + id, 1) for id in range(paid, due)])
                paid = max(paid, due)
                time.sleep(0.02)
        finally:
            filler.kill()
    holds = [payment(10**6 + id, 3 if id >= 5 else 1, flags=["pending"]) for id in range(transfers // 100)]
    described = [payment(1001 + id, 2, description=f"Invoice {id} of this month") for id in range(1000)]
    for first in range(0, len(holds), BATCH):
        cluster.create("/v1/transfers", holds[first : first + BATCH])
    backdated = import_of_a_year(max(2_000, transfers // 100))
    for first in range(0, len(backdated), BATCH // 4):
        cluster.create("/v1/transfers", backdated[first : first + BATCH // 4])
    cluster.create("/v1/transfers", described)
    places = settled(cluster)
    return f"{accounts:,} accounts and {cluster.transfers(1):,} transfers (rows: {places})"


def settled(cluster: Cluster) -> str:
    """Waits until the rows have stayed in their places for some seconds, and returns those places."""
    deadline = time.monotonic() + EVICTION_SECONDS
    seen: list[str] = []
    while time.monotonic() < deadline and (len(seen) < 5 or len(set(seen[-5:])) > 1):
        status = subprocess.run(
            [QUORATE, "status", *cluster.contact], stdout=subprocess.PIPE, text=True, check=False
        )
        seen.append("".join(re.findall(r"rows: (.* only elsewhere)", status.stdout)))
        time.sleep(1)
    return seen[-1]


def write_files(cluster: Cluster) -> None:
    keys = [
        quorate("rules", "key", cluster.folder / f"{name}.key").strip()
        for name in ("first", "second", "third")
    ]
    ids = range(2 * 10**9, 2 * 10**9 + 10_000)
    files = {
        "rules.toml": [RULES.format(*keys)],
        "accounts.csv": ["id,ledger,code", *(f"{id},1,1" for id in ids)],
        "transfers.csv": [
            "id,debit_account_id,credit_account_id,amount,ledger,code",
            *(f"{id},4,5,5,1,1" for id in ids),
        ],
        "counts.csv": ["id,account_id,ledger,amount", f"{ids.stop},4,1,5"],
    }
    for name, lines in files.items():
        (cluster.folder / name).write_text("\n".join(lines) + "\n")


def write_long_file(cluster: Cluster, rows: int) -> Path:
    """Writes transfers among the accounts of `Cluster.open_accounts`, with long numbers and a column to be ignored."""
    path = cluster.folder / "long.csv"
    with path.open("w") as file:
        file.write("id,debit_account_id,credit_account_id,amount,ledger,code,user_data_128,note\n")
        for nth in range(rows):
            file.write(f"1{nth:029},{1 + nth % 500},{501 + nth % 499},5,1,1,2{nth:037},{'x' * 175}\n")
    return path
