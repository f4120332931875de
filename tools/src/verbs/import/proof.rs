//! Verifies an import by comparing every account in the source with its copy.

use std::time::Duration;

use ledger::account::{Account, AccountFlags};
use net::tigerbeetle::operation::LOOKUP_ACCOUNTS;
use zerocopy::IntoBytes;
use zerocopy::little_endian::U128;

use super::{BATCH, Import, accounts};
use crate::failure::Failure;
use crate::polling;

/// The number of times that differing accounts are compared again. A pending transfer may expire
/// slightly earlier in one cluster than in the other.
const LOOKS: u32 = 20;
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Default)]
pub(super) struct Found {
    pub(super) accounts: u64,
    /// A description of the difference for each account that differs.
    pub(super) differing: Vec<String>,
}

/// Compares all accounts of the source with those of the new cluster.
pub(super) fn compare(import: &mut Import) -> Result<Found, Failure> {
    let (mut found, mut next, mut suspects) = (Found::default(), 0, Vec::new());
    loop {
        let page = accounts::page(import, next)?;
        let Some(last) = page.last() else {
            break;
        };
        next = last.timestamp.get() + 1;
        found.accounts += page.len() as u64;
        let differing = differing(import, &page)?;
        suspects.extend(differing.into_iter().map(|(id, _)| id));
    }
    for look in 0..LOOKS {
        found.differing.clear();
        for ids in suspects.chunks(BATCH) {
            let page = import.source.request::<U128, Account>(LOOKUP_ACCOUNTS, ids);
            let page = page.map_err(|error| import.silent(&error))?;
            let differing = differing(import, &page)?;
            let differences = differing.into_iter().map(|(_, what)| what);
            found.differing.extend(differences);
        }
        if found.differing.is_empty() {
            break;
        }
        if look + 1 < LOOKS {
            polling::pause(PAUSE);
        }
    }
    Ok(found)
}

/// Returns the accounts of `page` that differ in the new cluster, each with a description of the
/// difference.
fn differing(import: &mut Import, page: &[Account]) -> Result<Vec<(U128, String)>, Failure> {
    let ids: Vec<u128> = page.iter().map(|account| account.id.get()).collect();
    let there = import
        .target
        .request(|client| client.lookup_accounts(&ids))?;
    let mut there = there.iter().peekable();
    let differs = |account: &Account| {
        let other = there.next_if(|other| other.id == account.id);
        let what = difference(account, other)?;
        Some((account.id, format!("account {}: {what}", account.id.get())))
    };
    Ok(page.iter().filter_map(differs).collect())
}

/// Describes the first difference between an account and its copy. The flags `imported` and
/// `linked` are ignored.
fn difference(account: &Account, other: Option<&Account>) -> Option<String> {
    let Some(other) = other else {
        return Some("it is missing".to_owned());
    };
    let amounts = [
        ("debits_posted", account.debits_posted, other.debits_posted),
        (
            "credits_posted",
            account.credits_posted,
            other.credits_posted,
        ),
        (
            "debits_pending",
            account.debits_pending,
            other.debits_pending,
        ),
        (
            "credits_pending",
            account.credits_pending,
            other.credits_pending,
        ),
    ];
    // The message omits the amounts, because errors end up in logs.
    if let Some((name, ..)) = amounts.iter().find(|(_, here, there)| here != there) {
        return Some(format!("{name} differs"));
    }
    let own = |account: &Account| {
        let flags = account
            .flags()
            .without(AccountFlags::IMPORTED | AccountFlags::LINKED);
        let flags = flags.0.into();
        Account { flags, ..*account }
    };
    let (here, there) = (own(account), own(other));
    (here.as_bytes() != there.as_bytes())
        .then(|| "its ledger, code, flags, user data or timestamp differs".to_owned())
}

#[test]
fn every_balance_and_every_field_of_an_account_is_compared() {
    let account = Account::default();
    assert!(difference(&account, None).is_some());
    let imported = Account {
        flags: AccountFlags::IMPORTED.0.into(),
        ..account
    };
    assert_eq!(difference(&account, Some(&imported)), None);
    for byte in
        (0..size_of::<Account>()).filter(|byte| *byte != std::mem::offset_of!(Account, flags))
    {
        let mut other = account;
        other.as_mut_bytes()[byte] = 2;
        assert!(difference(&account, Some(&other)).is_some(), "byte {byte}");
    }
}
