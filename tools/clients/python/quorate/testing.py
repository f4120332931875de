"""Starts the real ledger for tests. With pytest, the fixture `quorate_ledger` gives each test an empty one."""

import json
import os
import subprocess
from contextlib import ExitStack
from datetime import date, datetime, timedelta
from importlib import metadata
from pathlib import Path
from typing import Any, Self
from urllib.parse import urlencode

from ._attempts import Broken, Exchange, headers, now, refusal
from ._client import Client
from ._errors import QuorateError
from ._values import encode
from ._wire import request


def _program() -> str:
    # `pip install --target` records another path than the one that it uses.
    recorded = [Path(str(file.locate())) for file in metadata.files("quorate") or []]
    for path in [Path(__file__).parents[1] / "bin/quorate", *recorded]:
        if path.match("bin/quorate") and path.exists():
            return str(path)
    raise QuorateError(
        "this wheel has no server, which runs only on Linux; start one there, and set QUORATE_TEST_URL"
    )


class TestLedger:
    """Runs `quorate demo --test`, or uses the one at QUORATE_TEST_URL with the token in QUORATE_TEST_TOKEN."""

    # This keeps pytest from taking the class for a test.
    __test__ = False

    def __init__(self) -> None:
        with ExitStack() as self._stack:
            self.url = os.environ.get("QUORATE_TEST_URL", "").rstrip("/") or self._start()
            self.token = os.environ.get("QUORATE_TEST_TOKEN") or None
            self._controller = self._stack.enter_context(Client(self.url, token=self.token))
            self.client = Client(self.url, token=self.token)
            self._stack.callback(lambda: self.client.close())
            # A real node refuses this, so that no test writes to one.
            self._control("GET", "")
            if os.environ.get("QUORATE_TEST_URL"):
                self.reset()
            self._stack = self._stack.pop_all()

    def _start(self) -> str:
        command = [_program(), "demo", "--test", "--until-eof", "--output=text"]
        # In a session of its own, it survives a Ctrl-C at a debugger's prompt.
        process = self._stack.enter_context(
            subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        )
        self._stack.callback(process.terminate)
        if not (line := process.stdout and process.stdout.readline()):
            raise QuorateError("the test ledger has not started, and has written the cause to standard error")
        return str(json.loads(line)["url"])

    def _control(self, method: str, path: str, **query: str) -> Any:
        # A step of the clock must not be repeated, so there is only one attempt.
        sent = self._controller._run(headers(now()))
        [address] = self._controller._nodes.addresses
        message = request(method, address, f"/test{path}?{urlencode(query)}", sent, b"")
        try:
            response = self._controller._pool.exchange(Exchange(address, message, 60))
        except Broken as error:
            raise QuorateError(f"the test ledger at {self.url} does not answer: {error}") from error
        if response.status != 200:
            raise refusal(response)
        return json.loads(response.content)

    def reset(self) -> None:
        """Empties the ledger, and puts its clock back to the system's time."""
        self._control("POST", "/reset")

    def advance(self, step: timedelta | date) -> None:
        """Advances the clock by a duration or to a time, and returns when the holds that are then due have expired."""
        if isinstance(step, timedelta):
            self._control("POST", "/clock", by=f"{step // timedelta(milliseconds=1)}ms")
        elif isinstance(step, date):
            self._control("POST", "/clock", to=encode(step, "the time"))
        else:
            raise TypeError(f"the step is {step!r}; give a timedelta, a date or a datetime")

    def now(self) -> datetime:
        return datetime.fromisoformat(self._control("GET", "")["now"])

    def addresses(self) -> dict[str, Any]:
        """Returns the `cluster`, the `address` for commands and that for `tigerbeetle` clients. A reset changes both."""
        return dict(self._control("GET", ""))

    def close(self) -> None:
        self._stack.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
