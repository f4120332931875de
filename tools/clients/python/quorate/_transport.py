"""Sends a request to one node after the other, until it has an outcome."""

import json
import os
import random
import re
import ssl
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from typing import Any, Literal, NamedTuple, Self
from urllib.parse import quote

import httpx

from ._values import encode

# The seconds for which the first attempt waits. They double whenever all nodes were silent.
FIRST_WAIT = 5.0
PAUSE_MAX = 1.0


class QuorateError(Exception):
    """A call has no result."""


class Refused(QuorateError):
    """The API has refused the request, and nothing has changed."""

    def __init__(self, status: int, kind: str | None, detail: str) -> None:
        super().__init__(status, kind, detail)
        self.status, self.detail = status, detail
        self.kind = kind
        """The kind of error, such as `not-found`, or `None` if a proxy has answered."""

    def __str__(self) -> str:
        return f"{self.status}: {self.detail}"


class Unavailable(QuorateError):
    """No node has served the request in time, and nothing has changed."""


class OutcomeUnknown(QuorateError):
    """The write may have happened, or may still happen. Repeat it with the same ids."""


class Route(NamedTuple):
    method: str
    path: str
    writes: bool
    presents: bool
    """Whether the route takes the parameters `amounts` and `times`."""


class Reply(NamedTuple):
    value: Any
    cursor: str | None
    is_repetition: bool
    """Whether an earlier attempt may have been executed."""


def refusal(response: httpx.Response) -> Refused:
    with suppress(ValueError, LookupError, TypeError):
        problem = response.json()
        if kind := re.fullmatch("/problems/(.+)", problem["type"]):
            return Refused(response.status_code, kind[1], problem["detail"])
    return Refused(response.status_code, None, response.text[:200])


def is_of_handshake(error: Exception) -> bool:
    """Returns whether TLS is set up wrongly. In TLS 1.3, a client learns of its refused certificate only when it reads."""
    return isinstance(error, httpx.NetworkError) and bool(
        re.search("CERTIFICATE|UNKNOWN_CA|WRONG_VERSION", str(error))
    )


def may_have_effect(error: Exception) -> bool:
    if is_of_handshake(error):
        return False
    if isinstance(error, Refused):
        # A proxy may give any server error after it has passed the request on.
        return (
            error.kind == "outcome-unknown"
            if error.kind
            else error.status == 408 or error.status // 100 not in (3, 4)
        )
    return not isinstance(error, httpx.ConnectError | httpx.ConnectTimeout | httpx.PoolTimeout)


