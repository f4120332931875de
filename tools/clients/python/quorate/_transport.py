"""Performs the steps of a call, either in the caller's thread or with asyncio."""

import asyncio
import inspect
import os
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import closing
from typing import Any, Generic, Literal, Self, TypeVar

import httpx

from ._attempts import Exchange, Nodes, Pause, Route, Step, Steps, T, Token, now
from ._calls import call, page

Http = TypeVar("Http", httpx.Client, httpx.AsyncClient)
TokenValue = TypeVar("TokenValue")


class Settings(Generic[Http, TokenValue]):
    """The options and the connections of a client."""

    _http_type: type[Http]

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
        has_tls = any(url.startswith("https") for url in self._nodes.urls)
        self._tls = tls or (
            ssl.create_default_context() if has_tls else ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        )
        self._pools: dict[int, Http] = {}

    @property
    def _http(self) -> Http:
        # After a fork, a shared connection could bring another process's reply.
        pid = os.getpid()
        return self._pools.get(pid) or self._pools.setdefault(
            pid, self._http_type(verify=self._tls, trust_env=False)
        )

    def _request(self, step: Exchange) -> httpx.Request:
        return self._http.build_request(
            step.method, step.url, content=step.content, headers=step.headers, timeout=step.seconds
        )


class Transport(Settings[httpx.Client, str]):
    _http_type = httpx.Client

    def close(self) -> None:
        self._http.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _exchange(self, step: Exchange) -> httpx.Response:
        """Limits the time for a whole reply. The timeout of httpx holds only for each read."""
        deadline, content = now() + step.seconds, bytearray()
        with closing(self._http.send(self._request(step), stream=True)) as response:
            for chunk in response.iter_raw():
                content += chunk
                if now() > deadline:
                    raise httpx.ReadTimeout("its reply is too slow")
        return httpx.Response(response.status_code, headers=response.headers, content=bytes(content))

    def _perform(self, step: Step) -> object:
        match step:
            case Exchange():
                return self._exchange(step)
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


class AsyncTransport(Settings[httpx.AsyncClient, str | Awaitable[str]]):
    _http_type = httpx.AsyncClient

    async def aclose(self) -> None:
        await self._http.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def _exchange(self, step: Exchange) -> httpx.Response:
        has_begun = False

        async def trace(event: str, _: object) -> None:
            nonlocal has_begun
            has_begun |= "send_request" in event

        request = self._request(step)
        request.extensions["trace"] = trace
        try:
            async with asyncio.timeout(step.seconds):
                return await self._http.send(request)
        except TimeoutError as error:
            # A request that has waited only for a connection has had no effect.
            late = httpx.ReadTimeout if has_begun else httpx.ConnectTimeout
            raise late("it is too slow") from error

    async def _perform(self, step: Step) -> object:
        match step:
            case Exchange():
                return await self._exchange(step)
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
