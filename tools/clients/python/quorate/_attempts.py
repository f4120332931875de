"""Decides to which node a request goes next, and when it has an outcome.

This module does no I/O. A call is a generator of steps, which the blocking or the asynchronous transport performs.
Only Quorate's own answers are final, because a proxy without a node behind it may answer with any status.
"""

import json
import random
import re
import time
from collections.abc import Generator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple, TypeVar
from urllib.parse import quote, urlencode

from ._errors import OutcomeUnknown, Refused, Unavailable
from ._values import encode
from ._wire import Address, Response, address_of, request

# The seconds for which the first attempt waits. They double whenever all nodes were silent.
FIRST_WAIT = 5.0
PAUSE_MAX = 1.0
# A longer cursor of changes, as with thousands of groups, travels in a header, because a URL is limited.
CURSOR_IN_URL_MAX = 8_000
JSON = json.JSONEncoder(allow_nan=False, check_circular=False, ensure_ascii=False, separators=(",", ":"))

# An application's tests may stop `time.monotonic`, and a call must still time out.
now = (
    partial(time.clock_gettime, time.CLOCK_MONOTONIC)
    if hasattr(time, "clock_gettime")
    else partial(time.monotonic)
)


class Route(NamedTuple):
    method: str
    path: str
    writes: bool
    presents: bool
    """Whether the route takes the parameters `amounts` and `times`."""
    mark: str
    """A member that every reply has, or `[]` for a list, or nothing. It tells a reply from a proxy's own."""


class Reply(NamedTuple):
    value: Any
    cursor: str | None
    is_repetition: bool
    """Whether an earlier attempt may have been executed."""


class Exchange(NamedTuple):
    """The step that sends a request, and whose result is the whole response."""

    address: Address
    message: bytes
    seconds: float


class Token(NamedTuple):
    """The step whose result is the present token, or `None` if the client has none."""

    seconds: float


class Pause(NamedTuple):
    seconds: float


T = TypeVar("T")
Step = Exchange | Token | Pause
Steps = Generator[Step, Any, T]


class Broken(Exception):
    """An exchange has ended without a response."""

    def __init__(self, cause: Exception, is_sent: bool) -> None:
        self.is_sent, self.is_late = is_sent, isinstance(cause, TimeoutError)
        super().__init__("it is silent" if self.is_late else str(cause))


def refusal(response: Response) -> Refused:
    with suppress(ValueError, LookupError, TypeError):
        problem = json.loads(response.content)
        if kind := re.fullmatch("/problems/(.+)", problem["type"]):
            return Refused(response.status, kind[1], problem["detail"])
    return Refused(response.status, None, response.content[:200].decode(errors="replace"))


def is_of_handshake(error: Exception) -> bool:
    """Returns whether TLS is set up wrongly. In TLS 1.3, a client learns of its refused certificate only when it reads."""
    return isinstance(error, Broken) and bool(re.search("CERTIFICATE|UNKNOWN_CA|WRONG_VERSION", str(error)))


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
    return not isinstance(error, Broken) or error.is_sent


