//! Finds the point at which an interrupted import resumes, from the newest rows of the new cluster.
//!
//! It also checks that these rows come from the same source.

use ledger::account::{Account, AccountFlags};
use ledger::filter::QueryFilter;
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::operation::{LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS};
use zerocopy::FromZeros;
use zerocopy::little_endian::U128;

use super::{BATCH, Import, transfers};
use crate::catalogue::cluster;
use crate::failure::Failure;

/// The point at which an earlier run stopped.
pub(super) struct ResumePoint {
    /// The timestamp before which everything has been copied.
    pub(super) next: u64,
    /// The timestamp up to which some rows may have been copied.
    pub(super) known: u64,
}

/// Derives the resume point from the new cluster's newest timestamps, which are in descending order. The point lies one
/// full batch back, because the last request may have been applied only in part.
fn resume_point_of(newest: &[u64]) -> ResumePoint {
    ResumePoint {
        next: newest.get(BATCH - 1).copied().unwrap_or(0),
        known: newest.first().copied().unwrap_or(0),
    }
}

pub(super) fn of_accounts(import: &mut Import) -> Result<ResumePoint, Failure> {
    let filter = QueryFilter {
        flags: QueryFilter::REVERSED.into(),
        ..with_limit(BATCH)
    };
    let newest = import
        .target
        .request(|client| client.query_accounts(&filter))?;
    let own = newest
        .iter()
        .find(|account| !account.flags().has(AccountFlags::IMPORTED));
    let known: Vec<Account> = match newest.first() {
        Some(newest) => import
            .source
            .request(LOOKUP_ACCOUNTS, &[newest.id])
            .map_err(|error| import.silent(&error))?,
        None => Vec::new(),
    };
    let foreign = newest.first().filter(|newest| {
        known
            .first()
            .is_none_or(|known| known.timestamp != newest.timestamp)
    });
    if let Some(account) = own.or(foreign) {
        let cause = format!("account {} does not come from the source", account.id.get());
        let location = import.target.addresses_text();
        return Err(Failure::new(&cluster::IMPORT_INTO_OTHERS, cause, location));
    }
    let newest: Vec<u64> = newest.iter().map(|one| one.timestamp.get()).collect();
    Ok(resume_point_of(&newest))
}

pub(super) fn of_transfers(import: &mut Import) -> Result<ResumePoint, Failure> {
    let (mut until, mut newest) = (0_u64, Vec::new());
    loop {
        let filter = QueryFilter {
            timestamp_max: until.into(),
            flags: QueryFilter::REVERSED.into(),
            ..with_limit(BATCH)
        };
        let page: Vec<Transfer> = import
            .target
            .request(|client| client.query_transfers(&filter))?;
        // A transfer without the flag `imported` must be an open pending transfer that an earlier run copied with a new
        // timestamp, so the source must have every such transfer. One imported transfer is checked too, as a sample.
        let is_imported = |one: &&Transfer| one.flags().has(TransferFlags::IMPORTED);
        let mut of_source: Vec<&Transfer> = page.iter().filter(|one| !is_imported(one)).collect();
        let mut imported = page.iter().filter(is_imported);
        of_source.extend(imported.clone().find(|one| !transfers::is_expiry(one)));
        check_source(import, &of_source)?;
        newest.extend(imported.by_ref().map(|one| one.timestamp.get()));
        match page.last() {
            Some(last) if page.len() == BATCH && newest.len() < BATCH => {
                until = last.timestamp.get() - 1;
            }
            _ => return Ok(resume_point_of(&newest)),
        }
    }
}

/// Fails unless the source has all of these transfers.
fn check_source(import: &mut Import, transfers: &[&Transfer]) -> Result<(), Failure> {
    if transfers.is_empty() {
        return Ok(());
    }
    let ids: Vec<U128> = transfers.iter().map(|transfer| transfer.id).collect();
    let known: Vec<Transfer> = import
        .source
        .request(LOOKUP_TRANSFERS, &ids)
        .map_err(|error| import.silent(&error))?;
    let is_known = |transfer: &&&Transfer| known.iter().any(|known| known.id == transfer.id);
    match transfers.iter().find(|transfer| !is_known(transfer)) {
        None => Ok(()),
        Some(transfer) => {
            let cause = format!(
                "transfer {} does not come from the source",
                transfer.id.get()
            );
            let location = import.target.addresses_text();
            Err(Failure::new(&cluster::IMPORT_INTO_OTHERS, cause, location))
        }
    }
}

/// Returns a filter that matches all rows and returns up to `limit` of them.
pub(super) fn with_limit(limit: usize) -> QueryFilter {
    QueryFilter {
        limit: (limit as u32).into(),
        ..QueryFilter::new_zeroed()
    }
}
