"""The fixtures that pytest finds once the package is installed."""

from collections.abc import Iterator

import pytest

from ._client import Client
from .testing import TestLedger


@pytest.fixture(scope="session")
def _quorate_process() -> Iterator[TestLedger]:
    with TestLedger() as ledger:
        yield ledger


@pytest.fixture
def quorate_ledger(_quorate_process: TestLedger) -> Iterator[TestLedger]:
    """An empty Quorate ledger, whose clock the test can advance."""
    _quorate_process.reset()
    with Client(_quorate_process.url, token=_quorate_process.token) as _quorate_process.client:
        yield _quorate_process
