//! Decides whether a full log will soon get space: then clients wait; otherwise they get "storage full".
//!
//! The log gets space when a snapshot, a sealed segment or an upload is finished. While such work progresses, requests
//! wait, and a full queue answers busy. Storage is full only when that work fails or made no progress for a while.

use raft::ids::Time;

use crate::limits;

/// One for the files of a shard, one for its store.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SpaceProgress {
    /// When a file last made progress.
    at: Option<Time>,
    /// The last attempt failed.
    pub(crate) has_failed: bool,
}

impl SpaceProgress {
    /// A piece of a file was handed over.
    pub(crate) fn progressed(&mut self, now: Time) {
        if !self.has_failed {
            self.at = Some(now);
        }
    }

    /// A file is durable, or in the store.
    pub(crate) fn finished(&mut self, now: Time) {
        (self.at, self.has_failed) = (Some(now), false);
    }

    /// The disk or the store refused a file.
    pub(crate) fn failed(&mut self) {
        (self.at, self.has_failed) = (None, true);
    }

    /// Whether space is to be expected soon.
    pub(crate) fn is_expected(&self, now: Time) -> bool {
        self.at
            .is_some_and(|at| now.since(at) < limits::ROOM_PATIENCE_NS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn space_is_expected_while_files_progress_and_nothing_fails() {
        let late = |at: Time| at.plus(limits::ROOM_PATIENCE_NS);
        let mut space = SpaceProgress::default();
        assert!(!space.is_expected(Time(0)), "nothing was ever made");
        space.progressed(Time(1));
        assert!(space.is_expected(Time(2)));
        assert!(!space.is_expected(late(Time(1))), "it takes too long");
        space.failed();
        space.progressed(Time(3));
        assert!(!space.is_expected(Time(3)), "the same may fail again");
        space.finished(Time(4));
        assert!(space.is_expected(Time(5)));
        space.progressed(late(Time(4)));
        assert!(space.is_expected(late(Time(5))));
    }
}
