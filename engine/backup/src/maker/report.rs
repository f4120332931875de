//! The status of the restore point maker, as monitoring shows it.

use crate::error::ObjectError;

/// The reason why the next restore point is not in the store yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Obstacle {
    /// A group did not answer.
    #[error("group {0} does not answer")]
    Silent(u64),
    /// The store failed or belongs to another cluster.
    #[error("the store cannot be used: {0}")]
    Store(String),
    /// The store lacks the end of a group's log.
    #[error("the leader of group {0} has not stored its newest entries")]
    Log(u64),
    /// The store lacks a stored snapshot from which a group's log could be replayed.
    #[error("the leader of group {0} has not stored a snapshot yet")]
    State(u64),
    /// A group's time is not after that of the last restore point.
    #[error("the time of group {0} is behind that of the last restore point")]
    Time(u64),
    /// The cluster's format level is too low for the barriers of this state machine.
    #[error("the cluster is at format level {0}, at which only the built-in ledger has a backup")]
    Level(u64),
}

impl From<ObjectError> for Obstacle {
    fn from(error: ObjectError) -> Self {
        Self::Store(error.to_string())
    }
}

/// The status of the restore point maker.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The time of the newest restore point in nanoseconds since the Unix epoch, if one is known.
    pub newest: Option<u64>,
    /// The error of the last removal of old restore points, if it failed.
    pub thinning_error: Option<ObjectError>,
    /// The reason why the last redaction may have left the key of an erased attachment in the store.
    pub redaction_error: Option<ObjectError>,
    /// The reason why a versioned bucket may have kept the key of an erased attachment in an old
    /// version.
    pub versions_error: Option<ObjectError>,
    /// The objects that are known to be missing or damaged, and that something still refers to.
    pub defects: Vec<ObjectError>,
    /// The monotonic time up to which changes can still be restored. It is set only while the newest restore point
    /// needs a lost object.
    pub(super) restorable_at: Option<i128>,
    /// The newest restore point includes every change that was made before this monotonic time.
    pub(super) complete_at: Option<i128>,
    is_inherited: bool,
    pub(super) of_barriers: Option<Obstacle>,
    pub(super) of_store: Option<Obstacle>,
}

impl Report {
    /// Returns the nanoseconds of changes that a restore could lose at the monotonic time `now`, or `None` if no
    /// restore point is known.
    ///
    /// The age does not grow large while the newest restore point includes every change.
    #[must_use]
    pub fn age(&self, now: u64) -> Option<u64> {
        let complete_at = self.restorable_at.or(self.complete_at)?;
        Some(u64::try_from(i128::from(now) - complete_at).unwrap_or(0))
    }

    /// Returns true while a lost object keeps the newest restore point from being restored.
    #[must_use]
    pub const fn is_broken(&self) -> bool {
        self.restorable_at.is_some()
    }

    /// Returns the reason for which the maker is waiting, if it is. Short waits are normal.
    #[must_use]
    pub fn obstacle(&self) -> Option<&Obstacle> {
        self.of_barriers.as_ref().or(self.of_store.as_ref())
    }

    /// Returns true if the age is that of a restore point which the maker found at its start. That
    /// restore point may come from a diverged copy of the cluster, so it must not lower an age that is
    /// known already.
    #[must_use]
    pub const fn is_inherited(&self) -> bool {
        self.is_inherited
    }

    pub(super) const fn inherit(&mut self, at: i128) {
        (self.complete_at, self.is_inherited) = (Some(at), true);
    }

    pub(super) fn complete(&mut self, at: i128) {
        self.complete_at = self.complete_at.max(Some(at));
        self.is_inherited = false;
    }
}
