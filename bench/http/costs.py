"""Times every route, command and client call on a small and on a large ledger, and prints the tables of the manual."""

import argparse
import itertools
import json
import os
import re
import resource
import subprocess
import sys
import time
import tomllib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from string import Template
from typing import Any
from urllib.parse import quote

import httpx
from cluster import QUORATE, Cluster, running
from cost_ledger import DISK_BYTES_PER_TRANSFER, fill, write_files
from quorate import Client

Call = dict[str, Any]
CALLS: list[Call] = tomllib.loads(Path(__file__).with_name("costs.toml").read_text())["call"]
ROUTE_REPEATS, COMMAND_REPEATS = 30, 3
# A read is not repeated after this many seconds.
PATIENCE = 0.5
# A command is stopped after this many seconds, and its time is then a lower bound.
COMMAND_SECONDS = 15
GROWTH_MAX = 3
TIMED_OUT = 124
ROWS = itertools.count(10**9)


@dataclass
class Cost:
    """The processor time of one call, in microseconds."""

    node: float = 0
    own: float = 0
    rows: int = 1
    python: float = 0
    typescript: float = 0
    is_stopped: bool = False
    has_failed: bool = False


def children_ns() -> int:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return int((usage.ru_utime + usage.ru_stime) * 1e9)


def rows_in(reply: Any) -> int:
    lists = [reply] if isinstance(reply, list) else [one for one in reply.values() if isinstance(one, list)]
    return max([1, *map(len, lists)])


class Timer:
    """Makes calls on one ledger."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        # Linux derives the clock of a process's processor time from its id.
        self.clock = ~cluster.processes[0].pid << 3 | 2
        paths = cluster.get("/openapi.json")["paths"].items()
        self.routes = {one["operationId"]: (verb, path) for path, all in paths for verb, one in all.items()}
        before = time.clock_gettime_ns(self.clock)
        time.sleep(2)
        self.idle_share = (time.clock_gettime_ns(self.clock) - before) / 2e9

    def filled(self, text: str, number: int) -> str:
        store, today = f"file://{self.cluster.folder}/store", datetime.now(UTC).date()
        return Template(text).substitute(n=number, row=next(ROWS), store=store, today=today)

    def arguments(self, call: Call, number: int) -> list[Any]:
        """Returns the variable of a route's path and the body, as far as it has them."""
        values: list[Any] = [self.filled(call["variable"], number)] if "variable" in call else []
        if "element" in call:
            values.append([json.loads(self.filled(call["element"], number)) for _ in range(call["rows"])])
        return values + ([json.loads(self.filled(call["body"], number))] if "body" in call else [])

    def repeat(self, makers: list[Callable[[], int]], may_stop: bool, own_ns: Callable[[], int]) -> Cost:
        """Times calls that return their numbers of rows. What the node uses while it is idle does not count."""
        began, node, own = time.monotonic(), time.clock_gettime_ns(self.clock), own_ns()
        done = rows = 0
        while done < len(makers) and not (done and may_stop and time.monotonic() > began + PATIENCE):
            rows, done = makers[done](), done + 1
        idle = self.idle_share * (time.monotonic() - began) * 1e9
        node_ns = max(0, time.clock_gettime_ns(self.clock) - node - idle)
        return Cost(node_ns / done / 1e3, (own_ns() - own) / done / 1e3, rows)

    def route(self, call: Call) -> Cost:
        verb, path = self.routes[call["route"]]

        def maker(values: list[Any]) -> Callable[[], int]:
            url = re.sub(r"\{\w+\}", lambda _: quote(values.pop(0)), path)
            request = self.cluster.http.build_request(
                verb, url, params=call.get("query"), json=values[0] if values else None
            )

            def make() -> int:
                response = self.cluster.http.send(request)
                statuses = set(re.findall(r'"status":\s*"(\w+)"', response.text))
                is_right = call.get("refused") or statuses <= {"created", "booked"} or verb == "get"
                assert response.is_success and is_right, (call, response.text[:500])
                return rows_in(response.json())

            return make

        makers = [maker(self.arguments(call, 1 + number)) for number in range(ROUTE_REPEATS)]
        return self.repeat(makers, verb == "get", time.process_time_ns)

    def command(self, call: Call) -> Cost:
        environment = os.environ | {"QUORATE_ADDRESSES": self.cluster.addresses[0], "QUORATE_CLUSTER": "7"}
        codes: set[int] = set()

        def maker(number: int) -> Callable[[], int]:
            words = ["timeout", str(COMMAND_SECONDS), QUORATE, *self.filled(call["command"], number).split()]

            def make() -> int:
                ran = subprocess.run(
                    words, cwd=self.cluster.folder, env=environment, capture_output=True, check=False
                )
                codes.add(ran.returncode)
                assert ran.returncode in (0, TIMED_OUT), (call, ran.stdout[-500:], ran.stderr)
                return int(call.get("rows", 1))

            return make

        repeats = 1 if call.get("once") else COMMAND_REPEATS
        cost = self.repeat([maker(1 + number) for number in range(repeats)], "grows" in call, children_ns)
        return replace(cost, is_stopped=TIMED_OUT in codes)

    def clients(self, call: Call, cost: Cost, typescript: "subprocess.Popen[str]") -> None:
        """Times a route's call in each client. A list that would go on is left after as many rows as a reply has."""
        name, query = call["route"], call.get("query", {})
        numbers = range(1, ROUTE_REPEATS + 1)
        # A read finds what the plain requests have made, and a write makes something new.
        offset = 0 if self.routes[name][0] == "get" else ROUTE_REPEATS
        with Client(self.cluster.urls[0]) as client:

            def maker(values: list[Any]) -> Callable[[], int]:
                def make() -> int:
                    reply = getattr(client, name)(*values, **query)
                    return len(list(itertools.islice(reply, cost.rows))) if isinstance(reply, Iterator) else 1

                return make

            client.get_account(1)
            makers = [maker(self.arguments(call, offset + number)) for number in numbers]
            cost.python = self.repeat(makers, offset == 0, time.process_time_ns).own
        calls = [[*self.arguments(call, 2 * offset + number), query] for number in numbers]
        assert typescript.stdin and typescript.stdout
        print(
            json.dumps({"name": name, "calls": calls, "rows": cost.rows}), file=typescript.stdin, flush=True
        )
        cost.typescript = float(typescript.stdout.readline())


