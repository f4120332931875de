//! The messages that tell an operator that every copy of some old rows is gone, and by which the operator accepts the
//! loss.

use core::ops::RangeInclusive;

use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The operation that accepts losses. Its payload is an array of [`LostRows`].
pub const ACCEPT_LOSS: u8 = 235;

/// The read whose reply begins with a [`LossReport`].
pub const GET_LOST_ROWS: u8 = 236;

/// The maximum number of records in one `accept_loss` (235) request, which is also the most that a
/// group can accept in total.
pub const LOSSES_MAX: usize = 4_096;

/// A range of consecutive chapters (immutable files of history) that are lost. The body of
/// `accept_loss` (235) is an array of these.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
)]
#[repr(C)]
#[non_exhaustive]
pub struct LostRows {
    /// The ordinal of the first chapter.
    pub first: U64,
    /// The ordinal of the chapter after the last one.
    pub end: U64,
    /// No lost row has an earlier timestamp.
    pub timestamp_first: U64,
    /// The timestamp of the last lost row.
    pub timestamp_last: U64,
    /// The lower bound of the ids; see [`Self::ids`].
    pub id_min: U128,
    /// The upper bound of the ids.
    pub id_max: U128,
    /// If whole index volumes are lost, these are the footer checksums of the chapter before the gap
    /// and of the last chapter in it. They keep the chapters' hash chain verifiable. Otherwise they
    /// are 0.
    pub(crate) seals: [U128; 2],
    /// The last lost index volume's `Summary::reach` (its highest increasing ids), which is needed
    /// to build the next volume.
    pub(crate) reach: [U128; 2],
    pub(crate) seed: U64,
}

impl LostRows {
    /// Returns whether the index volumes of these chapters are lost too.
    #[must_use]
    pub const fn is_gap(&self) -> bool {
        self.seals[1].get() != 0
    }

    /// Returns a range that contains the id of every lost row. For a gap it contains only the increasing ids, and may
    /// be empty, because a range around the other ids would contain new ids too.
    #[must_use]
    pub fn ids(&self) -> RangeInclusive<u128> {
        // The bounds of a gap that version 0.1.3 has recorded include its random ids.
        let reach = match self.is_gap() {
            true => self.reach[1].get(),
            false => u128::MAX,
        };
        self.id_min.get()..=self.id_max.get().min(reach)
    }
}

/// The header of the reply to `get_lost_rows` (236). It is followed by the accepted [`LostRows`], and then by the
/// losses that the answering replica has found.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
#[non_exhaustive]
pub struct LossReport {
    /// The number of rows in a chapter. It is 0 for a journal, where [`LostRows::positions`] says which records are
    /// lost.
    pub chapter_rows: U64,
    /// The number of [`LostRows`] records that an operator has accepted.
    pub accepted: U64,
    /// The number of members that the replica cannot query for their files.
    pub absent_peers: U64,
    /// 1 while the replica is still searching for files, and otherwise 0.
    pub is_searching: U64,
    /// 1 if the replica has no object store in which it could have looked, and otherwise 0.
    pub lacks_store: U64,
}

impl LossReport {
    /// Returns the accepted losses in a reply to `get_lost_rows`.
    pub fn accepted_in(reply: &[u8]) -> impl Iterator<Item = &LostRows> {
        let (report, records) = Self::read_from_prefix(reply).unwrap_or_default();
        let records = <[LostRows]>::ref_from_bytes(records).unwrap_or_default();
        records.iter().take(report.accepted.get() as usize)
    }
}
