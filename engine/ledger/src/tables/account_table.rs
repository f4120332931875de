//! The table of accounts, with one row of two cache lines for each account, in order of creation.
//!
//! - Rows keep their numbers, except at a split. Apart from splits, rows are removed only when a failed chain rolls
//!   back the rows that it added.
//! - Timestamps increase strictly from row to row.
//! - The sum of an account's pending and posted debits never overflows, and neither does that of
//!   its credits. Each transfer checks this first.
//! - Rows may live in memory-mapped spill files, which the operating system pages in and out. In
//!   that case a command first prefetches all rows that it needs, except those on recently used
//!   pages.
//! - Every write updates the rows' checksums. A row in a spill file is verified at each access, because the kernel may
//!   have read it from the disk again. A background scrub verifies the rows in memory, and writing a snapshot verifies
//!   all rows.

use core::ops::Range;
use std::collections::BTreeSet;

use machine::state_machine::RestoreError;
use zerocopy::little_endian::U128;

use crate::memory::account_blocks::AccountBlocks;
use crate::memory::account_checksums::AccountChecksums;
use crate::memory::account_state::AccountState;
use crate::memory::freezing::Freezing;
use crate::memory::id_index::{IdHasher, IdIndex};
use crate::memory::pages::{ChunkSource, Pages};
use crate::memory::prefetch::prefetch;
use crate::memory::segment_index::SegmentIndex;
use crate::memory::touched::Touched;
use crate::records::account::Account;
use crate::records::filter::Period;
use crate::tables::cursors::Parked;

/// The row number of an account in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AccountRow(pub(crate) u32);

/// Mutable access to the rows that bypasses the checksums, so the writer must update those itself.
pub(crate) struct Unwatched<'a> {
    pub(crate) accounts: &'a mut Pages<AccountState>,
    pub(crate) checksums: &'a mut AccountChecksums,
}

/// The maximum number of distinct ledgers that the table keeps track of.
const LEDGERS_LISTED: usize = 256;

pub(crate) struct AccountTable {
    rows: Freezing<AccountState>,
    checksums: AccountChecksums,
    /// The number of rows that the present pass of the scrub has verified.
    scrubbed: usize,
    /// The number of rows that the snapshot in progress has verified.
    verified: usize,
    rows_max: usize,
    /// The number of rows that open transactions have reserved.
    pub(crate) kept: usize,
    index: IdIndex,
    hasher: IdHasher,
    blocks: AccountBlocks,
    by_user_data: SegmentIndex,
    /// The ledgers that have had accounts. The set stops growing once its size exceeds
    /// [`LEDGERS_LISTED`].
    ledgers: BTreeSet<u32>,
    /// The pages that were used recently and are probably resident. It is `Some` only if rows may
    /// be in spill files.
    touched: Option<Touched>,
    /// The paused reads, which are shown each account's old value before the account changes.
    pub(crate) parked: Parked,
}

impl AccountTable {
    pub(crate) fn new(rows_max: usize, hasher: IdHasher) -> Self {
        Self {
            rows: Freezing::new(),
            checksums: AccountChecksums::new(false),
            scrubbed: 0,
            verified: 0,
            rows_max,
            kept: 0,
            index: IdIndex::new(rows_max),
            hasher,
            blocks: AccountBlocks::default(),
            by_user_data: SegmentIndex::default(),
            ledgers: BTreeSet::new(),
            touched: None,
            parked: Parked::default(),
        }
    }

    /// Allocates all further rows from `source`, which provides memory-mapped spill files.
    pub(crate) fn draw_from(&mut self, source: ChunkSource) {
        self.rows.draw_from(source);
        self.touched = Some(Touched::default());
        self.verify(0..self.len());
        self.compute_checksums();
    }

    /// Returns whether rows may be in spill files, so that an access may have to wait for the disk.
    #[inline]
    pub(crate) fn is_elsewhere(&self) -> bool {
        self.touched.is_some()
    }

    /// Counts the start of a command, so that the record of recently used pages ages.
    pub(crate) fn begin_command(&mut self) {
        if let Some(touched) = &mut self.touched {
            touched.next_command();
        }
    }

    /// Asks the operating system to page in a row, unless the row is probably resident.
    pub(crate) fn fetch(&mut self, row: AccountRow) {
        let row = row.0 as usize;
        if self.touched.as_mut().is_some_and(|pages| pages.touch(row)) {
            self.rows.fetch(row..row + 1);
        }
    }

