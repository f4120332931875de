//! The table of transfers, with one row of two cache lines for each transfer in time order, and an
//! index by id.
//!
//! Expiries and spent ids have rows too. An id is *spent* if it is used up without being a
//! transfer, for example because its transfer failed for lack of funds and a retry must not
//! succeed. Increasing ids are found through sorted runs, and all other ids through a hash index.
//!
//! - A row never changes once it is written. A failed chain removes the rows that it added.
//! - An id occurs at most once, either as a transfer or as a spent id.
//! - Older rows are on disk in *chapters* (immutable files). The in-memory indexes keep such a row's id until an
//!   upper-tier chapter indexes it, or the row falls below the *horizon* (the end of old history). The id's in-memory
//!   entry has then expired, and searches ignore it.
//! - The number of transfers plus spent ids never exceeds the limit. Neither does the number of
//!   expiries, because each ends one transfer.

use core::ops::Range;

use machine::state_machine::RestoreError;

use crate::chapter::Chapter;
use crate::chapter::balances::Both;
use crate::chapter::chapter_set::{ChapterSet, Fetch};
use crate::chapter::event_row::{EventRow, RowKind, RowRef};
use crate::chapter::sieve::{Sieve, Sifted};
use crate::memory::account_state::AccountState;
use crate::memory::id_index::{IdHasher, id_hash};
use crate::memory::id_runs::strays::Strays;
use crate::memory::id_runs::{IdRuns, Recorded};
use crate::memory::pages::ChunkSource;
use crate::records::credit_limit::CreditLimit;
use crate::records::filter::Period;
use crate::records::limits::{
    ROWS_MAX, TIMESTAMP_MAX, TRANSFERS_MAX, TRANSFERS_MAX_UNSAID, TRANSFERS_MAX_WITH_HORIZON,
};
use crate::records::mutants::{Mutant, is_planted};
use crate::records::row::{Record, TransferRow};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::event_rows::EventRows;
use crate::tables::lane::Timestamps;
use crate::volumes::searches::OldSearches;

/// The result of finding an id in the transfer table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Known {
    /// The id belongs to the transfer at this row.
    Transfer(TransferRow),
    /// The id is used up without being a transfer, for example because its transfer failed
    /// permanently.
    Spent,
}

/// The number of rows of each kind, and a checksum of all transfer ids.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) transfers: u64,
    pub(crate) spent: u64,
    pub(crate) expiries: u64,
    /// The number of audit-trail rows without an id. An audit-trail row that has an id, as its lookup
    /// key, counts in `spent`.
    pub(crate) trail: u64,
    /// The sum of the hashes of all transfer ids, with which a client can verify that each transfer
    /// is stored exactly once.
    pub(crate) id_sum: u128,
}

pub(crate) struct TransferTable {
    rows: EventRows,
    counts: Counts,
    rows_max: usize,
    /// The highest value to which `rows_max` may be raised at the group's format level.
    ceiling: usize,
    /// The number of rows that are set aside for resolving the reservations of open transactions.
    kept: u64,
    runs: IdRuns,
    /// The hash index of the ids that are in none of the sorted runs.
    strays: Strays,
    hasher: IdHasher,
    last_timestamp: u64,
    /// The number of rows whose entries in the in-memory indexes have expired. Their ids are found in
    /// the chapters.
    forgotten: usize,
    /// The first row that a snapshot in progress may still read, or `usize::MAX` if no snapshot is in progress.
    pub(crate) pinned: usize,
}

impl TransferTable {
    pub(crate) fn new(rows_max: usize, row_bits: Option<u32>, hasher: IdHasher) -> Self {
        Self {
            rows: EventRows::new(row_bits),
            counts: Counts::default(),
            rows_max,
            ceiling: TRANSFERS_MAX,
            kept: 0,
            runs: IdRuns::new(),
            strays: Strays::new(0),
            hasher,
            last_timestamp: 0,
            forgotten: 0,
            pinned: usize::MAX,
        }
    }

    pub(crate) fn reserve(&mut self, rows: usize) {
        self.rows.reserve(rows.min(self.rows_max));
    }

    pub(crate) fn draw_on(&mut self, prefaulted: ChunkSource) {
        self.strays.draw_on(ChunkSource::clone(&prefaulted));
        self.rows.draw_on(prefaulted);
    }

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

