//! The first pass over a window (a short run of events). It hashes the events' ids, guesses their rows, and prefetches
//! everything that their execution will read.
//!
//! A prefetch that misses the TLB stalls the processor until the page tables have been walked, which
//! takes especially long in a virtual machine. These walks overlap only if few instructions lie between
//! the prefetches, so each kind of access has a short loop of its own.

use crate::chapter::sieve::{Sieve, Sifted};
use crate::records::pieces::is_piece;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::account_table::AccountRow;
use crate::tables::books::Books;
use crate::tables::pending::Slot;

/// The number of events in a window. With fewer, the cache misses overlap less. With more, the
/// prefetched data leaves the L1 cache.
pub(super) const WINDOW: usize = Positions::BITS as usize;

/// A set of positions in a window, with one bit for each.
pub(super) type Positions = u64;

/// Returns the members of a set in ascending order.
#[inline(always)]
pub(super) fn each(mut set: Positions) -> impl Iterator<Item = usize> {
    core::iter::from_fn(move || {
        let lowest = (set != 0).then(|| set.trailing_zeros() as usize);
        set &= set.wrapping_sub(1);
        lowest
    })
}

/// Returns the set of the first `count` positions.
#[inline(always)]
pub(super) const fn first_positions(count: usize) -> Positions {
    !Positions::MAX.unbounded_shl(count as u32)
}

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
    const NOTHING: Self = Self {
        id_hash: 0,
        debit_hash: 0,
        credit_hash: 0,
        pending_hash: 0,
        debit: None,
        credit: None,
        slot: None,
        sifted: Sifted::No,
    };

    #[inline(always)]
    pub(super) fn rows(&self) -> Option<(AccountRow, AccountRow)> {
        self.debit.zip(self.credit)
    }
}

/// What the first pass has found out about the events of one window.
pub(super) struct Window {
    pub(super) ahead: [Ahead; WINDOW],
    /// The events that specify their accounts themselves. Posts, voids and pieces of details do not.
    pub(super) moving: Positions,
    pub(super) resolving: Positions,
    pub(super) pending: Positions,
    pub(super) linked: Positions,
    /// True if each id is above the one before it.
    pub(super) is_rising: bool,
    /// True if the range of the ids shows that none was used before the window.
    pub(super) is_new: bool,
    /// False if none of the window's ids can be in the index of increasing ids.
    pub(super) may_be_in_runs: bool,
    /// The events that the fast path may execute, or `None` until they have been selected.
    pub(super) eligible: Option<Positions>,
}

impl Window {
    pub(super) const EMPTY: Self = Self {
        ahead: [Ahead::NOTHING; WINDOW],
        moving: 0,
        resolving: 0,
        pending: 0,
        linked: 0,
        is_rising: false,
        is_new: false,
        may_be_in_runs: false,
        eligible: None,
    };

    /// Runs the first pass over the events of a window, which begins at the index `first` of its command.
    #[inline(always)]
    pub(super) fn fill(&mut self, books: &Books, events: &[Transfer], sieve: &Sieve, first: usize) {
        let has_suspects = self.classify(books, events, sieve, first);
        self.prefetch_buckets(books, events);
        let searches_rows = !self.is_new && (self.may_be_in_runs || has_suspects);
        let searched = (self.moving | self.resolving) * Positions::from(searches_rows);
        for (others, nth) in each(searched).enumerate() {
            (books.transfers).prefetch_index(events[nth].id.get(), self.ahead[nth].sifted, others);
        }
        self.guess(books);
        for nth in each(searched) {
            (books.transfers).prefetch_entries(events[nth].id.get(), self.ahead[nth].sifted);
        }
        self.prefetch_accounts(books);
    }