def measure(accounts: int, transfers: int, with_clients: bool) -> list[Cost]:
    disk = transfers * DISK_BYTES_PER_TRANSFER // 2
    flags = ["--awake-us=0", f"--cold-disk={disk}", "--cold-compression=lz4", "--snapshot-after=64MiB"]
    with running(has_store=True, flags=flags) as cluster:
        print(fill(cluster, accounts, transfers), end="\n\n", flush=True)
        write_files(cluster)
        timer, costs = Timer(cluster), []
        assert timer.routes.keys() == {call["route"] for call in CALLS if "route" in call}
        script = [
            "node",
            str(Path(__file__).with_name("costs.mjs")),
            os.environ["TYPESCRIPT_CLIENT"],
            cluster.urls[0],
        ]
        with subprocess.Popen(script, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as typescript:
            for call in CALLS:
                try:
                    costs.append(timer.route(call) if "route" in call else timer.command(call))
                except (AssertionError, httpx.TimeoutException) as error:
                    print(title(call), "failed:", repr(error), file=sys.stderr)
                    costs.append(Cost(has_failed=True))
                    continue
                if with_clients and "route" in call:
                    timer.clients(call, costs[-1], typescript)
                print(title(call), costs[-1], file=sys.stderr)
        return costs


def title(call: Call) -> str:
    if "command" in call:
        return "`" + re.split(r" (?=[^a-z-]|--(?!all)|\S*[.:$])", call["command"])[0] + "`"
    query = [name for name in call.get("query", {}) if name != "limit"]
    return ", ".join([f"`{call['route']}`", *query, *filter(None, [call.get("label")])])


def shown(micros: float) -> str:
    """Returns a time with two significant digits."""
    size, unit = next(one for one in [(1e6, "s"), (1e3, "ms"), (0, "µs")] if micros >= one[0])
    return f"{float(f'{micros / (size or 1):.2g}'):g} {unit}"


def print_table(kind: str, heads: list[str], small: list[Cost], large: list[Cost]) -> None:
    heads = [kind, "rows", "small", "large", "ratio", "a row", *heads]
    print("|", " | ".join(heads), "|\n|---|" + "---:|" * (len(heads) - 1))
    for call, one, other in zip(CALLS, small, large, strict=True):
        if kind in call:
            # A command's time includes its own.
            times = [cost.node + cost.own * (kind == "command") for cost in (one, other)]
            ratio = times[1] / max(times[0], 1)
            mark = "**" * (ratio > GROWTH_MAX and not call.get("grows"))
            own = [other.own] if kind == "command" else [one.python, one.typescript]
            growth = "**failed**" if one.has_failed or other.has_failed else f"{mark}{ratio:.1f}{mark}"
            over = "over " * other.is_stopped
            cells = [title(call), f"{other.rows:,}", shown(times[0]), over + shown(times[1]), over + growth]
            print("|", " | ".join([*cells, shown(times[1] / other.rows), *map(shown, own)]), "|")
    print()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--accounts", type=int, default=1_000_000, help="of the large ledger")
    parser.add_argument("--transfers", type=int, default=10_000_000, help="of the large ledger")
    sizes = parser.parse_args()
    small, large = measure(1_000, 10_000, True), measure(sizes.accounts, sizes.transfers, False)
    print_table("route", ["Python", "TypeScript"], small, large)
    print_table("command", ["in the command"], small, large)
    sys.exit(any(cost.has_failed for cost in small + large))


if __name__ == "__main__":
    main()
