//! The records with which a backup writes a barrier to a group's log, and learns whether the group has changed.

pub use machine::barriers::{Marked, Marks};
use zerocopy::little_endian::U64;

/// The body of [`machine::barriers::MARK_MOMENT`].
pub(crate) type BarrierBody<'a> = &'a U64;
