//! The verification after the load: no transaction is open, every payment is stored as it was sent
//! or is absent, and the debts between regions match. After a loss, a partial payment must be
//! listed by the reconciliation and booked to a suspense account.

use crate::basics::error::BenchError;
use crate::basics::worker::check_stopped;
use crate::driver::audit::{Audit, Sent};
use crate::driver::history::Outcome;
use crate::scenarios::world::bank::{Bank, SUSPENSE, owed};
use crate::scenarios::world::load::{Payment, transfers};
use crate::scenarios::world::loss::Loss;
use ledger::account::Account;
use ledger::transfer::Transfer;
use std::time::Duration;

/// The largest number of checks for open transactions, which normally end within seconds.
const CHECKS: u32 = 240;
const POLL: Duration = Duration::from_millis(250);

/// The accounts and transfers of a region after the load.
struct Books {
    /// The index of the region.
    at: usize,
    accounts: Vec<Account>,
    /// The ids of the payments' transfers that the region has, in ascending order.
    transfers: Vec<u128>,
}

/// Verifies the ledgers of all regions, and returns a description of each error.
pub(crate) fn check(
    bank: &Bank,
    payments: &[Payment],
    loss: Option<&Loss>,
) -> Result<Vec<String>, BenchError> {
    let mut faults = Vec::new();
    let ledger_regions = (0..bank.regions.len()).filter(|at| !bank.regions[*at].decides);
    for at in ledger_regions.clone() {
        if !settle(bank, at)? {
            let name = &bank.regions[at].name;
            faults.push(format!(
                "{name}: a payment is still open a minute after the load"
            ));
        }
    }
    let books = ledger_regions.map(|at| look(bank, at, payments, &mut faults));
    let books = books.collect::<Result<Vec<Books>, _>>()?;
    for debtor in &books {
        for creditor in books.iter().filter(|other| other.at != debtor.at) {
            let (one, other) = (&bank.regions[debtor.at], &bank.regions[creditor.at]);
            let [owes, is_owed] = owed(one, other);
            let (owes, is_owed) = (debtor.account(owes), creditor.account(is_owed));
            let (owes, is_owed) = (balance(&owes), -balance(&is_owed));
            if owes != is_owed {
                let (one, other) = (&one.name, &other.name);
                faults.push(format!(
                    "{one} records a debt of {owes} to {other}, but {other} records {is_owed}"
                ));
            }
        }
    }
    faults.extend(judge(&books, payments, loss));
    Ok(faults)
}

/// Returns an account's credits minus its debits.
fn balance(account: &Account) -> i128 {
    account.credits_posted.get() as i128 - account.debits_posted.get() as i128
}

/// Checks each payment against the ledgers, which are in the order of the regions.
fn judge(books: &[Books], payments: &[Payment], loss: Option<&Loss>) -> Vec<String> {
    let mut unmatched = loss.map(|loss| loss.listed.clone()).unwrap_or_default();
    // For each region, the debits and the credits that its suspense account must have.
    let mut suspense = vec![[0; 2]; books.len()];
    let (mut halves, mut missing) = (0, 0);
    for payment in payments {
        let second = payment.id + u128::from(payment.from != payment.to);
        let parts = [(payment.to, second), (payment.from, payment.id)];
        let are_there = parts.map(|(at, id)| books[at].transfers.binary_search(&id).is_ok());
        let is_lost = loss.is_some_and(|loss| {
            let [restored, killed] = loss.period;
            let answered = payment.due_ns + payment.latency_ns;
            payment.from == loss.at && answered > restored && payment.due_ns <= killed
        });
        match are_there {
            [true, true] => {}
            [false, false] => missing += usize::from(payment.is_created && !is_lost),
            [_, has_first] => {
                let (at, id) = parts[usize::from(has_first)];
                match unmatched.remove(&id) {
                    true => suspense[at][usize::from(has_first)] += 1,
                    false => halves += 1,
                }
            }
        }
    }
    let differs = |books: &&Books| {
        let account = books.account(SUSPENSE);
        suspense[books.at] != [account.debits_posted.get(), account.credits_posted.get()]
    };
    let counts = [
        (
            halves,
            "payments exist in only one region, and are not listed",
        ),
        (missing, "payments were confirmed and are missing"),
        (
            unmatched.len(),
            "listed transfers belong to no partial payment",
        ),
        (
            books.iter().filter(differs).count(),
            "suspense accounts differ from the listed payments",
        ),
    ];
    let wrong = counts.into_iter().filter(|(count, _)| *count > 0);
    wrong
        .map(|(count, what)| format!("{count} {what}"))
        .collect()
}