    /// Asks the operating system to page in the row that probably holds this id.
    pub(crate) fn fetch_id(&mut self, id: u128) {
        if let Some(row) = self.likely(id) {
            self.fetch(row);
        }
    }

    /// Returns the row that most likely holds this id. It reads only the index, so it causes no
    /// page fault on the row.
    fn likely(&self, id: u128) -> Option<AccountRow> {
        let row = self.index.find(self.hasher.hash(id), |_| true);
        row.map(AccountRow)
    }

    /// Prefetches the rows that probably hold these ids, for a query. Rows in spill files are paged
    /// in, but their pages are not marked as used.
    pub(crate) fn prefetch_to_read(&self, ids: &[U128]) {
        for id in ids {
            self.index.prefetch(self.hasher.hash(id.get()));
        }
        for AccountRow(row) in ids.iter().filter_map(|id| self.likely(id.get())) {
            let row = row as usize;
            match self.touched.as_ref().is_some_and(|pages| !pages.has(row)) {
                true => self.rows.fetch(row..row + 1),
                false => prefetch(self.rows.get(row)),
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn full(&self) -> bool {
        !self.has_room(1)
    }

    /// Returns whether this many more accounts fit, besides the rows that open transactions have
    /// reserved.
    pub(crate) fn has_room(&self, accounts: usize) -> bool {
        self.rows.len() + self.kept + accounts <= self.rows_max
    }

    pub(crate) const fn rows_max(&self) -> usize {
        self.rows_max
    }

    pub(crate) fn raise_limit(&mut self, rows_max: usize) {
        self.set_limit(self.rows_max.max(rows_max));
    }

    /// Changes the limit, but not to less than the rows that are used or reserved.
    pub(crate) fn set_limit(&mut self, rows_max: usize) {
        self.rows_max = rows_max.max(self.rows.len() + self.kept);
        self.index.expect(self.rows_max);
    }

    /// Returns all accounts in order of creation, which is also the order of their timestamps.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &AccountState> {
        (0..self.rows.len()).map(|row| self.get(row))
    }

    /// Returns a superset of the ledgers that have accounts, or `None` if there are more than
    /// `LEDGERS_LISTED`.
    pub(crate) fn ledgers(&self) -> Option<&BTreeSet<u32>> {
        Some(&self.ledgers).filter(|all| all.len() <= LEDGERS_LISTED)
    }

    /// Returns the rows of the accounts that were created within `period`.
    pub(crate) fn range_within(&self, period: Period) -> Range<usize> {
        self.partition_point(|timestamp| timestamp < period.first)
            ..self.partition_point(|timestamp| timestamp <= period.last)
    }

    /// Returns the first row for whose timestamp `before` is false.
    fn partition_point(&self, before: impl Fn(u64) -> bool) -> usize {
        let found = self.rows.partition_point(|row| before(row.timestamp));
        // The rows are sorted, so the result is right if the two rows beside it are intact.
        self.verify_spilled(found.saturating_sub(1));
        self.verify_spilled(found);
        found
    }

    /// Returns, in order, the accounts in these rows that may have this ledger and code, each with
    /// its row. A ledger or code of 0 matches everything. The result can include other accounts, so
    /// the caller filters it.
    pub(crate) fn candidates(
        &self,
        rows: Range<usize>,
        ledger: u32,
        code: u16,
    ) -> impl Iterator<Item = (usize, &AccountState)> {
        let rows = self.blocks.candidates(rows, ledger, code);
        rows.map(|row| (row, self.get(row)))
    }

    /// Searches the segment that contains `row` for accounts with this value in any user-data field; see
    /// [`SegmentIndex::search`].
    pub(crate) fn with_user_data(&self, row: usize, value: u128) -> Option<(Vec<usize>, usize)> {
        let hashes = |row| {
            let one = self.get(row);
            let values = [
                one.user_data_128,
                one.user_data_64.into(),
                one.user_data_32.into(),
            ];
            let values = values.into_iter().filter(|value| *value != 0);
            values.map(|value| self.hasher.hash(value))
        };
        (self.by_user_data).search(row, self.hasher.hash(value), self.len(), hashes)
    }

    #[inline(always)]
    pub(crate) fn row(&self, row: AccountRow) -> &AccountState {
        self.get(row.0 as usize)
    }

    #[inline(always)]
    fn get(&self, row: usize) -> &AccountState {
        self.verify_spilled(row);
        self.rows.get(row)
    }

    /// Lets `write` change an account.
    #[inline(always)]
    pub(crate) fn change(&mut self, row: AccountRow, write: impl FnOnce(&mut AccountState)) {
        let row = row.0 as usize;
        self.verify_spilled(row);
        if !self.parked.is_empty() {
            core::hint::cold_path();
            let account = self.rows.get(row);
            self.parked.each(|read| read.account_changes(row, account));
        }
        self.checksums.change(row, self.rows.get_mut(row), write);
    }

    /// Returns direct write access to the rows. Returns `None` if a read or a snapshot in progress must see accounts
    /// before they change, or if each access must be verified.
    #[inline(always)]
    pub(crate) fn unwatched(&mut self) -> Option<Unwatched<'_>> {
        let is_unwatched = self.parked.is_empty() && !self.is_elsewhere();
        Some(Unwatched {
            accounts: self.rows.thawed().filter(|_| is_unwatched)?,
            checksums: &mut self.checksums,
        })
    }

    #[inline]
    pub(crate) fn find(&self, id: u128) -> Option<AccountRow> {
        self.find_hashed(id, self.hasher.hash(id))
    }

    /// Returns the row of the account with this id, whose hash the caller has already computed.
    #[inline]
    pub(crate) fn find_hashed(&self, id: u128, hash: u64) -> Option<AccountRow> {
        self.index
            .find(hash, |row| self.get(row as usize).id == id)
            .map(AccountRow)
    }

    #[inline(always)]
    pub(crate) fn prefetch_index(&self, hash: u64) {
        self.index.prefetch(hash);
    }

    /// Returns the row that most likely holds the id with this hash. [`Self::confirm`] verifies the
    /// guess later.
    #[inline(always)]
    pub(crate) fn guess(&self, hash: u64) -> Option<AccountRow> {
        self.index.find(hash, |_| true).map(AccountRow)
    }

    /// Prefetches a row into the CPU cache, ahead of a change.
    #[inline(always)]
    pub(crate) fn prefetch(&self, row: AccountRow) {
        self.rows.prefetch(row.0 as usize);
    }

    /// Returns the row of an id. It tries the row that [`Self::guess`] returned, and searches the
    /// index again if that guess was wrong.
    #[inline(always)]
    pub(crate) fn confirm(
        &self,
        id: u128,
        hash: u64,
        guess: Option<AccountRow>,
    ) -> Option<AccountRow> {
        let row = guess?;
        if self.row(row).id == id {
            Some(row)
        } else {
            core::hint::cold_path();
            self.find_hashed(id, hash)
        }
    }

    /// Appends an account whose id is not yet in the table.
    pub(crate) fn push(&mut self, account: AccountState) {
        assert!(
            !self.full(),
            "the limit is checked before an account is created"
        );
        debug_assert!(self.last_timestamp() < account.timestamp, "timestamps rise");
        let row = u32::try_from(self.rows.len()).expect("limits keep row numbers in 31 bits");
        self.index.insert(self.hasher.hash(account.id), row);
        self.blocks.add(row as usize, account.ledger, account.code);
        list(&mut self.ledgers, account.ledger);
        self.by_user_data.changed(row as usize);
        self.checksums.push(row as usize, &account);
        self.rows.push(account);
    }

    /// Appends the next account of a snapshot that is being restored.
    ///
    /// # Errors
    /// Returns `malformed` if the account is invalid, repeats an id or is not newer than the
    /// previous one. Returns `Full` if the table has reached its limit.
    pub(crate) fn restore(
        &mut self,
        account: &Account,
        malformed: RestoreError,
    ) -> Result<(), RestoreError> {
        let account = AccountState::from_wire(account).ok_or(malformed)?;
        if account.timestamp <= self.last_timestamp() || self.find(account.id).is_some() {
            return Err(malformed);
        }
        if self.full() {
            return Err(RestoreError::Full);
        }
        self.push(account);
        Ok(())
    }

    /// Removes the accounts for which `keep` is false, which renumbers the others. Paused reads of this
    /// table must begin again.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&AccountState) -> bool) {
        self.verify(0..self.len());
        (self.index, self.blocks, self.parked) = (
            IdIndex::new(self.rows_max),
            AccountBlocks::default(),
            Parked::default(),
        );
        self.by_user_data = SegmentIndex::default();
        self.ledgers.clear();
        let mut row = 0;
        self.rows.retain(|account| {
            let is_kept = keep(account);
            if is_kept {
                self.index.insert(self.hasher.hash(account.id), row);
                self.blocks.add(row as usize, account.ledger, account.code);
                list(&mut self.ledgers, account.ledger);
                row += 1;
            }
            is_kept
        });
        self.compute_checksums();
    }

