"""The steps of the forms of operations: one reply, a page of a list or a report, and a page of the stream."""

import logging
from collections.abc import Mapping
from typing import Any

from ._attempts import FIRST_WAIT, PAUSE_MAX, Nodes, Pause, Route, Steps
from ._errors import OutcomeUnknown, Unavailable

CHANGES = Route("GET", "/v1/changes", writes=False, presents=True, mark="changes")
WAIT_MS = 5_000


def has_open_refusal(route: Route, value: Any) -> bool:
    """Returns whether an event was refused without using up its id, so that an earlier attempt may still succeed."""
    statuses = [result["status"] for result in value] if isinstance(value, list) else []
    if route.path.endswith(("/credit-limits", "/amendments")):
        return not all(status.startswith(("created", "exists")) for status in statuses)
    return any(status.endswith("_full") for status in statuses)


def call(nodes: Nodes, route: Route, variable: Any, query: Mapping[str, Any], body: Any) -> Steps[object]:
    # These writes have neither an id nor a version, so a later attempt does not make the earlier
    # ones harmless. A node should therefore give up before the client does.
    is_unconditional = route.method in ("PUT", "DELETE") and not query.get("attachment_version")
    if is_unconditional:
        query = {**query, "timeout_ms": query.get("timeout_ms") or int(900 * FIRST_WAIT)}
    reply = yield from nodes.send(route, variable, query, body)
    if reply.is_repetition and (is_unconditional or has_open_refusal(route, reply.value)):
        raise OutcomeUnknown("an earlier attempt has no answer and may still arrive; check the result later")
    return reply.value


def page(
    nodes: Nodes, route: Route, variable: Any, query: Mapping[str, Any]
) -> Steps[tuple[Any, Mapping[str, Any] | None]]:
    """Reads a page, and returns it with the query for the next one, if there is one."""
    reply = yield from nodes.send(route, variable, query)
    cursor = reply.cursor if isinstance(reply.value, list) else reply.value.get("cursor")
    return reply.value, None if cursor is None else {**query, "after": cursor}


def first_changes(nodes: Nodes, query: Mapping[str, Any]) -> Steps[Any]:
    return (yield from nodes.send(CHANGES, None, {**query, "wait_ms": 0})).value


def next_changes(nodes: Nodes, query: Mapping[str, Any], cursor: str) -> Steps[Any]:
    """Waits, also through outages, for the next page that has changes."""
    while True:
        try:
            reply = yield from nodes.send(CHANGES, None, {"wait_ms": WAIT_MS, **query, "after": cursor})
        except Unavailable as error:
            logging.getLogger("quorate").warning("the stream of changes waits: %s", error)
            yield Pause(PAUSE_MAX)
            continue
        if reply.value["changes"]:
            return reply.value
        cursor = reply.value["cursor"]
