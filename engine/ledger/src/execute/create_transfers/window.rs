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

/// Tests of the work that proves rising ids new after names were booked. A name's id is a hash, so it stands for any
/// random id.
#[cfg(test)]
mod tests {
    use journal::tiering::MOVE_HORIZON;
    use machine::levels::LEVEL_MAX;
    use zerocopy::IntoBytes;

    use super::{WINDOW, Window};
    use crate::chapter::sieve::{PROBES, Sieve, Sifted};
    use crate::commands::{attach_due, command, execute, records, restore_pieces, take_snapshot};
    use crate::instruction::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS};
    use crate::ledger::Ledger;
    use crate::records::account::Account;
    use crate::records::details::id_of_name;
    use crate::records::limits::Limits;
    use crate::records::status::{CreateResult, CreateTransferStatus};
    use crate::records::transfer::Transfer;

    const CHAPTER_ROWS: usize = 256;
    const VOLUME_ROWS: usize = 8 * CHAPTER_ROWS;

    /// How the first pass leaves the ids of a window to be checked against the indexes in memory.
    #[derive(Debug, PartialEq, Eq)]
    enum Check {
        /// The range of the ids proves all of them new, as in a ledger that has never had a random id.
        Range,
        /// Each id is compared with one prefetched bucket of the hash index.
        Bucket,
        /// The ids are searched in the sorted runs or in the chapters.
        Search,
    }

    /// A ledger with two accounts, and a client whose ids begin with the time in milliseconds.
    struct Bank {
        ledger: Ledger,
        index: u64,
        next_id: u128,
        chapters: Vec<Vec<u8>>,
    }

    impl Bank {
        fn new() -> Self {
            let limits = Limits {
                chapter_rows: CHAPTER_ROWS,
                ..Limits::default()
            };
            let mut bank = Self {
                ledger: Ledger::new(limits).unwrap(),
                index: 0,
                next_id: 1_800_000_000_000 << 80,
                chapters: Vec::new(),
            };
            bank.ledger.raise(LEVEL_MAX);
            let accounts = [1, 2].map(|id| Account::new(id, 1, 1));
            bank.apply(CREATE_ACCOUNTS, accounts.as_bytes());
            bank
        }

        fn apply(&mut self, operation: u8, payload: &[u8]) -> Vec<u8> {
            self.index += 1;
            let command = command(self.index, self.index << 24, operation, payload);
            execute(&mut self.ledger, command)
        }

        /// Sends a payment for each id, and checks that all of them get this status.
        fn pay(&mut self, ids: impl Iterator<Item = u128>, status: CreateTransferStatus) {
            for batch in payments(ids).chunks(1_000) {
                let results: Vec<CreateResult> =
                    records(&self.apply(CREATE_TRANSFERS, batch.as_bytes()));
                assert_eq!(results.len(), batch.len());
                assert!(results.iter().all(|it| it.status.get() == status.number()));
            }
        }

        fn book_names(&mut self, count: usize) {
            self.pay(names(count), CreateTransferStatus::Created);
        }

        fn book_rising(&mut self, count: usize) {
            let first = self.next_id;
            self.next_id += count as u128;
            self.pay(first..self.next_id, CreateTransferStatus::Created);
        }

        fn write_chapters(&mut self) {
            self.chapters.extend(attach_due(&mut self.ledger, 1 << 20));
        }

        fn restart(&mut self) {
            let snapshot = take_snapshot(&mut self.ledger, 1 << 20);
            restore_pieces(&mut self.ledger, &self.chapters, [&snapshot[..]]).unwrap();
        }

        /// Returns how the next window of rising ids is checked, and in how many chapters each id is probed for that.
        fn work(&self) -> (Check, usize) {
            let (books, events) = (self.ledger.books(), payments((self.next_id..).take(WINDOW)));
            let (mut sieve, mut window) = (Sieve::UNSIFTED, Window::EMPTY);
            PROBES.set(0);
            books.transfers.sift(&events, &mut sieve);
            window.fill(books, &events, &sieve, 0);
            let has_suspects = window.ahead.iter().any(|it| it.sifted == Sifted::Maybe);
            let check = match (window.is_new, window.may_be_in_runs || has_suspects) {
                (true, _) => Check::Range,
                (false, false) => Check::Bucket,
                (false, true) => Check::Search,
            };
            (check, PROBES.get() / WINDOW)
        }
    }

    fn names(count: usize) -> impl Iterator<Item = u128> {
        (0..count).map(|number| id_of_name(format!("invoice-{number}")))
    }

    fn payments(ids: impl Iterator<Item = u128>) -> Vec<Transfer> {
        Vec::from_iter(ids.map(|id| Transfer::new(id, 1, 1).between(1, 2).with_amount(1)))
    }

    #[test]
    fn a_run_that_has_accepted_a_name_is_not_searched_for_later_rising_ids() {
        let mut bank = Bank::new();
        let first = bank.next_id;
        bank.book_rising(100);
        assert_eq!(bank.work(), (Check::Range, 0));
        bank.book_names(1);
        assert!(names(1).all(|id| id > bank.next_id + 2_000));
        bank.book_rising(1_000);
        assert_eq!(bank.work(), (Check::Range, 0));
        // The ids at both ends of the gap are still found.
        let repeated = (first + 99..bank.next_id).chain(names(1));
        bank.pay(repeated, CreateTransferStatus::Exists);
    }

    #[test]
    fn recent_names_cost_a_rising_id_one_bucket_and_no_search() {
        // The larger number of names makes the runs give up, until the ids rise again.
        for count in [100, 10_000] {
            let mut bank = Bank::new();
            bank.book_names(count);
            bank.book_rising(12_000);
            assert_eq!(bank.work(), (Check::Bucket, 0), "{count} names");
            let (transfers, last) = (&bank.ledger.books().transfers, bank.next_id - 1);
            assert!(transfers.may_have_in_runs(last, last), "{count} names");
            bank.pay(names(count), CreateTransferStatus::Exists);
        }
    }

    #[test]
    fn names_below_the_horizon_leave_rising_ids_to_be_proved_new_by_their_range() {
        let (mut bank, mut horizon) = (Bank::new(), 0);
        bank.book_names(3_000);
        for _ in 0..24 {
            bank.book_rising(1_000);
            bank.write_chapters();
            if bank.chapters.len() * CHAPTER_ROWS >= horizon + 3 * VOLUME_ROWS {
                horizon += VOLUME_ROWS;
                let payload = [horizon as u128, u128::MAX, 0].map(u128::to_le_bytes);
                bank.apply(MOVE_HORIZON, payload.as_flattened());
            }
        }
        assert!(bank.ledger.books().transfers.id_max() > bank.next_id);
        assert_eq!(bank.work(), (Check::Range, 0));
    }

    #[test]
    fn after_a_restart_rising_ids_are_probed_only_in_the_chapter_that_has_names() {
        let mut bank = Bank::new();
        let first = bank.next_id;
        bank.book_rising(100);
        bank.book_names(100);
        bank.book_rising(20 * CHAPTER_ROWS);
        bank.write_chapters();
        bank.restart();
        assert!(bank.chapters.len() >= 16);
        assert_eq!(bank.work(), (Check::Range, 1));
        bank.pay(first..bank.next_id, CreateTransferStatus::Exists);
        bank.pay(names(100), CreateTransferStatus::Exists);
    }
}
