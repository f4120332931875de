"""Checks the API against its description, through a generated client, behind nginx, and at its limits."""

import itertools
import resource
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection

import httpx
from cluster import TIMEOUT_SECONDS, Cluster, running
from proxy import check_the_proxy
from quorate_client import Client
from quorate_client.api.ledger import (
    create_accounts,
    create_transfers,
    get_account,
    get_balance,
    set_credit_limits,
)
from quorate_client.models import (
    Account,
    AccountFlag,
    BalanceAt,
    CreditLimitStatus,
    NewAccount,
    NewCreditLimit,
    NewTransfer,
    TransferResult,
    TransferStatus,
)
from tokens import check_the_tokens
from wallet_check import check_the_wallet

PAYERS, PAYMENTS, CONNECTIONS_MAX = 8, 150, 1024


def check_the_description() -> None:
    with running(groups=2) as cluster:
        cluster.open_accounts(ledgers=2)
        payment = {"debit_account_id": 2, "credit_account_id": 4, "amount": 1, "ledger": 1, "code": 1}
        cluster.create("/v1/transfers", [{"id": id, **payment} for id in range(1, 1000)])
        # A value can fit its schema and still be implausible, which is answered with 422.
        (cluster.folder / "schemathesis.toml").write_text(
            "[checks.positive_data_acceptance]\nexpected-statuses = [200, 404, 409, 422, 429]\n"
            # A filter that matches nothing would make each long poll wait as long as it asks for.
            '[parameters]\n"query.wait_ms" = 1\n'
        )
        flags = ["--checks=all", "--seed=1", "--max-examples=50", "--generation-database=none"]
        command = ["schemathesis", "run", f"{cluster.urls[0]}/openapi.json", *flags]
        subprocess.run(command, check=True, cwd=cluster.folder)


class Payer:
    """Pays from account 1 to account 2, and repeats a request at the next node if it has no result."""

    def __init__(self, cluster: Cluster, first_node: int) -> None:
        clients = [Client(base_url=url, httpx_args={"trust_env": False}) for url in cluster.urls]
        self.clients = itertools.cycle(clients[first_node:] + clients[:first_node])
        self.client, self.repetitions = next(self.clients), 0

    def pay(self, id: int) -> TransferResult:
        transfer = NewTransfer(id=id, debit_account_id=1, credit_account_id=2, amount=1, ledger=1, code=1)
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            try:
                results = create_transfers.sync(client=self.client, body=[transfer])
            except httpx.TransportError:
                results = None
            if isinstance(results, list):
                return results[0]
            self.client, self.repetitions = next(self.clients), self.repetitions + 1
        raise TimeoutError(f"transfer {id} has no result")


def check_a_generated_client() -> None:
    with running(nodes=3) as cluster:
        leader, total = cluster.leader(), PAYERS * PAYMENTS
        other = Payer(cluster, (leader + 1) % 3)
        limited = NewAccount(id=1, ledger=1, code=1, flags=[AccountFlag.DEBITS_MUST_NOT_EXCEED_CREDITS])
        create_accounts.sync(client=other.client, body=[limited, NewAccount(id=2, ledger=1, code=1)])
        assert other.pay(1).status == TransferStatus.EXCEEDS_CREDITS

        def set_limit(id: int, amount: int) -> None:
            limit = NewCreditLimit(id=id, account_id=1, ledger=1, amount=amount)
            results = set_credit_limits.sync(client=other.client, body=[limit])
            assert isinstance(results, list) and results[0].status == CreditLimitStatus.CREATED, results

        set_limit(2, total + 1)
        first, are_busy = other.pay(3), threading.Event()

        def pay_all(number: int) -> int:
            payer = Payer(cluster, (leader + number) % 3)
            for count in range(PAYMENTS):
                status = payer.pay(1000 * (number + 1) + count).status
                assert status in (TransferStatus.CREATED, TransferStatus.EXISTS), status
                if count == PAYMENTS // 5:
                    are_busy.set()
            return payer.repetitions

        with ThreadPoolExecutor(PAYERS) as pool:
            counts = pool.map(pay_all, range(PAYERS))
            assert are_busy.wait(TIMEOUT_SECONDS)
            cluster.kill(leader)
            set_limit(4, total + 2)
            past = get_balance.sync("2", client=other.client, timestamp=first.timestamp)
            repetitions = sum(counts)
        assert repetitions > 0, "no payer has noticed the leader's death"
        assert isinstance(past, BalanceAt) and past.credits_posted == "1", past
        assert [other.pay(id).status for id in (3, 5, 6)] == ["exists", "created", "exceeds_credits"]
        payee = get_account.sync("2", client=other.client)
        assert isinstance(payee, Account) and int(payee.credits_posted) == total + 2, payee
        print(f"a generated client made {total} payments exactly once, and repeated {repetitions} of them")


def check_the_connections() -> None:
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with running() as cluster:
        # The cluster's own client has the first connection.
        cluster.get("/v1/accounts")
        connections = [
            HTTPConnection(cluster.urls[0].removeprefix("http://")) for _ in range(CONNECTIONS_MAX)
        ]
        statuses = []
        for connection in connections:
            connection.request("GET", "/v1/accounts")
            statuses.append(connection.getresponse().status)
        assert statuses == [200] * (CONNECTIONS_MAX - 1) + [429], statuses
        print(f"the connection after {CONNECTIONS_MAX} others is answered 429")


check_the_connections()
check_a_generated_client()
check_the_wallet()
check_the_description()
check_the_proxy()
check_the_tokens()
