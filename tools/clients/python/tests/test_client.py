"""Tests the installed client, with proxies that fail in front of a test ledger."""

import asyncio
import os
import select
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from datetime import date, timedelta
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from urllib.request import ProxyHandler, Request, build_opener

import freezegun
import pytest
from quorate import AsyncClient, Client, OutcomeUnknown, Refused, Unavailable, new_id
from quorate._pools import Pool
from quorate._wire import Response
from quorate.testing import TestLedger

BODIES = {
    "unauthorized": (401, b'{"type": "/problems/unauthorized", "detail": ""}'),
    "ok": (200, b'{"status": "ok"}'),
}


def transfer(amount=1, **more):
    return {
        "id": new_id(),
        "debit_account_id": 1,
        "credit_account_id": 2,
        "ledger": 1,
        "code": 1,
        "amount": amount,
        **more,
    }


@pytest.fixture
def client(quorate_ledger):
    quorate_ledger.client.create_accounts([{"id": id, "ledger": 1, "code": 1} for id in (1, 2)])
    return quorate_ledger.client


@contextmanager
def proxy(status, node=None):
    """Passes each write to the node, if there is one. Then it answers with the status, or hangs up. A 200 never ends."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            if node:
                build_opener(ProxyHandler({})).open(
                    Request(node + self.path, body, dict(self.headers))
                ).close()
            if status == 200:
                self.send_response(200)
                self.end_headers()
                with suppress(OSError):
                    while not select.select([self.connection], [], [], 0.05)[0]:
                        self.wfile.write(b" ")
            elif status in BODIES:
                code, content = BODIES[status]
                self.send_response(code)
                self.end_headers()
                self.wfile.write(content)
            elif status:
                self.send_error(status)

        do_GET = do_POST

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.parametrize("status", [None, 200, 502, 503, 504])
def test_a_chain_whose_reply_is_lost_is_booked_once(client, quorate_ledger, status):
    events = [transfer(flags=["linked"]), transfer()]
    with proxy(status, quorate_ledger.url) as lossy:
        results = Client([lossy, quorate_ledger.url]).create_transfers(events)
    assert results[0]["status"] == "exists"
    assert client.get_account(2)["credits_posted"] == "2"


def test_a_refusal_does_not_hide_an_unknown_outcome():
    with proxy(502) as lossy, proxy("unauthorized") as refusing:
        with pytest.raises(OutcomeUnknown):
            Client([lossy, refusing]).create_transfers([transfer()])
        with pytest.raises(Refused):
            Client([lossy, refusing]).lookup_accounts([1])


def test_a_write_without_an_id_reports_its_unanswered_attempt(client, quorate_ledger):
    with proxy(502) as lossy, pytest.raises(OutcomeUnknown):
        Client([lossy, quorate_ledger.url]).replace_attachment(1, {"description": "Till"})
    version = client.get_account(1, details=True)["attachment_version"]
    with proxy(502) as lossy:
        assert Client([lossy, quorate_ledger.url]).erase_attachment(1, attachment_version=version) == {}


def test_a_refusal_that_spends_no_id_reports_an_unanswered_attempt(quorate_ledger):
    limit = {"id": 1, "account_id": 404, "ledger": 1, "amount": 5}
    with proxy(502) as lossy, pytest.raises(OutcomeUnknown):
        Client([lossy, quorate_ledger.url]).set_credit_limits([limit])


def test_a_replaced_token_is_tried_and_a_failing_one_is_an_outage(client, quorate_ledger):
    tokens = iter(["old", "new", "new"])
    with proxy("unauthorized") as refusing:
        renewing = Client([refusing, quorate_ledger.url], token=lambda: next(tokens))
        assert len(renewing.lookup_accounts([1])) == 1
    with pytest.raises(Unavailable):
        renewing.lookup_accounts([1])


def test_a_parameter_of_none_keeps_the_clients_default(client, quorate_ledger):
    client.define_ledger(1, {"name": "Euro", "currency": "EUR", "scale": 2})
    Client(quorate_ledger.url, amounts="decimal").create_transfers([transfer("12")], amounts=None)
    assert client.get_account(2)["credits_posted"] == "1200"


def test_a_forked_process_gets_its_own_replies(client):
    child = os.fork()
    id = "1" if child else "2"
    is_right = all(client.get_account(id)["id"] == id for _ in range(200))
    if not child:
        os._exit(not is_right)
    assert os.waitpid(child, 0)[1] == 0 and is_right


def test_a_reset_ends_the_requests_that_wait(quorate_ledger):
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(quorate_ledger.client.list_changes, wait_ms=30_000)
        while not waiting.done():
            quorate_ledger.reset()
    assert "was reset" in waiting.exception().detail


def test_a_closed_port_changes_nothing_and_a_silent_one_is_passed_over(client, quorate_ledger):
    with socket.socket() as port:
        port.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{port.getsockname()[1]}"
        with pytest.raises(Unavailable):
            Client(url, timeout=0.2).create_transfers([transfer()])
        port.listen()
        assert Client([url, quorate_ledger.url]).create_transfers([transfer()])[0]["status"] == "created"


def test_amounts_are_exact_and_floats_are_refused(client):
    client.define_ledger(1, {"name": "Euro", "currency": "EUR", "scale": 2})
    client.create_transfers([transfer(2**100 + 1, metadata={"rate": 1.5})])
    client.create_transfers([transfer(Decimal("1E+2")), transfer(Decimal("0.07"))], amounts="decimal")
    with pytest.raises(TypeError, match="amount is the float"):
        client.create_transfers([transfer(), transfer(1.0)])
    assert client.get_account(2)["credits_posted"] == str(2**100 + 10_008)


def test_lists_and_the_stream_have_every_row_once(client):
    stream, events = client.follow(after="now", limit=7), [transfer() for _ in range(25)]
    client.create_transfers(events)
    ids, seen = [str(one["id"]) for one in events], []
    assert [one["id"] for one in client.list_transfers(limit=7, reversed=True)] == ids[::-1]
    assert [line["id"] for page in client.get_statement_pages(1, limit=7) for line in page["lines"]] == ids
    while len(seen) < len(ids):
        seen += [change["transfer"]["id"] for change in next(stream)["changes"]]
    assert seen == ids


def test_ids_rise_while_the_clock_stands_and_differ_after_a_fork(monkeypatch):
    monkeypatch.setattr("time.time_ns", lambda: 10**18)
    ids = [new_id() for _ in range(100)]
    assert ids == sorted(set(ids))
    if not (child := os.fork()):
        os._exit(new_id() == ids[-1] + 1)
    assert os.waitpid(child, 0)[1] == 0


def test_only_a_reset_turns_the_clock_back(client, quorate_ledger):
    quorate_ledger.advance(date(2100, 1, 1))
    for step in (date(2099, 1, 1), timedelta(days=-1), date(2200, 1, 2)):
        with pytest.raises(Refused):
            quorate_ledger.advance(step)
    assert quorate_ledger.now().year == 2100
    quorate_ledger.reset()
    assert quorate_ledger.now().year < 2100 and not list(client.list_accounts())


def test_the_ledger_of_a_killed_test_leaves_nothing_behind(tmp_path):
    script = "import os, quorate.testing as t; ledger = t.TestLedger(); assert os.listdir(); os.kill(os.getpid(), 9)"
    # The ledger has the same standard error, so this waits for its end too.
    run = subprocess.run(
        [sys.executable, "-c", script],
        env={"TMPDIR": tmp_path},
        cwd=tmp_path,
        capture_output=True,
        timeout=60,
        check=False,
    )
    assert (run.returncode, run.stderr, os.listdir(tmp_path)) == (-9, b"", [])


@pytest.mark.parametrize("status", ["ok", 302, 403, 404])
def test_a_proxys_own_answer_is_not_final(
    client: Client, quorate_ledger: TestLedger, status: int | str
) -> None:
    with proxy(status) as ingress:
        assert Client([ingress, quorate_ledger.url]).get_account(1)["id"] == "1"
        with pytest.raises(Unavailable):
            Client(ingress, timeout=0.2).get_account(1)
        with pytest.raises(Refused, match="404"):
            Client([ingress, quorate_ledger.url]).get_account(3)


def test_the_stream_waits_while_an_ingress_has_no_node(
    client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    stream = client.follow(after="now")
    next(stream)
    client.create_transfers([transfer(id=9)])
    refusals, exchange = [Response(404, {}, b"no such page", False)] * 3, Pool.exchange
    monkeypatch.setattr(Pool, "exchange", lambda *given: refusals.pop() if refusals else exchange(*given))
    assert next(stream)["changes"][0]["transfer"]["id"] == "9" and not refusals


@pytest.mark.parametrize("status", [200, 503])
def test_a_call_times_out_although_the_test_has_stopped_the_clock(status: int) -> None:
    with proxy(status) as down, freezegun.freeze_time("2030-01-01"), pytest.raises(Unavailable):
        Client(down, timeout=0.3).get_account(1)


def test_the_asynchronous_client_pays_lists_and_follows(client: Client, quorate_ledger: TestLedger) -> None:
    async def token() -> str:
        return "new"

    async def run(nodes: list[str]) -> None:
        async with AsyncClient(nodes, token=token) as own:
            stream, events = await own.follow(after="now"), [transfer() for _ in range(150)]
            await asyncio.gather(*(own.create_transfers([event]) for event in events))
            ids, seen = {str(one["id"]) for one in events}, set[str]()
            assert {one["id"] async for one in own.list_transfers(limit=40)} == ids
            while seen != ids:
                seen |= {change["transfer"]["id"] for change in (await anext(stream))["changes"]}
            with pytest.raises(Refused):
                await own.get_account(3)

    with proxy(404) as ingress:
        asyncio.run(run([ingress, quorate_ledger.url]))
    assert client.get_account(2)["credits_posted"] == "150"


def test_the_asynchronous_client_tells_an_unknown_outcome_from_none() -> None:
    async def pay(node: str, **options: Any) -> None:
        async with AsyncClient(node, timeout=1, **options) as own:
            await own.create_transfers([transfer()])

    with proxy(200) as endless, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(OutcomeUnknown):
            asyncio.run(pay(endless))
        with pytest.raises(Unavailable):
            asyncio.run(pay(endless, token=asyncio.Event().wait))
        with pytest.raises(Unavailable):
            asyncio.run(pay(f"http://127.0.0.1:{closed.getsockname()[1]}"))


def test_a_cursor_that_no_url_could_hold_reaches_the_node(client: Client) -> None:
    with pytest.raises(Refused, match="is no cursor"):
        client.list_changes(after="x" * 66_000)
