//! Recreates the pending transfers with a timeout that are still open at the end of the import,
//! each with its remaining time.

use std::collections::{BTreeMap, BTreeSet};

use engine::clock::SystemClock;

use ledger::account::{Account, AccountFlags};
use ledger::change::ChangeEvent;
use ledger::imported::witness_id;
use ledger::status::CreateTransferStatus as Status;
use ledger::transfer::{NANOS_PER_SECOND, Transfer, TransferFlags};
use net::tigerbeetle::operation::LOOKUP_ACCOUNTS;
use zerocopy::little_endian::U128;

use super::history::{self, History};
use super::{BATCH, Import, display_instant};
use crate::catalogue::cluster;
use crate::client::fresh_id;
use crate::failure::Failure;

/// Fails if a pending transfer is still open but one of its accounts has since been closed. The new cluster would
/// refuse to create that transfer.
pub(super) fn refuse_closed(import: &mut Import, history: &History) -> Result<(), Failure> {
    let closed = closed_accounts(import, history)?;
    let found = history.open.values().find_map(|change| {
        let mut sides = sides(change).into_iter();
        Some((change, sides.find(|id| closed.contains(id))?))
    });
    let Some((change, account)) = found else {
        return Ok(());
    };
    let (id, until) = (
        change.transfer_id.get(),
        display_instant(history::expires_at(change)),
    );
    let cause = format!(
        "transfer {id} is pending until {until}, and its account {account} was closed since"
    );
    let fix = vec![
        format!("void transfer {id}, or wait until {until}"),
        "--ahead imports the history before that transfer".to_owned(),
    ];
    let failure = Failure::new(&cluster::IMPORT_STOPPED, cause, import.addresses_text());
    Err(failure.with_fix(fix))
}

/// Returns the closed accounts that open pending transfers use, except accounts that one of these transfers has closed
/// itself.
fn closed_accounts(import: &mut Import, history: &History) -> Result<BTreeSet<u128>, Failure> {
    let (mut ids, mut closing) = (BTreeSet::new(), BTreeSet::new());
    for change in history.open.values() {
        let sides = sides(change);
        ids.extend(sides);
        let closes = sides.into_iter().zip(history::closes(change));
        closing.extend(closes.filter_map(|(id, closes)| closes.then_some(id)));
    }
    let ids: Vec<U128> = ids.difference(&closing).map(|id| U128::new(*id)).collect();
    let accounts: Vec<Account> = import
        .source
        .request(LOOKUP_ACCOUNTS, &ids)
        .map_err(|error| import.silent(&error))?;
    let closed = accounts
        .iter()
        .filter(|account| account.flags().has(AccountFlags::CLOSED));
    Ok(closed.map(|account| account.id.get()).collect())
}

/// Returns the ids of a transfer's debit and credit account.
fn sides(change: &ChangeEvent) -> [u128; 2] {
    [&change.debit_account, &change.credit_account].map(|account| account.id.get())
}

/// Creates the open pending transfers in the new cluster, with new timestamps and their remaining
/// timeouts.
pub(super) fn make_anew(import: &mut Import, mut open: Vec<ChangeEvent>) -> Result<(), Failure> {
    open.sort_by_key(|change| change.transfer_timestamp.get());
    // `try_first` appends one more event, which must fit into the request.
    for part in open.chunks(BATCH - 1) {
        spend_witnesses(import, part)?;
        let now = SystemClock.wall();
        let anew = |change: &ChangeEvent| {
            let left = history::expires_at(change).saturating_sub(now);
            let seconds = left.div_ceil(NANOS_PER_SECOND).max(1);
            // The `balancing` flags are cleared, so that the same amount is reserved as in the source.
            // Balancing again would reduce that amount by what the account has paid since.
            let others =
                !(TransferFlags::LINKED | TransferFlags::IMPORTED | TransferFlags::BALANCING).0;
            Transfer {
                timeout: u32::try_from(seconds).unwrap_or(u32::MAX).into(),
                flags: (change.transfer_flags.get() & others).into(),
                timestamp: 0.into(),
                ..tables::changes::transfer(change)
            }
        };
        let events: Vec<Transfer> = part.iter().map(anew).collect();
        try_first(import, &events)?;
        let results = import
            .target
            .request(|client| client.create_transfers(&events))?;
        for (event, result) in events.iter().zip(results) {
            let status = result.transfer_status();
            let is_there = [
                Status::Created,
                Status::Exists,
                Status::ExistsWithDifferentTimeout,
            ];
            if !status.is_some_and(|status| is_there.contains(&status)) {
                let name = status.map_or("unknown", Status::name);
                let cause = format!("transfer {}, still pending: {name}", event.id.get());
                let location = import.target.addresses_text();
                return Err(Failure::new(&cluster::IMPORT_STOPPED, cause, location));
            }
        }
    }
    Ok(())
}

