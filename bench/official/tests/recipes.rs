//! Tests TigerBeetle's documented patterns on four groups, with each ledger in a group of its own.

use futures_lite::future::block_on;
use official::{Cluster, Plan};
use tigerbeetle as tb;
use tigerbeetle::{AccountFlags, TransferFlags as F};

use crate::{A, T, account, client, create, create_accounts, flagged, resolve, transfer, with};

const EUROS: u32 = 1;
const DOLLARS: u32 = 2;
/// Two ledgers implement limits. One limits the number of payments, and the other their daily amount.
const REQUESTS: u32 = 3;
const DAILY: u32 = 4;

/// The accounts of every ledger. Only the debits of `CUSTOMER` and the credits of `CONTROL` are
/// limited.
const OPERATOR: u128 = 1;
const CUSTOMER: u128 = 2;
const PAYEE: u128 = 3;
const CONTROL: u128 = 4;

struct Bank {
    client: tb::Client,
    last_id: std::cell::Cell<u128>,
    _cluster: Cluster,
}

fn id_of(ledger: u32, account: u128) -> u128 {
    u128::from(ledger) * 10 + account
}

impl Bank {
    /// Opens the accounts, and pays 100 to the customer in every ledger.
    fn open() -> Self {
        let cluster = Cluster::start(Plan {
            groups: 4,
            ..Plan::new(1)
        });
        let bank = Self {
            client: client(&cluster),
            last_id: 0.into(),
            _cluster: cluster,
        };
        for ledger in [EUROS, DOLLARS, REQUESTS, DAILY] {
            let new = |number| account(id_of(ledger, number), ledger);
            let accounts = [
                new(OPERATOR),
                flagged(AccountFlags::DebitsMustNotExceedCredits, new(CUSTOMER)),
                new(PAYEE),
                flagged(AccountFlags::CreditsMustNotExceedDebits, new(CONTROL)),
            ];
            assert_eq!(create_accounts(&bank.client, &accounts), [A::Created; 4]);
            bank.succeeds(&[bank.pay(ledger, OPERATOR, CUSTOMER, 100)]);
        }
        bank
    }

    fn new_id(&self) -> u128 {
        self.last_id.set(self.last_id.get() + 1);
        self.last_id.get()
    }

    fn pay(&self, ledger: u32, from: u128, to: u128, amount: u128) -> tb::Transfer {
        let (from, to) = (id_of(ledger, from), id_of(ledger, to));
        transfer(self.new_id(), ledger, from, to, amount)
    }

    fn post(&self, pending: &tb::Transfer) -> tb::Transfer {
        resolve(self.new_id(), pending.id, F::PostPendingTransfer, u128::MAX)
    }

    fn void(&self, pending: &tb::Transfer) -> tb::Transfer {
        resolve(self.new_id(), pending.id, F::VoidPendingTransfer, 0)
    }

    fn chain(&self, transfers: &[tb::Transfer]) -> Vec<T> {
        let mut chain = transfers.to_vec();
        for one in &mut chain[..transfers.len() - 1] {
            one.flags = one.flags | F::Linked;
        }
        create(&self.client, &chain)
    }

    #[track_caller]
    fn succeeds(&self, transfers: &[tb::Transfer]) {
        assert_eq!(self.chain(transfers), vec![T::Created; transfers.len()]);
    }

    #[track_caller]
    fn fails(&self, transfers: &[tb::Transfer], index: usize, status: T) {
        let mut wanted = vec![T::LinkedEventFailed; transfers.len()];
        wanted[index] = status;
        assert_eq!(self.chain(transfers), wanted);
    }

    /// Returns an account's posted credits less its posted debits, and its pending debits.
    fn balance(&self, ledger: u32, account: u128) -> (i128, u128) {
        let found = block_on(self.client.lookup_accounts(&[id_of(ledger, account)]));
        let found = found.expect("an answer");
        let posted = found[0].credits_posted as i128 - found[0].debits_posted as i128;
        (posted, found[0].debits_pending)
    }

