//! Seals a group's log up to the newest *backup barrier*: an entry that the state machine marks so that the log up to
//! it is uploaded at once. That keeps the backup only seconds old.
//!
//! - Only the leader seals for a barrier. Followers wait for its upload receipts.
//! - An upload receipt is a log entry but not a barrier, so it triggers no further sealing in an idle
//!   group.
//! - While a file waits for the store, later entries stay in the log. They are sealed together
//!   afterwards, so an outage leaves no pile of small files.

use raft::effects::Role;

use crate::context::{Context, Interfaces};
use crate::group::replica::Replica;
use crate::log_archive::ArchivedLogs;
use crate::log_archive::offload::Offloading;
use crate::log_archive::orders::Order;

impl Offloading {
    /// Schedules a check for uploads when a leader has applied the first entry of its term, or a
    /// new backup barrier.
    #[inline]
    pub(crate) fn applied(&mut self, slot: u32, replica: &Replica) {
        if self.has_store() && replica.raft.role() == Role::Leader {
            let barrier = replica
                .machine
                .hooks()
                .schedule
                .backup_mark()
                .map(|barrier| barrier.index);
            let led = self.led.get(&slot);
            let led = led.filter(|led| led.term == replica.raft.term());
            self.look_again |= led.is_none_or(|led| led.has_passed() && led.barrier != barrier);
        }
    }

    /// Tells the object store client how the group has been split. Call it before any command that
    /// concerns chapter files.
    pub(crate) fn report_splits(&mut self, replica: &mut Replica) {
        if let Some(own) = replica
            .machine
            .hooks()
            .placement
            .ownership()
            .filter(|_| self.takes_commands())
            && std::mem::replace(&mut replica.version_at_store, own.version()) != own.version()
        {
            self.send_command(replica.group.0, Order::LearnSplits(own.splits()));
        }
    }

    /// Returns whether this replica can expect its leader to upload the log within seconds.
    pub(crate) fn expects_receipts(&self, replica: &Replica) -> bool {
        self.has_store()
            && replica.raft.role() != Role::Leader
            && replica.machine.hooks().schedule.backup_mark().is_some()
    }
}

impl ArchivedLogs {
    /// Schedules the sealing and the snapshot upload that a group's newest backup barrier demands.
    ///
    /// If the group has moved to other nodes, its log is also sealed up to the move, so that this part gets uploaded.
    /// Otherwise the former nodes would have to keep their copies until the new nodes had the whole log, and the new
    /// nodes may lack the space for it.
    pub(crate) fn follow_barrier<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
    ) {
        let (replica, offloading) = (&mut context.groups[slot], &mut self.offloading);
        offloading.report_splits(replica);
        let (Some(options), Some(led)) = (self.sealing.options, offloading.led.get_mut(&slot))
        else {
            return;
        };
        let barrier = replica.machine.hooks().schedule.backup_mark();
        let earlier = std::mem::replace(&mut led.barrier, barrier.map(|barrier| barrier.index));
        let moved_at = replica
            .raft
            .membership()
            .pool()
            .map(|_| replica.raft.membership_index())
            .filter(|at| *at <= replica.applied);
        let Some(wanted) = barrier.map(|barrier| barrier.index).max(moved_at) else {
            return;
        };
        let wanted = wanted.0.max(led.waiting_state);
        let snapshot_at = barrier
            .and_then(|barrier| barrier.snapshot_at)
            .filter(|at| at.0 > led.newest_state);
        if let Some(at) = snapshot_at.filter(|_| offloading.takes_commands()) {
            offloading.states_due.entry(slot).or_insert(at);
        }
        if earlier.is_none() && barrier.is_some() {
            offloading.send_command(replica.group.0, Order::KeepForBackup);
        }
        let sealed = &replica.files.sealed;
        let log = context.io.wal.entries(replica.group.0);
        // The wanted entry may have been uploaded to another object store and truncated here. In that case, upload a
        // later entry. That upload makes the gap in the stored log visible, so that the backup requests a new snapshot
        // when it makes its next restore point.
        let wanted = match log {
            Some((first, _)) if sealed.last_index() < wanted => wanted.max(first),
            _ => wanted,
        };
        let is_sealed = log.is_some_and(|(first, _)| sealed.reach(first) >= wanted);
        // Seal only if no file waits for its upload, or if a single full-size file does. A full
        // file indicates a backlog, so the next file is sealed while it is uploaded.
        let mut waiting = sealed.unstored();
        let is_next = (waiting.next()).is_none_or(|file| file.bytes >= options.file_bytes)
            && waiting.next().is_none();
        drop(waiting);
        if is_sealed || !is_next || self.sealing.is_sealing(slot) || offloading.awaits_receipt(slot)
        {
            return;
        }
        if replica.durable.0 < wanted {
            offloading.look_again = true;
        } else {
            self.sealing.want(slot, replica);
        }
    }

    /// Returns whether a segment is being sealed for a backup that waits for it.
    pub(crate) fn is_backing_up(&self) -> bool {
        let builder = self.sealing.builder.as_ref();
        let led = builder.and_then(|builder| self.offloading.led.get(&builder.slot));
        led.is_some_and(|led| led.barrier.is_some())
    }

    /// Returns whether another barrier has arrived since the segment for a backup was begun.
    pub(crate) fn is_backup_late(&self) -> bool {
        self.sealing.builder.as_ref().is_some_and(|builder| {
            let led = self.offloading.led.get(&builder.slot);
            let barrier = led.and_then(|led| led.barrier);
            !builder.is_backfill() && barrier.is_some_and(|barrier| barrier.0 > builder.last)
        })
    }
}
