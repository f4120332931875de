"""Runs clusters of any release, and speaks the protocol of docs/internals/formats-net.md with them."""

import json
import os
import socket
import struct
import subprocess
import time
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

CLUSTER = 5
HELLO, REQUEST, INSPECT = 1, 4, 6
OK, NOT_LEADER, BUSY, UNAVAILABLE = 0, 1, 2, 9
TIMEOUT = 60


@dataclass(frozen=True)
class Release:
    commit: str
    level: int
    program: str


def until(what: str, is_so: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not is_so():
        if time.monotonic() > deadline:
            raise TimeoutError(what)
        time.sleep(0.02)


def u128(*numbers: int) -> bytes:
    return b"".join(number.to_bytes(16, "little") for number in numbers)


def padded(part: bytes) -> bytes:
    return part + bytes(-len(part) % 16)


class Connection:
    """A client's connection to a node with one core."""

    def __init__(self, address: tuple[str, int]) -> None:
        self.socket = socket.create_connection(address, TIMEOUT)
        self.reader = self.socket.makefile("rb")
        self.send(HELLO, struct.pack("<HHB19xQ16x", 1, 1, 1, CLUSTER))
        self.receive()

    def send(self, kind: int, head: bytes, bulk: bytes = b"") -> None:
        sizes, checksums = (len(head), len(bulk), len(bulk)), (zlib.crc32(bulk), zlib.crc32(head))
        header = struct.pack("<4sHB9xQ3I16x2I", b"QRM\1", 1, kind, CLUSTER, *sizes, *checksums)
        self.socket.sendall(header + struct.pack("<I", zlib.crc32(header)) + padded(head) + padded(bulk))

    def receive(self) -> tuple[bytes, bytes]:
        head_bytes, bulk_bytes = struct.unpack_from("<II", self.read(64), 24)
        return self.read(head_bytes), self.read(bulk_bytes)

    def read(self, count: int) -> bytes:
        part = self.reader.read(count + -count % 16)
        if len(part) < count:
            raise ConnectionResetError
        return part[:count]

    def submit(self, group: int, operation: int, body: bytes, client: int = 1, number: int = 0) -> None:
        """Sends a request without waiting for its reply."""
        self.send(REQUEST, struct.pack("<QQB15x16sQ8x", 1, group, operation, u128(client), number), body)


class Cluster:
    """Nodes in the subfolders node-1, node-2 and so on. Leaving the context kills them."""

    def __init__(self, folder: Path, release: Release, nodes: int, groups: int, chapter_rows: int) -> None:
        self.folder, self.release, self.groups, self.chapter_rows = folder, release, groups, chapter_rows
        sockets = {node: socket.create_server(("127.0.0.2", 0)) for node in range(1, nodes + 1)}
        self.addresses: dict[int, tuple[str, int]] = {n: one.getsockname() for n, one in sockets.items()}
        for one in sockets.values():
            one.close()
        self.running: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        self.kill(*self.running)
        for log in sorted(self.folder.glob("*.stderr")) if failure else []:
            print(f"{log.name}:\n{log.read_text()[-3000:]}")

    def spawn(self, line: str, **streams: Any) -> subprocess.Popen[bytes]:
        variables = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
        variables |= {"QUORATE_ADMIN": "none", "QUORATE_MINIATURE": str(self.chapter_rows)}
        return subprocess.Popen(
            [self.release.program, *line.split()], cwd=self.folder, env=variables, **streams
        )

    def run(self, line: str) -> str:
        """Runs a command that must succeed, and returns its output."""
        process = self.spawn(line, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        output, errors = process.communicate()
        if process.returncode:
            raise ChildProcessError(f"{line}: {output.decode()}{errors.decode()}")
        return output.decode()

    def command(self, line: str) -> str:
        """Runs a command that is addressed to the running nodes."""
        addresses = ",".join("{}:{}".format(*self.addresses[node]) for node in self.running)
        return self.run(f"{line} --cluster {CLUSTER} --addresses {addresses}")

    def format(self) -> None:
        nodes = ",".join(f"{node}={host}:{port}" for node, (host, port) in self.addresses.items())
        layout = f"--cluster {CLUSTER} --nodes {nodes} --cores 1 --groups {self.groups} --segment 4MiB"
        for node in self.addresses:
            self.run(f"format --data-dir node-{node} --node {node} {layout}")

    def start(self, flags: str, *nodes: int) -> None:
        """Starts the given nodes, or all of them, and waits until they have opened their folders."""
        for node in nodes or self.addresses:
            with (self.folder / f"node-{node}.stderr").open("wb") as log:
                line = f"start --data-dir node-{node} --io threads --reserve-transfers 0 --awake-us 0 {flags}"
                self.running[node] = self.spawn(line, stderr=log)
        until("the nodes answer", lambda: all(len(self.status(node)) == self.groups for node in self.running))

    def kill(self, *nodes: int) -> None:
        for node in nodes:
            self.running[node].kill()
        for node in nodes:
            self.running.pop(node).wait()

    def status(self, node: int) -> list[dict[str, Any]]:
        """Returns the status of each group on a node, or nothing while the node starts."""
        if self.running[node].poll() is not None:
            raise ChildProcessError(f"node {node} has ended")
        try:
            connection = Connection(self.addresses[node])
            connection.send(INSPECT, struct.pack("<Q24x", 1))
            return list(json.loads(connection.receive()[1] or "{}").get("groups", []))
        except ConnectionError:
            return []

    def replicas(self) -> list[dict[str, Any]]:
        return [replica for node in self.running for replica in self.status(node)]

    def leaders(self) -> dict[int, int]:
        """Returns the leading node of each group that has one."""
        return {one["group"]: n for n in self.running for one in self.status(n) if one["role"] == "leader"}

    def request(self, group: int, operation: int, body: bytes, client: int = 1, number: int = 0) -> bytes:
        """Sends a request to the group's leader, and returns the body of its reply."""
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline:
            for node in self.running:
                connection = Connection(self.addresses[node])
                connection.submit(group, operation, body, client, number)
                head, reply = connection.receive()
                if head[16] == OK:
                    return reply
                if head[16] not in (NOT_LEADER, BUSY, UNAVAILABLE):
                    raise ValueError(f"operation {operation} has the status {head[16]}")
            time.sleep(0.02)
        raise TimeoutError(f"operation {operation}")
