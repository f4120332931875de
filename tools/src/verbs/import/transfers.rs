//! Replays the source's transfers in order and with their timestamps, so that all past balances are
//! equal too.
//!
//! - The source records the final amount of a balancing transfer, so the copy moves exactly that
//!   amount.
//! - An expiry becomes a void with the same timestamp, because imported transfers cannot have
//!   timeouts.
//! - A linked chain stays linked if all its transfers are in one group of the new cluster.

use std::collections::BTreeMap;

use ledger::change::{ChangeEvent, ChangeKind};
use ledger::status::{CreateResult, CreateTransferStatus as Status};
use ledger::transfer::{Transfer, TransferFlags};
use tables::changes;

use super::history::page;
use super::{BATCH, Import, display_instant};
use crate::catalogue::cluster;
use crate::failure::Failure;

/// An expiry is imported as a void. The void's id is the id of the expired transfer, XORed with this mask.
const EXPIRY_BITS: u128 = 0x7175_6f72_6174_6520_6578_7069_7279_0001;

/// The state of replaying the source's transfers into the new cluster.
pub(super) struct Replay {
    /// The first timestamp that has not been copied yet.
    pub(super) next: u64,
    /// The timestamp up to which an earlier run may already have copied transfers.
    known: u64,
    /// The number of transfers copied so far.
    pub(super) count: u64,
    /// The number of linked chains that were copied as separate transfers.
    pub(super) unlinked: u64,
    /// The pending transfers that an interrupted run skipped because they were still open, and that
    /// have expired since.
    pub(super) late: Vec<ChangeEvent>,
    chain: Vec<Transfer>,
    /// True if a transfer of the current chain was skipped.
    is_cut: bool,
    batch: Vec<Transfer>,
    expired: Vec<ChangeEvent>,
}

impl Replay {
    /// Resumes at the point where an earlier run stopped.
    pub(super) fn from(next: u64, known: u64) -> Self {
        Self {
            next,
            known,
            count: 0,
            unlinked: 0,
            late: Vec::new(),
            chain: Vec::new(),
            is_cut: false,
            batch: Vec::new(),
            expired: Vec::new(),
        }
    }

    /// Copies the changes before the timestamp `until`, except the pending transfers whose
    /// timestamps are keys of `without`.
    pub(super) fn run(
        &mut self,
        import: &mut Import,
        until: u64,
        without: &BTreeMap<u64, ChangeEvent>,
    ) -> Result<(), Failure> {
        let mut from = self.next;
        while from < until {
            let changes = page(&mut import.source, from).map_err(|error| import.silent(&error))?;
            let Some(last) = changes.last() else {
                break;
            };
            from = last.timestamp.get() + 1;
            for change in &changes {
                if change.timestamp.get() < until {
                    self.take(import, change, without)?;
                }
            }
            import.progress(self.count);
        }
        self.send(import)?;
        // Drop an incomplete chain. The next call reads it again from its start.
        self.chain.clear();
        self.is_cut = false;
        Ok(())
    }

    fn take(
        &mut self,
        import: &mut Import,
        change: &ChangeEvent,
        without: &BTreeMap<u64, ChangeEvent>,
    ) -> Result<(), Failure> {
        let is_expiry = ChangeKind::from_number(change.kind) == Some(ChangeKind::Expired);
        let flags = TransferFlags(change.transfer_flags.get());
        if is_expiry {
            self.expired.push(*change);
            self.chain.push(void_of(change));
        } else if without.contains_key(&change.transfer_timestamp.get()) {
            self.is_cut = true;
        } else if flags.has(TransferFlags::RESERVED) {
            let id = change.transfer_id.get();
            let cause = format!("transfer {id} has flags that no release 0.17 knows: {flags:?}");
            let location = import.addresses_text();
            return Err(Failure::new(&cluster::IMPORT_STOPPED, cause, location));
        } else {
            self.chain.push(imported(change));
        }
        if flags.has(TransferFlags::LINKED) && !is_expiry {
            return Ok(());
        }
        let group = |transfer: &Transfer| import.group_of(transfer.ledger.get());
        let mut groups = self.chain.iter().map(group);
        let first = groups.next();
        let is_whole = !self.is_cut && groups.all(|group| Some(group) == first);
        if !is_whole && !self.chain.is_empty() {
            self.unlinked += 1;
            for transfer in &mut self.chain {
                let flags = transfer.flags().0 & !TransferFlags::LINKED.0;
                transfer.flags = flags.into();
            }
        }
        if self.batch.len() + self.chain.len() > BATCH {
            self.send(import)?;
        }
        self.batch.append(&mut self.chain);
        self.is_cut = false;
        self.next = change.timestamp.get() + 1;
        Ok(())
    }