    /// Returns whether this many more rows fit within the limit, besides those that open transactions
    /// have reserved.
    #[inline]
    pub(crate) fn has_room(&self, rows: usize) -> bool {
        let taken = self.counts.transfers + self.counts.spent + self.kept;
        taken + rows as u64 <= self.rows_max as u64
    }

    /// Sets aside capacity for this many rows, which will resolve a transaction's reservations.
    pub(crate) const fn keep(&mut self, rows: usize) {
        self.kept += rows as u64;
    }

    /// Releases capacity that `keep` set aside.
    pub(crate) const fn let_go(&mut self, rows: usize) {
        self.kept -= rows as u64;
    }

    /// Returns whether the table exceeds its limit, which can happen when a snapshot is restored.
    pub(crate) fn overfull(&self) -> bool {
        self.counts.transfers.saturating_add(self.counts.spent) > self.rows_max as u64
    }

    /// Returns the newest row's timestamp, or 0 if the table is empty.
    pub(crate) fn last_timestamp(&self) -> u64 {
        self.last_timestamp
    }

    /// Returns the row with this number, which may be of any kind.
    #[inline]
    pub(crate) fn event(&self, row: TransferRow) -> RowRef<'_> {
        self.rows.get(row)
    }

    #[inline]
    pub(crate) fn row(&self, row: TransferRow) -> Transfer {
        self.rows.get(row).transfer()
    }

    pub(crate) fn balances(&self, row: TransferRow) -> Both {
        self.rows.balances(row)
    }

    pub(crate) fn range_within(&self, period: Period) -> Range<usize> {
        self.rows.range_within(period)
    }

    /// Returns whether an id belongs to a transfer or is spent, or `None` if it is unused.
    pub(crate) fn find(&self, id: u128) -> Option<Known> {
        self.find_hashed(id, self.hasher.hash(id), Sifted::Maybe)
    }

    /// Looks up an id like `find`, with a precomputed hash. `sifted` says whether the chapters need
    /// to be searched.
    #[inline(always)]
    pub(crate) fn find_hashed(&self, id: u128, hash: u64, sifted: Sifted) -> Option<Known> {
        if self.runs.surely_new(id) || !self.runs.may_have(id, id) && self.lacks(id, hash, sifted) {
            return None;
        }
        self.find_older(id, hash, sifted)
    }

    /// Checks quickly that an id is unused. The caller must know that the id is not in the index of increasing ids. The
    /// check may return false for an unused id, but never returns true for a used id.
    ///
    /// It reads no row.
    #[inline(always)]
    pub(crate) fn lacks(&self, id: u128, hash: u64, sifted: Sifted) -> bool {
        sifted == Sifted::No
            && !self.strays.may_have(hash)
            && self.rows.old().prefetched_id(id).is_none()
    }

    fn find_older(&self, id: u128, hash: u64, sifted: Sifted) -> Option<Known> {
        let row = self.find_row(id, hash, sifted)?;
        Some(match self.rows.get(row).kind() {
            RowKind::Spent => Known::Spent,
            _ => Known::Transfer(row),
        })
    }

    /// Returns the row of a transfer id or a spent id. While a log entry is applied, a row below the
    /// horizon is found only if the leader has prefetched it into the log, even if this replica still
    /// has its chapter mapped.
    #[inline]
    fn find_row(&self, id: u128, hash: u64, sifted: Sifted) -> Option<TransferRow> {
        let (found, old) = (self.find_above(id, hash, sifted), self.rows.old());
        if id > old.horizon.id_max.get() || found.is_some_and(|row| row.0 as usize >= old.rows()) {
            return found;
        }
        let Some(reader) = old.reading() else {
            return old.prefetched_id(id).map(TransferRow::new);
        };
        let unmapped = 0..self.rows.chapter_set().first_row();
        found.or_else(|| Some(TransferRow::new(reader.find_id(id, unmapped)?.0)))
    }

    /// Returns the row with this id among those in memory and in mapped chapters.
    pub(crate) fn find_mapped(&self, id: u128) -> Option<TransferRow> {
        self.find_above(id, self.hasher.hash(id), Sifted::Maybe)
    }

    /// Returns the row up to which an id is searched in mapped chapters. While a log entry is applied,
    /// chapters that all lie below the horizon are skipped, because a match there would be ignored.
    #[inline]
    fn searched_end(&self) -> usize {
        let old = self.rows.old();
        match self.forgotten <= old.rows() && old.reading().is_none() {
            true => 0,
            false => self.forgotten,
        }
    }

    /// Searches the in-memory indexes first, and then the mapped chapters.
    #[inline]
    fn find_above(&self, id: u128, hash: u64, sifted: Sifted) -> Option<TransferRow> {
        if self.runs.surely_new(id) {
            return None;
        }
        let older = || self.rows.chapter_set().find_id(id, self.searched_end());
        debug_assert!(
            sifted == Sifted::Maybe || older().is_none(),
            "{id} is there"
        );
        let recent = self.find_recent(id, hash).map(TransferRow);
        recent.or_else(|| (sifted == Sifted::Maybe).then(older)?.map(TransferRow::new))
    }

    /// Searches the in-memory indexes for an id and returns its row.
    #[inline]
    fn find_recent(&self, id: u128, hash: u64) -> Option<u64> {
        let (id_of, end) = (id_of(&self.rows), self.rows.len() as u64);
        let stray = || self.strays.find(hash, |row| row < end && id_of(row) == id);
        self.runs.find(id, &id_of).or_else(stray)
    }

    /// Returns the number of the row that has this transfer id or spent id.
    pub(crate) fn row_of(&self, id: u128) -> Option<TransferRow> {
        self.find_row(id, self.hasher.hash(id), Sifted::Maybe)
    }

    /// Returns the content of the row that has this transfer id or spent id.
    pub(crate) fn event_of(&self, id: u128) -> Option<RowRef<'_>> {
        Some(self.rows.get(self.row_of(id)?))
    }

    /// Returns whether one of the first `end` rows has this transfer id or spent id.
    pub(crate) fn has_before(&self, id: u128, end: usize) -> bool {
        self.row_of(id).is_some_and(|row| (row.0 as usize) < end)
    }

    /// Returns the transaction record that is stored under this id. If another kind of row has the id, it returns a
    /// stand-in record that marks the transaction as refused.
    pub(crate) fn record(&self, id: u128, sifted: Sifted) -> Option<Record> {
        let row = self.find_row(id, self.hasher.hash(id), sifted)?;
        Some(self.rows.get(row).as_record().unwrap_or(Record::FOREIGN))
    }

    pub(crate) fn find_transfer(&self, id: u128) -> Option<TransferRow> {
        match self.find(id)? {
            Known::Transfer(row) => Some(row),
            Known::Spent => None,
        }
    }

    /// Runs the batched id filter, which marks in `sieve` the events whose ids are in no chapter.
    pub(crate) fn sift(&self, events: &[Transfer], sieve: &mut Sieve) {
        sieve.sift(self.rows.chapter_set(), self.searched_end(), events);
    }

    /// Runs the batched id filter for a list of ids, and prefetches their buckets in memory.
    pub(crate) fn sift_ids(&self, ids: &[u128]) -> Sieve {
        let mut sieve = Sieve::UNSIFTED;
        sieve.sift_ids(self.rows.chapter_set(), self.searched_end(), ids);
        ids.iter().for_each(|id| self.prefetch_bucket(*id));
        sieve
    }

    /// Prefetches the bucket of an out-of-order id in the hash index.
    pub(crate) fn prefetch_bucket(&self, id: u128) {
        self.strays.prefetch(self.hasher.hash(id));
    }

    /// Prefetches the buckets of the ids with these hashes in the hash index.
    #[inline(always)]
    pub(crate) fn prefetch_buckets(&self, hashes: impl Iterator<Item = u64>) {
        if !self.strays.is_empty() {
            hashes.for_each(|hash| self.strays.prefetch(hash));
        }
    }

    /// Returns true if every id that was ever used, also in old history, is certainly less than this one.
    pub(crate) fn has_only_ids_below(&self, id: u128) -> bool {
        self.runs.surely_new(id) && id > self.rows.old().horizon.id_max.get()
    }

    /// Returns false if no sorted run has an id from `least` to `most`.
    #[inline(always)]
    pub(crate) fn may_have_in_runs(&self, least: u128, most: u128) -> bool {
        self.runs.may_have(least, most)
    }

    /// Returns false if the hash index of out-of-order ids certainly has no id from `least` to `most`.
    #[inline(always)]
    pub(crate) fn may_have_strays(&self, least: u128, most: u128) -> bool {
        !self.strays.is_empty() || self.rows.old().has_prefetched_ids(least..=most)
    }

    /// Runs the first prefetch step for looking an id up in the sorted runs and the chapters. `others` is the number of
    /// lookups that come before this one.
    #[inline(always)]
    pub(crate) fn prefetch_index(&self, id: u128, sifted: Sifted, others: usize) {
        if !self.runs.surely_new(id) {
            let row = |row| self.rows.prefetch_id(TransferRow(row));
            self.runs.coming(id, others, row);
            if sifted == Sifted::Maybe {
                let chapter_set = self.rows.chapter_set();
                chapter_set.prefetch_id(id, self.searched_end(), Fetch::Group);
            }
        }
    }

    /// Runs the second prefetch step for an id. Call it after `prefetch_index` has had time to
    /// complete.
    #[inline(always)]
    pub(crate) fn prefetch_entries(&self, id: u128, sifted: Sifted) {
        if !self.runs.surely_new(id) && sifted == Sifted::Maybe {
            let chapter_set = self.rows.chapter_set();
            chapter_set.prefetch_id(id, self.searched_end(), Fetch::Entries);
        }
    }

    /// Appends a transfer whose id is new and has this `hash`. The caller must then record the
    /// balances with [`Self::settle`].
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

    /// Indexes and counts the newest rows, which [`EventRows::append`] has added for these events with these
    /// timestamps. The ids must be new.
    ///
    /// `hash_of` takes an event's position and returns the hash of its id.
    #[inline(always)]
    pub(crate) fn note_appended(
        &mut self,
        events: &[Transfer],
        times: Timestamps,
        is_rising: bool,
        hash_of: impl Fn(usize) -> u64,
    ) {
        let Some(last) = events.len().checked_sub(1) else {
            return;
        };
        debug_assert!(self.has_room(events.len()) && self.last_timestamp < times.first);
        let first = (self.rows.len() - events.len()) as u64;
        let id = |index: usize| events[index].id.get();
        if !(is_rising && self.runs.record_rising(first, events.len(), id)) {
            for (index, row) in (0..events.len()).zip(first..) {
                self.enter(id(index), hash_of(index), TransferRow(row));
            }
        }
        let hashes = events
            .iter()
            .map(|event| u128::from(id_hash(event.id.get())));
        self.counts.id_sum = hashes.fold(self.counts.id_sum, u128::wrapping_add);
        self.counts.transfers += events.len() as u64;
        self.last_timestamp = times.at(last);
    }

    /// Records both accounts' balances after the newest transfer or expiry.
    #[inline(always)]
    pub(crate) fn settle(&mut self, debit: &AccountState, credit: &AccountState) {
        self.rows.settle(debit, credit);
    }

    /// Appends the expiry of a pending transfer. The caller must then record the balances with
    /// [`Self::settle`].
    pub(crate) fn expire(&mut self, pending: &Transfer, row: TransferRow, at: u64) {
        debug_assert!(self.last_timestamp < at, "timestamps rise");
        self.rows.push(EventRow::expiry(pending, row, at));
        self.counts.expiries += 1;
        self.last_timestamp = at;
    }

    /// Appends a row that uses up an id, either for a permanently failed transfer or for a
    /// transaction's `record`.
    pub(crate) fn spend(&mut self, id: u128, hash: u64, record: Option<Record>) {
        let at = self.last_timestamp;
        let row = record.map_or_else(
            || EventRow::spent(id, at),
            |record| EventRow::record(id, at, &record),
        );
        self.push_spent(row, id, hash);
    }

    /// Appends a change of a credit limit. `before` is the row of the account's previous change.
    pub(crate) fn push_limit(
        &mut self,
        change: &CreditLimit,
        before: Option<TransferRow>,
        hash: u64,
    ) -> TransferRow {
        let row = EventRow::credit_limit(change, before, self.last_timestamp);
        self.push_spent(row, change.id.get(), hash)
    }

    /// Appends a row of the audit trail that has no id.
    pub(crate) fn push_trail(&mut self, row: EventRow) {
        self.rows.push(row);
        self.rows.settle_nothing();
        self.counts.trail += 1;
    }

    /// Appends a row that uses up an id with this `hash`.
    pub(crate) fn push_spent(&mut self, row: EventRow, id: u128, hash: u64) -> TransferRow {
        assert!(!self.full(), "the limit is checked before an id is spent");
        let row = self.rows.push(row);
        self.rows.settle_nothing();
        self.enter(id, hash, row);
        self.counts.spent += 1;
        row
    }

    /// Indexes an id by appending it to a run or, if it fits none, by inserting it into the hash
    /// index.
    #[inline(always)]
    fn enter(&mut self, id: u128, hash: u64, row: TransferRow) {
        if self.runs.record(id, row.0) == Recorded::Stray {
            self.strays.push(hash, row.0);
            if self.runs.is_stuck() {
                self.dissolve_runs();
            }
        }
    }

    /// Moves the ids of short runs into the hash index.
    #[cold]
    fn dissolve_runs(&mut self) {
        for row in self.runs.dissolve() {
            // Rows whose in-memory index entries have expired are found through the chapters.
            if row as usize >= self.forgotten {
                let hash = self.hasher.hash(id_of(&self.rows)(row));
                self.strays.insert(hash, row);
            }
        }
    }

    /// Makes chapters packed from `row` on; see [`EventRows::pack_from`]. This also lifts the
    /// default limit on transfers.
    pub(crate) const fn pack_from(&mut self, row: Option<usize>) {
        self.rows.pack_from(row);
        if row.is_some() && self.rows_max == TRANSFERS_MAX_UNSAID {
            self.rows_max = ROWS_MAX;
        }
    }

    pub(crate) const fn thin_out_from(&mut self, ordinal: u64) {
        self.rows.thin_out_from(ordinal);
    }

    /// Switches to format level 2: row numbers may have 64 bits, and top-tier indexes after the first
    /// `whole` are written in parts.
    pub(crate) fn lengthen(&mut self, whole: u64) {
        self.rows.split_after(whole);
        if self.rows_max == ROWS_MAX {
            self.raise_limit(TRANSFERS_MAX);
        }
    }

    /// Switches to the higher limit on transfers that format level 5 allows.
    pub(crate) fn raise_ceiling(&mut self) {
        if core::mem::replace(&mut self.ceiling, TRANSFERS_MAX_WITH_HORIZON) == self.rows_max {
            self.raise_limit(TRANSFERS_MAX_WITH_HORIZON);
        }
    }

    /// Returns the highest possible limit. Without chapters that is [`ROWS_MAX`], because all ids
    /// must then fit into the in-memory indexes.
    pub(crate) fn highest_limit(&self) -> usize {
        let row_bits = self.rows.chapter_set().row_bits();
        row_bits.map_or(ROWS_MAX, |_| self.ceiling)
    }

    /// Raises the limit on transfers, as far as that is possible.
    pub(crate) fn raise_limit(&mut self, rows_max: usize) {
        self.rows_max = self.rows_max.max(rows_max.min(self.highest_limit()));
    }

    /// Returns the limit on transfers plus spent ids.
    pub(crate) const fn rows_max(&self) -> usize {
        self.rows_max
    }

    pub(crate) const fn rows(&self) -> &EventRows {
        &self.rows
    }

    pub(crate) const fn rows_mut(&mut self) -> &mut EventRows {
        &mut self.rows
    }

    pub(crate) fn attach_chapter(&mut self, chapter: Chapter) -> Result<(), RestoreError> {
        self.rows.attach_chapter(chapter)
    }

    pub(crate) fn replace_chapter(&mut self, chapter: Chapter) -> Result<(), RestoreError> {
        self.rows.replace_chapter(chapter)
    }

    /// Returns an upper bound on all ids in the table.
    pub(crate) fn id_max(&self) -> u128 {
        self.runs.highest()
    }

    /// Prepares the table for a restore. The first `attached` rows are in chapters, and `counts`
    /// and `id_max` describe all rows.
    pub(crate) fn begin_restore(&mut self, attached: usize, counts: Counts, id_max: u128) {
        self.rows.start_at(attached);
        self.forgotten = attached;
        self.strays.start_at(attached as u64);
        self.counts = counts;
        self.runs.raise(id_max);
    }

    /// Appends the next row of a snapshot. Returns false if the row is invalid, is out of time
    /// order or repeats an id.
    pub(crate) fn restore(&mut self, row: &EventRow, both: &Both) -> bool {
        let fields = row.fields();
        let (id, timestamp) = (fields.id.get(), fields.timestamp.get());
        let rises = match row.kind() {
            RowKind::Spent => timestamp >= self.last_timestamp,
            _ => timestamp > self.last_timestamp,
        };
        let hash = self.hasher.hash(id);
        let has_id = row.has_id();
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

    /// Completes a restore by attaching the chapters.
    pub(crate) fn end_restore(&mut self, chapter_set: ChapterSet) {
        self.rows.fill(chapter_set);
        self.note_last_timestamp();
    }

    fn note_last_timestamp(&mut self) {
        let last = self.rows.len().checked_sub(1).map(TransferRow::new);
        self.last_timestamp = last.map_or(0, |row| self.event(row).fields().timestamp.get());
    }

    /// Expires the in-memory index entries of rows that an upper-tier chapter indexes or that lie below
    /// the horizon. Newer rows stay, because the in-memory lookup is faster than searching up to 31
    /// tier-0 chapters.
    pub(crate) fn forget(&mut self) {
        let merged = self
            .rows
            .first_kept()
            .max(self.rows.chapter_set().merged_rows());
        if self.forgotten >= merged {
            return;
        }
        self.forgotten = merged;
        self.strays.expire_before(merged as u64);
        self.runs.release_before(merged as u64, id_of(&self.rows));
        self.unmap();
    }

    /// Unmaps the chapters below the horizon, unless they are still needed by the in-memory indexes or
    /// for building index volumes.
    pub(crate) fn unmap(&mut self) {
        let kept = self.rows.first_kept().min(self.forgotten).min(self.pinned);
        let (chapters, old) = self.rows.chapters_and_old();
        let first = old.first_mapped(kept);
        if first > chapters.first_row() {
            chapters.unmap_before(first);
        }
    }

    /// Removes the newest transfer and its pieces, to roll back a failed chain.
    pub(crate) fn pop(&mut self) {
        let mut popped = core::iter::repeat_with(|| self.rows.pop());
        let id = popped
            .find(|row| !row.is_hidden())
            .expect("the list is endless")
            .fields()
            .id
            .get();
        let row = TransferRow::new(self.rows.len()).0;
        if !self.runs.take_back(row, id_of(&self.rows)) {
            self.strays.remove(self.hasher.hash(id), row);
        }
        self.counts.transfers -= 1;
        self.counts.id_sum = self.counts.id_sum.wrapping_sub(u128::from(id_hash(id)));
        self.note_last_timestamp();
    }

    pub(crate) fn has_timestamp(&self, timestamp: u64) -> bool {
        let old = self.rows.old();
        if old.rows() > 0 && timestamp <= old.horizon.timestamp_last.get() {
            return old.has_prefetched_timestamp(timestamp);
        }
        let mut range = self.range_within(Period {
            first: timestamp,
            last: timestamp,
        });
        // A spent id repeats the timestamp of the previous row, so only the first row with this
        // timestamp can be a transfer.
        let first = range.next().map(TransferRow::new);
        first.is_some_and(|row| self.event(row).kind() == RowKind::Transfer)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.rows.bytes() + self.runs.bytes() + self.strays.bytes()
    }
}

#[inline]
fn id_of(rows: &EventRows) -> impl Fn(u64) -> u128 {
    |row| rows.id(TransferRow(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_asked_for_no_limit_has_none_once_transfers_are_packed() {
        for (requested, is_full_after) in [(TRANSFERS_MAX_UNSAID, false), (1_000, true)] {
            let mut table = TransferTable::new(requested, None, IdHasher::new(0));
            table.counts.transfers = requested as u64;
            assert!(table.full());
            table.pack_from(Some(0));
            assert_eq!(table.full(), is_full_after, "{requested}");
        }
    }
}
