//! The records with which a backup learns which accounts have had their attachments erased.

use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The operation with which a restore repeats the erasures that came after the restored time. Its body is an array of
/// [`Erasure`]. It also clears the log indexes of all erasures, because they refer to the old cluster's log. Clients
/// cannot send it, so it never appears in a log.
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
    /// The index after that of the erasure's log entry. It is 0 for an erasure from below format level 7, from before a
    /// restore, or from the group that this one was split from.
    pub log_end: U64,
    /// The fingerprint of the attachment that the same entry has stored after the erasure, or zeros.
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

/// The reading of a group's erasures with `get_erasures`, page by page. It does no I/O.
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
