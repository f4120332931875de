//! Reuses the chapters that were written after a group's snapshot, instead of rebuilding them during the log replay. A
//! *chapter* is an immutable file with a finished part of the state.
//!
//! Each one is attached as soon as the replay reaches its contents.
//!
//! Without this, a restart would hold all rows since the snapshot in memory and then write the same
//! chapters again.
//!
//! No manifest lists these chapters, so the state machine verifies each one. The first chapter that
//! it rejects, and all later ones, are written again.

use std::collections::BTreeMap;
use std::sync::Arc;

use machine::ids::GroupId;
use machine::state_machine::StateMachine;
use wal::archive::{Archive, Contents};

use crate::group::chapter_list::ChapterList;
use crate::group::group_files::{GroupFiles, Lent};
use crate::group::manifest::{FileId, chapter_name};
use crate::group::replica::Replica;

/// The chapters after each group's snapshot.
pub(super) struct Adoption(BTreeMap<GroupId, Following>);

struct Following {
    /// The numbers of the chapters that are on disk and have yet to be reused.
    left: std::ops::Range<u64>,
    /// The lengths and hashes of the bytes that the state machine has accepted.
    attached: Vec<FileId>,
}

impl Adoption {
    pub(super) fn of<'a>(files: impl Iterator<Item = (&'a GroupId, &'a GroupFiles)>) -> Self {
        let following = |(group, files): (&GroupId, &GroupFiles)| {
            let is_there =
                |number: &u64| files.strays.contains_key(&chapter_name(group.0, *number));
            let first = files.chapters.end();
            let last = (first..).take_while(is_there).last()?;
            let (left, attached) = (first..last + 1, Vec::new());
            Some((*group, Following { left, attached }))
        };
        Self(files.filter_map(following).collect())
    }

    /// Attaches each chapter on disk to the state machine once the replay has reached the chapter's contents. Call it
    /// after each record of the group.
    pub(super) fn go_on(
        &mut self,
        group: GroupId,
        machine: &mut dyn StateMachine,
        archive: &mut dyn Archive,
    ) {
        let Some(Following { left, attached }) = self.0.get_mut(&group) else {
            return;
        };
        while !left.is_empty() && machine.due_chapter() == Some(left.start) {
            let contents = archive.open_now(chapter_name(group.0, left.start));
            let attach = |contents: Contents| {
                let file = FileId::of(contents.as_ref().as_ref());
                let accepted = machine.attach_chapter(left.start, Arc::new(Lent(contents)));
                accepted.map(|()| attached.push(file))
            };
            match contents.map(attach) {
                Ok(Ok(())) => left.start += 1,
                _ => left.end = left.start,
            }
        }
    }

    /// Moves the chapters that were attached during the replay into the replica's list of chapters.
    pub(super) fn record(&self, replica: &mut Replica) {
        let (following, files) = (self.0.get(&replica.group), &mut replica.files);
        for file in following.into_iter().flat_map(|it| &it.attached) {
            let name = chapter_name(replica.group.0, files.chapters.end());
            files.strays.remove(&name);
            files.chapters.push(*file);
        }
    }

    /// Stops reusing the chapters that the group wrote before the restart. Call it when the group's state machine is
    /// replaced, because the new one does not have those chapters attached.
    pub(super) fn forget(&mut self, group: GroupId) {
        self.0.remove(&group);
    }
}
