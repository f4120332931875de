//! The records with which a backup learns which accounts have had their attachments erased.

use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The operation with which a restore repeats the erasures that happened after the point in time being restored. Its
/// body is an array of [`Erasure`].
///
/// It also clears the log indexes of all erasures, because they refer to the old cluster's log. Clients cannot send it,
/// so it never appears in a log.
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
    /// The log index of the erasure's entry, plus 1. It is 0 if the erasure happened below format level 7, before a
    /// restore, or in the parent group before a split.
    pub log_end: U64,
    /// If the same log entry stored a new attachment after the erasure, this is that attachment's fingerprint.
    /// Otherwise it is zeros.
    pub kept: [u8; 8],
    /// Padding, because the size of a table's row must be a power of two.
    zero: [u8; 24],
}

impl Erasure {
    pub(crate) const fn new(account: u128, time: u64) -> Self {
        Self {
            account: U128::new(account),
            time: U64::new(time),
            log_end: U64::ZERO,
            kept: [0; 8],
            zero: [0; 24],
        }
    }
}

/// The count of numbers in the body of `get_erasures` (198). The first number is the time after which erasures are
/// wanted. The second is the position in the group's table at which the page begins.
pub(crate) const ERASURE_BOUNDS: usize = 2;

/// The header of the reply to `get_erasures`. An array of [`Erasure`] follows it.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct ErasurePage {
    /// The time of the group's newest erasure, or 0.
    pub newest: U64,
    /// The position at which the next page begins, or 0 if this page is the last.
    pub next: U64,
}

/// The client-side state for reading a group's erasures page by page with `get_erasures`. It does no I/O.
#[derive(Clone, Debug)]
pub struct ErasureLookup {
    after: u64,
    /// The position of the next page, or `None` after the last one.
    position: Option<u64>,
    newest: Option<u64>,
    erasures: Vec<Erasure>,
}

impl ErasureLookup {
    /// Prepares to read the erasures after this time.
    #[must_use]
    pub const fn after(after: u64) -> Self {
        Self {
            after,
            position: Some(0),
            newest: None,
            erasures: Vec::new(),
        }
    }

    /// Returns the body of the next request, or `None` if all pages are read.
    #[must_use]
    pub fn next_request(&self) -> Option<Vec<u8>> {
        Some([self.after, self.position?].map(u64::to_le_bytes).concat())
    }

    /// Takes the reply to the last request. Returns `None` if it is malformed.
    #[must_use]
    pub fn answered(&mut self, reply: &[u8]) -> Option<()> {
        let (page, rest) = ErasurePage::read_from_prefix(reply).ok()?;
        (self.erasures).extend_from_slice(<[Erasure]>::ref_from_bytes(rest).ok()?);
        // Keep the first page's time. An erasure that arrives during the listing may belong to a page that was already
        // read.
        self.newest.get_or_insert(page.newest.get());
        self.position = Some(page.next.get()).filter(|next| *next != 0);
        Some(())
    }

    /// Returns a time up to which all erasures have been read, and the erasures.
    #[must_use]
    pub fn finish(self) -> (u64, Vec<Erasure>) {
        (self.newest.unwrap_or(0), self.erasures)
    }
}
