//! The table of transfers: one row of two cache lines each, in order of time, and an index by id.
//!
//! Ids that failed for a passing reason (`spent`) and reservations that expired have rows too (`event_row`). Ids that rise
//! are found through runs, all others through a hash index.
//!
//! - A row never changes once it is written; a broken chain takes back the rows it added.
//! - An id is at most once in the table, as a transfer or as a spent id.
//! - An id of a row that left memory is found here until a chapter above tier 0 indexes it; then it is found there, and
//!   the indexes in memory forget it, some rows at a time.
//! - Transfers plus spent ids never exceed the limit, and nor do expiries, each of which ends a transfer.

use core::ops::Range;

use raft::state_machine::RestoreError;

use crate::account_state::AccountState;
use crate::balances::Both;
use crate::chapter::Chapter;
use crate::chapter_set::{ChapterSet, Fetch};
use crate::credit_limit::CreditLimit;
use crate::event_row::{EventRow, RowKind, RowRef};
use crate::event_rows::EventRows;
use crate::filter::Period;
use crate::id_index::{IdHasher, IdIndex, id_hash};
use crate::id_runs::{IdRuns, Recorded};
use crate::limits::{EVENTS_MAX, ROWS_MAX, TIMESTAMP_MAX, TRANSFERS_MAX, TRANSFERS_MAX_UNSAID};
use crate::mutants::{Mutant, is_planted};
use crate::pages::ChunkSource;
use crate::sieve::{Sieve, Sifted};
use crate::status::CreateTransferStatus;
use crate::stray_rows::{StrayRows, TOGETHER};
use crate::transfer::{Transfer, TransferFlags};

/// Number of a transfer's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TransferRow(pub(crate) u64);

impl TransferRow {
    /// The row with this number.
    #[inline]
    pub(crate) const fn new(row: usize) -> Self {
        Self(row as u64)
    }

    /// The lower and the upper half of the number, for formats that began with 32 bits.
    #[inline]
    pub(crate) const fn halves(self) -> (u32, u32) {
        (self.0 as u32, (self.0 >> 32) as u32)
    }

    /// The opposite of [`Self::halves`].
    #[inline]
    pub(crate) const fn of_halves(lower: u32, upper: u32) -> Self {
        Self((upper as u64) << 32 | lower as u64)
    }
}

/// The table's entry for an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Known {
    /// A transfer has it.
    Transfer(TransferRow),
    /// It failed once and is spent.
    Spent,
}

/// The numbers of rows by kind, and the sum that identifies all transfers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) transfers: u64,
    pub(crate) spent: u64,
    pub(crate) expiries: u64,
    /// Sum of the hashes of all transfers' ids, which proves a run from outside.
    pub(crate) id_sum: u128,
}

/// A group's record of a transaction that it was asked to reserve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    /// The event that broke a rule, and its status; never 0.
    pub(crate) refusal: Option<(u32, u32)>,
    /// The group that decides.
    pub(crate) first_group: u64,
    /// Its own events.
    pub(crate) events: u32,
    /// The facts about the whole chain; zeros below level 5.
    pub(crate) fingerprint: u64,
    pub(crate) gate: u64,
    pub(crate) partner: u64,
}

impl Record {
    /// A client has used the id of the record: the group takes no part in that transaction.
    const FOREIGN: Self = Self {
        refusal: Some((0, CreateTransferStatus::IdAlreadyFailed.number())),
        first_group: 0,
        events: 1,
        fingerprint: 0,
        gate: 0,
        partner: 0,
    };
}

/// All transfers of a group.
pub(crate) struct TransferTable {
    rows: EventRows,
    counts: Counts,
    rows_max: usize,
    /// Rows that reservations of transactions will need when they are resolved.
    kept: u64,
    runs: IdRuns,
    /// Ids that are in no run, with the lower halves of their rows: all of them are among the last 2^32.
    strays: IdIndex,
    stray_rows: StrayRows,
    hasher: IdHasher,
    last_timestamp: u64,
    /// Rows before this one are in no index in memory.
    forgotten: usize,
}

/// Rows that the indexes in memory forget after one command, at least as many as it can add.
const FORGOTTEN_AT_ONCE: usize = (2 * EVENTS_MAX).next_multiple_of(TOGETHER);

