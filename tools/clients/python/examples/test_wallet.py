"""Tests the wallet against the real ledger."""

from datetime import date, timedelta

import pytest
from wallet import Wallet


@pytest.fixture
def wallet(quorate_ledger):
    quorate_ledger.advance(date(2100, 1, 15))
    wallet = Wallet([quorate_ledger.url], quorate_ledger.token)
    with wallet.client:
        wallet.set_up()
        wallet.open("bakery", "A customer")
        wallet.open("mill", "A supplier")
        wallet.top_up("top-up", "bakery", "100")
        yield wallet


def test_a_payment_is_booked_once_and_reversed_once(wallet):
    assert [wallet.pay("order", "bakery", "mill", "12.50", "Flour") for _ in range(2)] == ["booked"] * 2
    assert wallet.available("bakery") == "87.40"
    assert [wallet.reverse("order") for _ in range(2)] == ["booked"] * 2
    assert wallet.available("bakery") == "100.00"


def test_refunds_never_exceed_their_payment(wallet):
    wallet.pay("order", "bakery", "mill", "12.50", "Flour")
    assert [wallet.refund("refund", "order", "10", "Torn bags") for _ in range(2)] == ["booked"] * 2
    assert wallet.refund("more", "order", "2.51", "Late") == "exceeds_reversible_amount"
    assert wallet.available("bakery") == "97.40"


def test_a_payment_without_room_for_its_fee_moves_nothing(wallet):
    assert wallet.pay("order", "bakery", "mill", "100", "Flour") == "exceeds_credits"
    assert wallet.available("mill") == "0.00"


def test_a_hold_expires_after_a_week(wallet, quorate_ledger):
    wallet.hold("hotel", "bakery", "50", "Hotel")
    quorate_ledger.advance(timedelta(days=6))
    assert wallet.available("bakery") == "50.00"
    quorate_ledger.advance(timedelta(days=1))
    assert wallet.available("bakery") == "100.00"
    assert wallet.capture("check-out", "hotel", "50") == "pending_transfer_expired"


def test_a_statement_has_only_its_month(wallet, quorate_ledger):
    quorate_ledger.advance(date(2100, 2, 1))
    wallet.exchange("trip", "bakery", "10", "1630")
    months = [
        [(line["description"], line["balance"]) for line in wallet.statement("bakery", 2100, month)]
        for month in (1, 2)
    ]
    assert months == [[("Top-up", "100.00")], [("Exchange", "90.00")]]
    assert wallet.available("bakery", "JPY") == "1630"


def test_a_raised_hold_is_captured_in_parts(wallet, quorate_ledger):
    wallet.hold("hotel", "bakery", "50", "Hotel")
    quorate_ledger.advance(timedelta(days=6))
    assert [wallet.raise_hold("longer", "hotel", "80") for _ in range(2)] == ["booked"] * 2
    assert wallet.capture("first-week", "hotel", "45", is_final=False) == "booked"
    quorate_ledger.advance(timedelta(days=6))
    assert wallet.available("bakery") == "20.00"
    assert wallet.capture("check-out", "hotel", "30") == "booked"
    assert wallet.available("bakery") == "25.00"


def test_a_closed_month_takes_no_further_fee(wallet, quorate_ledger):
    quorate_ledger.advance(date(2100, 2, 3))
    assert wallet.charge("january", "bakery", "2", date(2100, 1, 31)) == "booked"
    wallet.close(2100, 1)
    assert wallet.charge("january", "bakery", "2", date(2100, 1, 31)) == "booked"
    assert wallet.charge("forgotten", "bakery", "3", date(2100, 1, 31)) == "period_closed"
    assert wallet.available("bakery") == "98.00"