    /// Returns the customer's balances in euros and in dollars.
    fn wallets(&self) -> [(i128, u128); 2] {
        [EUROS, DOLLARS].map(|ledger| self.balance(ledger, CUSTOMER))
    }

    fn exchange(&self, euros: u128, dollars: u128) -> [tb::Transfer; 2] {
        [
            self.pay(EUROS, CUSTOMER, OPERATOR, euros),
            self.pay(DOLLARS, OPERATOR, CUSTOMER, dollars),
        ]
    }
}

#[test]
fn an_exchange_pays_its_fee_from_what_it_brings_and_can_be_corrected() {
    let bank = Bank::open();
    let [sale, purchase] = bank.exchange(50, 60);
    bank.succeeds(&[sale, purchase, bank.pay(DOLLARS, CUSTOMER, PAYEE, 101)]);
    bank.fails(&bank.exchange(51, 61), 0, T::ExceedsCredits);
    assert_eq!(bank.wallets(), [(50, 0), (59, 0)]);
    bank.succeeds(&[
        bank.pay(DOLLARS, PAYEE, CUSTOMER, 101),
        bank.pay(EUROS, OPERATOR, CUSTOMER, 50),
        bank.pay(DOLLARS, CUSTOMER, OPERATOR, 60),
    ]);
    assert_eq!(bank.wallets(), [(100, 0); 2]);
}

#[test]
fn an_exchange_in_two_phases_is_posted_or_voided_as_a_whole() {
    let bank = Bank::open();
    let reserve = || bank.exchange(30, 36).map(|one| with(F::Pending, one));
    let (first, second) = (reserve(), reserve());
    bank.succeeds(&first);
    bank.succeeds(&second);
    assert_eq!(bank.wallets(), [(100, 60), (100, 0)]);
    bank.succeeds(&[bank.post(&first[0]), bank.post(&first[1])]);
    let mixed = [bank.void(&second[0]), bank.void(&first[1])];
    bank.fails(&mixed, 1, T::PendingTransferAlreadyPosted);
    bank.succeeds(&[bank.void(&second[0]), bank.void(&second[1])]);
    assert_eq!(bank.wallets(), [(70, 0), (136, 0)]);
}

#[test]
fn payments_are_limited_by_their_number_and_their_daily_amount() {
    let bank = Bank::open();
    let used = |ledger, amount| tb::Transfer {
        timeout: 86_400,
        ..with(F::Pending, bank.pay(ledger, CUSTOMER, OPERATOR, amount))
    };
    // Each payment reserves 50 of the customer's 100 in the `REQUESTS` ledger, so only two can succeed.
    let limited = |amount| {
        let payment = bank.pay(EUROS, OPERATOR, PAYEE, amount);
        [used(REQUESTS, 50), used(DAILY, amount), payment]
    };
    bank.succeeds(&limited(70));
    bank.fails(&limited(31), 1, T::ExceedsCredits);
    bank.succeeds(&limited(20));
    bank.fails(&limited(1), 0, T::ExceedsCredits);
    assert_eq!(bank.balance(EUROS, PAYEE), (90, 0));
    assert_eq!(bank.balance(DAILY, CUSTOMER), (100, 90));
}

#[test]
fn a_payment_depends_on_a_balance_in_another_currency() {
    let bank = Bank::open();
    let conditional = |threshold| {
        let probe = with(F::Pending, bank.pay(EUROS, CUSTOMER, OPERATOR, threshold));
        let void = bank.void(&probe);
        [probe, void, bank.pay(DOLLARS, CUSTOMER, PAYEE, 10)]
    };
    bank.succeeds(&conditional(100));
    bank.fails(&conditional(101), 0, T::ExceedsCredits);
    assert_eq!(bank.wallets(), [(100, 0), (90, 0)]);
}

