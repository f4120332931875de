//! Decides whether clients of a full log should wait for free space or get the error "storage
//! full".
//!
//! The log gains space when a snapshot, a sealed segment or an upload is finished. While such work
//! makes progress, requests wait, and are answered with "busy" once the queue is full. The storage
//! counts as full only when that work fails or has made no progress for a while.

use machine::ids::Time;

use crate::limits;

/// The progress of work that frees log space. A shard has one for its local files and one for its
/// uploads.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SpaceProgress {
    /// The time at which a file last made progress.
    at: Option<Time>,
    /// True if the last attempt to write or upload a file failed.
    pub(crate) has_failed: bool,
}

impl SpaceProgress {
    /// Records that a piece of a file was written. After a failure, only a finished file counts as
    /// progress.
    pub(crate) fn progressed(&mut self, now: Time) {
        if !self.has_failed {
            self.at = Some(now);
        }
    }

    /// Records that a file has become durable or was uploaded.
    pub(crate) fn finished(&mut self, now: Time) {
        (self.at, self.has_failed) = (Some(now), false);
    }

    /// Records that a file could not be written or uploaded.
    pub(crate) fn failed(&mut self) {
        (self.at, self.has_failed) = (None, true);
    }

    /// Returns whether the work has made progress recently, so that the log should soon have free
    /// space.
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