def is_of_setup(error: Exception) -> bool:
    """Returns whether waiting is unlikely to help, as when a proxy redirects, or wants a login or a smaller body."""
    if isinstance(error, Refused):
        return not error.kind and (error.status // 100 == 3 or error.status in (400, 401, 403, 407, 413))
    return is_of_handshake(error)


def is_final(error: Exception) -> bool:
    return (
        isinstance(error, Refused)
        and bool(error.kind)
        and error.status < 500
        and error.status not in (408, 429)
    )


def value_of(route: Route, response: Response) -> Any:
    if response.status != 200:
        raise refusal(response)
    value = json.loads(response.content)
    is_own = (
        isinstance(value, list)
        if route.mark == "[]"
        else isinstance(value, dict) and (not route.mark or route.mark in value)
    )
    if not is_own:
        raise refusal(response)
    return value


def headers(deadline: float) -> Steps[dict[str, str]]:
    try:
        token = yield Token(max(0.001, deadline - now()))
    except Exception as error:
        raise Unavailable(f"the function for the token has failed: {error!r}") from error
    if token is None:
        return {"content-type": "application/json"}
    if not re.fullmatch("[!-~]+", token):
        raise ValueError("the token is empty, or has a space or a character that no token has")
    return {"content-type": "application/json", "authorization": f"Bearer {token}"}


class Nodes:
    """The addresses of a cluster, and the one that the next call tries first."""

    def __init__(self, nodes: str | Sequence[str], timeout: float, presentation: Mapping[str, Any]) -> None:
        self.urls = [
            node.strip().rstrip("/") for node in (nodes.split(",") if isinstance(nodes, str) else nodes)
        ]
        self.addresses = [address_of(url) for url in self.urls]
        if not self.urls:
            raise ValueError(f"the nodes are {nodes!r}; give addresses such as http://127.0.0.1:8400")
        if not 0 < timeout <= 86_400:
            raise ValueError(f"the timeout is {timeout}; give seconds above 0, and at most a day")
        self._timeout, self._presentation, self._current = timeout, presentation, 0

    def send(self, route: Route, variable: Any, query: Mapping[str, Any], body: Any = None) -> Steps[Reply]:
        if variable in ("", ".", ".."):
            raise ValueError(f"{variable!r} is no id; a name begins with @")
        path = route.path.format(quote(str(encode(variable, "the id")), safe=""))
        given = (self._presentation if route.presents else {}, encode(query, "the query"))
        params = {name: value for some in given for name, value in some.items() if value is not None}
        content = b"" if body is None else JSON.encode(encode(body, "the body")).encode()
        return self._repeat(route, path, params, content)

    def _repeat(self, route: Route, path: str, params: dict[str, Any], content: bytes) -> Steps[Reply]:
        count, long_poll = len(self.urls), int(params.get("wait_ms", 0)) / 1000
        deadline, wait = now() + self._timeout + long_poll, min(FIRST_WAIT, self._timeout / count)
        node, attempts, setup_faults, is_unknown, renewed = self._current, 0, 0, False, False
        is_long = len(str(params.get("after", ""))) > CURSOR_IN_URL_MAX
        cursor = {"last-event-id": params.pop("after")} if is_long else {}
        words = {
            name: str(value).lower() if isinstance(value, bool) else value for name, value in params.items()
        }
        target = f"{path}?{urlencode(words)}" if words else path
        try:
            while True:
                sent, failure = (yield from headers(deadline)), Exception()
                message = request(route.method, self.addresses[node], target, sent | cursor, content)
                seconds = max(0.001, min(wait + long_poll, deadline - now()))
                try:
                    response = yield Exchange(self.addresses[node], message, seconds)
                    return Reply(value_of(route, response), response.headers.get("next-cursor"), is_unknown)
                except (Refused, Broken, ValueError) as error:
                    failure = error
                is_unknown |= route.writes and may_have_effect(failure)
                if isinstance(failure, Refused) and is_final(failure):
                    # The application may have replaced its token while the request was waiting.
                    if failure.status != 401 or renewed or (yield from headers(deadline)) == sent:
                        raise failure
                    renewed = True
                cause, attempts = f"{self.urls[node]}: {failure}", attempts + 1
                self._current = node = (node + 1) % count
                if isinstance(failure, Broken) and failure.is_late:
                    wait *= 2 ** (1 / count)
                pause = (
                    0
                    if attempts % count
                    else random.uniform(0.5, 1) * min(PAUSE_MAX, 0.05 * attempts / count)
                )
                setup_faults += is_of_setup(failure)
                if now() + pause >= deadline or setup_faults == attempts == 2 * count:
                    raise Unavailable(f"no node has served the request; the last was {cause}") from failure
                yield Pause(pause)
        except Exception as error:
            if is_unknown:
                raise OutcomeUnknown(
                    f"the write may have happened, so repeat it with the same ids ({error})"
                ) from error
            raise