/// Strays that the hash index is divided for where chapters take them over: few enough parts to stay in the processor's cache.
const STRAYS_EXPECTED: usize = 1 << 23;

impl TransferTable {
    pub(crate) fn new(rows_max: usize, row_bits: Option<u32>, hasher: IdHasher) -> Self {
        Self {
            rows: EventRows::new(row_bits),
            counts: Counts::default(),
            rows_max,
            kept: 0,
            runs: IdRuns::new(),
            strays: IdIndex::new(row_bits.map_or(rows_max, |_| rows_max.min(STRAYS_EXPECTED))),
            stray_rows: StrayRows::default(),
            hasher,
            last_timestamp: 0,
            forgotten: 0,
        }
    }

    /// Touches the memory of the first `rows` transfers.
    pub(crate) fn reserve(&mut self, rows: usize) {
        self.rows.reserve(rows.min(self.rows_max));
    }

    /// See [`crate::pages::Pages::draw_on`].
    pub(crate) fn draw_on(&mut self, prefaulted: ChunkSource) {
        self.rows.draw_on(prefaulted);
    }

    /// Rows of all kinds; the number of the next one.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn counts(&self) -> &Counts {
        &self.counts
    }

    #[inline]
    pub(crate) fn full(&self) -> bool {
        !self.has_room(1)
    }

    /// Is there room for this many more?
    #[inline]
    pub(crate) fn has_room(&self, rows: usize) -> bool {
        let taken = self.counts.transfers + self.counts.spent + self.kept;
        taken + rows as u64 <= self.rows_max as u64
    }

    /// Keeps room for this many rows.
    pub(crate) const fn keep(&mut self, rows: usize) {
        self.kept += rows as u64;
    }

    /// Releases room that was kept.
    pub(crate) const fn let_go(&mut self, rows: usize) {
        self.kept -= rows as u64;
    }

    /// Are there more than there may be?
    pub(crate) fn overfull(&self) -> bool {
        self.counts.transfers.saturating_add(self.counts.spent) > self.rows_max as u64
    }

    /// The newest row's timestamp; 0 if there is none.
    pub(crate) fn last_timestamp(&self) -> u64 {
        self.last_timestamp
    }

    /// The row with this number, whatever it is.
    #[inline]
    pub(crate) fn event(&self, row: TransferRow) -> RowRef<'_> {
        self.rows.get(row)
    }

    /// The transfer at this row.
    #[inline]
    pub(crate) fn row(&self, row: TransferRow) -> Transfer {
        self.rows.get(row).transfer()
    }

    /// The balances of both accounts after the row.
    pub(crate) fn balances(&self, row: TransferRow) -> Both {
        self.rows.balances(row)
    }

    /// The numbers of the rows within a period, both ends included.
    pub(crate) fn range_within(&self, period: Period) -> Range<usize> {
        self.rows.range_within(period)
    }

    /// What is known of an id.
    pub(crate) fn find(&self, id: u128) -> Option<Known> {
        self.find_hashed(id, self.hasher.hash(id), Sifted::Maybe)
    }

    /// The entry for an id with a known hash.
    #[inline(always)]
    pub(crate) fn find_hashed(&self, id: u128, hash: u64, sifted: Sifted) -> Option<Known> {
        if self.runs.surely_new(id) {
            return None;
        }
        self.find_older(id, hash, sifted)
    }

    fn find_older(&self, id: u128, hash: u64, sifted: Sifted) -> Option<Known> {
        let row = self.find_row(id, hash, sifted)?;
        Some(match self.rows.get(row).kind() {
            RowKind::Spent => Known::Spent,
            _ => Known::Transfer(row),
        })
    }

    /// The row of an id, a spent one too.
    #[inline]
    fn find_row(&self, id: u128, hash: u64, sifted: Sifted) -> Option<TransferRow> {
        if self.runs.surely_new(id) {
            return None;
        }
        let older = || self.rows.chapter_set().find_id(id, self.forgotten);
        debug_assert!(
            sifted == Sifted::Maybe || older().is_none(),
            "{id} is there"
        );
        let recent = self.find_recent(id, hash).map(TransferRow);
        recent.or_else(|| (sifted == Sifted::Maybe).then(older)?.map(TransferRow::new))
    }

    /// The row of an id that the indexes in memory have.
    #[inline]
    fn find_recent(&self, id: u128, hash: u64) -> Option<u64> {
        let (id_of, end) = (id_of(&self.rows), self.rows.len() as u64);
        let whole = |lower: u32| end - u64::from((end as u32).wrapping_sub(lower));
        let stray = || self.strays.find(hash, |lower| id_of(whole(lower)) == id);
        self.runs.find(id, &id_of).or_else(|| stray().map(whole))
    }

    /// The row with this id, a spent one too.
    pub(crate) fn event_of(&self, id: u128) -> Option<RowRef<'_>> {
        Some(
            self.rows
                .get(self.find_row(id, self.hasher.hash(id), Sifted::Maybe)?),
        )
    }

    /// What is known under the id of a transaction's record.
    pub(crate) fn record(&self, id: u128) -> Option<Record> {
        Some(self.event_of(id)?.as_record().unwrap_or(Record::FOREIGN))
    }

    /// The transfer with this id.
    pub(crate) fn find_transfer(&self, id: u128) -> Option<TransferRow> {
        match self.find(id)? {
            Known::Transfer(row) => Some(row),
            Known::Spent => None,
        }
    }

    /// Finds out which ids of a command no chapter has, where that is worth it.
    pub(crate) fn sift(&self, events: &[Transfer], sieve: &mut Sieve) {
        sieve.sift(self.rows.chapter_set(), self.forgotten, events);
    }

    /// Hints that an id will be looked for, after this many others.
    #[inline(always)]
    pub(crate) fn prefetch_index(&self, id: u128, hash: u64, sifted: Sifted, others: usize) {
        if !self.runs.surely_new(id) {
            let row = |row| self.rows.prefetch_id(TransferRow(row));
            self.runs.coming(id, others, row);
            self.strays.prefetch(hash);
            if sifted == Sifted::Maybe {
                let chapter_set = self.rows.chapter_set();
                chapter_set.prefetch_id(id, self.forgotten, Fetch::Group);
            }
        }
    }

    /// Hints it once more, when that is here.
    #[inline(always)]
    pub(crate) fn prefetch_entries(&self, id: u128, sifted: Sifted) {
        if !self.runs.surely_new(id) && sifted == Sifted::Maybe {
            let chapter_set = self.rows.chapter_set();
            chapter_set.prefetch_id(id, self.forgotten, Fetch::Entries);
        }
    }

    /// Adds a transfer that is not there yet; `hash` is its id's. What it did follows with [`Self::settle`].
    #[inline(always)]
    pub(crate) fn push(&mut self, transfer: &Transfer, hash: u64) -> TransferRow {
        assert!(
            !self.full(),
            "the limit is checked before a transfer is created"
        );
        debug_assert!(
            self.last_timestamp < transfer.timestamp.get(),
            "timestamps rise"
        );
        let row = self.rows.push(EventRow::of(transfer));
        let id = transfer.id.get();
        self.enter(id, hash, row);
        self.counts.transfers += 1;
        self.counts.id_sum = self.counts.id_sum.wrapping_add(u128::from(id_hash(id)));
        self.last_timestamp = transfer.timestamp.get();
        row
    }

    /// The accounts of the newest transfer or expiry, as they are after it.
    #[inline(always)]
    pub(crate) fn settle(&mut self, debit: &AccountState, credit: &AccountState) {
        self.rows.settle(debit, credit);
    }

    /// Adds the expiry of a reservation. What it did follows with [`Self::settle`].
    pub(crate) fn expire(&mut self, pending: &Transfer, row: TransferRow, at: u64) {
        debug_assert!(self.last_timestamp < at, "timestamps rise");
        self.rows.push(EventRow::expiry(pending, row, at));
        self.counts.expiries += 1;
        self.last_timestamp = at;
    }

    /// Records an id as failed for good, or the record of a transaction.
    pub(crate) fn spend(&mut self, id: u128, hash: u64, record: Option<Record>) {
        let at = self.last_timestamp;
        let row = record.map_or_else(
            || EventRow::spent(id, at),
            |record| EventRow::record(id, at, &record),
        );
        self.push_spent(row, id, hash);
    }

    /// Adds a change of a credit limit, and names the one before it.
    pub(crate) fn push_limit(
        &mut self,
        change: &CreditLimit,
        before: Option<TransferRow>,
        hash: u64,
    ) -> TransferRow {
        let row = EventRow::credit_limit(change, before, self.last_timestamp);
        self.push_spent(row, change.id.get(), hash)
    }

    fn push_spent(&mut self, row: EventRow, id: u128, hash: u64) -> TransferRow {
        assert!(!self.full(), "the limit is checked before an id is spent");
        let row = self.rows.push(row);
        self.rows.settle_nothing();
        self.enter(id, hash, row);
        self.counts.spent += 1;
        row
    }

    /// Makes an id findable: at the end of a run, or in the hash index.
    #[inline(always)]
    fn enter(&mut self, id: u128, hash: u64, row: TransferRow) {
        if self.runs.record(id, row.0) == Recorded::Stray {
            self.stray(hash, row.0);
        }
    }

    /// Keeps a row in the hash index; from time to time the rows of short runs with it.
    fn stray(&mut self, hash: u64, row: u64) {
        self.strays.insert(hash, row as u32);
        self.stray_rows.add(row as usize);
        for row in self.runs.dissolve() {
            // What was forgotten is found in chapters.
            if row as usize >= self.forgotten {
                self.strays
                    .insert(self.hasher.hash(id_of(&self.rows)(row)), row as u32);
                self.stray_rows.add(row as usize);
            }
        }
    }

    /// See [`EventRows::pack_from`].
    pub(crate) const fn pack_from(&mut self, row: Option<usize>) {
        self.rows.pack_from(row);
        if row.is_some() && self.rows_max == TRANSFERS_MAX_UNSAID {
            self.rows_max = ROWS_MAX;
        }
    }

    /// See [`EventRows::thin_out_from`].
    pub(crate) const fn thin_out_from(&mut self, ordinal: u64) {
        self.rows.thin_out_from(ordinal);
    }

    /// From now on rows may have 64 bits, and the highest indexes after the first `whole` are written in parts.
    pub(crate) fn lengthen(&mut self, whole: u64) {
        self.rows.split_after(whole);
        if self.rows_max == ROWS_MAX {
            self.raise_limit(TRANSFERS_MAX);
        }
    }

    /// Without chapters all ids stay in the indexes in memory, which end at [`ROWS_MAX`].
    pub(crate) fn raise_limit(&mut self, rows_max: usize) {
        let row_bits = self.rows.chapter_set().row_bits();
        let most = row_bits.map_or(ROWS_MAX, |_| TRANSFERS_MAX);
        self.rows_max = self.rows_max.max(rows_max.min(most));
    }

    /// Transfers and spent ids that there may be.
    pub(crate) const fn rows_max(&self) -> usize {
        self.rows_max
    }

    pub(crate) const fn rows(&self) -> &EventRows {
        &self.rows
    }

    /// Takes over the next chapter.
    pub(crate) fn attach_chapter(&mut self, chapter: Chapter) -> Result<(), RestoreError> {
        self.rows.attach_chapter(chapter)
    }

    /// See [`EventRows::replace_chapter`].
    pub(crate) fn replace_chapter(&mut self, chapter: Chapter) -> Result<(), RestoreError> {
        self.rows.replace_chapter(chapter)
    }

    /// No id in the table is above it.
    pub(crate) fn id_max(&self) -> u128 {
        self.runs.highest()
    }

    /// Begins with rows that are in chapters, and what is known of all.
    pub(crate) fn begin_restore(&mut self, attached: usize, counts: Counts, id_max: u128) {
        self.rows.start_at(attached);
        self.forgotten = attached;
        self.counts = counts;
        self.runs.raise(id_max);
    }

    /// Takes over the next row of a snapshot, unless it breaks the order of time or names an id a second time.
    pub(crate) fn restore(&mut self, row: &EventRow, both: &Both) -> bool {
        let fields = row.fields();
        let (id, timestamp) = (fields.id.get(), fields.timestamp.get());
        let rises = match row.kind() {
            RowKind::Spent => timestamp >= self.last_timestamp,
            _ => timestamp > self.last_timestamp,
        };
        let hash = self.hasher.hash(id);
        let has_id = row.kind() != RowKind::Expiry;
        let known =
            has_id && (id == 0 || id > self.runs.highest() || self.find_recent(id, hash).is_some());
        let wide = both.is_wide() == row.has(TransferFlags::WIDE);
        if !rises || timestamp > TIMESTAMP_MAX || known || !wide {
            return false;
        }
        let number = self.rows.restore(row, both);
        if has_id && !is_planted(Mutant::IdsNotRestored) {
            self.enter(id, hash, number);
        }
        self.last_timestamp = timestamp;
        true
    }

    /// Brings the chapters.
    pub(crate) fn end_restore(&mut self, chapter_set: ChapterSet) {
        self.rows.fill(chapter_set);
        self.note_last_timestamp();
    }

    fn note_last_timestamp(&mut self) {
        let last = self.rows.len().checked_sub(1).map(TransferRow::new);
        self.last_timestamp = last.map_or(0, |row| self.event(row).fields().timestamp.get());
    }

    /// Takes some rows out of the indexes in memory: those that a chapter above tier 0 indexes. The others are found
    /// faster here than in up to 31 chapters.
    pub(crate) fn forget(&mut self) {
        let merged = self.rows.chapter_set().merged_rows();
        if self.forgotten >= merged {
            return;
        }
        let end = merged.min(self.forgotten + FORGOTTEN_AT_ONCE);
        // Their places in the hash index are fetched together.
        let mut ids = [0; TOGETHER];
        for first in (self.forgotten..end).step_by(TOGETHER) {
            if !self.stray_rows.may_have(first) {
                continue;
            }
            let rows = first..end.min(first + TOGETHER);
            let chapter_set = self.rows.chapter_set();
            chapter_set.read_ids(first, &mut ids[..rows.len()]);
            let hashes = ids.map(|id| self.hasher.hash(id));
            hashes.iter().for_each(|hash| self.strays.prefetch(*hash));
            for (hash, row) in hashes.into_iter().zip(rows) {
                let row = row as u32;
                if self.strays.find(hash, |at| at == row).is_some() {
                    self.strays.remove(hash, row);
                }
            }
        }
        self.forgotten = end;
        self.stray_rows.release_before(end);
        self.runs.release_before(TransferRow::new(end).0);
    }

    /// Takes back the transfer that was added last.
    pub(crate) fn pop(&mut self) {
        let id = self.rows.pop().fields().id.get();
        let row = TransferRow::new(self.rows.len()).0;
        if !self.runs.take_back(row, id_of(&self.rows)) {
            self.strays.remove(self.hasher.hash(id), row as u32);
        }
        self.counts.transfers -= 1;
        self.counts.id_sum = self.counts.id_sum.wrapping_sub(u128::from(id_hash(id)));
        self.note_last_timestamp();
    }

    /// Was a transfer created at this timestamp?
    pub(crate) fn has_timestamp(&self, timestamp: u64) -> bool {
        let mut range = self.range_within(Period {
            first: timestamp,
            last: timestamp,
        });
        // Spent ids share the timestamp of the row before them, so what took it stands first.
        let first = range.next().map(TransferRow::new);
        first.is_some_and(|row| self.event(row).kind() == RowKind::Transfer)
    }

    /// Bytes that rows and their index occupy.
    pub(crate) fn bytes(&self) -> usize {
        self.rows.bytes() + self.runs.bytes() + self.strays.bytes() + self.stray_rows.bytes()
    }
}

/// Reads the id of a row.
#[inline]
fn id_of(rows: &EventRows) -> impl Fn(u64) -> u128 {
    |row| rows.id(TransferRow(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asked_for_no_limit_has_none_once_transfers_are_packed() {
        for (asked, is_full_after) in [(TRANSFERS_MAX_UNSAID, false), (1_000, true)] {
            let mut table = TransferTable::new(asked, None, IdHasher::new(0));
            table.counts.transfers = asked as u64;
            assert!(table.full());
            table.pack_from(Some(0));
            assert_eq!(table.full(), is_full_after, "{asked}");
        }
    }
}
