"""Starts temporary nodes that serve the HTTP API, and sends them requests."""

import os
import re
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import httpx

QUORATE = os.environ["QUORATE"]
TIMEOUT_SECONDS = 60
# The accounts among which `transfers.lua` pays. Account n is in the ledger 1 + n % ledgers.
ACCOUNTS = range(1, 1001)


def quorate(*arguments: str | Path) -> str:
    """Runs a command that must succeed, and returns its output."""
    return subprocess.run([QUORATE, *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout


def free_addresses(count: int) -> list[str]:
    """Returns free ports below the kernel's range for outgoing connections."""
    found: list[str] = []
    for port in range(12_000 + os.getpid() % 100 * 20, 15_000):
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        found.append(f"127.0.0.1:{port}")
        if len(found) == count:
            return found
    raise OSError("too few ports are free")


class Cluster:
    """The nodes of one cluster, which are numbered from 0 here."""

    def __init__(self, folder: Path, nodes: int, groups: int, flags: list[str]) -> None:
        ports = free_addresses(2 * nodes)
        self.folder, self.flags, self.addresses = folder, flags, ports[:nodes]
        self.urls = [f"http://{address}" for address in ports[nodes:]]
        self.contact = ["--cluster=7", f"--addresses={','.join(self.addresses)}"]
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.http = httpx.Client(base_url=self.urls[0], timeout=TIMEOUT_SECONDS, trust_env=False)
        members = ",".join(f"{node + 1}={address}" for node, address in enumerate(self.addresses))
        for node in range(nodes):
            identity = [f"--data-dir={folder}/{node}", f"--node={node + 1}", f"--nodes={members}"]
            quorate("format", "--cluster=7", f"--groups={groups}", *identity)

    def start(self, node: int) -> None:
        """Starts a node, and waits until its API answers."""
        flags = [f"--data-dir={self.folder}/{node}", f"--http={self.urls[node].removeprefix('http://')}"]
        command = [QUORATE, "start", "--admin=none", "--log=error", *flags, *self.flags]
        self.processes[node] = subprocess.Popen(command)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            try:
                self.http.get(f"{self.urls[node]}/openapi.json").raise_for_status()
                return
            except httpx.TransportError:
                if time.monotonic() > deadline or self.processes[node].poll() is not None:
                    raise
                time.sleep(0.02)

    def kill(self, node: int) -> None:
        self.processes[node].kill()
        self.processes.pop(node).wait()

    def leader(self) -> int:
        """Waits until the cluster is healthy, and returns the first node that leads a group."""
        status = quorate("status", *self.contact, "--until=healthy")
        [leader, *_] = re.findall(r"^node (\d+) .* leads [1-9],", status, re.MULTILINE)
        return int(leader) - 1

    def get(self, path: str) -> Any:
        return self.http.get(path).raise_for_status().json()

    def create(self, path: str, events: list[dict[str, Any]]) -> None:
        results = self.http.post(path, json=events).raise_for_status().json()
        assert [result["status"] for result in results] == ["created"] * len(events), results

    def open_accounts(self, ledgers: int) -> None:
        self.create("/v1/accounts", [{"id": id, "ledger": 1 + id % ledgers, "code": 1} for id in ACCOUNTS])

    def transfers(self, groups: int) -> int:
        return sum(int(self.get(f"/v1/groups/{group}/limits")["transfers"]) for group in range(groups))

    def wrk(self, run: int, connections: int, batch: int, ledgers: int, seconds: int) -> tuple[int, str]:
        """Runs wrk, and returns its number of answered requests and its report. Later runs need higher numbers."""
        script = Path(__file__).with_name("transfers.lua")
        flags = ["-t1", f"-c{connections}", f"-d{seconds}s", "--timeout=15s", "--latency", f"-s{script}"]
        command = ["wrk", *flags, f"{self.urls[0]}/v1/transfers", "--", str(run), str(batch), str(ledgers)]
        report = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
        requests = re.search(r"(\d+) requests in", report)
        assert requests and "Non-2xx" not in report and "Socket errors" not in report, report
        return int(requests[1]), report


@contextmanager
def running(
    nodes: int = 1, groups: int = 1, has_store: bool = False, flags: Sequence[str] = ()
) -> Iterator[Cluster]:
    """Runs a cluster in a temporary folder, and removes both afterwards."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-http-")))
        (folder / "store").mkdir()
        cluster = Cluster(folder, nodes, groups, [f"--cold=file://{folder}/store"] if has_store else [])
        cluster.flags += flags

        @stack.callback
        def kill_all() -> None:
            for node in list(cluster.processes):
                cluster.kill(node)

        for node in range(nodes):
            cluster.start(node)
        yield cluster
