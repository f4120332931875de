"""Writes accounts and transfers to a cluster, and records what the cluster answers about them."""

import struct
from typing import Any

from fixtures_cluster import CLUSTER, Cluster, u128, until

LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS, ACCOUNT_TRANSFERS, ACCOUNT_BALANCES = 140, 141, 142, 143
QUERY_ACCOUNTS, QUERY_TRANSFERS, CREATE_ACCOUNTS, CREATE_TRANSFERS = 144, 145, 146, 147
LOOKUP_DETAILS, AUDIT, CHANGES, RESERVE, RESOLVE, OPEN_TRANSACTIONS = 195, 200, 201, 204, 205, 206
SET_CREDIT_LIMITS, CREDIT_LIMITS, REGISTER, CREATE_TRANSFERS_ONCE = 208, 209, 240, 251

LINKED, NO_OVERDRAFT, HISTORY = 1, 2, 8
PENDING, POST, VOID, BALANCING_DEBIT, CLOSING_CREDIT = 2, 4, 8, 16, 128
CREATED, RESERVED, POSTED = 0xFFFFFFFF, 1, 2
AT_HOME = 2
BATCH = 4000

RULES = """cluster = {cluster}
version = 1
from = 2026-01-01T00:00:00Z

[approvers]
first = "{keys[0]}"
second = "{keys[1]}"
third = "{keys[2]}"

[[rule]]
name = "yearly payments"
when = {{ debit_codes = [200] }}
total = {{ most = 1000, per = "account", every = "year", begins = "01-01T00:00+00:00" }}

[[rule]]
name = "frozen accounts"
when = {{ debit_marks = ["frozen"] }}
refuse = true
"""


def statuses(results: bytes) -> list[int]:
    return [status for (status,) in struct.iter_unpack("<8xI4x", results)]


