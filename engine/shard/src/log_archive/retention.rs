//! Retention, which deletes sealed segments from this node.
//!
//! - A segment is deleted when another one has replaced it, or when the group's log confirms that
//!   it is in the object store.
//! - Without an object store, the oldest segments are deleted when the archived log exceeds its
//!   size limit.

use machine::ids::Time;

use crate::context::{Context, Interfaces};
use crate::group::sealed_segments::{History, sealed_segment_name};
use crate::log_archive::ArchivedLogs;

impl ArchivedLogs {
    /// Returns whether there is space for another sealed segment. Without an object store, it first
    /// deletes the oldest segments as needed.
    pub(crate) fn has_room<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        options: &History,
        now: Time,
    ) -> bool {
        while self.sealing.bytes >= options.bytes_max {
            if self.offloading.has_store() || !self.remove_oldest(context, now) {
                return false;
            }
        }
        true
    }

    /// Deletes the sealed segment with the oldest entries of any group. Returns false if there is
    /// none.
    fn remove_oldest<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) -> bool {
        let oldest = (0..)
            .zip(&context.groups.replicas)
            .flat_map(|(slot, replica)| {
                let files = replica.files.sealed.files().iter();
                files.map(move |file| (file.newest, slot, file.first, file.last))
            });
        let Some((_, slot, first, last)) = oldest.min() else {
            return false;
        };
        context.groups[slot].files.sealed.pass(first, last);
        self.remove_sealed(context, slot, first, now);
        true
    }

    /// Deletes the group's sealed segment that begins with the entry `first`.
    pub(crate) fn remove_sealed<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        first: u64,
        now: Time,
    ) {
        let replica = &mut context.groups[slot];
        let Some(file) = replica.files.sealed.forget(first) else {
            return;
        };
        self.sealing.bytes -= file.bytes;
        self.sealing.counts.sealed_files_gone += 1;
        let name = sealed_segment_name(replica.group.0, first);
        context.io.remove(name, now);
    }

    /// Deletes the group's sealed segments whose entries are all held elsewhere. Does nothing while
    /// an upload of the group is in progress, or while the configured object store may not be the
    /// one to which the entries were uploaded.
    pub(crate) fn remove_unneeded<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        now: Time,
    ) {
        let (offloading, sealing) = (&self.offloading, &self.sealing);
        let replica = &context.groups[slot];
        let (group, is_doubted) = (replica.group.0, offloading.standing.fault.is_some());
        let is_busy = |first| {
            is_doubted
                || offloading.is_under_way(slot)
                || sealing.is_making(sealed_segment_name(group, first))
        };
        for first in replica.files.sealed.unneeded(&is_busy) {
            self.remove_sealed(context, slot, first, now);
        }
    }
}
