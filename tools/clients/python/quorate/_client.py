"""The clients, which add the stream of changes to the generated operations."""

from collections.abc import AsyncIterator, Iterator
from typing import Unpack

from ._calls import first_changes, next_changes
from ._operations import AsyncOperations, Operations
from .types import Changes, ListChangesQuery


class Client(Operations):
    """A client of one cluster. Threads and forked processes may share it."""

    def follow(self, **query: Unpack[ListChangesQuery]) -> Iterator[Changes]:
        """Yields pages of changes for ever, and waits through outages. Store a page's `cursor` once you have handled it.

        The first page is read at once, so that `after="now"` means the time of this call. It may be empty.
        """
        return self._continue(self._run(first_changes(self._nodes, query)), query)

    def _continue(self, page: Changes, query: ListChangesQuery) -> Iterator[Changes]:
        while True:
            cursor = page["cursor"]
            yield page
            page = self._run(next_changes(self._nodes, query, cursor))


class AsyncClient(AsyncOperations):
    """A client of one cluster for asyncio. The tasks of one event loop may share it.

    A write whose task is cancelled may still happen, so repeat it with the same ids.
    """

    async def follow(self, **query: Unpack[ListChangesQuery]) -> AsyncIterator[Changes]:
        """Acts as `Client.follow`. Awaiting it reads the first page, and gives the iterator of all pages."""
        return self._continue(await self._run(first_changes(self._nodes, query)), query)

    async def _continue(self, page: Changes, query: ListChangesQuery) -> AsyncIterator[Changes]:
        while True:
            cursor = page["cursor"]
            yield page
            page = await self._run(next_changes(self._nodes, query, cursor))
