"""Tests the client's own HTTP: each form of a response, damaged ones, TLS, and connections that a proxy closes."""

import asyncio
import random
import socket
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from quorate import AsyncClient, Client, Unavailable
from quorate._attempts import Route
from quorate._wire import Response, address_of, parse, request

WRITE = Route("POST", "/v1/accounts", writes=True, presents=False, mark="[]")
BODY = b'[{"status": "created"}]'
PLAIN = b"HTTP/1.1 200 OK\r\nContent-Length: 23\r\n\r\n" + BODY
FORMS = [
    (PLAIN, True),
    (b"HTTP/1.1 103 Early Hints\r\nlink: </a>\r\n\r\n" + PLAIN, True),
    (PLAIN.replace(b"OK", b"OK\r\nConnection: Close"), False),
    (b"HTTP/1.0 200\r\n\r\n" + BODY, False),
    (
        b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\nA;x=y\r\n%b\r\n0d\r\n%b\r\n0\r\nlast: 1\r\n\r\n"
        % (BODY[:10], BODY[10:]),
        True,
    ),
]


def parsed(data: bytes, dice: random.Random) -> Response:
    parser = parse()
    next(parser)
    try:
        while True:
            length = dice.randint(1, 30)
            parser.send(data[:length])
            data = data[length:]
    except StopIteration as end:
        return Response(*end.value)


@pytest.mark.parametrize(("data", "is_reusable"), FORMS)
def test_a_response_is_read_however_it_is_split_and_damage_is_an_error(
    data: bytes, is_reusable: bool
) -> None:
    for dice in map(random.Random, range(500)):
        response = parsed(data, dice)
        assert (response.status, response.content, response.is_reusable) == (200, BODY, is_reusable)
        at = dice.randrange(len(data))
        with suppress(ConnectionError, ValueError):
            parsed(data[:at] + dice.randbytes(dice.randrange(3)) + data[at + 1 :], dice)
        if is_reusable:
            with pytest.raises(ConnectionError):
                parsed(data[:at], dice)


def test_a_request_keeps_the_prefix_and_no_value_ends_its_header() -> None:
    address = address_of("http://[::1]:81/a b")
    assert request("GET", address, "/v1", {}, b"").startswith(b"GET /a%20b/v1 HTTP/1.1\r\nhost: [::1]:81\r\n")
    with pytest.raises(ValueError, match="no header can have"):
        request("GET", address, "/v1", {"last-event-id": "1\r\nx: y"}, b"")


@contextmanager
def server(tls: ssl.SSLContext, closed: threading.Semaphore) -> Iterator[str]:
    """Answers two requests on each connection, and then closes it without a word."""

    def serve(listener: socket.socket) -> None:
        while listener.fileno() >= 0:
            with suppress(OSError), tls.wrap_socket(listener.accept()[0], server_side=True) as connection:
                for _ in range(2):
                    connection.recv(1 << 16)
                    connection.sendall(PLAIN)
                connection.close()
                closed.release()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(0.1)
        threading.Thread(target=serve, args=[listener], daemon=True).start()
        yield f"https://127.0.0.1:{listener.getsockname()[1]}"


def test_tls_is_verified_and_a_connection_is_reused_until_it_is_closed(tmp_path: Path) -> None:
    command = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=a -addext subjectAltName=IP:127.0.0.1 -keyout key -out cert"
    subprocess.run(command.split(), cwd=tmp_path, check=True, capture_output=True)
    own, closed = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER), threading.Semaphore(0)
    own.load_cert_chain(tmp_path / "cert", tmp_path / "key")
    trusting = ssl.create_default_context(cafile=tmp_path / "cert")

    async def write(url: str, tls: ssl.SSLContext | None) -> None:
        async with AsyncClient(url, tls=tls) as client:
            for _ in range(2):
                assert [await client.set_credit_limits([]) for _ in range(2)] == [[{"status": "created"}]] * 2
                assert await asyncio.to_thread(closed.acquire, timeout=60)

    with server(own, closed) as url:
        with pytest.raises(Unavailable, match="CERTIFICATE"):
            Client(url).create_accounts([])
        with pytest.raises(Unavailable, match="CERTIFICATE"):
            asyncio.run(write(url, None))
        asyncio.run(write(url, trusting))
        # With one attempt on a closed connection, the outcome would be unknown.
        with Client(url, tls=trusting) as client:
            for _ in range(2):
                for _ in range(2):
                    assert not client._run(client._nodes.send(WRITE, None, {}, [])).is_repetition
                assert closed.acquire(timeout=60)
