"""A wallet that stores nothing itself. Each `key` is an idempotency key, so every call may be repeated."""

import calendar
from datetime import date

from quorate import Client
from quorate.types import AccountFlag, NewAccount, NewCapture, NewLeg, NewReversal, StatementLine

LEDGERS = {"EUR": (978, "Euro", 2), "JPY": (392, "Yen", 0)}
WEEK = 7 * 86_400


def leg(payer: str, payee: str, amount: str, currency: str = "EUR") -> NewLeg:
    debit, credit = f"@{payer}:{currency}", f"@{payee}:{currency}"
    return {"debit_account_id": debit, "credit_account_id": credit, "amount": amount}


class Wallet:
    def __init__(self, nodes: list[str], token: str | None = None) -> None:
        self.client = Client(nodes, token=token, amounts="decimal", times="iso")

    def set_up(self) -> None:
        for currency, (ledger, name, scale) in LEDGERS.items():
            self.client.define_ledger(ledger, {"name": name, "currency": currency, "scale": scale})
        for name in ("bank", "cards", "fees"):
            self.open(name, f"Our account for {name}", is_customer=False)

    def open(self, name: str, description: str, is_customer: bool = True) -> None:
        flags: list[AccountFlag] = ["debits_must_not_exceed_credits"] if is_customer else []
        accounts = [
            NewAccount(id=f"@{name}:{currency}", ledger=ledger, code=1, description=description, flags=flags)
            for currency, (ledger, *_) in LEDGERS.items()
        ]
        for result in self.client.create_accounts(accounts):
            if result["status"] not in ("created", "exists"):
                raise ValueError(f"{name} cannot be opened: {result['status']}")

    def book(self, key: str, description: str, *legs: NewLeg) -> str:
        """Returns `booked`, or the reason for the refusal."""
        outcome = self.client.create_transaction({"id": f"@{key}", "description": description, "legs": legs})
        return outcome.get("reason", "booked")

    def top_up(self, key: str, name: str, amount: str) -> str:
        return self.book(key, "Top-up", leg("bank", name, amount))

    def pay(self, key: str, payer: str, payee: str, amount: str, purpose: str) -> str:
        return self.book(key, purpose, leg(payer, payee, amount), leg(payer, "fees", "0.10"))

    def hold(self, key: str, name: str, amount: str, merchant: str) -> str:
        hold: NewLeg = {**leg(name, "cards", amount), "flags": ["pending"], "timeout": WEEK}
        return self.book(key, merchant, hold)

    def raise_hold(self, key: str, hold: str, total: str) -> str:
        """Raises a hold to a new total, and keeps it for another week."""
        outcome = self.client.change_hold(f"@{hold}", {"id": f"@{key}", "amount": total, "timeout": WEEK})
        return outcome.get("reason", "booked")

    def capture(self, key: str, hold: str, amount: str, is_final: bool = True) -> str:
        capture = NewCapture(id=f"@{key}", description="Card payment", amount=amount, final=is_final)
        return self.client.capture_hold(f"@{hold}", capture).get("reason", "booked")

    def exchange(self, key: str, name: str, euros: str, yen: str) -> str:
        return self.book(key, "Exchange", leg(name, "bank", euros), leg("bank", name, yen, "JPY"))

    def reverse(self, key: str) -> str:
        return self.client.reverse_transaction(f"@{key}").get("reason", "booked")

    def refund(self, key: str, payment: str, amount: str, purpose: str) -> str:
        """Pays back a part of a payment, and keeps its fee."""
        refund = NewReversal(id=f"@{key}", description=purpose, legs=[{"leg": 0, "amount": amount}])
        return self.client.create_reversal(f"@{payment}", refund).get("reason", "booked")

    def charge(self, key: str, name: str, amount: str, day: date) -> str:
        """Charges a fee that counts on a given day, unless its month is closed."""
        legs = [leg(name, "fees", amount)]
        outcome = self.client.create_transaction({"id": f"@{key}", "value_date": day, "legs": legs})
        return outcome.get("reason", "booked")

    def close(self, year: int, month: int) -> None:
        for ledger, *_ in LEDGERS.values():
            self.client.close_period(ledger, timestamp_max=f"{year}-{month:02}")

    def available(self, name: str, currency: str = "EUR") -> str:
        return self.client.get_available(f"@{name}:{currency}")["available"]

    def statement(self, name: str, year: int, month: int) -> list[StatementLine]:
        first, last = date(year, month, 1), date(year, month, calendar.monthrange(year, month)[1])
        pages = self.client.get_statement_pages(f"@{name}:EUR", timestamp_min=first, timestamp_max=last)
        return [line for page in pages for line in page["lines"]]
