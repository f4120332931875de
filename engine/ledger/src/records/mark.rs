//! The records with which a backup marks a group's log, and learns whether the group has changed.
//!
//! A *mark* is a log entry up to which the group's leader uploads its log at once. It also closes
//! the group's time, so that every later entry begins after the mark's time.

use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The body of `mark_moment` (224): its lowest bit asks for a snapshot as well. By the other bits
/// the sender recognizes its entry in the stored log.
pub(crate) type MarkBody<'a> = &'a U64;

/// The reply to `mark_moment` (224).
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
#[non_exhaustive]
pub struct Marked {
    /// The log index of the mark.
    pub index: U64,
    /// The ledger's last timestamp after the mark.
    pub time: U64,
    /// The ledger's digest just before the mark.
    pub digest: U128,
}

/// The reply to `get_marks` (225). A replica knows only the entries that it has applied since it
/// loaded a snapshot, so replicas may answer differently.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
#[non_exhaustive]
pub struct Marks {
    /// The index of the newest mark, or 0 if the replica knows none. It then cannot tell whether the
    /// books have changed.
    pub marked_at: U64,
    /// The index of the newest mark that asked for a snapshot, or 0.
    pub snapshot_at: U64,
    /// An index after which no entry but a mark has changed the books.
    pub changed_at: U64,
    /// The first timestamp of the first change after the newest mark, if there is such a change. It
    /// is 0 if that change took no timestamp.
    pub first_change: U64,
    /// The group's level.
    pub level: U64,
    /// The ledger's last timestamp after the newest mark.
    pub marked_time: U64,
    /// The ledger's digest just before the newest mark. Another history may have a mark at the same
    /// index.
    pub marked_digest: U128,
}