class Group:
    """The accounts and transfers of one group. Their ids rise, and are unique in the cluster."""

    def __init__(self, cluster: Cluster, number: int) -> None:
        self.cluster, self.number, self.ledger = cluster, number, 600 + number
        self.first_id = self.last_id = (number + 1) * 1_000_000
        self.accounts: list[int] = []
        self.transfers: list[int] = []
        # The accounts whose statements are recorded.
        self.active: list[int] = []
        # Transfers that change nothing when they are sent again.
        self.repeats: list[bytes] = []

    def request(self, operation: int, body: bytes) -> bytes:
        return self.cluster.request(self.number, operation, body)

    def new_id(self) -> int:
        self.last_id += 1
        return self.last_id

    def create(self, operation: int, events: list[bytes]) -> None:
        for at in range(0, len(events), BATCH):
            found = set(statuses(self.request(operation, b"".join(events[at : at + BATCH]))))
            assert found == {CREATED}, found

    def account(self, flags: int = 0, code: int = 1) -> int:
        number = self.new_id()
        fields = struct.pack("<QI4xIHH8x", number % 3, 0, self.ledger, code, flags)
        self.create(CREATE_ACCOUNTS, [u128(number, 0, 0, 0, 0, number << 70) + fields])
        self.accounts.append(number)
        return number

    def transfer(self, debit: int, credit: int, amount: int, flags: int = 0, **fields: int) -> bytes:
        number, tag = fields.get("id") or self.new_id(), fields.get("tag", 0)
        self.transfers.append(number)
        rest = struct.pack("<QIIIHH8x", tag, tag, fields.get("timeout", 0), self.ledger, 1 + tag, flags)
        return u128(number, debit, credit, amount, fields.get("pending", 0), tag << 100) + rest

    def pay(self, debit: int, credit: int, amount: int, flags: int = 0, **fields: int) -> int:
        self.create(CREATE_TRANSFERS, [self.transfer(debit, credit, amount, flags, **fields)])
        return self.transfers[-1]

    def fail(self, transfer: bytes) -> None:
        assert statuses(self.request(CREATE_TRANSFERS, transfer)) != [CREATED]
        self.repeats.append(transfer)

    def pay_many(self, count: int, step: int = 1) -> None:
        """Makes plain transfers, a few of them with user data. With a step of -1 their ids fall."""
        payers, payee = [self.account(), self.account(HISTORY)], self.account()
        self.active += [payers[1], payee] if count > 100 else []
        ids = [self.new_id() for _ in range(count)][::step]
        events = [
            self.transfer(
                payers[number % 61 == 0], payee, 1 + number % 2, id=number, tag=7 * (number % 97 == 0)
            )
            for number in ids
        ]
        self.create(CREATE_TRANSFERS, events)
        self.repeats += [events[0], events[count // 2], events[-1]]

    def use_every_kind_of_row(self, level: int) -> None:
        bank, customer, closed = self.account(HISTORY), self.account(NO_OVERDRAFT | HISTORY), self.account()
        self.active.append(customer)
        self.pay(bank, customer, 1000)
        self.pay(bank, closed, 1 << 80, tag=7)
        self.fail(self.transfer(customer, bank, 5000))
        self.fail(self.transfer(customer, 999, 1))
        posted, voided = (self.pay(customer, bank, 100, PENDING) for _ in range(2))
        expired = self.pay(customer, bank, 30, PENDING, timeout=1)
        self.pay(customer, bank, 60, POST, pending=posted)
        self.pay(customer, bank, 100, VOID, pending=voided)
        self.create(
            CREATE_TRANSFERS, [self.transfer(bank, customer, 5, LINKED), self.transfer(customer, bank, 3)]
        )
        until("it expires", lambda: self.request(LOOKUP_ACCOUNTS, u128(customer))[16:32] == u128(0))
        for ended in (posted, voided, expired):
            self.fail(self.transfer(customer, bank, 1, POST, pending=ended))
        self.pay(bank, closed, 0, PENDING | CLOSING_CREDIT)
        self.fail(self.transfer(bank, closed, 1))
        self.pay(customer, bank, 1 << 40, BALANCING_DEBIT)
        if level >= 1:
            limit = u128(self.new_id(), customer, 500) + struct.pack("<8xI4x", self.ledger)
            self.create(SET_CREDIT_LIMITS, [limit])
            self.pay(customer, bank, 400)

    def payment(self, count: int = 1, flags: int = 0) -> tuple[bytes, dict[str, Any]]:
        """Returns transfers of 10 between two new accounts without sending them, and their description."""
        debit, credit = self.account(), self.account()
        events = b"".join(self.transfer(debit, credit, 10, flags) for _ in range(count))
        ids = self.transfers[-count:]
        return events, {"group": self.number, "ledger": self.ledger, "accounts": [debit, credit], "ids": ids}

    def reads(self, level: int, is_small: bool) -> list[tuple[int, bytes]]:
        """Returns reads whose answers stay the same when other accounts are used."""
        (now,) = struct.unpack_from("<Q", self.request(AUDIT, b""), 32)
        reads = [(LOOKUP_ACCOUNTS, u128(*self.accounts))]
        reads += [
            (LOOKUP_TRANSFERS, u128(*self.transfers[at : at + BATCH]))
            for at in range(0, len(self.transfers), BATCH)
        ]
        reads.append((QUERY_ACCOUNTS, struct.pack("<48xQII", now, BATCH, 0)))
        for account in self.active:
            # The flags select debits and credits, from the oldest on and from the newest on.
            for flags in (3, 7):
                selection = u128(account) + struct.pack("<96xQII", now, 300, flags)
                reads += [(ACCOUNT_TRANSFERS, selection), (ACCOUNT_BALANCES, selection)]
            if level >= 1:
                reads.append((CREDIT_LIMITS, u128(account) + struct.pack("<QI4x", now, 10)))
        for data, code in [(7, 0), (0, 8), *[(0, 0)] * is_small]:
            reads.append((QUERY_TRANSFERS, struct.pack("<16xQ8xH14xQII", data, code, now, BATCH, 0)))
        for first in range(0, len(self.transfers), 2000 if is_small else 8000):
            reply = self.request(CHANGES, struct.pack("<Q8xI44x", first, 2000 if is_small else 100))
            reads.append((CHANGES, struct.pack("<Q8xI44x", first, len(reply) // 400)))
        if level >= 6:
            keys = [u128(account) + struct.pack("<4xH10x", 2) for account in self.accounts]
            reads.append((LOOKUP_DETAILS, b"".join(keys)))
        return reads + [(CREATE_TRANSFERS, transfer) for transfer in self.repeats]


class Books:
    """What has been written to all groups of a cluster."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.groups = [Group(cluster, number) for number in range(cluster.groups)]
        self.pending: list[dict[str, Any]] = []
        self.has_rules = False

    def write(self, level: int) -> None:
        """Writes something of every kind that the level has, and leaves pending transfers open."""
        for group in self.groups:
            group.use_every_kind_of_row(level)
            transfer, description = group.payment(flags=PENDING)
            group.create(CREATE_TRANSFERS, [transfer])
            self.pending.append(description)
            group.pay_many(100)
        self.pay_in_a_session()
        if level >= 1 and len(self.groups) > 1:
            self.end(self.reserve(self.new_chain(), has_intents=False), self.groups[:2])
        if level >= 5:
            self.use_rules()
            legs = [f"{group.account()}:{group.account()}:25" for group in self.groups * 2]
            self.cluster.command(f"transfer chain {' '.join(legs)}")
        if level >= 6:
            group = self.groups[0]
            debit, credit = group.account(), group.account()
            self.cluster.command(f"account ledger {group.ledger} --name Euro --currency EUR --scale 2")
            self.cluster.command(f"account describe {debit} --description Savings")
            self.cluster.command(
                f"transfer make --debit {debit} --credit {credit} --amount 4 --description Fuel"
            )

    def pay_in_a_session(self) -> None:
        group = self.groups[0]
        client, transfer = group.new_id(), group.transfer(group.account(), group.account(), 3)
        session = int.from_bytes(self.cluster.request(0, REGISTER, b"", client)[-8:-4], "little")
        batches = transfer + b"\xff" * 124 + struct.pack("<HH", 1, 1)
        reply = self.cluster.request(0, CREATE_TRANSFERS_ONCE, batches, client, session << 32 | 1)
        assert statuses(reply[:16]) == [CREATED]

    def use_rules(self) -> None:
        """Leaves a total, a mark and two refusals in the audit trail."""
        cluster, group = self.cluster, self.groups[0]
        if not self.has_rules:
            keys = [cluster.run(f"rules key {name}.key").strip() for name in ("first", "second", "third")]
            (cluster.folder / "rules.toml").write_text(RULES.format(cluster=CLUSTER, keys=keys))
            for name in ("first", "second"):
                cluster.run(f"rules sign rules.toml --key {name}.key")
            cluster.command("rules put rules.toml")
            self.has_rules = True
        limited, frozen = group.account(code=200), group.account()
        group.pay(limited, frozen, 900)
        group.fail(group.transfer(limited, frozen, 200))
        cluster.command(f"rules mark frozen {frozen} --ledger {group.ledger} --case 88")
        group.fail(group.transfer(frozen, limited, 1))

    def new_chain(self) -> list[tuple[bytes, dict[str, Any]]]:
        """Returns the parts of a chain over the groups 0 and 1."""
        return [group.payment(2) for group in self.groups[:2]]

    def reserve(self, chain: list[tuple[bytes, dict[str, Any]]], has_intents: bool) -> int:
        """Reserves a chain as a coordinator does, with group 0 as its decider, and returns its number."""
        number = CLUSTER << 96 | self.groups[0].new_id() << 32
        context = struct.pack("<Q16xH2x", 77, AT_HOME) if has_intents else bytes(28)
        for group, (events, _) in zip(self.groups, chain):
            answer = group.request(RESERVE, u128(number) + struct.pack("<16xI", 2) + context + events)
            assert struct.unpack_from("<I4xI", answer) == (RESERVED, 0), answer
        return number

    def end(self, number: int, groups: list[Group]) -> None:
        """Posts a reserved chain in these groups."""
        for group in groups:
            answer = group.request(RESOLVE, u128(number) + struct.pack("<8xI20x", 1))
            assert struct.unpack_from("<I", answer) == (POSTED,), answer

    def count_open_chains(self) -> list[int]:
        everything = struct.pack("<QI20x", (1 << 64) - 1, 100)
        return [len(group.request(OPEN_TRANSACTIONS, everything)) // 32 for group in self.groups]

    def answers(self, level: int, is_small: bool = True) -> bytes:
        """Returns requests with their replies, in the format that tools/tests/old_data/README.md gives."""
        records = []
        for group in self.groups:
            for operation, body in group.reads(level, is_small):
                reply = group.request(operation, body)
                assert operation != CREATE_TRANSFERS or CREATED not in statuses(reply)
                if not reply:
                    continue
                records += [struct.pack("<4I", group.number, operation, len(body), len(reply)), body, reply]
        return b"".join(records)
