//! The records with which a backup writes a barrier to a group's log, and learns whether the group has changed.
//!
//! A *barrier* is a log entry up to which the group's leader uploads its log at once. It also
//! advances the group's clock, so that every later entry begins after the barrier's time.

use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The body of `mark_moment` (224): its lowest bit requests a snapshot as well. The other bits are
/// a tag with which the sender finds this entry in the uploaded log.
pub(crate) type BarrierBody<'a> = &'a U64;

/// The reply to `mark_moment` (224).
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
#[non_exhaustive]
pub struct Marked {
    /// The log index of the barrier.
    pub index: U64,
    /// The ledger's last timestamp after the barrier.
    pub time: U64,
    /// The ledger's digest just before the barrier.
    pub digest: U128,
}

/// The reply to `get_marks` (225). A replica knows only the entries that it has applied since it
/// loaded a snapshot, so replicas may answer differently.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
#[non_exhaustive]
pub struct Marks {
    /// The index of the newest barrier, or 0 if the replica knows none. It then cannot tell whether
    /// the ledger's state has changed.
    pub marked_at: U64,
    /// The index of the newest barrier that requested a snapshot, or 0.
    pub snapshot_at: U64,
    /// An index after which no entry but a barrier has changed the ledger's state.
    pub changed_at: U64,
    /// The first timestamp of the first change after the newest barrier, if there is such a change.
    /// It is 0 if that change took no timestamp.
    pub first_change: U64,
    /// The group's format level.
    pub level: U64,
    /// The ledger's last timestamp after the newest barrier.
    pub marked_time: U64,
    /// The ledger's digest just before the newest barrier. It tells this barrier from one at the
    /// same index in a forked history, such as that of a restored cluster.
    pub marked_digest: U128,
}