#[test]
fn an_exchange_keeps_a_balance_within_its_bounds() {
    let bank = Bank::open();
    let bounded = |dollars| {
        let [sale, purchase] = bank.exchange(10, dollars);
        let limit = bank.pay(DOLLARS, CONTROL, OPERATOR, 150);
        let whole = bank.pay(DOLLARS, CUSTOMER, CONTROL, u128::MAX);
        let probe = with(F::BalancingDebit | F::Pending, whole);
        let (void, reset) = (bank.void(&probe), bank.pay(DOLLARS, OPERATOR, CONTROL, 150));
        [sale, purchase, limit, probe, void, reset]
    };
    bank.fails(&bounded(51), 3, T::ExceedsDebits);
    bank.succeeds(&bounded(50));
    assert_eq!(bank.wallets(), [(90, 0), (150, 0)]);
    assert_eq!(bank.balance(DOLLARS, CONTROL), (0, 0));
}

#[test]
fn an_invariant_holds_for_single_payments_on_an_account_without_a_limit() {
    let bank = Bank::open();
    let guarded = |amount| {
        // The probe is a balancing transfer that makes the customer cover any overdraft of the
        // payee. The customer has no money left, so an overdraft fails the chain.
        let payment = bank.pay(DOLLARS, PAYEE, OPERATOR, amount);
        let debt = bank.pay(DOLLARS, CUSTOMER, PAYEE, u128::MAX);
        let probe = with(F::BalancingCredit | F::Pending, debt);
        let void = bank.void(&probe);
        [bank.pay(EUROS, CUSTOMER, PAYEE, 1), payment, probe, void]
    };
    bank.succeeds(&[bank.pay(DOLLARS, CUSTOMER, PAYEE, 100)]);
    bank.fails(&guarded(101), 2, T::ExceedsCredits);
    bank.succeeds(&guarded(100));
    assert_eq!(bank.wallets(), [(99, 0), (0, 0)]);
}

#[test]
fn several_debits_fill_one_credit_up_to_its_amount() {
    let bank = Bank::open();
    let collect = |amount| {
        let balancing = F::BalancingDebit | F::BalancingCredit;
        let share = |from| with(balancing, bank.pay(DOLLARS, from, CONTROL, amount));
        [
            bank.pay(EUROS, CUSTOMER, PAYEE, 1),
            bank.pay(DOLLARS, CONTROL, OPERATOR, amount),
            share(PAYEE),
            share(CUSTOMER),
        ]
    };
    bank.succeeds(&[bank.pay(DOLLARS, OPERATOR, PAYEE, 30)]);
    bank.succeeds(&collect(80));
    assert_eq!(bank.wallets(), [(99, 0), (50, 0)]);
    assert_eq!(bank.balance(DOLLARS, PAYEE), (0, 0));
    assert_eq!(bank.balance(DOLLARS, CONTROL), (0, 0));
}

#[test]
fn accounts_in_two_currencies_are_closed_and_reopened_together() {
    let bank = Bank::open();
    let out = |ledger, flags, amount| with(flags, bank.pay(ledger, CUSTOMER, OPERATOR, amount));
    let sweep = |ledger| out(ledger, F::BalancingDebit, u128::MAX);
    let close = |ledger| out(ledger, F::ClosingDebit | F::Pending, 0);
    let deposit = |ledger| bank.pay(ledger, OPERATOR, CUSTOMER, 5);
    let closing = [sweep(EUROS), close(EUROS), sweep(DOLLARS), close(DOLLARS)];
    bank.succeeds(&closing);
    assert_eq!(bank.wallets(), [(0, 0); 2]);
    for ledger in [EUROS, DOLLARS] {
        bank.fails(&[deposit(ledger)], 0, T::CreditAccountAlreadyClosed);
    }
    bank.succeeds(&[bank.void(&closing[1]), bank.void(&closing[3])]);
    bank.succeeds(&[deposit(EUROS), deposit(DOLLARS)]);
    assert_eq!(bank.wallets(), [(5, 0); 2]);
}