    pub(crate) fn freeze(&mut self) {
        self.rows.freeze();
        self.verified = 0;
    }

    pub(crate) fn thaw(&mut self) {
        self.rows.thaw();
    }

    /// Passes up to `count` further accounts of the snapshot to `take`. Returns false if none were
    /// left.
    pub(crate) fn take_frozen(&mut self, count: usize, mut take: impl FnMut(&Account)) -> bool {
        if self.is_elsewhere() {
            self.rows.fetch_frozen(count);
        }
        // Verifying the current rows also verifies the snapshot's copies of them, because a write preserves any earlier
        // mismatch of the checksum.
        self.verify(self.verified..self.verified + count);
        self.verified += count;
        self.rows
            .take_frozen(count, |account| take(&account.to_wire()))
    }

    /// Removes the newest account, to roll back a failed chain.
    pub(crate) fn pop(&mut self) {
        let account = self
            .rows
            .pop()
            .expect("a chain takes back only what it added");
        let row = u32::try_from(self.rows.len()).expect("limits keep row numbers in 31 bits");
        self.index.remove(self.hasher.hash(account.id), row);
        self.checksums.pop(row as usize, &account);
    }

    /// Returns the newest account's timestamp, or 0 if the table is empty.
    pub(crate) fn last_timestamp(&self) -> u64 {
        let newest = self.len().checked_sub(1);
        newest.map_or(0, |row| self.get(row).timestamp)
    }

