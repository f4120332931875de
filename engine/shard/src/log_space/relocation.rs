//! Relocation: copies entries to the end of the log if they keep the log's oldest segment from being recycled.
//!
//! A group without a leader or a quorum commits nothing, so no snapshot can cover its last entries.
//! All groups of a core share one log, and they would all stop if those entries pinned a segment
//! until the log was full.
//!
//! - All entries of a group are rewritten in one block, so a crash leaves either the old copies or
//!   the new ones.
//! - Entries are relocated only if they are durable, are not known to be committed, and no pending
//!   write changes them.

use machine::ids::{GroupId, Index};
use wal::Record;

use crate::context::{Context, Interfaces};
use crate::limits;
use crate::log_space::LogSpace;
use crate::turn::persist;

impl LogSpace {
    /// Relocates the entries of these groups, but only if all of them can be relocated, since one
    /// remaining group would still pin the segment. A large amount is spread over several turns of the
    /// event loop.
    pub(crate) fn relocate<I: Interfaces>(&mut self, context: &mut Context<'_, I>, groups: &[u64]) {
        let sizes = groups
            .iter()
            .map(|&group| self.unfinished_bytes(context, group));
        let Some(bytes) = sizes.sum::<Option<u64>>() else {
            return;
        };
        // Relocation uses log space itself. It must free more than it writes, either now or once
        // all uncommitted entries have been moved.
        if bytes > context.io.wal.segment_bytes() / 2 && !self.has_room_for_unfinished(context) {
            return;
        }
        let mut moved = 0;
        for &group in groups {
            if moved > limits::RELOCATED_BYTES_PER_TURN {
                context.turn.look_at_log = true;
                return;
            }
            moved += context.io.wal.group_bytes(group);
            if !Self::relocate_group(context, GroupId(group)) {
                return;
            }
        }
    }

    /// Returns whether the uncommitted entries of all groups take at most half of the log's maximum
    /// size.
    fn has_room_for_unfinished<I: Interfaces>(&self, context: &Context<'_, I>) -> bool {
        let unfinished = context.groups.replicas.iter().map(|replica| {
            let first = replica.commit.max(replica.applied).next();
            context.io.wal.bytes_from(replica.group.0, first.0)
        });
        let (_, segments) = context.io.wal.segments();
        unfinished.sum::<u64>() <= context.io.wal.segment_bytes() * segments as u64 / 2
    }

    /// Returns the bytes of a group's entries in the log, or `None` if they cannot be relocated
    /// now.
    fn unfinished_bytes<I: Interfaces>(&self, context: &Context<'_, I>, group: u64) -> Option<u64> {
        let (first, count) = context.io.wal.entries(group)?;
        let slot = *context.groups.slots.get(&GroupId(group))?;
        let replica = &context.groups[slot];
        let last = Index(first + count - 1);
        let is_unfinished = Index(first) > replica.commit.max(replica.applied);
        let is_quiet = replica.is_sound()
            && !replica.files.is_fetching
            && context.turn.write_queue.has_settled(slot, last);
        let bytes = context.io.wal.group_bytes(group);
        let fits = bytes <= context.io.wal.again_room() as u64;
        (is_unfinished && is_quiet && fits).then_some(bytes)
    }

    fn relocate_group<I: Interfaces>(context: &mut Context<'_, I>, group: GroupId) -> bool {
        let Some((first, count)) = context.io.wal.entries(group.0) else {
            return false;
        };
        let replica = &context.groups.replicas[context.groups.slots[&group] as usize];
        let entries = (first..first + count).map(|index| replica.window.get(Index(index)));
        let Some(entries) = entries.collect::<Option<Vec<_>>>() else {
            return false;
        };
        let records: Vec<Record<'_>> = entries
            .into_iter()
            .map(|entry| persist::record_of(group, entry))
            .collect();
        let moved = context.io.wal.append_again(&records).is_ok();
        if moved {
            context.metrics.maintenance.entries_relocated += count;
        }
        moved
    }
}
