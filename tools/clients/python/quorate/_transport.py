"""Performs the steps of a call, either in the caller's thread or with asyncio."""

import asyncio
import inspect
import os
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Any, Generic, Literal, Self, TypeVar

from ._attempts import Exchange, Nodes, Pause, Route, Step, Steps, T, Token
from ._calls import call, page
from ._pools import AsyncPool, Pool

SomePool = TypeVar("SomePool", Pool, AsyncPool)
TokenValue = TypeVar("TokenValue")


class Settings(Generic[SomePool, TokenValue]):
    """The options and the connections of a client."""

    def __init__(
        self,
        nodes: str | Sequence[str],
        *,
        token: str | Callable[[], TokenValue] | None = None,
        amounts: Literal["decimal"] | None = None,
        times: Literal["iso"] | None = None,
        timeout: float = 60.0,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        """`nodes` are addresses such as `https://db1:8400`. A function as `token` is called for every attempt.

        `amounts` and `times` are the defaults of those parameters, and `timeout` is the seconds for all attempts of a call.
        """
        self._nodes = Nodes(nodes, timeout, {"amounts": amounts, "times": times})
        self._token: str | Callable[[], TokenValue] | None = token
        # Loading the system's certificates takes longer than a test, so a client without https does not.
        has_tls = any(address.is_tls for address in self._nodes.addresses)
        self._tls = tls or (ssl.create_default_context() if has_tls else None)
        self._owned: tuple[object, SomePool] | None = None

    def _pool_of(self, owner: object, kind: type[SomePool]) -> SomePool:
        """Returns the connections of a process or an event loop. After a fork, a shared one could bring another's reply."""
        if not self._owned or self._owned[0] != owner:
            self._owned = owner, kind(self._tls)
        return self._owned[1]


class Transport(Settings[Pool, str]):
    @property
    def _pool(self) -> Pool:
        return self._pool_of(os.getpid(), Pool)

    def close(self) -> None:
        self._pool.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _perform(self, step: Step) -> object:
        match step:
            case Exchange():
                return self._pool.exchange(step)
            case Token():
                if self._token is None:
                    return None
                return (self._token if isinstance(self._token, str) else self._token()).strip()
            case Pause(seconds):
                time.sleep(seconds)
                return None

    def _run(self, steps: Steps[T]) -> T:
        result: object = None
        while True:
            try:
                step = steps.throw(result) if isinstance(result, Exception) else steps.send(result)
            except StopIteration as end:
                return end.value  # type: ignore[no-any-return]
            try:
                result = self._perform(step)
            except Exception as error:  # noqa: BLE001, because the steps decide what an error means.
                result = error

    def _call(self, route: Route, variable: Any, query: Mapping[str, Any], body: Any = None) -> object:
        return self._run(call(self._nodes, route, variable, query, body))

    def _rows(self, route: Route, variable: Any, query: Mapping[str, Any]) -> Iterator[Any]:
        for rows in self._pages(route, variable, query):
            yield from rows

    def _pages(self, route: Route, variable: Any, query: Mapping[str, Any] | None) -> Iterator[Any]:
        while query is not None:
            value, query = self._run(page(self._nodes, route, variable, query))
            yield value


class AsyncTransport(Settings[AsyncPool, str | Awaitable[str]]):
    @property
    def _pool(self) -> AsyncPool:
        return self._pool_of(asyncio.get_running_loop(), AsyncPool)

    async def aclose(self) -> None:
        self._pool.close()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def _perform(self, step: Step) -> object:
        match step:
            case Exchange():
                return await self._pool.exchange(step)
            case Token(seconds):
                if self._token is None:
                    return None
                token = self._token if isinstance(self._token, str) else self._token()
                return (
                    await asyncio.wait_for(token, seconds) if inspect.isawaitable(token) else token
                ).strip()
            case Pause(seconds):
                await asyncio.sleep(seconds)
                return None

    async def _run(self, steps: Steps[T]) -> T:
        result: object = None
        while True:
            try:
                step = steps.throw(result) if isinstance(result, Exception) else steps.send(result)
            except StopIteration as end:
                return end.value  # type: ignore[no-any-return]
            try:
                result = await self._perform(step)
            except Exception as error:  # noqa: BLE001, because the steps decide what an error means.
                result = error

    async def _call(self, route: Route, variable: Any, query: Mapping[str, Any], body: Any = None) -> object:
        return await self._run(call(self._nodes, route, variable, query, body))

    async def _rows(self, route: Route, variable: Any, query: Mapping[str, Any]) -> AsyncIterator[Any]:
        async for rows in self._pages(route, variable, query):
            for row in rows:
                yield row

    async def _pages(
        self, route: Route, variable: Any, query: Mapping[str, Any] | None
    ) -> AsyncIterator[Any]:
        while query is not None:
            value, query = await self._run(page(self._nodes, route, variable, query))
            yield value
