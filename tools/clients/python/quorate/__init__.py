"""A typed client for the HTTP API of Quorate. The types of requests and replies are in `quorate.types`."""

from ._client import AsyncClient, Client
from ._errors import OutcomeUnknown, QuorateError, Refused, Unavailable
from ._values import new_id
from ._version import __version__

__all__ = [
    "AsyncClient",
    "Client",
    "OutcomeUnknown",
    "QuorateError",
    "Refused",
    "Unavailable",
    "__version__",
    "new_id",
]
