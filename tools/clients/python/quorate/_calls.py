"""The three forms of the generated operations: one reply, the rows of a list, and the pages of a report."""

from collections.abc import Iterator, Mapping
from typing import Any

from ._transport import FIRST_WAIT, OutcomeUnknown, Route, Transport


def has_open_refusal(route: Route, value: Any) -> bool:
    """Returns whether an event was refused without using up its id, so that an earlier attempt may still succeed."""
    statuses = [result["status"] for result in value] if isinstance(value, list) else []
    if route.path.endswith(("/credit-limits", "/amendments")):
        return not all(status.startswith(("created", "exists")) for status in statuses)
    return any(status.endswith("_full") for status in statuses)


class Calls(Transport):
    def _call(self, route: Route, variable: Any, query: Mapping[str, Any], body: Any = None) -> object:
        # These writes have neither an id nor a version, so a later attempt does not make the earlier
        # ones harmless. A node should therefore give up before the client does.
        is_unconditional = route.method in ("PUT", "DELETE") and not query.get("attachment_version")
        if is_unconditional:
            query = {**query, "timeout_ms": query.get("timeout_ms") or int(900 * FIRST_WAIT)}
        reply = self._send(route, variable, query, body)
        if reply.is_repetition and (is_unconditional or has_open_refusal(route, reply.value)):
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
