//! The verification after the load: no money is reserved, every payment is complete or absent, and
//! the debts between regions match.

use crate::error::BenchError;
use crate::world::bank::{Bank, owed};
use crate::world::load::Payment;
use ledger::account::Account;
use ledger::transfer::Transfer;
use net::tigerbeetle::client::Client;
use net::tigerbeetle::operation::{LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS};
use std::collections::BTreeSet;
use std::time::Duration;
use zerocopy::little_endian::U128;

/// The largest number of checks for open reservations, which normally end within seconds.
const CHECKS: u32 = 240;
const POLL: Duration = Duration::from_millis(250);

/// The accounts and transfers of a region after the load.
struct Books {
    /// The index of the region.
    at: usize,
    accounts: Vec<Account>,
    /// The ids of the payments' transfers that the region has.
    transfers: BTreeSet<u128>,
}

/// Verifies the ledgers of all regions, and returns a description of each error.
pub(crate) fn check(bank: &Bank, payments: &[Payment]) -> Result<Vec<String>, BenchError> {
    let mut faults = Vec::new();
    let keepers = (0..bank.regions.len()).filter(|at| !bank.regions[*at].decides);
    let books = keepers.map(|at| look(bank, at, payments, &mut faults));
    let books = books.collect::<Result<Vec<Books>, _>>()?;
    for debtor in &books {
        for creditor in books.iter().filter(|other| other.at != debtor.at) {
            let (one, other) = (&bank.regions[debtor.at], &bank.regions[creditor.at]);
            let [owes, is_owed] = owed(one, other);
            let (owes, is_owed) = (debtor.account(owes), creditor.account(is_owed));
            let (owes, is_owed) = (owes.credits_posted.get(), is_owed.debits_posted.get());
            if owes != is_owed {
                let (one, other) = (&one.name, &other.name);
                faults.push(format!(
                    "{one} records a debt of {owes} to {other}, but {other} records {is_owed}"
                ));
            }
        }
    }
    let is_there = |at: usize, id: u128| {
        let mut of_region = books.iter().filter(|books| books.at == at);
        of_region.any(|books| books.transfers.contains(&id))
    };
    let halves = payments.iter().filter(|payment| {
        let first = is_there(payment.from, payment.id);
        let second = match payment.from == payment.to {
            true => first,
            false => is_there(payment.to, payment.id + 1),
        };
        first != second || payment.is_created && !first
    });
    let halves = halves.count();
    if halves > 0 {
        faults.push(format!(
            "{halves} payments exist in only one region, or were confirmed and are missing"
        ));
    }
    Ok(faults)
}

impl Books {
    fn account(&self, id: u128) -> Account {
        let mut accounts = self.accounts.iter();
        let found = accounts.find(|account| account.id.get() == id);
        found.copied().unwrap_or_default()
    }
}

/// Reads the accounts and transfers of a region once it has no reservations, and adds the errors
/// within that region to `faults`.
fn look(
    bank: &Bank,
    at: usize,
    payments: &[Payment],
    faults: &mut Vec<String>,
) -> Result<Books, BenchError> {
    let region = &bank.regions[at];
    let client = (3 << 64) + at as u128;
    let mut customer = bank.register(at, client)?;
    let (accounts, is_settled) = settled(bank, at, &mut customer)?;
    if !is_settled {
        faults.push(format!(
            "{}: money is still reserved a minute after the load",
            region.name
        ));
    }
    let debits: u128 = accounts.iter().map(|one| one.debits_posted.get()).sum();
    let credits: u128 = accounts.iter().map(|one| one.credits_posted.get()).sum();
    if debits != credits {
        faults.push(format!(
            "{}: {debits} debited, {credits} credited",
            region.name
        ));
    }
    let own = payments
        .iter()
        .filter(|payment| payment.from == at || payment.to == at);
    let ids = own.flat_map(|payment| [payment.id, payment.id + 1]);
    let ids: Vec<U128> = ids.map(U128::new).collect();
    let found: Vec<Transfer> = customer.request(LOOKUP_TRANSFERS, &ids)?;
    let transfers = found.iter().map(|transfer| transfer.id.get()).collect();
    Ok(Books {
        at,
        accounts,
        transfers,
    })
}

/// Polls the accounts of a region until none has a reservation, or until a timeout. Returns them,
/// and whether all reservations have ended.
fn settled(
    bank: &Bank,
    at: usize,
    customer: &mut Client,
) -> Result<(Vec<Account>, bool), BenchError> {
    let ids: Vec<U128> = bank.accounts(at).into_iter().map(U128::new).collect();
    let mut accounts: Vec<Account> = Vec::new();
    for _ in 0..CHECKS {
        accounts = customer.request(LOOKUP_ACCOUNTS, &ids)?;
        let pending = |one: &Account| one.debits_pending.get() + one.credits_pending.get();
        if accounts.iter().all(|one| pending(one) == 0) {
            return Ok((accounts, true));
        }
        std::thread::park_timeout(POLL);
    }
    Ok((accounts, false))
}
