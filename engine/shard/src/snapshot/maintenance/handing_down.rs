//! After a split, offers the parent group's state to the new group; see [`crate::group::splitting`].

use machine::ids::{Index, Time};
use machine::old_history::INDEX_FILES;
use wal::archive::{Archive, Inheritance};

use crate::context::{Context, Interfaces};
use crate::group::chapter_list::ChapterList;
use crate::group::manifest::{Manifest, manifest_name};
use crate::group::replica::Replica;
use crate::group::splitting::FIRST_ENTRY;
use crate::snapshot::maintenance::{Content, InProgress, Maintenance};

impl InProgress {
    /// Prepares to offer a snapshot to the new group `heir`. `own` is the snapshot's manifest. If `own` is `None`, the
    /// offer has no files.
    pub(super) fn handing_down(
        slot: u32,
        replica: &Replica,
        heir: u64,
        own: Option<Manifest>,
    ) -> Self {
        let name = manifest_name(heir, FIRST_ENTRY.index);
        Self::new(slot, name, Content::Inheritance(replica.applied, own))
    }

    /// Submits the offer of files for the new group to the local file archive. Does nothing if `self`
    /// is not an offer, or was already submitted.
    pub(super) fn hand_down(&mut self, archive: &mut dyn Archive, now: Time) {
        let (Content::Inheritance(_, own), false) = (&self.what, self.is_whole) else {
            return;
        };
        let files = own.as_ref().map(|own| Inheritance {
            snapshot: own.snapshot_name(),
            chapters: own.chapters.listed().0..own.chapters.end(),
            first_index: INDEX_FILES,
            manifest: Manifest {
                group: self.name.group,
                last: FIRST_ENTRY,
                ..own.clone()
            }
            .encode()
            .0,
        });
        self.is_whole = archive.hand_down(now.0, self.name, files);
        assert!(
            self.is_whole,
            "the archive of a group that splits can hand files down"
        );
    }
}

impl Maintenance {
    /// Moves a replica to the front of the snapshot queue if a new group waits for its state.
    #[inline]
    pub(crate) fn serve_heir(&mut self, slot: u32, replica: &mut Replica) {
        if replica.heir().is_some() && !self.is_writing_snapshot(slot) {
            self.snapshots.retain(|other| *other != slot);
            self.snapshots.push_front(slot);
            replica.files.wants_snapshot = true;
        }
    }

    /// Returns whether the next snapshot is for a new group, and must wait for chapter files that are still being
    /// written.
    ///
    /// Without the wait, the rows of those chapters would go into the snapshot, where they take much more space, and
    /// the new group would write them again.
    pub(super) fn awaits_chapters(&self, replicas: &[Replica]) -> bool {
        self.snapshots.front().is_some_and(|slot| {
            replicas[*slot as usize].heir().is_some()
                && self.handed.iter().any(|making| making.slot == *slot)
        })
    }

    /// Returns whether the current or the next snapshot is for a split. If so, its group applies nothing until the
    /// snapshot is complete.
    pub(crate) fn stops_a_group(&self, replicas: &[Replica]) -> bool {
        let slots = self.making.iter().map(|making| &making.slot);
        slots
            .chain(self.snapshots.front())
            .any(|slot| replicas[*slot as usize].heir().is_some())
    }
}

/// Lets a replica apply the entries after the split at this index.
pub(super) fn resume<I: Interfaces>(context: &mut Context<'_, I>, slot: u32, index: Index) {
    let replica = &mut context.groups[slot];
    replica.handed_down_at = index;
    if !std::mem::replace(&mut replica.is_ready, true) {
        context.turn.ready.push(slot);
    }
}
