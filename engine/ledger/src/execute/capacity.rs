//! The usage and limits of a running ledger's tables, and the operation that raises the limits.
//!
//! Limits only increase, so requests to raise them are idempotent and may arrive in any order.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::account::Account;
use crate::records::limits::{Limits, ROWS_MAX};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::books::Books;

/// A number of rows for each table of a group.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
)]
#[repr(C)]
pub struct TableRows {
    /// The number of accounts.
    pub accounts: U64,
    /// The number of transfers plus the number of spent ids, such as those of permanently failed
    /// transfers.
    pub transfers: U64,
    /// The number of open pending transfers.
    pub pendings: U64,
}

/// The usage and the limits of a group's tables.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Capacity {
    /// The number of rows that each table holds.
    pub used: TableRows,
    /// The number of rows that each table may hold.
    pub most: TableRows,
}

/// The number of reservations that one cluster's cross-group transactions hold in a group.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Reserved {
    /// The number of open reservations that belong to transactions begun by this cluster.
    pub open: U64,
    /// The limit on open reservations, which all clusters share.
    pub most: U64,
}

impl Books {
    /// Returns the limit on reservations of cross-group transactions. It is half the limit on
    /// pending transfers, so that ordinary pending transfers always have capacity.
    pub(crate) fn reservations_max(&self) -> usize {
        self.pendings.most() / 2
    }

    pub(crate) fn reserved(&self, cluster: u64) -> Reserved {
        Reserved {
            open: self.transactions.reservations_of(cluster as u32).into(),
            most: (self.reservations_max() as u64).into(),
        }
    }

    /// Returns the limits after automatic growth. The limit on accounts or on pending transfers rises to `wanted` only
    /// if it still equals the initial limit in `first`.
    pub(crate) fn grown(&self, first: &Limits, wanted: &TableRows) -> TableRows {
        let most = self.capacity().most;
        let grown = |most: U64, first: usize, wanted: U64| match most.get() == first as u64 {
            true => most.max(wanted.min(U64::new(ROWS_MAX as u64))),
            false => most,
        };
        TableRows {
            accounts: grown(most.accounts, first.accounts_max, wanted.accounts),
            pendings: grown(most.pendings, first.pendings_max, wanted.pendings),
            ..most
        }
    }

    /// Returns whether a table is at least half full and `grown` would raise its limit.
    pub(crate) fn needs(&self, grown: &TableRows) -> bool {
        let Capacity { used, most } = self.capacity();
        let needs = |used: U64, most: U64, grown: U64| grown > most && used.get() >= most.get() / 2;
        needs(used.accounts, most.accounts, grown.accounts)
            || needs(used.pendings, most.pendings, grown.pendings)
    }

    pub(crate) fn capacity(&self) -> Capacity {
        let counts = self.transfers.counts();
        let rows = |rows: usize| U64::new(rows as u64);
        Capacity {
            used: TableRows {
                accounts: rows(self.accounts.len()),
                transfers: (counts.transfers + counts.spent).into(),
                pendings: rows(self.pendings.open_count()),
            },
            most: TableRows {
                accounts: rows(self.accounts.rows_max()),
                transfers: rows(self.transfers.rows_max()),
                pendings: rows(self.pendings.most()),
            },
        }
    }

    /// Raises each limit to its value in `most`, capped at the largest supported value. No limit is
    /// lowered.
    pub(crate) fn raise_limits(&mut self, most: &TableRows) {
        let rows = |rows: U64| usize::try_from(rows.get()).unwrap_or(usize::MAX);
        self.accounts.raise_limit(rows(most.accounts).min(ROWS_MAX));
        self.pendings.raise_limit(rows(most.pendings).min(ROWS_MAX));
        self.transfers.raise_limit(rows(most.transfers));
    }

    /// Returns whether the account table is certain to have capacity for all of these accounts. An
    /// account whose id is already stored needs none.
    pub(crate) fn has_room_for_accounts(&self, events: &[u8]) -> bool {
        let events = <[Account]>::ref_from_bytes(events).unwrap_or_default();
        let is_new = |event: &&Account| self.accounts.find(event.id.get()).is_none();
        let fits = |accounts| self.accounts.has_room(accounts);
        fits(events.len()) || fits(events.iter().filter(is_new).count())
    }

    /// Returns whether the tables are certain to have capacity for all of these transfers. A
    /// transfer whose id is already stored needs none.
    pub(crate) fn has_room_for_transfers(&self, events: &[u8]) -> bool {
        let events = <[Transfer]>::ref_from_bytes(events).unwrap_or_default();
        let fits =
            |rows, pendings| self.transfers.has_room(rows) && self.pendings.has_room(pendings);
        let is_new = |event: &&Transfer| self.transfers.find(event.id.get()).is_none();
        let reserves = |event: &&Transfer| event.flags().has(TransferFlags::PENDING);
        let new = || events.iter().filter(is_new);
        fits(events.len(), events.len()) || fits(new().count(), new().filter(reserves).count())
    }
}
