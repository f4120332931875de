"""Writes requests and parses responses of HTTP/1.1 (RFC 9112), without any I/O.

The standard library has no such code that asyncio can use, and the usual packages triple the cost of a call.
"""

import re
from collections.abc import Generator, Mapping
from typing import NamedTuple
from urllib.parse import quote, urlsplit

HEAD_BYTES_MAX = 1 << 20
BODY_BYTES_MAX = 1 << 30
STATUS_LINE = re.compile(r"HTTP/1\.([01]) ([1-9]\d\d)(?: |$)")
HEADER_VALUE = re.compile("[ -~]*")


class Address(NamedTuple):
    host: str
    port: int
    is_tls: bool
    authority: str
    """The value of the header `Host`."""
    prefix: str
    """The path under which a proxy serves the API."""


class Response(NamedTuple):
    status: int
    headers: dict[str, str]
    content: bytes | bytearray
    is_reusable: bool
    """Whether the connection can carry another request."""


def address_of(url: str) -> Address:
    parts = urlsplit(url)
    if "@" in parts.netloc:
        raise ValueError("an address has a user; give a token instead")
    if parts.scheme not in ("http", "https") or not parts.hostname or parts.query:
        raise ValueError(f"{url!r} is no address; give one such as http://127.0.0.1:8400")
    host, is_tls = parts.hostname.encode("idna").decode(), parts.scheme == "https"
    authority = (f"[{host}]" if ":" in host else host) + (f":{parts.port}" if parts.port else "")
    return Address(host, parts.port or (443 if is_tls else 80), is_tls, authority, quote(parts.path, "/%"))


def request(method: str, address: Address, target: str, headers: Mapping[str, str], content: bytes) -> bytes:
    head = f"{method} {address.prefix}{target} HTTP/1.1\r\nhost: {address.authority}\r\nuser-agent: quorate-python\r\n"
    for name, value in headers.items():
        if not HEADER_VALUE.fullmatch(value):
            raise ValueError(f"the value for the header {name} has a character that no header can have")
        head += f"{name}: {value}\r\n"
    if method != "GET":
        head += f"content-length: {len(content)}\r\n"
    return f"{head}\r\n".encode() + content


def more(buffer: bytearray, limit: int) -> Generator[None, bytes, None]:
    if len(buffer) > limit:
        raise ConnectionError("its reply is too long")
    if not (chunk := (yield)):
        raise ConnectionError("it has closed the connection")
    buffer += chunk


def until(buffer: bytearray, end: bytes) -> Generator[None, bytes, str]:
    """Takes the text before `end` out of the buffer, together with `end`."""
    while (length := buffer.find(end)) < 0:
        yield from more(buffer, HEAD_BYTES_MAX)
    text = buffer[:length].decode("latin-1")
    del buffer[: length + len(end)]
    return text


def count(digits: str, base: int) -> int:
    if not (digits.isascii() and digits.isalnum()) or int(digits, base) > BODY_BYTES_MAX:
        raise ValueError("its reply has no valid length")
    return int(digits, base)


def chunks(buffer: bytearray) -> Generator[None, bytes, bytearray]:
    content = bytearray()
    while length := count((yield from until(buffer, b"\r\n")).partition(";")[0].strip(), 16):
        while len(buffer) < length + 2:
            yield from more(buffer, BODY_BYTES_MAX - len(content))
        content += buffer[:length]
        del buffer[: length + 2]
    # Trailers end with an empty line.
    while (yield from until(buffer, b"\r\n")):
        pass
    return content


def parse() -> Generator[None, bytes, Response]:
    """Is sent the bytes of a connection, and empty bytes at its end, until it returns the response."""
    buffer, status = bytearray(), 0
    while status < 200:
        first, *lines = (yield from until(buffer, b"\r\n\r\n")).split("\r\n")
        if not (found := STATUS_LINE.match(first)):
            raise ValueError("its reply is not HTTP")
        status = int(found[2])
    headers = {}
    for line in lines:
        name, _, value = line.partition(":")
        headers[name.lower()] = value.strip()
    if status in (204, 304):
        content = bytearray()
    elif "transfer-encoding" in headers:
        content = yield from chunks(buffer)
    elif "content-length" in headers:
        length = count(headers["content-length"], 10)
        while len(buffer) < length:
            yield from more(buffer, length)
        content, buffer = buffer, buffer[length:]
        del content[length:]
    else:
        while len(buffer) <= BODY_BYTES_MAX and (chunk := (yield)):
            buffer += chunk
        return Response(status, headers, buffer, False)
    is_closed = found is None or found[1] == "0" or "close" in headers.get("connection", "").lower()
    return Response(status, headers, content, not is_closed and not buffer)