    /// Creates the batched transfers. If an interrupted run has already created a transfer, only its timestamp is
    /// compared.
    fn send(&mut self, import: &mut Import) -> Result<(), Failure> {
        self.count += self.batch.len() as u64;
        let is_known = self.batch.first();
        if is_known.is_some_and(|first| first.timestamp.get() <= self.known) {
            let ids: Vec<u128> = self.batch.iter().map(|event| event.id.get()).collect();
            let there = import
                .target
                .request(|client| client.lookup_transfers(&ids))?;
            let there: BTreeMap<u128, Transfer> =
                there.iter().map(|one| (one.id.get(), *one)).collect();
            for event in &self.batch {
                let other = there.get(&event.id.get());
                if other.is_some_and(|other| other.timestamp != event.timestamp) {
                    let id = event.id.get();
                    let cause = format!("transfer {id} already exists with another timestamp");
                    let location = import.target.addresses_text();
                    return Err(Failure::new(&cluster::IMPORT_INTO_OTHERS, cause, location));
                }
            }
            self.batch
                .retain(|event| !there.contains_key(&event.id.get()));
        }
        if !self.batch.is_empty() {
            let events = std::mem::take(&mut self.batch);
            let results = import
                .target
                .request(|client| client.create_transfers(&events))?;
            let mut all = Vec::from_iter(events.iter().zip(results));
            // Report the transfer that made its chain fail, and not those that failed with it.
            all.sort_by_key(|(_, result)| {
                result.transfer_status() == Some(Status::LinkedEventFailed)
            });
            for (event, result) in all {
                self.check(import, event, &result)?;
            }
        }
        self.expired.clear();
        Ok(())
    }

    fn check(
        &mut self,
        import: &Import,
        event: &Transfer,
        result: &CreateResult,
    ) -> Result<(), Failure> {
        let status = result.transfer_status();
        if matches!(status, Some(Status::Created | Status::Exists)) {
            return Ok(());
        }
        let pending = event.pending_id.get();
        if status == Some(Status::PendingTransferNotFound)
            && event.id.get() == pending ^ EXPIRY_BITS
        {
            let expired = self.expired.iter();
            let late = expired.filter(|change| change.transfer_id.get() == pending);
            self.late.extend(late);
            return Ok(());
        }
        let name = status.map_or("unknown", Status::name);
        let (id, at) = (event.id.get(), display_instant(event.timestamp.get()));
        let cause = format!("transfer {id} of {at}: {name}{}", super::hint(name));
        let location = import.target.addresses_text();
        Err(Failure::new(&cluster::IMPORT_STOPPED, cause, location))
    }
}

/// Returns the transfer of a change, with the flag `imported` set and the timeout cleared.
fn imported(change: &ChangeEvent) -> Transfer {
    let flags = TransferFlags(change.transfer_flags.get()) | TransferFlags::IMPORTED;
    Transfer {
        timeout: 0.into(),
        flags: flags.0.into(),
        timestamp: change.transfer_timestamp,
        ..changes::transfer(change)
    }
}

/// Returns the void that replaces an expiry, with the timestamp of that expiry.
fn void_of(change: &ChangeEvent) -> Transfer {
    let flags = TransferFlags::VOID_PENDING_TRANSFER | TransferFlags::IMPORTED;
    Transfer {
        id: (change.transfer_id.get() ^ EXPIRY_BITS).into(),
        pending_id: change.transfer_id,
        flags: flags.0.into(),
        timeout: 0.into(),
        timestamp: change.timestamp,
        ..changes::transfer(change)
    }
}

/// Returns whether this transfer is a void that replaces an expiry.
pub(super) fn is_expiry(transfer: &Transfer) -> bool {
    transfer.id.get() == transfer.pending_id.get() ^ EXPIRY_BITS
}
