//! Copies the source's accounts with their timestamps.
//!
//! - An account is created with zero balances, which its transfers then rebuild.
//! - If a transfer has closed an account, the account is created open, and copying that transfer closes it again.

use ledger::account::{Account, AccountFlags};
use ledger::filter::{AccountFilter, QueryFilter};
use ledger::status::{CreateAccountStatus, CreateResult};
use ledger::transfer::Transfer;
use net::tigerbeetle::operation::{GET_ACCOUNT_TRANSFERS, QUERY_ACCOUNTS};
use zerocopy::FromZeros;

use super::resume_point::with_limit;
use super::{Import, display_instant};
use crate::catalogue::cluster;
use crate::failure::Failure;

/// Reads one page of the source's accounts from the timestamp `from` on, oldest first.
pub(super) fn page(import: &mut Import, from: u64) -> Result<Vec<Account>, Failure> {
    let filter = QueryFilter {
        timestamp_min: from.into(),
        ..with_limit(import.source.results_max(QUERY_ACCOUNTS))
    };
    let accounts = import.source.request(QUERY_ACCOUNTS, &[filter]);
    accounts.map_err(|error| import.silent(&error))
}

/// Copies all accounts from the timestamp `next` on, and advances `next`. Accounts up to the
/// timestamp `known` may already exist in the new cluster.
pub(super) fn take_over(import: &mut Import, next: &mut u64, known: u64) -> Result<(), Failure> {
    loop {
        let mut accounts = page(import, *next)?;
        // If a linked chain continues beyond this page, leave the whole chain for the next page.
        let linked = |account: &Account| account.flags().has(AccountFlags::LINKED);
        let whole = accounts.iter().rposition(|account| !linked(account));
        accounts.truncate(whole.map_or(0, |last| last + 1));
        let Some(last) = accounts.last() else {
            return Ok(());
        };
        let after = last.timestamp.get() + 1;
        if accounts[0].timestamp.get() <= known {
            let ids: Vec<u128> = accounts.iter().map(|account| account.id.get()).collect();
            let there = import
                .target
                .request(|client| client.lookup_accounts(&ids))?;
            let is_there = |account: &Account| there.iter().any(|other| other.id == account.id);
            accounts.retain(|account| !is_there(account));
        }
        create(import, &accounts)?;
        *next = after;
    }
}

fn create(import: &mut Import, accounts: &[Account]) -> Result<(), Failure> {
    let mut events = Vec::with_capacity(accounts.len());
    for chain in chains(accounts) {
        let group = |account: &Account| import.group_of(account.ledger.get());
        let is_together = chain.iter().all(|one| group(one) == group(&chain[0]));
        for account in chain {
            let mut flags = account.flags() | AccountFlags::IMPORTED;
            if !is_together {
                flags = flags.without(AccountFlags::LINKED);
            }
            if flags.has(AccountFlags::CLOSED) && has_transfers(import, account)? {
                flags = flags.without(AccountFlags::CLOSED);
            }
            events.push(Account {
                debits_pending: 0.into(),
                debits_posted: 0.into(),
                credits_pending: 0.into(),
                credits_posted: 0.into(),
                flags: flags.0.into(),
                ..*account
            });
        }
    }
    if events.is_empty() {
        return Ok(());
    }
    let results: Vec<CreateResult> = import
        .target
        .request(|client| client.create_accounts(&events))?;
    for (event, result) in events.iter().zip(results) {
        let status = result.account_status();
        if !matches!(
            status,
            Some(CreateAccountStatus::Created | CreateAccountStatus::Exists)
        ) {
            let name = status.map_or("unknown", CreateAccountStatus::name);
            let cause = format!(
                "account {} of {}: {name}{}",
                event.id.get(),
                display_instant(event.timestamp.get()),
                super::hint(name)
            );
            let location = import.target.addresses_text();
            return Err(Failure::new(&cluster::IMPORT_STOPPED, cause, location));
        }
    }
    Ok(())
}

/// Splits accounts into their linked chains, each of which was created atomically.
fn chains(accounts: &[Account]) -> impl Iterator<Item = &[Account]> {
    accounts.chunk_by(|one, _| one.flags().has(AccountFlags::LINKED))
}

/// Returns whether an account has any transfers. An account that was created as closed has none.
fn has_transfers(import: &mut Import, account: &Account) -> Result<bool, Failure> {
    let filter = AccountFilter {
        account_id: account.id,
        limit: 1.into(),
        flags: (AccountFilter::DEBITS | AccountFilter::CREDITS).into(),
        ..AccountFilter::new_zeroed()
    };
    let found = import.source.request(GET_ACCOUNT_TRANSFERS, &[filter]);
    let found: Vec<Transfer> = found.map_err(|error| import.silent(&error))?;
    Ok(!found.is_empty())
}
