//! The accounts: one row of two cache lines each, in order of creation.
//!
//! - Rows are never moved or removed, except that a failed chain removes the rows that it added.
//! - Timestamps rise strictly from row to row.
//! - For every row, pending plus posted of a side does not overflow (checked before each movement).
//! - Rows may be in mapped files, of which the system keeps the used parts in memory. Then all rows of a command are
//!   prefetched together, except those of recently used pages.

use raft::state_machine::RestoreError;

use crate::account::Account;
use crate::account_blocks::AccountBlocks;
use crate::account_state::AccountState;
use crate::filter::Period;
use crate::freezing::Freezing;
use crate::id_index::{IdHasher, IdIndex};
use crate::pages::ChunkSource;
use crate::touched::Touched;

/// Number of an account's row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AccountRow(pub(crate) u32);

/// All accounts of a group.
pub(crate) struct AccountTable {
    rows: Freezing<AccountState>,
    rows_max: usize,
    index: IdIndex,
    hasher: IdHasher,
    blocks: AccountBlocks,
    /// Marks of the pages that are probably in memory; present if rows may be in files.
    touched: Option<Touched>,
}

impl AccountTable {
    pub(crate) fn new(rows_max: usize, hasher: IdHasher) -> Self {
        Self {
            rows: Freezing::new(),
            rows_max,
            index: IdIndex::new(rows_max),
            hasher,
            blocks: AccountBlocks::default(),
            touched: None,
        }
    }

    /// Rows are there from now on.
    pub(crate) fn draw_from(&mut self, source: ChunkSource) {
        self.rows.draw_from(source);
        self.touched = Some(Touched::default());
    }

    /// May rows be elsewhere than in memory?
    #[inline]
    pub(crate) fn is_elsewhere(&self) -> bool {
        self.touched.is_some()
    }

    /// The next command touches rows.
    pub(crate) fn begin_command(&mut self) {
        if let Some(touched) = &mut self.touched {
            touched.next_command();
        }
    }

    /// Prefetches a row, unless it is probably in memory.
    pub(crate) fn fetch(&mut self, row: AccountRow) {
        let row = row.0 as usize;
        if self.touched.as_mut().is_some_and(|pages| pages.touch(row)) {
            self.rows.fetch(row..row + 1);
        }
    }

    /// Prefetches the row that an id probably has.
    pub(crate) fn fetch_id(&mut self, id: u128) {
        if let Some(row) = self.likely(id) {
            self.fetch(row);
        }
    }

    /// The row that an id most likely has: nothing of it is read.
    fn likely(&self, id: u128) -> Option<AccountRow> {
        let row = self.index.find(self.hasher.hash(id), |_| true);
        row.map(AccountRow)
    }

