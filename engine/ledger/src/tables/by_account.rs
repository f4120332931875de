//! A table with at most one row for each account, which finds a row by the account's id.

use crate::memory::freezing::{Freeze, Freezing};
use crate::memory::id_index::{IdHasher, IdIndex};

/// A row that belongs to an account.
pub(crate) trait OfAccount: Freeze {
    fn account(&self) -> u128;
}

pub(crate) struct ByAccount<T> {
    pub(crate) rows: Freezing<T>,
    index: IdIndex,
    hasher: IdHasher,
    /// The expected number of rows, which sets the number of the index's partitions.
    rows_expected: usize,
}

impl<T: OfAccount> ByAccount<T> {
    pub(crate) fn new(hasher: IdHasher, rows_expected: usize) -> Self {
        Self {
            rows: Freezing::new(),
            index: IdIndex::new(rows_expected),
            hasher,
            rows_expected,
        }
    }

    fn row_of(&self, account: u128) -> Option<usize> {
        let is_it = |row| self.rows.get(row as usize).account() == account;
        Some(self.index.find(self.hasher.hash(account), is_it)? as usize)
    }

    pub(crate) fn find(&self, account: u128) -> Option<T> {
        Some(*self.rows.get(self.row_of(account)?))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        (0..self.rows.len()).map(|row| self.rows.get(row))
    }

    /// Adds or replaces an account's row.
    pub(crate) fn put(&mut self, new: T) {
        match self.row_of(new.account()) {
            Some(row) => *self.rows.get_mut(row) = new,
            None => {
                self.rows.push(new);
                self.enter(self.rows.len() - 1);
            }
        }
    }

    fn enter(&mut self, row: usize) {
        let hash = self.hasher.hash(self.rows.get(row).account());
        self.index.insert(hash, row as u32);
    }

    /// Removes the rows of the accounts for which `keep` is false.
    pub(crate) fn retain(&mut self, keep: impl Fn(u128) -> bool) {
        self.rows.retain(|row| keep(row.account()));
        self.index = IdIndex::new(self.rows_expected);
        (0..self.rows.len()).for_each(|row| self.enter(row));
    }

    /// Appends up to `count` further rows of the snapshot to `out`. Returns false if none were left.
    pub(crate) fn take_frozen(&mut self, count: usize, out: &mut Vec<u8>) -> bool {
        (self.rows).take_frozen(count, |row| out.extend_from_slice(row.as_bytes()))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.rows.bytes() + self.index.bytes()
    }
}
