"""Makes ids, and turns Python's values into those of the API without rounding any."""

import os
import secrets
import threading
import time
from collections.abc import Mapping, Sequence
from datetime import date, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

# No amount has more digits, before or after its point.
DIGITS_MAX = 39

_lock, _last_id = threading.Lock(), 0


def new_id() -> int:
    """Returns a unique id above all earlier ones of this process. The ledger is fastest with rising ids."""
    global _last_id
    with _lock:
        # As in a ULID, the milliseconds come before 80 random bits. Ids of the same millisecond count up.
        floor = time.time_ns() // 1_000_000 << 80
        _last_id = floor | secrets.randbits(80) if floor > _last_id else _last_id + 1
        return _last_id


def _forget_ids() -> None:
    global _lock, _last_id
    _lock, _last_id = threading.Lock(), 0


if hasattr(os, "register_at_fork"):
    # A child would otherwise count through the same ids as its parent.
    os.register_at_fork(after_in_child=_forget_ids)


def encode_record(given: Mapping[str, Any]) -> dict[str, Any]:
    """Acts as `encode`. A batch has thousands of records, so their usual fields need no further call."""
    record = dict(given)
    for field, member in given.items():
        if type(member) is int:
            if member > 0xFFFF_FFFF or member < 0 or field == "amount":
                record[field] = str(member)
        elif type(member) is not str:
            record[field] = encode(member, field)
    return record


def encode(value: Any, name: str) -> Any:
    """Returns a value that `json` can write. `name` is that of its field."""
    if name == "metadata" or value is None or isinstance(value, str | bool):
        return value
    if isinstance(value, int):
        return int(value) if abs(value) < 2**32 and name != "amount" else str(int(value))
    if isinstance(value, Decimal):
        return format(value, "f") if abs(value.adjusted()) <= DIGITS_MAX else str(value)
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, datetime) and value.utcoffset() is None:
        raise ValueError(f"{name} is {value}, which has no time zone; give it a tzinfo")
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, Mapping):
        return encode_record(value)
    if isinstance(value, Sequence) and not isinstance(value, bytes | bytearray):
        return [encode_record(one) if type(one) is dict else encode(one, name) for one in value]
    raise TypeError(
        f"{name} is the {type(value).__name__} {value!r}; give a number as an int, a Decimal or a str, and several values as a list"
    )