    /// The same for readers.
    pub(crate) fn fetch_to_read(&self, id: u128) {
        let Some(touched) = &self.touched else {
            return;
        };
        if let Some(AccountRow(row)) = self.likely(id)
            && !touched.has(row as usize)
        {
            self.rows.fetch(row as usize..row as usize + 1);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn full(&self) -> bool {
        self.rows.len() >= self.rows_max
    }

    pub(crate) const fn rows_max(&self) -> usize {
        self.rows_max
    }

    pub(crate) fn raise_limit(&mut self, rows_max: usize) {
        self.rows_max = self.rows_max.max(rows_max);
        self.index.expect(self.rows_max);
    }

    /// All rows, in order of creation and of timestamp.
    pub(crate) fn rows(&self) -> impl Iterator<Item = &AccountState> {
        (0..self.rows.len()).map(|row| self.rows.get(row))
    }

    /// Rows created within a period, both ends included, in order; at least those with this ledger and code, of which 0 is any.
    pub(crate) fn rows_within(
        &self,
        period: Period,
        ledger: u32,
        code: u16,
    ) -> impl DoubleEndedIterator<Item = &AccountState> {
        let first = self
            .rows
            .partition_point(|account| account.timestamp < period.first);
        let end = self
            .rows
            .partition_point(|account| account.timestamp <= period.last);
        let rows = self.blocks.candidates(first..end, ledger, code);
        rows.map(|row| self.rows.get(row))
    }

    #[inline(always)]
    pub(crate) fn row(&self, row: AccountRow) -> &AccountState {
        self.rows.get(row.0 as usize)
    }

    #[inline(always)]
    pub(crate) fn row_mut(&mut self, row: AccountRow) -> &mut AccountState {
        self.rows.get_mut(row.0 as usize)
    }

    /// The row of an id.
    #[inline]
    pub(crate) fn find(&self, id: u128) -> Option<AccountRow> {
        self.find_hashed(id, self.hasher.hash(id))
    }

    /// The row of an id with a known hash.
    #[inline]
    pub(crate) fn find_hashed(&self, id: u128, hash: u64) -> Option<AccountRow> {
        self.index
            .find(hash, |row| self.rows.get(row as usize).id == id)
            .map(AccountRow)
    }

    /// Hints that an id with this hash will be looked for.
    #[inline(always)]
    pub(crate) fn prefetch_index(&self, hash: u64) {
        self.index.prefetch(hash);
    }

    /// Fetches the row that an id with this hash most likely has, and names it for [`Self::confirm`].
    #[inline(always)]
    pub(crate) fn guess(&self, hash: u64) -> Option<AccountRow> {
        let row = self.index.find(hash, |row| {
            self.rows.prefetch(row as usize);
            true
        });
        row.map(AccountRow)
    }

    /// The row of an id, given the result of [`Self::guess`] for the same table.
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

    /// Adds an account that is not there yet.
    pub(crate) fn push(&mut self, account: AccountState) {
        assert!(
            !self.full(),
            "the limit is checked before an account is created"
        );
        debug_assert!(self.last_timestamp() < account.timestamp, "timestamps rise");
        let row = u32::try_from(self.rows.len()).expect("limits keep row numbers in 31 bits");
        self.index.insert(self.hasher.hash(account.id), row);
        self.blocks.add(row as usize, account.ledger, account.code);
        self.rows.push(account);
    }

    /// Takes over the next account of a snapshot.
    ///
    /// # Errors
    /// `malformed` if it cannot follow the last, `Full` if it is one too many.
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

    /// Keeps the accounts as they are for a snapshot.
    pub(crate) fn freeze(&mut self) {
        self.rows.freeze();
    }

    /// Ends the snapshot.
    pub(crate) fn thaw(&mut self) {
        self.rows.thaw();
    }

    /// The next accounts of a snapshot; false if there are no more.
    pub(crate) fn take_frozen(&mut self, count: usize, mut take: impl FnMut(&Account)) -> bool {
        if self.is_elsewhere() {
            self.rows.fetch_frozen(count);
        }
        self.rows
            .take_frozen(count, |account| take(&account.to_wire()))
    }

    /// Takes back the account that was added last.
    pub(crate) fn pop(&mut self) {
        let account = self
            .rows
            .pop()
            .expect("a chain takes back only what it added");
        let row = u32::try_from(self.rows.len()).expect("limits keep row numbers in 31 bits");
        self.index.remove(self.hasher.hash(account.id), row);
    }

    /// The newest account's timestamp; 0 if there is none.
    pub(crate) fn last_timestamp(&self) -> u64 {
        self.rows.last().map_or(0, |account| account.timestamp)
    }

    /// Was an account created at this timestamp?
    pub(crate) fn has_timestamp(&self, timestamp: u64) -> bool {
        let (first, last) = (timestamp, timestamp);
        let mut rows = self.rows_within(Period { first, last }, 0, 0);
        rows.next().is_some()
    }

    /// Bytes that the accounts and their index occupy in memory, without rows that may leave it.
    pub(crate) fn bytes(&self) -> usize {
        let rows = match &self.touched {
            None => self.rows.bytes(),
            Some(touched) => self.rows.copied_bytes() + touched.bytes(),
        };
        rows + self.index.bytes() + self.blocks.bytes()
    }
}
