//! The requests with which a backup writes a barrier to a group's log, and learns whether the group has changed. This
//! file also has the state from which a group answers them.
//!
//! A *barrier* is a log entry that makes the group's leader upload its log immediately, up to that entry. It also
//! advances the group's clock, so that every later entry begins after the barrier's time.
//!
//! The record of barriers is not part of snapshots or digests, and does not affect the replies to other writes.

use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::ids::Index;
use crate::state_machine::BackupMark;

/// The write that advances a group's clock, and returns its time as a `u64`. Its body is a `u64`.
pub const CLOSE_TIME: u8 = 207;
/// The write that is a barrier. Its body is a `u64`, whose lowest bit requests a snapshot as well. The
/// other bits are a tag with which the sender finds this entry in the uploaded log.
pub const MARK_MOMENT: u8 = 224;
/// The read that returns a group's [`Marks`]. It has no body.
pub const GET_MARKS: u8 = 225;

/// The bytes that follow the body of these requests, unless they go to the built-in ledger. The suffix lets any other
/// state machine use the same three operation numbers for its own purposes.
pub const SUFFIX: &[u8; 16] = b"quorate:barriers";

/// The reply to [`MARK_MOMENT`].
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
#[non_exhaustive]
pub struct Marked {
    /// The log index of the barrier.
    pub index: U64,
    /// The state's last timestamp after the barrier.
    pub time: U64,
    /// The state's digest just before the barrier.
    pub digest: U128,
}

/// The reply to [`GET_MARKS`]. A replica knows only the entries that it has applied since it
/// loaded a snapshot, so replicas may answer differently.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
#[non_exhaustive]
pub struct Marks {
    /// The index of the newest barrier, or 0 if the replica knows none. In that case the replica cannot tell whether
    /// the state has changed.
    pub marked_at: U64,
    /// The index of the newest barrier that requested a snapshot, or 0.
    pub snapshot_at: U64,
    /// After this index, only barriers have changed the state.
    pub changed_at: U64,
    /// The first timestamp of the first change after the newest barrier, if there is such a change.
    /// It is 0 if that change took no timestamp.
    pub first_change: U64,
    /// The group's format level.
    pub level: U64,
    /// The state's last timestamp after the newest barrier.
    pub marked_time: U64,
    /// The state's digest just before the newest barrier. It tells this barrier from one at the
    /// same index in a forked history, such as that of a restored cluster.
    pub marked_digest: U128,
}

impl Marks {
    /// Returns whether the next change is the first one after a barrier.
    #[inline]
    #[must_use]
    pub const fn is_unchanged(&self) -> bool {
        self.changed_at.get() < self.marked_at.get()
    }

    /// Records that the entry at `index` has changed the state. `first_timestamp` counts only for the
    /// first change after a barrier.
    #[inline]
    pub fn note_change(&mut self, index: Index, first_timestamp: u64) {
        if self.is_unchanged() {
            self.first_change.set(first_timestamp);
        }
        self.changed_at.set(index.0);
    }

    /// Records that the state has changed at some time before the barrier at `index`, so that no earlier
    /// barrier counts as up to date.
    pub fn note_change_before(&mut self, index: Index) {
        self.changed_at.set(index.0.saturating_sub(1));
    }

    /// Records the barrier at `index`, and returns its reply. `time` is the state's last timestamp after the
    /// barrier, and `digest` is its digest before the barrier.
    pub fn mark(&mut self, index: Index, wants_snapshot: bool, time: u64, digest: u128) -> Marked {
        // A replica that knows no earlier barrier cannot rule out a change.
        if self.marked_at == 0 {
            self.note_change_before(index);
        }
        self.marked_at.set(index.0);
        self.marked_time.set(time);
        self.marked_digest.set(digest);
        if wants_snapshot {
            self.snapshot_at.set(index.0);
        }
        Marked {
            index: self.marked_at,
            time: self.marked_time,
            digest: self.marked_digest,
        }
    }

    /// Returns the reply to [`GET_MARKS`], with `level` as the group's format level.
    #[must_use]
    pub fn at_level(&self, level: u8) -> Self {
        Self {
            level: u64::from(level).into(),
            ..*self
        }
    }

    /// Returns the newest barrier, up to which the group's leader must upload the log.
    #[inline]
    #[must_use]
    pub fn newest(&self) -> Option<BackupMark> {
        let known = |index: U64| (index > 0).then_some(Index(index.get()));
        let index = known(self.marked_at)?;
        Some(BackupMark::new(index, known(self.snapshot_at)))
    }
}
