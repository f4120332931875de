//! Takes a snapshot that covers corrupt log entries which no peer can supply, so that a restart
//! does not need them.
//!
//! ```text
//! corruption found -> hard state rewritten, snapshot taken -> corrupt entries truncated
//! ```
//!
//! - The state in memory was built while the entries were intact, so a snapshot of it can replace
//!   them. Later entries are in the log or still in memory.
//! - If the node restarts before the snapshot is durable, it finds the damage as usual. The replica then counts in no
//!   commit quorum until its peers have sent the missing entries, and votes only for a candidate whose log is as up to
//!   date as the replica's log was before the damage. So no acknowledged entry is lost.
//! - A corrupt record whose group cannot be read may belong to any group, so every group of the
//!   core takes a snapshot.
//! - These snapshots are taken even if regular snapshots are off (`snapshot_bytes` is 0).
//! - If a state machine does not support snapshots, its replica gets the entries from its peers at the next start. The
//!   ledger does support snapshots.

use machine::ids::{EntryId, Index, Time};
use wal::Damage;

use crate::context::{Context, Interfaces};
use crate::group::refetched::Refetched;
use crate::log_archive::ArchivedLogs;
use crate::log_space::LogSpace;
use crate::snapshot::Snapshots;

impl LogSpace {
    /// Schedules snapshots to cover the damage that the scrub has found and that cannot be repaired.
    pub(crate) fn cover_damage<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        damage: Damage,
    ) {
        match damage.group.and_then(|group| context.groups.slot_of(group)) {
            Some(slot) => self.cover_group(context, slot, damage.last),
            None => (0..context.groups.replicas.len() as u32)
                .for_each(|slot| self.cover_group(context, slot, None)),
        }
        context.turn.look_at_log = true;
    }

    pub(crate) fn cover_group<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        last: Option<u64>,
    ) {
        let replica = &mut context.groups[slot];
        let held = context.io.wal.entries(replica.group.0);
        let held = held.map_or(0, |(first, count)| first + count - 1);
        let last = last.map_or(held, |last| last.min(held));
        // The damage may include the hard state, so write that again. Recovery uses the newest
        // record.
        context.turn.write_queue.note(slot);
        if last > 0 && !replica.files.is_plain {
            if replica.files.corrupt == Index(0) {
                self.corrupt.push(slot);
            }
            replica.files.corrupt = replica.files.corrupt.max(Index(last));
        }
    }

    /// Continues repairs, truncates corrupt entries that a snapshot covers, and requests snapshots
    /// for the rest.
    pub(crate) fn cover_corruption<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        snapshots: &mut Snapshots,
        archived_log: &mut ArchivedLogs,
        now: Time,
    ) {
        self.continue_repairs(context, now);
        let mut corrupt = std::mem::take(&mut self.corrupt);
        corrupt.retain(|&slot| !Self::is_covered(context, snapshots, archived_log, slot));
        self.corrupt = corrupt;
    }

    fn is_covered<I: Interfaces>(
        context: &mut Context<'_, I>,
        snapshots: &mut Snapshots,
        archived_log: &mut ArchivedLogs,
        slot: u32,
    ) -> bool {
        let replica = &mut context.groups[slot];
        let (last, covered) = (replica.files.corrupt, replica.files.snapshot_index());
        if covered < last {
            if replica.applied >= last {
                snapshots.maintenance.want_snapshot(slot, replica);
            }
            return replica.files.is_plain;
        }
        let group = replica.group.0;
        let held = context.io.wal.entries(group);
        let first = held.map_or(u64::MAX, |(first, _)| first);
        if first <= last.0 {
            // If the log is archived, the intact entries around the corrupt ones must be sealed
            // first.
            if archived_log.reaches(slot, replica, first, last.0) < last.0 {
                context.turn.look_at_log = true;
                return false;
            }
            let replica = &mut context.groups[slot];
            if let Some(term) = replica.raft.term_at(last) {
                replica.raft.compacted(EntryId { term, index: last });
                replica.touch(slot, &mut context.turn.touched);
            }
            context.io.wal.release(group, last.0);
            context.metrics.maintenance.entries_released += last.0 - first + 1;
        }
        let replica = &mut context.groups[slot];
        (replica.files.corrupt, replica.refetched) = (Index(0), Refetched::default());
        context.metrics.maintenance.groups_covered += 1;
        true
    }
}
