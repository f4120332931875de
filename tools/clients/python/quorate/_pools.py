"""Keeps connections open, and exchanges a request for its response on one, in a thread or with asyncio.

A connection returns to its pool only after a whole response, so no call can get the reply to another.
"""

import asyncio
import socket
import ssl
import threading
from collections import defaultdict
from contextlib import suppress

from ._attempts import Broken, Exchange, now
from ._wire import Address, Response, parse

# Each call needs a connection, and a node shares 1,024 among all its clients.
CALLS_MAX = 100
# A proxy may close an idle connection just when a write is sent, whose outcome is then unknown.
IDLE_SECONDS_MAX = 5.0
READ_BYTES = 1 << 16

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def is_open(connection: socket.socket) -> bool:
    """Returns whether an idle connection is silent. Otherwise the other end has closed it."""
    connection.settimeout(0)
    try:
        connection.recv(1)
    except OSError as error:
        return isinstance(error, BlockingIOError | ssl.SSLWantReadError)
    return False


def left_until(deadline: float) -> float:
    if (seconds := deadline - now()) <= 0:
        raise TimeoutError
    return seconds


class Pool:
    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls, self._turns = tls, threading.Semaphore(CALLS_MAX)
        self._idle = defaultdict[Address, list[tuple[socket.socket, float]]](list)

    def _connect(self, address: Address, deadline: float) -> socket.socket:
        with suppress(IndexError):
            while True:
                connection, since = self._idle[address].pop()
                if now() - since < IDLE_SECONDS_MAX and is_open(connection):
                    return connection
                connection.close()
        connection = socket.create_connection((address.host, address.port), left_until(deadline))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        if self._tls and address.is_tls:
            return self._tls.wrap_socket(connection, server_hostname=address.host)
        return connection

    def exchange(self, step: Exchange) -> Response:
        deadline, connection, parser = now() + step.seconds, None, parse()
        if not self._turns.acquire(timeout=step.seconds):
            raise Broken(TimeoutError(), is_sent=False)
        try:
            connection = self._connect(step.address, deadline)
            connection.settimeout(max(0.001, deadline - now()))
            # A node may refuse a request and close the connection before it has read the body.
            with suppress(ConnectionError, ssl.SSLError):
                connection.sendall(step.message)
            next(parser)
            while True:
                connection.settimeout(left_until(deadline))
                parser.send(connection.recv(READ_BYTES))
        except StopIteration as end:
            response: Response = end.value
            if connection and response.is_reusable:
                self._idle[step.address].append((connection, now()))
                connection = None
            return response
        except (OSError, ValueError) as error:
            raise Broken(error, is_sent=connection is not None) from error
        finally:
            self._turns.release()
            if connection:
                connection.close()

    def close(self) -> None:
        while self._idle:
            for connection, _ in self._idle.popitem()[1]:
                connection.close()


class AsyncPool:
    def __init__(self, tls: ssl.SSLContext | None) -> None:
        self._tls, self._turns = tls, asyncio.Semaphore(CALLS_MAX)
        self._idle = defaultdict[Address, list[tuple[Streams, float]]](list)

    async def _connect(self, address: Address) -> Streams:
        while idle := self._idle[address]:
            (reader, writer), since = idle.pop()
            if now() - since < IDLE_SECONDS_MAX and not reader.at_eof() and not writer.is_closing():
                return reader, writer
            writer.transport.abort()
        tls = self._tls if address.is_tls else None
        return await asyncio.open_connection(address.host, address.port, ssl=tls)

    async def exchange(self, step: Exchange) -> Response:
        writer, parser = None, parse()
        try:
            async with asyncio.timeout(step.seconds), self._turns:
                reader, writer = await self._connect(step.address)
                writer.write(step.message)
                next(parser)
                while True:
                    chunk = await reader.read(READ_BYTES)
                    try:
                        parser.send(chunk)
                    except StopIteration as end:
                        response: Response = end.value
                        break
                if response.is_reusable:
                    self._idle[step.address].append(((reader, writer), now()))
                    writer = None
                return response
        except (OSError, ValueError) as error:
            raise Broken(error, is_sent=writer is not None) from error
        finally:
            if writer:
                writer.transport.abort()

    def close(self) -> None:
        while self._idle:
            for (_, writer), _ in self._idle.popitem()[1]:
                writer.transport.abort()
