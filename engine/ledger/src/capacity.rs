//! How much a running ledger may hold, how much it does, and the operation that raises its limits.
//!
//! - Limits only rise, so a request may be repeated, and requests may come in any order.

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::books::Books;
use crate::instruction::operation;
use crate::limits::{Limits, ROWS_MAX};
use crate::operations::records::{Account, Transfer};
use crate::transfer::TransferFlags;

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
    /// Accounts.
    pub accounts: U64,
    /// Transfers, and ids that are spent.
    pub transfers: U64,
    /// Pending transfers that are open.
    pub pendings: U64,
}

/// What a group holds, and its limits.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Capacity {
    /// What it holds.
    pub used: TableRows,
    /// What it may hold.
    pub most: TableRows,
}

/// The reservations of one cluster's chains in a group.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Reserved {
    /// Those that are open.
    pub open: U64,
    /// How many all clusters together may have.
    pub most: U64,
}

impl Books {
    /// Half of the pending transfers that there may be are left to others.
    pub(crate) fn reservations_max(&self) -> usize {
        self.pendings.most() / 2
    }

    pub(crate) fn reserved(&self, cluster: u64) -> Reserved {
        Reserved {
            open: self.transactions.reservations_of(cluster as u32).into(),
            most: (self.reservations_max() as u64).into(),
        }
    }

    /// The limits, with those of `wanted` in place of lower ones that still are as they were at `first`.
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

    /// Is a table half full whose limit is below this one?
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

    /// Raises each limit that is lower, as far as rows can be numbered.
    pub(crate) fn raise_limits(&mut self, most: &TableRows) {
        let rows = |rows: U64| usize::try_from(rows.get()).unwrap_or(usize::MAX);
        self.accounts.raise_limit(rows(most.accounts).min(ROWS_MAX));
        self.pendings.raise_limit(rows(most.pendings).min(ROWS_MAX));
        self.transfers.raise_limit(rows(most.transfers));
    }

    /// Is it certain that none of these events finds a table full? Ids that are known need no room.
    pub(crate) fn has_room_for(&self, operation: u8, events: &[u8]) -> bool {
        match operation {
            operation::CREATE_ACCOUNTS => {
                let events = <[Account]>::ref_from_bytes(events).unwrap_or_default();
                let room = self.accounts.rows_max() - self.accounts.len();
                let is_new = |event: &&Account| self.accounts.find(event.id.get()).is_none();
                events.len() <= room || events.iter().filter(is_new).count() <= room
            }
            operation::CREATE_TRANSFERS => {
                let events = <[Transfer]>::ref_from_bytes(events).unwrap_or_default();
                let fits = |rows, pendings| {
                    self.transfers.has_room(rows) && self.pendings.has_room(pendings)
                };
                let is_new = |event: &&Transfer| self.transfers.find(event.id.get()).is_none();
                let reserves = |event: &&Transfer| event.flags().has(TransferFlags::PENDING);
                let new = || events.iter().filter(is_new);
                fits(events.len(), events.len())
                    || fits(new().count(), new().filter(reserves).count())
            }
            _ => true,
        }
    }
}
