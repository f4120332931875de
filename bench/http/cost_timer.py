"""Measures the processor time of the calls that `costs.toml` describes, on one ledger."""

import itertools
import json
import os
import re
import resource
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from string import Template
from typing import Any
from urllib.parse import quote

from cluster import QUORATE, Cluster
from quorate import Client

Call = dict[str, Any]
# Makes one call, and returns the number of its rows.
Maker = Callable[[], int]
# A command is stopped after this many seconds, and its time is then a lower bound.
COMMAND_SECONDS = 10
TIMED_OUT = 124
# A node counts as quiet if it uses at most this share of a processor beyond its idle use.
QUIET_SHARE = 0.1
QUIET_SECONDS_MAX = 2
ROWS = itertools.count(10**9)


@dataclass
class Sample:
    """The mean processor time of some calls in microseconds, in the node and in the caller."""

    node: float
    own: float
    rows: int
    is_stopped: bool = False


def children_ns() -> int:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return int((usage.ru_utime + usage.ru_stime) * 1e9)


def rows_in(reply: Any) -> int:
    lists = [reply] if isinstance(reply, list) else [one for one in reply.values() if isinstance(one, list)]
    return max([1, *map(len, lists)])


class Timer:
    """Makes calls on one ledger. The numbers of a call's repetitions replace its `$n`."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        # Linux derives the clock of a process's processor time from its id.
        self.clock = ~cluster.processes[0].pid << 3 | 2
        paths = cluster.get("/openapi.json")["paths"].items()
        self.routes = {one["operationId"]: (verb, path) for path, all in paths for verb, one in all.items()}
        self.idle_share = sorted(self.share(0.25) for _ in range(7))[3]

    def share(self, seconds: float) -> float:
        """Returns the share of a processor that the node uses during a pause."""
        before = time.clock_gettime_ns(self.clock)
        time.sleep(seconds)
        return (time.clock_gettime_ns(self.clock) - before) / seconds / 1e9

    def await_quiet(self) -> None:
        """Waits for the end of what earlier calls have left to do, such as a snapshot."""
        deadline = time.monotonic() + QUIET_SECONDS_MAX
        while self.share(0.03) > self.idle_share + QUIET_SHARE and time.monotonic() < deadline:
            pass

    def filled(self, text: str, number: int) -> str:
        store, today = f"file://{self.cluster.folder}/store", datetime.now(UTC).date()
        return Template(text).substitute(n=number, row=next(ROWS), store=store, today=today)

    def arguments(self, call: Call, number: int) -> list[Any]:
        """Returns the variable of a route's path and the body, as far as it has them."""
        values: list[Any] = [self.filled(call["variable"], number)] if "variable" in call else []
        if "element" in call:
            values.append([json.loads(self.filled(call["element"], number)) for _ in range(call["rows"])])
        return values + ([json.loads(self.filled(call["body"], number))] if "body" in call else [])

    def timed(self, makers: list[Maker], own_ns: Callable[[], int]) -> Sample:
        """Times calls. What the node uses while it is idle does not count."""
        began, node, own = time.monotonic(), time.clock_gettime_ns(self.clock), own_ns()
        rows = [make() for make in makers]
        idle = self.idle_share * (time.monotonic() - began) * 1e9
        node_ns = max(0, time.clock_gettime_ns(self.clock) - node - idle)
        return Sample(node_ns / len(rows) / 1e3, (own_ns() - own) / len(rows) / 1e3, rows[-1])

    def sample(self, call: Call, numbers: Sequence[int]) -> Sample:
        return self.route(call, numbers) if "route" in call else self.command(call, numbers)

    def route(self, call: Call, numbers: Sequence[int]) -> Sample:
        verb, path = self.routes[call["route"]]

        def maker(values: list[Any]) -> Maker:
            url = re.sub(r"\{\w+\}", lambda _: quote(values.pop(0)), path)
            request = self.cluster.http.build_request(
                verb, url, params=call.get("query"), json=values[0] if values else None
            )

            def make() -> int:
                response = self.cluster.http.send(request)
                statuses = set(re.findall(r'"status":\s*"(\w+)"', response.text))
                is_right = call.get("refused") or statuses <= {"created", "booked"} or verb == "get"
                assert response.is_success and is_right, response.text[:500]
                return rows_in(response.json())

            return make

        return self.timed([maker(self.arguments(call, number)) for number in numbers], time.process_time_ns)

    def command(self, call: Call, numbers: Sequence[int]) -> Sample:
        environment = os.environ | {"QUORATE_ADDRESSES": self.cluster.addresses[0], "QUORATE_CLUSTER": "7"}
        codes: set[int] = set()

        def maker(number: int) -> Maker:
            words = ["timeout", str(COMMAND_SECONDS), QUORATE, *self.filled(call["command"], number).split()]

            def make() -> int:
                ran = subprocess.run(
                    words, cwd=self.cluster.folder, env=environment, capture_output=True, check=False
                )
                codes.add(ran.returncode)
                assert ran.returncode in (0, TIMED_OUT), (ran.stdout[-500:], ran.stderr)
                return ran.stdout.count(b"\n") if call.get("rows") == "lines" else int(call.get("rows", 1))

            return make

        sample = self.timed([maker(number) for number in numbers], children_ns)
        sample.is_stopped = TIMED_OUT in codes
        return sample

    def python(self, call: Call, numbers: Sequence[int], rows: int) -> float:
        """Times a route's call in the Python client. A list that would go on is left after `rows` rows."""
        with Client(self.cluster.urls[0]) as client:

            def maker(values: list[Any]) -> Maker:
                def make() -> int:
                    reply = getattr(client, call["route"])(*values, **call.get("query", {}))
                    return len(list(itertools.islice(reply, rows))) if isinstance(reply, Iterator) else 1

                return make

            client.get_account(1)
            makers = [maker(self.arguments(call, number)) for number in numbers]
            return self.timed(makers, time.process_time_ns).own

    def typescript(
        self, call: Call, numbers: Sequence[int], rows: int, node: "subprocess.Popen[str]"
    ) -> float:
        """Acts as `python`, in a process that runs `costs.mjs`."""
        calls = [[*self.arguments(call, number), call.get("query", {})] for number in numbers]
        assert node.stdin and node.stdout
        print(json.dumps({"name": call["route"], "calls": calls, "rows": rows}), file=node.stdin, flush=True)
        return float(node.stdout.readline())