/// Does a dry run, and fails if the new cluster would refuse one of these transfers.
///
/// The transfers lack the flag `imported`, so a real refusal would use up their ids. The dry run therefore uses other
/// ids, and its chain ends in an invalid event so that nothing is booked.
fn try_first(import: &mut Import, events: &[Transfer]) -> Result<(), Failure> {
    let ids = Vec::from_iter(events.iter().map(|event| event.id.get()));
    let there = import
        .target
        .request(|client| client.lookup_transfers(&ids))?;
    let there = BTreeSet::from_iter(there.iter().map(|one| one.id.get()));
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for event in events.iter().filter(|one| !there.contains(&one.id.get())) {
        let group = import.group_of(event.ledger.get());
        groups.entry(group).or_default().push(*event);
    }
    for new in groups.values() {
        let stand_in = |(event, number): (&Transfer, u128)| Transfer {
            id: fresh_id(number).into(),
            flags: (event.flags() | TransferFlags::LINKED).0.into(),
            ..*event
        };
        let mut chain = Vec::from_iter(new.iter().zip(1..).map(stand_in));
        chain.push(Transfer::new(fresh_id(0), new[0].ledger.get(), 1));
        let results = import
            .target
            .request(|client| client.create_transfers(&chain))?;
        let statuses = results.iter().map(|result| result.transfer_status());
        let mut all = new.iter().zip(&chain).zip(statuses);
        if let Some(((event, tried), status)) =
            all.find(|(_, status)| *status != Some(Status::LinkedEventFailed))
        {
            let name = status.map_or("unknown", Status::name);
            let cause = format!(
                "transfer {}, still pending, was tried under the id {}: {name}{}",
                event.id,
                tried.id,
                super::hint(name)
            );
            return Err(Failure::new(
                &cluster::IMPORT_STOPPED,
                cause,
                import.target.addresses_text(),
            ));
        }
    }
    Ok(())
}

/// Records the original timeout and flags of these transfers, so that the ledger recognizes a
/// client's retry of the original request.
///
/// Each record is a transfer id that is derived from the original transfer, and that the ledger remembers as failed. To
/// make that id fail, the import uses it to void a nonexistent transfer, which changes nothing else.
fn spend_witnesses(import: &mut Import, open: &[ChangeEvent]) -> Result<(), Failure> {
    let witness = |change: &ChangeEvent| {
        let id = witness_id(&tables::changes::transfer(change));
        Transfer {
            id: id.into(),
            pending_id: (!id).into(),
            ledger: change.ledger,
            flags: TransferFlags::VOID_PENDING_TRANSFER.0.into(),
            ..Transfer::default()
        }
    };
    let events: Vec<Transfer> = open.iter().map(witness).collect();
    let results = import
        .target
        .request(|client| client.create_transfers(&events))?;
    for (change, result) in open.iter().zip(results) {
        let status = result.transfer_status();
        if !matches!(
            status,
            Some(Status::PendingTransferNotFound | Status::IdAlreadyFailed)
        ) {
            let (id, name) = (
                change.transfer_id.get(),
                status.map_or("unknown", Status::name),
            );
            let cause = format!("the timeout of transfer {id}: {name}{}", super::hint(name));
            let location = import.target.addresses_text();
            return Err(Failure::new(&cluster::IMPORT_STOPPED, cause, location));
        }
    }
    Ok(())
}
