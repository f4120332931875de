"""The client, which adds the stream of changes to the generated operations."""

import logging
import time
from collections.abc import Iterator
from typing import Unpack

from ._operations import Operations
from ._transport import PAUSE_MAX, Unavailable
from .types import Changes, ListChangesQuery

WAIT_MS = 5_000


class Client(Operations):
    """A client of one cluster. Threads and forked processes may share it."""

    def follow(self, **query: Unpack[ListChangesQuery]) -> Iterator[Changes]:
        """Yields pages of changes for ever, and waits through outages. Store a page's `cursor` once you have handled it.

        The first page is read at once, so that `after="now"` means the time of this call. It may be empty.
        """
        first_query = query.copy()
        first_query["wait_ms"] = 0
        return self._continue(self.list_changes(**first_query), {"wait_ms": WAIT_MS, **query})

    def _continue(self, first: Changes, query: ListChangesQuery) -> Iterator[Changes]:
        query["after"] = first["cursor"]
        yield first
        while True:
            try:
                page = self.list_changes(**query)
            except Unavailable as error:
                logging.getLogger("quorate").warning("the stream of changes waits: %s", error)
                time.sleep(PAUSE_MAX)
                continue
            query["after"] = page["cursor"]
            if page["changes"]:
                yield page
