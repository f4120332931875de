"""Exports a ledger from its node and from its store, and compares DuckDB's sums with every balance."""

import argparse
import itertools
import time
from pathlib import Path

import duckdb
from cluster import ACCOUNTS, TIMEOUT_SECONDS, Cluster, quorate, running

GROUPS = 2
BALANCES = ["debits_posted", "credits_posted", "debits_pending", "credits_pending"]
# A post releases the whole amount of its pending transfer, which may be more than it posts.
SUMS = """
with rows as (from read_parquet($lake || '/transfers/*/*/*.parquet')),
open as (from rows where type = 'two_phase_pending'
    and id not in (select coalesce(pending_id, id) from rows where type like 'two_phase_%ed')),
posted as (from rows where type in ('single_phase', 'two_phase_posted'))
select 'debits_posted', debit_account_id, sum(amount) from posted group by all
union all select 'credits_posted', credit_account_id, sum(amount) from posted group by all
union all select 'debits_pending', debit_account_id, sum(amount) from open group by all
union all select 'credits_pending', credit_account_id, sum(amount) from open group by all
"""


def reserve(cluster: Cluster) -> None:
    """Makes four pending transfers, of which one is posted, one is voided, one expires and one stays."""
    pending = {"debit_account_id": 2, "credit_account_id": 4, "ledger": 1, "code": 1, "flags": ["pending"]}
    events = [{**pending, "id": id, "amount": 100 * id, "timeout": int(id == 3)} for id in range(1, 5)]
    events.append({"id": 5, "pending_id": 1, "amount": 70, "flags": ["post_pending_transfer"]})
    events.append({"id": 6, "pending_id": 2, "amount": 0, "flags": ["void_pending_transfer"]})
    cluster.create("/v1/transfers", events)
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while cluster.get("/v1/accounts/2")["debits_pending"] != "400":
        assert time.monotonic() < deadline, "the transfer does not expire"
        time.sleep(0.1)


def differences(cluster: Cluster, lake: Path) -> int:
    """Returns the number of balances that differ from DuckDB's sum, or from the exported account."""
    found = duckdb.execute(SUMS, {"lake": str(lake)}).fetchall()
    sums = {(name, int.from_bytes(id)): total for name, id, total in found}
    query = f"select id, {', '.join(BALANCES)} from read_parquet($lake || '/accounts/*/*.parquet')"
    exported = {
        int.from_bytes(id): rest for id, *rest in duckdb.execute(query, {"lake": str(lake)}).fetchall()
    }
    accounts = cluster.get("/v1/accounts?limit=2000")
    assert len(accounts) == len(exported) == len(ACCOUNTS)
    return sum(
        not int(account[name]) == sums.get((name, int(account["id"])), 0) == exported[int(account["id"])][at]
        for account in accounts
        for at, name in enumerate(BALANCES)
    )


def export(cluster: Cluster, name: str, source: list[str]) -> None:
    lake, began = cluster.folder / name, time.monotonic()
    wrote = quorate("export", "--out", lake, *source).split(" to ")[0]
    seconds, size = time.monotonic() - began, sum(path.stat().st_size for path in lake.rglob("*.parquet"))
    # The backup is a few seconds behind the node.
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while wrong := differences(cluster, lake):
        assert name == "store" and time.monotonic() < deadline, f"{wrong} balances differ"
        quorate("export", "--out", lake, *source)
    print(f"from the {name}: {wrote} in {seconds:.1f} s, {size / 1e6:,.0f} MB; every balance equals its sum")


def main(transfers: int) -> None:
    with running(groups=GROUPS, has_store=True) as cluster:
        cluster.open_accounts(ledgers=GROUPS)
        reserve(cluster)
        for run in itertools.takewhile(lambda _: cluster.transfers(GROUPS) < transfers, itertools.count(1)):
            cluster.wrk(run, connections=16, batch=1000, ledgers=GROUPS, seconds=1 + transfers // 20_000_000)
        # This write follows those that were under way when wrk stopped.
        last = {"id": 7, "debit_account_id": 2, "credit_account_id": 4, "amount": 1, "ledger": 1, "code": 1}
        cluster.create("/v1/transfers", [last])
        export(cluster, "node", cluster.contact)
        export(cluster, "store", [f"--store=file://{cluster.folder}/store"])


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--transfers", type=int, default=40_000_000, help="the least number of transfers")
main(parser.parse_args().transfers)
