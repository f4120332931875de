"""Times every route, command and client call on a small and on a large ledger, and prints the tables of the manual.

Both ledgers run at once and take turns, because a machine's speed drifts. A call's first repetition may have to fetch
old history or build an index, so it is shown apart from the median of the others.
"""

import argparse
import json
import os
import re
import subprocess
import sys
import time
import tomllib
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from statistics import median

import httpx
from cluster import QUORATE, running
from cost_ledger import DISK_BYTES_PER_TRANSFER, fill, write_files, write_long_file
from cost_tables import Cost, Result, print_all, print_summary, shown, title
from cost_timer import Call, Sample, Timer

CALLS: list[Call] = tomllib.loads(Path(__file__).with_name("costs.toml").read_text())["call"]
# The numbers of a call's repetitions, in the rounds in which the ledgers take turns.
ROUTE_ROUNDS = [range(1, 2), *(range(first, first + 5) for first in range(2, 37, 5))]
COMMAND_ROUNDS = [range(number, number + 1) for number in range(1, 5)]
REPEATS = ROUTE_ROUNDS[-1][-1]
COMPARED_ROUNDS, COMPARED_REPEATS = 15, 10
CLIENTS = Path(os.environ["CLIENTS"])


@contextmanager
def ledger(accounts: int, transfers: int) -> Iterator[Timer]:
    disk = transfers * DISK_BYTES_PER_TRANSFER // 2
    flags = ["--awake-us=0", f"--cold-disk={disk}", "--cold-compression=lz4", "--snapshot-after=64MiB"]
    with running(has_store=True, flags=flags) as cluster:
        print(fill(cluster, accounts, transfers), end="\n\n", flush=True)
        write_files(cluster)
        yield Timer(cluster)


def cost_of(call: Call, samples: list[Sample]) -> Cost:
    totals = [one.node + one.own * ("command" in call) for one in samples]
    own = median(one.own for one in samples)
    return Cost(totals[0], median(totals[1:] or totals), own, samples[-1].rows, samples[-1].is_stopped)


def measure(call: Call, timers: list[Timer], node: "subprocess.Popen[str]") -> Result:
    rounds = ROUTE_ROUNDS if "route" in call else COMMAND_ROUNDS[: 1 if call.get("once") else None]
    for timer in timers:
        timer.await_quiet()
    samples = [[timer.sample(call, numbers) for timer in timers] for numbers in rounds]
    small, large = (cost_of(call, list(own)) for own in zip(*samples, strict=True))
    if "command" in call:
        return Result(call, small, large)

    def numbers(client: int) -> Sequence[int]:
        """A client's reads find what the plain requests have made, and its writes make something new."""
        first = 1 + client * REPEATS * (timers[0].routes[call["route"]][0] != "get")
        return range(first, first + REPEATS)

    python = timers[0].python(call, numbers(1), small.rows)
    return Result(call, small, large, [python, timers[0].typescript(call, numbers(2), small.rows, node)])


def compare(call: Call, timer: Timer) -> list[str]:
    """Returns the row that compares a route's call with its baseline, which is a call with some other fields."""
    both = [call, call | call["baseline"]]
    timer.await_quiet()
    rounds = [
        [timer.route(one, range(COMPARED_REPEATS)).node for one in both] for _ in range(COMPARED_ROUNDS)
    ]
    ratio = median(own / max(baseline, 1) for own, baseline in rounds)
    return [call["baseline"]["summary"], f"{ratio:.1f} times"]


def compare_clients() -> list[list[str]]:
    """Returns the rows that compare a payment by each client with one by its language's standard library."""
    command, rows = [QUORATE, "demo", "--test", "--until-eof", "--output=text"], []
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as demo:
        assert demo.stdout
        environment = os.environ | {"QUORATE_TEST_URL": json.loads(demo.stdout.readline())["url"]}
        for script in [
            [sys.executable, f"{CLIENTS}/python/cost.py"],
            ["node", f"{CLIENTS}/typescript/cost.mjs"],
        ]:
            report = subprocess.check_output(script, env=environment, text=True)
            call, row = re.findall(r"^(\w+), .* with (\S+) .* ratio (\S+)$", report, re.MULTILINE)
            ratios = f"{float(call[2]):.1f} times a call, {float(row[2]):.1f} a row"
            rows.append([f"The {call[0]} client, against `{call[1]}`", ratios])
    return rows


def memory_of_load(rows: int) -> list[str]:
    """Returns the row with the most memory that the load of a long file has used."""
    with running(flags=["--awake-us=0"]) as cluster:
        cluster.open_accounts(1)
        file, peak = write_long_file(cluster, rows), 0
        command = [QUORATE, "transfer", "load", str(file), *cluster.contact, "--ignore=note", "--exact"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as load:
            while load.poll() is None:
                status = Path(f"/proc/{load.pid}/status").read_text()
                peak = max([peak, *map(int, re.findall(r"VmHWM:\s*(\d+) kB", status))])
                time.sleep(0.05)
        assert load.returncode == 0
        return [f"The memory for loading a file of {file.stat().st_size >> 20:,} MiB", f"{peak >> 10} MiB"]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--accounts", type=int, default=1_000_000, help="of the large ledger")
    parser.add_argument("--transfers", type=int, default=10_000_000, help="of the large ledger")
    parser.add_argument("--file-rows", type=int, default=400_000, help="of the long file, 260 bytes each")
    sizes, results, comparisons = parser.parse_args(), [], []
    with ledger(1_000, 10_000) as small, ledger(sizes.accounts, sizes.transfers) as large:
        assert small.routes.keys() == {call["route"] for call in CALLS if "route" in call}
        script = [str(Path(__file__).with_name("costs.mjs")), f"{CLIENTS}/typescript/dist/index.js"]
        command = ["node", *script, small.cluster.urls[0]]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as node:
            for call in CALLS:
                try:
                    result = measure(call, [small, large], node)
                    comparisons += [compare(call, large)] if "baseline" in call else []
                except (AssertionError, httpx.TimeoutException) as error:
                    print(title(call), "has failed:", repr(error), end="\n\n")
                    continue
                results.append(result)
                print(title(call), *result.cells(), sep="; ", file=sys.stderr)
                if "row_summary" in call:
                    comparisons.append([call["row_summary"], shown(result.large.usual / result.large.rows)])
    print_all(results)
    sys.stdout.flush()
    print_summary(results, [*comparisons, *compare_clients(), memory_of_load(sizes.file_rows)])
    sys.exit(len(results) < len(CALLS))


if __name__ == "__main__":
    main()
