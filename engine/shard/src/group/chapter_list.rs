//! The list of a state's chapters, which are immutable files with finished parts of the state.
//!
//! The list leaves out the chapters of old history (past transfers that are not kept in memory), which may be only in
//! the object store.
//!
//! If chapters are left out, the list begins with a *gap*: a record with the length 0, whose hash field
//! holds the number of the first listed chapter. No chapter is empty, so a gap is unambiguous.

use crate::group::manifest::FileId;

/// The methods of a list of chapters that may begin with a gap.
pub trait ChapterList {
    /// Returns the number of the first listed chapter, and the listed chapters.
    fn listed(&self) -> (u64, &[FileId]);

    /// Returns the number that the next chapter gets.
    fn end(&self) -> u64 {
        self.listed().0 + self.listed().1.len() as u64
    }

    /// Returns the chapter with this number, if it is listed.
    fn chapter(&self, number: u64) -> Option<FileId> {
        let (first, listed) = self.listed();
        listed
            .get(usize::try_from(number.checked_sub(first)?).ok()?)
            .copied()
    }

    /// Returns the listed chapters with their numbers.
    fn numbered(&self) -> impl Iterator<Item = (u64, FileId)> {
        (self.listed().0..).zip(self.listed().1.iter().copied())
    }

    /// Returns a list of those listed chapters whose numbers are at least `first` and below `end`.
    fn between(&self, first: u64, end: u64) -> Vec<FileId> {
        let first = first.max(self.listed().0);
        let kept = self
            .numbered()
            .filter(|(number, _)| (first..end).contains(number));
        starting_at(first, kept.map(|(_, file)| file))
    }
}

impl ChapterList for [FileId] {
    fn listed(&self) -> (u64, &[FileId]) {
        match self {
            [gap, listed @ ..] if gap.length == 0 && (1..1 << 62).contains(&gap.hash) => {
                (gap.hash as u64, listed)
            }
            listed => (0, listed),
        }
    }
}

/// Builds a chapter list from `chapters`, the first of which has the number `first`.
pub fn starting_at(first: u64, chapters: impl Iterator<Item = FileId>) -> Vec<FileId> {
    let gap = (first > 0).then_some(FileId {
        length: 0,
        hash: first.into(),
    });
    gap.into_iter().chain(chapters).collect()
}
