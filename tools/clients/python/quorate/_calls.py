"""The three forms of the generated operations: one reply, the rows of a list, and the pages of a report."""

from collections.abc import Iterator, Mapping
from typing import Any

from ._transport import FIRST_WAIT, OutcomeUnknown, Route, Transport


class Calls(Transport):
    def _call(self, route: Route, variable: Any, query: Mapping[str, Any], body: Any = None) -> object:
        # These writes use up no id, so the last attempt does not make the earlier ones harmless. A node
        # should therefore give up before the client does.
        if route.path.endswith(("/attachment", "/reversal")):
            query = {"timeout_ms": int(900 * FIRST_WAIT), **query}
        reply = self._send(route, variable, query, body)
        is_open = route.path.endswith("/reversal") and reply.value["status"] != "booked"
        if reply.is_repetition and (is_open or route.path.endswith("/attachment")):
            raise OutcomeUnknown(
                "an earlier attempt has no answer and may still arrive; check the result later"
            )
        return reply.value

    def _rows(self, route: Route, variable: Any, query: Mapping[str, Any]) -> Iterator[Any]:
        for page in self._pages(route, variable, query):
            yield from page

    def _pages(self, route: Route, variable: Any, query: Mapping[str, Any]) -> Iterator[Any]:
        while True:
            reply = self._send(route, variable, query)
            cursor = reply.cursor if isinstance(reply.value, list) else reply.value.get("cursor")
            yield reply.value
            if cursor is None:
                return
            query = {**query, "after": cursor}
