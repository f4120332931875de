//! Cancels the chapters of a group that the archive's thread is writing.

use machine::ids::Time;
use wal::archive::{Archive, Name};

use super::{InProgress, Maintenance};
use crate::group::replica::Replica;

impl Maintenance {
    /// Discards all chapters of a group that the archive's thread is writing, because each depends
    /// on the one before. `failed` is one of them whose failure the archive has just reported.
    pub(super) fn take_back(
        &mut self,
        slot: u32,
        failed: Option<&InProgress>,
        replica: &mut Replica,
        archive: &mut dyn Archive,
        now: Time,
    ) {
        replica.machine.take_back_chapters();
        for name in self.remove_handed(slot, failed) {
            archive.abandon(now.0, name);
        }
    }

    /// Removes the group's chapters that were handed to the archive's thread, and returns the names to abandon, newest
    /// first.
    ///
    /// The order matters because that thread keeps working while they are abandoned one by one, and cannot finish a
    /// chapter without its predecessor.
    fn remove_handed(&mut self, slot: u32, failed: Option<&InProgress>) -> Vec<Name> {
        // The thread goes on producing a chapter whose write has failed.
        let unfinished = failed.filter(|failed| !failed.is_produced());
        let handed = self.handed.iter().filter(|making| making.slot == slot);
        let mut names = Vec::from_iter(handed.chain(unfinished).map(|making| making.name));
        names.sort_unstable_by(|one, other| other.cmp(one));
        self.handed.retain(|making| making.slot != slot);
        names
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::Content;
    use super::*;
    use crate::group::manifest::chapter_name;

    fn handed(slot: u32, number: u64) -> InProgress {
        let name = chapter_name(slot.into(), number);
        let mut making = InProgress::new(slot, name, Content::Chapter(number));
        making.made = Some(Arc::default());
        making
    }

    #[test]
    fn no_chapter_is_abandoned_before_its_successor() {
        let mut maintenance = Maintenance::default();
        let all = [(0, 4), (1, 7), (0, 5), (1, 8), (0, 6)];
        maintenance.handed = all.map(|(slot, number)| handed(slot, number)).into();

        let failed = maintenance.take_made(chapter_name(0, 5), false);
        assert_eq!(
            maintenance.remove_handed(0, failed.as_ref()),
            [6, 5, 4].map(|number| chapter_name(0, number))
        );
        assert_eq!(
            maintenance.remove_handed(1, None),
            [8, 7].map(|number| chapter_name(1, number))
        );
        assert!(maintenance.handed.is_empty());
    }
}