    /// Sorts the events by kind and hashes their ids. Returns whether one of the ids may be in a chapter.
    #[inline(always)]
    fn classify(
        &mut self,
        books: &Books,
        events: &[Transfer],
        sieve: &Sieve,
        first: usize,
    ) -> bool {
        let (mut is_rising, mut has_suspects, mut previous, mut any_flags) = (true, false, 0, 0);
        for (nth, (event, ahead)) in events.iter().zip(&mut self.ahead).enumerate() {
            let (id, flags) = (event.id.get(), event.flags());
            (ahead.id_hash, ahead.sifted) = (books.hasher.hash(id), sieve.of(first + nth));
            has_suspects |= ahead.sifted == Sifted::Maybe;
            (is_rising, previous) = (is_rising & (id > previous), id);
            any_flags |= flags.0;
        }
        let flagged = if any_flags == 0 { &[] } else { events };
        let (mut resolving, mut pending, mut linked, mut pieces) = (0, 0, 0, 0);
        for (nth, event) in flagged.iter().enumerate() {
            let flags = event.flags();
            resolving |= Positions::from(flags.has(TransferFlags::RESOLVING)) << nth;
            pending |= Positions::from(flags.has(TransferFlags::PENDING)) << nth;
            linked |= Positions::from(flags.has(TransferFlags::LINKED)) << nth;
            pieces |= Positions::from(is_piece(event)) << nth;
        }
        let (least, most) = match events {
            [first, ..] if is_rising => (first.id.get(), previous),
            _ => (0, u128::MAX),
        };
        self.moving = first_positions(events.len()) & !(resolving | pieces);
        (self.resolving, self.pending, self.linked) = (resolving, pending, linked);
        let transfers = &books.transfers;
        self.is_rising = is_rising;
        self.may_be_in_runs = transfers.may_have_in_runs(least, most);
        // One random id raises the highest id permanently. A comparison with only the highest id would therefore
        // disable this shortcut forever, even after the random id's row has become old and left the indexes.
        self.is_new = least > transfers.id_max()
            || !(self.may_be_in_runs || has_suspects || transfers.may_have_strays(least, most));
        self.eligible = None;
        has_suspects
    }

    /// Prefetches the buckets of the events' ids, accounts and pending transfers.
    #[inline(always)]
    fn prefetch_buckets(&mut self, books: &Books, events: &[Transfer]) {
        if !self.is_new {
            let hashes = self.ahead[..events.len()].iter().map(|one| one.id_hash);
            books.transfers.prefetch_buckets(hashes);
        }
        for nth in each(self.resolving) {
            self.ahead[nth].pending_hash = books.hasher.hash(events[nth].pending_id.get());
            books.pendings.prefetch_index(self.ahead[nth].pending_hash);
        }
        for nth in each(self.pending) {
            books.pendings.prefetch_index(self.ahead[nth].id_hash);
        }
        for nth in each(self.moving) {
            let (event, ahead) = (&events[nth], &mut self.ahead[nth]);
            ahead.debit_hash = books.hasher.hash(event.debit_account_id.get());
            ahead.credit_hash = books.hasher.hash(event.credit_account_id.get());
            books.accounts.prefetch_index(ahead.debit_hash);
            books.accounts.prefetch_index(ahead.credit_hash);
        }
    }

    /// Guesses the rows of the accounts and the slots of the pending transfers, and prefetches those slots.
    #[inline(always)]
    fn guess(&mut self, books: &Books) {
        for nth in each(self.resolving) {
            let ahead = &mut self.ahead[nth];
            ahead.slot = books.pendings.guess(ahead.pending_hash);
        }
        for slot in each(self.resolving).filter_map(|nth| self.ahead[nth].slot) {
            books.pendings.prefetch(slot);
        }
        for nth in each(self.moving) {
            let ahead = &mut self.ahead[nth];
            ahead.debit = books.accounts.guess(ahead.debit_hash);
            ahead.credit = books.accounts.guess(ahead.credit_hash);
        }
    }

    #[inline(always)]
    fn prefetch_accounts(&mut self, books: &Books) {
        for nth in each(self.resolving) {
            let ahead = &mut self.ahead[nth];
            (ahead.debit, ahead.credit) = ahead.slot.map(|it| books.pendings.accounts(it)).unzip();
        }
        for nth in each(self.moving | self.resolving) {
            if let Some((debit, credit)) = self.ahead[nth].rows() {
                books.accounts.prefetch(debit);
                books.accounts.prefetch(credit);
            }
        }
    }
}

#[cfg(test)]
mod tests;