class Transport:
    def __init__(
        self,
        nodes: str | Sequence[str],
        *,
        token: str | Callable[[], str] | None = None,
        amounts: Literal["decimal"] | None = None,
        times: Literal["iso"] | None = None,
        timeout: float = 60.0,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        """`nodes` are addresses such as `https://db1:8400`. A function as `token` is called for every attempt.

        `amounts` and `times` are the defaults of those parameters, and `timeout` is the seconds for all attempts of a call.
        """
        self._nodes = [
            node.strip().rstrip("/") for node in (nodes.split(",") if isinstance(nodes, str) else nodes)
        ]
        if not self._nodes or not all(re.match("https?://[^/]", node) for node in self._nodes):
            raise ValueError(f"the nodes are {nodes!r}; give addresses such as http://127.0.0.1:8400")
        if not 0 < timeout <= 86_400:
            raise ValueError(f"the timeout is {timeout}; give seconds above 0, and at most a day")
        self._token, self._timeout, self._current = token, timeout, 0
        self._presentation = {"amounts": amounts, "times": times}
        # Loading the system's certificates takes longer than a test, so a client without https does not.
        has_tls = any(node.startswith("https") for node in self._nodes)
        self._tls = tls or (
            ssl.create_default_context() if has_tls else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        )
        self._pools: dict[int, httpx.Client] = {}

    @property
    def _http(self) -> httpx.Client:
        # After a fork, a shared connection could bring another process's reply.
        pid = os.getpid()
        return self._pools.get(pid) or self._pools.setdefault(
            pid, httpx.Client(verify=self._tls, trust_env=False)
        )

    def close(self) -> None:
        self._http.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _headers(self) -> dict[str, str]:
        headers = {"content-type": "application/json"}
        if self._token is not None:
            try:
                token = (self._token if isinstance(self._token, str) else self._token()).strip()
            except Exception as error:
                raise Unavailable(f"the function for the token has failed: {error!r}") from error
            if not re.fullmatch("[!-~]+", token):
                raise ValueError("the token is empty, or has a space or a character that no token has")
            headers["authorization"] = f"Bearer {token}"
        return headers

    def _exchange(self, request: httpx.Request, seconds: float) -> httpx.Response:
        """Limits the time for a whole reply. The timeout of httpx holds only for each read."""
        deadline, content = time.monotonic() + seconds, bytearray()
        with closing(self._http.send(request, stream=True)) as response:
            for chunk in response.iter_raw():
                content += chunk
                if time.monotonic() > deadline:
                    raise httpx.ReadTimeout("its reply is too slow")
        return httpx.Response(response.status_code, headers=response.headers, content=bytes(content))

    def _send(self, route: Route, variable: Any, query: Mapping[str, Any], body: Any = None) -> Reply:
        if variable in ("", ".", ".."):
            raise ValueError(f"{variable!r} is no id; a name begins with @")
        path = route.path.format(quote(str(encode(variable, "the id")), safe=""))
        given = (self._presentation if route.presents else {}, encode(query, "the query"))
        params = {name: value for some in given for name, value in some.items() if value is not None}
        content = (
            None
            if body is None
            else json.dumps(encode(body, "the body"), allow_nan=False, ensure_ascii=False).encode()
        )

        count, long_poll = len(self._nodes), int(params.get("wait_ms", 0)) / 1000
        deadline, wait = time.monotonic() + self._timeout + long_poll, min(FIRST_WAIT, self._timeout / count)
        node, attempts, bad_handshakes, is_unknown, renewed = self._current, 0, 0, False, False
        try:
            while True:
                headers, failure = self._headers(), Exception()
                seconds = max(0.001, min(wait + long_poll, deadline - time.monotonic()))
                try:
                    request = self._http.build_request(
                        route.method,
                        self._nodes[node] + path,
                        params=params,
                        content=content,
                        headers=headers,
                        timeout=seconds,
                    )
                    response = self._exchange(request, seconds)
                    if response.status_code == 200:
                        return Reply(response.json(), response.headers.get("next-cursor"), is_unknown)
                    failure = refusal(response)
                except (httpx.RequestError, ValueError) as error:
                    failure = error
                is_unknown |= route.writes and may_have_effect(failure)
                if isinstance(failure, Refused) and failure.status < 500 and failure.status not in (408, 429):
                    # The application may have replaced its token while the request was waiting.
                    if failure.status != 401 or renewed or self._headers() == headers:
                        raise failure
                    renewed = True
                cause, attempts = f"{self._nodes[node]}: {failure}", attempts + 1
                self._current = node = (node + 1) % count
                if isinstance(failure, httpx.TimeoutException):
                    wait *= 2 ** (1 / count)
                pause = (
                    0
                    if attempts % count
                    else random.uniform(0.5, 1) * min(PAUSE_MAX, 0.05 * attempts / count)
                )
                bad_handshakes += is_of_handshake(failure)
                if time.monotonic() + pause >= deadline or bad_handshakes == attempts == count:
                    raise Unavailable(f"no node has served the request; the last was {cause}") from failure
                time.sleep(pause)
        except Exception as error:
            if is_unknown:
                raise OutcomeUnknown(
                    f"the write may have happened, so repeat it with the same ids ({error})"
                ) from error
            raise
