//! The records with which a backup learns which accounts have had their attachments erased.

use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The operation with which a restore repeats the erasures that came after its time. Its body is an array of
/// [`Erasure`]. It also forgets all positions in the old cluster's log. No request can have this operation, so it is in no log.
pub const REPEAT_ERASURES: u8 = 199;

/// The latest erasure of an account's attachment.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Erasure {
    /// The account's id.
    pub account: U128,
    /// The time of the erasure. It covers every attachment that the account had before.
    pub time: U64,
    /// The index before which the group's log has only erased keys of the account. It is 0 for an erasure from below
    /// format level 7, from before a restore, or from the group that this one was split from.
    pub log_end: U64,
}

impl Erasure {
    pub(crate) const fn new(account: u128, time: u64) -> Self {
        Self {
            account: U128::new(account),
            time: U64::new(time),
            log_end: U64::ZERO,
        }
    }
}

/// The numbers in the body of `get_erasures` (198): the time after which erasures are wanted, and the position in the
/// group's table at which the page begins.
pub(crate) const ERASURE_BOUNDS: usize = 2;

/// The start of the reply to `get_erasures`, which an array of [`Erasure`] follows.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct ErasurePage {
    /// The time of the group's newest erasure, or 0.
    pub newest: U64,
    /// The position at which the next page begins, or 0 if this page is the last.
    pub next: U64,
}
