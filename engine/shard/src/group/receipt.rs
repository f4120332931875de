//! Upload receipts. A receipt is an entry in a group's log, and confirms that a range of entries is in the object
//! store.
//!
//! A receipt is the payload of an entry of kind 3. Its fields are little-endian:
//!
//! ```text
//!  0  u64  since   all entries from this index up to `last` were stored; some may have expired
//!  8  u64  first   the first entry of the uploaded file
//! 16  u64  last    the last entry of the uploaded file
//! 24  u64  bytes   the length of that file
//! 32  u64  number  the number of the store's manifest that lists the file
//! 40  u64  store   the number in the identity of the store, or 0 if the receipt does not name it
//! 48  32 B hash    BLAKE3 of the file
//! ```

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::group::sealed_segments::IndexRanges;

/// A confirmation that a sealed segment was uploaded to the object store, read back, and listed in
/// the store's manifest.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned,
)]
#[repr(C)]
pub struct Receipt {
    since: U64,
    first: U64,
    last: U64,
    bytes: U64,
    number: U64,
    store: U64,
    hash: [u8; 32],
}

const _: () = assert!(size_of::<Receipt>() == 80, "as drawn");

impl Receipt {
    /// Creates the receipt for a file with the entries `first..=last`, a length of `bytes` and the
    /// BLAKE3 hash `hash`. The store's manifest `number` lists the file, and the store also holds
    /// all earlier entries from `since` on.
    #[must_use]
    pub fn new(
        since: u64,
        (first, last): (u64, u64),
        bytes: u64,
        number: u64,
        hash: [u8; 32],
    ) -> Self {
        Self {
            since: since.into(),
            first: first.into(),
            last: last.into(),
            bytes: bytes.into(),
            number: number.into(),
            store: 0.into(),
            hash,
        }
    }

    /// Parses the payload of a receipt entry. Returns `None` if it is malformed or its indexes are
    /// out of order.
    #[must_use]
    pub fn parse(payload: &[u8]) -> Option<Self> {
        let receipt = Self::read_from_bytes(payload).ok()?;
        let (since, first, last) = (receipt.since.get(), receipt.first.get(), receipt.last.get());
        let is_sound = 0 < since && since <= first && first <= last && last < u64::MAX;
        is_sound.then_some(receipt)
    }

    /// Returns a copy of the receipt that names the object store with this id.
    #[must_use]
    pub fn of_store(mut self, store: u64) -> Self {
        self.store = store.into();
        self
    }

    /// Returns the number that identifies the store, or 0 if the receipt does not name it.
    #[must_use]
    pub const fn store(&self) -> u64 {
        self.store.get()
    }

    /// Extends the receipt's range backwards to include the adjacent entries that earlier receipts have `confirmed`.
    ///
    /// The store lists only entries that have not expired. A replica that has missed the earlier
    /// receipts would otherwise keep its copies of the expired entries for ever.
    pub(crate) fn including(mut self, confirmed: &IndexRanges) -> Self {
        if let Some((first, _)) = confirmed.holding(self.since.get().saturating_sub(1)) {
            self.since = first.into();
        }
        self
    }

    /// Returns the first and the last index of the entries that are confirmed to have been stored.
    #[must_use]
    pub const fn range(&self) -> (u64, u64) {
        (self.since.get(), self.last.get())
    }
}
