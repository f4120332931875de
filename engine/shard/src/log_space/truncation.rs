//! Truncation, which releases the oldest segments of a log that exceeds its retention size, or that is being
//! [purged](super::purges).
//!
//! - The oldest segment is released first.
//! - An entry is released only if a durable snapshot covers it. If the log is archived, the entry must
//!   also be in a sealed segment or in the object store.
//! - Entries that live followers or fetching peers still need are kept until the log is short of
//!   space, or a purge is overdue.

use std::ops::RangeInclusive;

use machine::ids::{EntryId, GroupId, Index};
use raft::effects::Role;
use raft::progress::Flow;

use crate::context::{Context, Interfaces};
use crate::group::replica::Replica;
use crate::log_archive::ArchivedLogs;
use crate::log_space::LogSpace;
use crate::snapshot::Snapshots;

impl LogSpace {
    /// Releases the log's oldest segments for as long as the log exceeds its retention size.
    pub(crate) fn truncate<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        snapshots: &mut Snapshots,
        archived_log: &mut ArchivedLogs,
    ) {
        context.turn.look_at_log = false;
        let keep = context.io.segments_kept(context.setup);
        let mut holders = Vec::new();
        loop {
            let segments = context.io.wal.segments().0;
            self.seen_segments = segments;
            let is_purged = context.io.wal.purge_needs_release();
            if !is_purged && (segments <= keep || context.setup.retention.snapshot_bytes == 0) {
                return;
            }
            let is_urgent =
                context.io.is_short_of_space(context.setup) || is_purged && self.purges.is_overdue;
            holders.clear();
            let wal = &context.io.wal;
            wal.oldest(&mut |group, first, last| holders.push((group, first, last)));
            let mut stay = Vec::new();
            for &(group, first, last) in &holders {
                let (id, entries) = (GroupId(group), first..=last);
                if !Self::release(context, snapshots, archived_log, id, entries, is_urgent) {
                    stay.push(group);
                }
            }
            if is_urgent && !stay.is_empty() {
                self.relocate(context, &stay);
            }
            if !stay.is_empty() || context.io.wal.segments().0 == segments {
                return;
            }
        }
    }

    /// Releases as many of a group's `entries` as are no longer needed. Returns true
    /// if it released all of them.
    fn release<I: Interfaces>(
        context: &mut Context<'_, I>,
        snapshots: &mut Snapshots,
        archived_log: &mut ArchivedLogs,
        group: GroupId,
        entries: RangeInclusive<u64>,
        is_urgent: bool,
    ) -> bool {
        let (first, last) = entries.into_inner();
        let Some(slot) = context.groups.slots.get(&group).copied() else {
            return false;
        };
        let replica = &mut context.groups[slot];
        let manifest = replica.files.manifest.as_ref();
        let covered = manifest.map_or(0, |manifest| manifest.last.index.0);
        let cannot_wait = is_urgent || context.io.wal.purge_needs_release();
        if covered < last && (cannot_wait || !replica.files.is_snapshot_premature()) {
            snapshots.maintenance.want_snapshot(slot, replica);
        }
        let wanted = if is_urgent {
            u64::MAX
        } else {
            snapshots.serves.wanted_from(slot).min(needed_from(replica))
        };
        let archived_log = if !is_urgent && archived_log.offloading.expects_receipts(replica) {
            replica.files.sealed.reach(first)
        } else {
            archived_log.reaches(slot, replica, first, last)
        };
        let upto = last.min(covered).min(wanted).min(archived_log);
        if upto < first {
            return false;
        }
        if let Some(term) = replica.raft.term_at(Index(upto)) {
            let upto = EntryId {
                term,
                index: Index(upto),
            };
            replica.raft.compacted(upto);
            replica.touch(slot, &mut context.turn.touched);
        }
        context.io.wal.release(group.0, upto);
        context.metrics.maintenance.entries_released += upto - first + 1;
        upto == last
    }
}

/// Returns the highest index that all live followers have, so that the leader can keep the later entries for those
/// followers. Returns `u64::MAX` if this replica does not lead.
fn needed_from(replica: &Replica) -> u64 {
    if replica.raft.role() != Role::Leader {
        return u64::MAX;
    }
    let me = replica.raft.id();
    let others = replica.raft.peers();
    let installs = |flow| matches!(flow, Flow::Snapshot(_));
    let live = others.filter(|peer| peer.live && peer.node != me && !installs(peer.flow));
    live.map(|peer| peer.matched.0).min().unwrap_or(u64::MAX)
}
