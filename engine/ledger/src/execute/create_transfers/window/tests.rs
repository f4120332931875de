//! Tests of the work that proves rising ids new after names were booked. A name's id is a hash, so it stands for any
//! random id.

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
