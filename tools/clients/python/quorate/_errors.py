"""The errors with which a call can end."""


class QuorateError(Exception):
    """A call has no result."""


class Refused(QuorateError):
    """The API has refused the request, and nothing has changed."""

    def __init__(self, status: int, kind: str | None, detail: str) -> None:
        super().__init__(status, kind, detail)
        self.status, self.detail = status, detail
        self.kind = kind
        """The kind of error, such as `not-found`, or `None` if a proxy has answered in place of a test ledger."""

    def __str__(self) -> str:
        return f"{self.status}: {self.detail}"


class Unavailable(QuorateError):
    """No node has served the request in time, and nothing has changed."""


class OutcomeUnknown(QuorateError):
    """The write may have happened, or may still happen. Repeat it with the same ids."""