    pub(crate) fn has_timestamp(&self, timestamp: u64) -> bool {
        let (first, last) = (timestamp, timestamp);
        !self.range_within(Period { first, last }).is_empty()
    }

    /// Returns the bytes of memory that the accounts and their indexes use. Rows in spill files are
    /// not counted.
    pub(crate) fn bytes(&self) -> usize {
        let rows = match &self.touched {
            None => self.rows.bytes(),
            Some(touched) => self.rows.copied_bytes() + touched.bytes(),
        };
        let indexes = self.index.bytes() + self.blocks.bytes() + self.by_user_data.bytes();
        rows + indexes + self.checksums.bytes()
    }

    /// Implements [`machine::hooks::Upkeep::scrub`] for the rows in memory and their index.
    pub(crate) fn scrub(&mut self, budget: &mut usize) -> bool {
        if self.is_elsewhere() {
            return true;
        }
        let first = self.scrubbed.min(self.len());
        let end = (self.len()).min(first + budget.div_ceil(size_of::<AccountState>()));
        self.verify(first..end);
        for row in first..end {
            let hash = self.hasher.hash(self.rows.get(row).id);
            if (self.index.find(hash, |found| found as usize == row)).is_none() {
                self.checksums.record_damage();
            }
        }
        *budget = budget.saturating_sub((end - first) * size_of::<AccountState>());
        self.scrubbed = if end == self.len() { 0 } else { end };
        end == self.len()
    }

    /// Returns whether a row or the index has ever been found damaged.
    pub(crate) fn is_damaged(&self) -> bool {
        self.checksums.is_damaged()
    }

    /// Flips a bit of a row, as a fault of the memory or the disk would.
    #[cfg(feature = "testing")]
    pub(crate) fn flip(&mut self, row: usize, bit: usize) {
        zerocopy::IntoBytes::as_mut_bytes(self.rows.get_mut(row))[bit / 8] ^= 1 << (bit % 8);
    }

    #[inline(always)]
    fn verify_spilled(&self, row: usize) {
        if self.is_elsewhere() {
            core::hint::cold_path();
            self.verify(row..row + 1);
        }
    }

    fn verify(&self, rows: Range<usize>) {
        (self.checksums).verify(rows, self.len(), |row| self.rows.get(row));
    }

    fn compute_checksums(&mut self) {
        self.checksums.clear(self.is_elsewhere());
        for row in 0..self.len() {
            self.checksums.push(row, self.rows.get(row));
        }
    }
}

fn list(ledgers: &mut BTreeSet<u32>, ledger: u32) {
    if ledgers.len() <= LEDGERS_LISTED {
        ledgers.insert(ledger);
    }
}
