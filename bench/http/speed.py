"""Measures durable transfers over HTTP with wrk, and the load of a CSV file, each on a new node."""

import argparse
import re
import time

from cluster import quorate, running

ROWS = 1_000_000


def measure_requests(connections: int, batch: int, seconds: int) -> None:
    with running() as cluster:
        cluster.open_accounts(ledgers=1)
        requests, report = cluster.wrk(1, connections, batch, ledgers=1, seconds=seconds)
        # wrk does not count the requests that were under way when it stopped.
        stored = cluster.transfers(groups=1)
        assert requests * batch <= stored <= (requests + connections) * batch, (requests, stored)
        [rate], [p50, p99] = (
            re.findall(r"Requests/sec: +(\S+)", report),
            re.findall(r"(?:50|99)% +(\S+)\n", report)[-2:],
        )
        print(
            f"{connections} connections, {batch} in a request: {float(rate) * batch:,.0f} transfers a second,"
            f" p50 {p50}, p99 {p99}; the ledger has them all"
        )


def measure_file() -> None:
    with running() as cluster:
        cluster.open_accounts(ledgers=1)
        rows = (f"{id},{id % 1000 + 1},{(id + 7) % 1000 + 1},{id % 977},1,1\n" for id in range(1, ROWS + 1))
        path = cluster.folder / "transfers.csv"
        path.write_text("id,debit,credit,amount,ledger,code\n" + "".join(rows))
        began = time.monotonic()
        quorate("transfer", "load", path, *cluster.contact)
        seconds = time.monotonic() - began
        assert cluster.transfers(groups=1) == ROWS
        print(f"{ROWS:,} rows of CSV: {seconds:.1f} s; the ledger has them all")


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--seconds", type=int, default=20, help="the duration of each run of wrk")
duration = parser.parse_args().seconds
measure_requests(256, 1, duration)
measure_requests(16, 1000, duration)
measure_file()
