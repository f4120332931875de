//! The prefetch stages of the transfer pipeline, which hide memory latency by working ahead of
//! execution.

use crate::chapter::sieve::Sifted;
use crate::memory::prefetch::Burst;
use crate::records::pieces::is_piece;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::account_table::AccountRow;
use crate::tables::books::Books;
use crate::tables::pending::Slot;

/// The number of events between two pipeline stages. It is large enough for a prefetch to complete,
/// and small enough for the prefetched data to stay in the L1 cache.
pub(super) const AHEAD: usize = 16;

/// The cache lines that one stage prefetches for pending transfers.
pub(super) type Lines = Burst<{ 4 * AHEAD }>;

/// The hashes of an event's ids, and the likely rows of its accounts.
#[derive(Clone, Copy)]
pub(super) struct Ahead {
    pub(super) id_hash: u64,
    pub(super) debit_hash: u64,
    pub(super) credit_hash: u64,
    pub(super) pending_hash: u64,
    pub(super) debit: Option<AccountRow>,
    pub(super) credit: Option<AccountRow>,
    /// The likely slot of the pending transfer, for a post or a void.
    pub(super) slot: Option<Slot>,
    pub(super) sifted: Sifted,
}

impl Ahead {
    pub(super) const NOTHING: Self = Self {
        id_hash: 0,
        debit_hash: 0,
        credit_hash: 0,
        pending_hash: 0,
        debit: None,
        credit: None,
        slot: None,
        sifted: Sifted::Maybe,
    };

    #[inline(always)]
    pub(super) fn rows(&self) -> Option<(AccountRow, AccountRow)> {
        self.debit.zip(self.credit)
    }

    /// Hashes the event's ids and prefetches their index buckets.
    #[inline(always)]
    pub(super) fn hash(
        &mut self,
        books: &Books,
        event: &Transfer,
        sifted: Sifted,
        lines: &mut Lines,
    ) {
        self.sifted = sifted;
        if is_piece(event) {
            return;
        }
        let (hasher, id) = (books.hasher, event.id.get());
        self.id_hash = hasher.hash(id);
        books.transfers.prefetch_index(id, sifted, 2 * AHEAD);
        if event.flags().has(TransferFlags::RESOLVING) {
            self.pending_hash = hasher.hash(event.pending_id.get());
            lines.add(books.pendings.bucket(self.pending_hash), 1);
            return;
        }
        if event.flags().has(TransferFlags::PENDING) {
            lines.add(books.pendings.bucket(self.id_hash), 1);
        }
        self.debit_hash = hasher.hash(event.debit_account_id.get());
        self.credit_hash = hasher.hash(event.credit_account_id.get());
        books.accounts.prefetch_index(self.debit_hash);
        books.accounts.prefetch_index(self.credit_hash);
    }

    /// Guesses the rows of the event's accounts, or the slot of its pending transfer.
    #[inline(always)]
    pub(super) fn guess(&mut self, books: &Books, event: &Transfer, lines: &mut Lines) {
        if is_piece(event) {
            (self.debit, self.slot) = (None, None);
            return;
        }
        books
            .transfers
            .prefetch_entries(event.id.get(), self.sifted);
        if event.flags().has(TransferFlags::RESOLVING) {
            self.slot = books.pendings.guess(self.pending_hash, lines);
            self.debit = None;
            return;
        }
        self.debit = books.accounts.guess(self.debit_hash);
        self.credit = books.accounts.guess(self.credit_hash);
    }
}
