//! The constant fields of the accounts that splits have moved from this group to others.
//!
//! The original group still needs them, because its change stream keeps the transfers from before the split, and shows
//! these fields with each transfer.

use std::sync::Arc;

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::memory::account_state::AccountState;
use crate::memory::id_index::{IdHasher, IdIndex};
use crate::records::account::AccountFlags;
use crate::records::filter::Period;

/// An account without its balances, in memory and in a snapshot.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct FormerAccount {
    id: U128,
    user_data_128: U128,
    user_data_64: U64,
    timestamp: U64,
    user_data_32: U32,
    ledger: U32,
    code: U16,
    flags: U16,
}

impl FormerAccount {
    pub(crate) fn of(account: &AccountState) -> Self {
        Self {
            id: account.id.into(),
            user_data_128: account.user_data_128.into(),
            user_data_64: account.user_data_64.into(),
            timestamp: account.timestamp.into(),
            user_data_32: account.user_data_32.into(),
            ledger: account.ledger.into(),
            code: account.code.into(),
            flags: account.flags.0.into(),
        }
    }

    fn to_state(self) -> AccountState {
        AccountState {
            id: self.id.get(),
            user_data_128: self.user_data_128.get(),
            user_data_64: self.user_data_64.get(),
            timestamp: self.timestamp.get(),
            user_data_32: self.user_data_32.get(),
            ledger: self.ledger.get(),
            code: self.code.get(),
            flags: AccountFlags(self.flags.get()),
            ..AccountState::new_zeroed()
        }
    }
}

pub(crate) struct FormerAccounts {
    /// The accounts in the order of their timestamps. A snapshot in progress shares them.
    rows: Arc<Vec<FormerAccount>>,
    index: IdIndex,
    hasher: IdHasher,
}

impl FormerAccounts {
    pub(crate) fn new(mut rows: Vec<FormerAccount>, hasher: IdHasher) -> Self {
        rows.sort_by_key(|one| one.timestamp.get());
        rows.shrink_to_fit();
        let mut index = IdIndex::new(rows.len());
        for (row, one) in (0..).zip(&rows) {
            index.insert(hasher.hash(one.id.get()), row);
        }
        Self {
            rows: Arc::new(rows),
            index,
            hasher,
        }
    }

    pub(crate) const fn rows(&self) -> &Arc<Vec<FormerAccount>> {
        &self.rows
    }

    #[inline]
    pub(crate) fn find(&self, id: u128) -> Option<AccountState> {
        self.rows.first()?;
        let row = self
            .index
            .find(self.hasher.hash(id), |row| self.rows[row as usize].id == id)?;
        Some(self.rows[row as usize].to_state())
    }

    /// Returns the accounts that were created in a period, oldest first.
    pub(crate) fn within(&self, period: Period) -> impl DoubleEndedIterator<Item = AccountState> {
        let first = self
            .rows
            .partition_point(|one| one.timestamp < period.first);
        let count = self.rows[first..].partition_point(|one| one.timestamp <= period.last);
        self.rows[first..][..count].iter().map(|one| one.to_state())
    }

    pub(crate) fn bytes(&self) -> usize {
        self.rows
            .first()
            .map_or(0, |_| self.rows.as_bytes().len() + self.index.bytes())
    }
}
