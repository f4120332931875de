"""Prints the processor time that the installed client takes to pay, beside that of `http.client` with `json`."""

import json
import statistics
import time
from collections.abc import Callable
from http.client import HTTPConnection

from quorate import new_id
from quorate.testing import TestLedger
from quorate.types import NewTransfer

ROUNDS = 9


def microseconds(pay: Callable[[list[NewTransfer]], object], calls: int, rows: int) -> float:
    batches = [
        [
            NewTransfer(id=new_id(), debit_account_id=1, credit_account_id=2, amount=5, ledger=1, code=1)
            for _ in range(rows)
        ]
        for _ in range(calls)
    ]
    start = time.process_time()
    for batch in batches:
        pay(batch)
    return (time.process_time() - start) * 1e6 / calls / rows


with TestLedger() as ledger:
    ledger.client.create_accounts([{"id": id, "ledger": 1, "code": 1} for id in (1, 2)])
    connection = HTTPConnection(ledger.url.removeprefix("http://"))

    def pay_plainly(batch: list[NewTransfer]) -> object:
        body = json.dumps([{**one, "id": str(one["id"]), "amount": str(one["amount"])} for one in batch])
        connection.request("POST", "/v1/transfers", body, {"content-type": "application/json"})
        return json.load(connection.getresponse())

    for unit, calls, rows in [("call", 100, 1), ("row", 4, 1000)]:
        pairs = [
            [microseconds(pay, calls, rows) for pay in (ledger.client.create_transfers, pay_plainly)]
            for _ in range(ROUNDS)
        ]
        own, plain = map(statistics.median, zip(*pairs, strict=True))
        print(f"Python, a {unit}: {own:.1f} µs, with http.client {plain:.1f} µs, ratio {own / plain:.2f}")