impl Books {
    fn account(&self, id: u128) -> Account {
        let mut accounts = self.accounts.iter();
        let found = accounts.find(|account| account.id.get() == id);
        found.copied().unwrap_or_default()
    }
}

/// Reads the accounts and transfers of a region, and adds the errors within that region to `faults`.
fn look(
    bank: &Bank,
    at: usize,
    payments: &[Payment],
    faults: &mut Vec<String>,
) -> Result<Books, BenchError> {
    let region = &bank.regions[at];
    let client = (3 << 64) + at as u128;
    let customer = bank.register(at, client)?;
    let accounts = customer.lookup_accounts(&bank.accounts(at))?;
    if (accounts.iter()).any(|one| one.debits_pending != 0 || one.credits_pending != 0) {
        faults.push(format!("{}: an account has a pending amount", region.name));
    }
    let debits: u128 = accounts.iter().map(|one| one.debits_posted.get()).sum();
    let credits: u128 = accounts.iter().map(|one| one.credits_posted.get()).sum();
    if debits != credits {
        faults.push(format!(
            "{}: {debits} debited, {credits} credited",
            region.name
        ));
    }
    let sent = |one: &Payment| transfers(one.id, &bank.regions[one.from], &bank.regions[one.to]);
    let own = (payments.iter().flat_map(sent)).filter(|one| one.ledger == region.ledger());
    // Every transfer is treated as unanswered here, because only `judge` sees both regions of a payment.
    let records = (0..).zip(own).map(|(number, transfer)| Sent {
        number,
        outcome: Outcome::InDoubt,
        transfers: vec![transfer],
    });
    let (audit, mut stored) = (Audit::new([]), Vec::new());
    let keep = |_: &Sent, rows: &[Transfer]| stored.extend(rows.iter().map(|row| row.id.get()));
    audit.check_requests(&customer, records, || check_stopped(&bank.stopped), keep)?;
    let named = |fault| format!("{}: {fault}", region.name);
    faults.extend(audit.faults().into_iter().map(named));
    stored.sort_unstable();
    Ok(Books {
        at,
        accounts,
        transfers: stored,
    })
}

/// Waits until a region has no open transaction, and returns false after a timeout.
fn settle(bank: &Bank, at: usize) -> Result<bool, BenchError> {
    for _ in 0..CHECKS {
        if bank.regions[at].nodes().have_ended_all_chains() {
            return Ok(true);
        }
        check_stopped(&bank.stopped)?;
        std::thread::park_timeout(POLL);
    }
    Ok(false)
}

#[test]
fn a_payment_may_be_lost_only_with_its_region_and_partial_only_in_suspense() {
    let payment = Payment {
        id: 16,
        from: 0,
        to: 1,
        due_ns: 5,
        latency_ns: 1,
        is_created: true,
    };
    let faults = |has_second: bool, debited: u128, loss: Option<&Loss>| {
        let mut suspense = Account::new(SUSPENSE, 1, 1);
        suspense.debits_posted = debited.into();
        let books = |at, accounts, transfers| Books {
            at,
            accounts,
            transfers,
        };
        let payee = books(
            1,
            vec![suspense],
            has_second.then_some(17).into_iter().collect(),
        );
        judge(&[books(0, Vec::new(), Vec::new()), payee], &[payment], loss).join("; ")
    };
    let loss = |at, period, listed: &[u128]| Loss {
        at,
        period,
        listed: listed.iter().copied().collect(),
        ..Loss::default()
    };
    assert_eq!(faults(false, 0, Some(&loss(0, [5, 9], &[]))), "");
    assert_eq!(faults(true, 1, Some(&loss(0, [5, 9], &[17]))), "");
    for other in [
        loss(1, [5, 9], &[]),
        loss(0, [6, 9], &[]),
        loss(0, [1, 4], &[]),
    ] {
        assert!(faults(false, 0, Some(&other)).contains("missing"));
    }
    assert!(faults(true, 0, None).contains("not listed"));
    assert!(faults(true, 2, Some(&loss(0, [5, 9], &[17]))).contains("suspense"));
    assert!(faults(false, 0, Some(&loss(0, [5, 9], &[17]))).contains("no partial"));
}
