//! The audit of a ledger, which counts rows, sums the balances and checks that debits equal
//! credits.
//!
//! - The sums are computed from every account. They are 192 bits wide, so they never wrap.
//! - After a split, an account counts in the group that has it, and a transfer in the group that has
//!   created it. The sums over all groups thus count everything once.
//! - Money is conserved if, in every ledger, posted debits equal posted credits and pending debits
//!   equal pending credits.

use std::collections::BTreeMap;
use std::sync::Arc;

use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::memory::account_state::AccountState;
use crate::query::walk::{STEP_ROWS, Walk};
use crate::tables::books::Books;
use crate::tables::cursors::{Cursor, Slice, Table, View};
use crate::tables::ownership::OwnLedgers;

/// A sum of 128-bit amounts that does not wrap.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sum {
    /// The upper 64 bits of the sum: the number of times that `low` has overflowed.
    pub carry: u64,
    /// The lower 128 bits of the sum.
    pub low: u128,
}

impl Sum {
    /// Adds an amount.
    pub(crate) fn add(&mut self, amount: u128) {
        let (low, wrapped) = self.low.overflowing_add(amount);
        self.low = low;
        self.carry += u64::from(wrapped);
    }
}

/// The sums of the four balances over all accounts of one ledger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LedgerTotals {
    /// The sum of the accounts' pending debits.
    pub debits_pending: Sum,
    /// The sum of the accounts' posted debits.
    pub debits_posted: Sum,
    /// The sum of the accounts' pending credits.
    pub credits_pending: Sum,
    /// The sum of the accounts' posted credits.
    pub credits_posted: Sum,
}

impl LedgerTotals {
    fn add(&mut self, account: &AccountState) {
        self.debits_pending.add(account.debits_pending);
        self.debits_posted.add(account.debits_posted);
        self.credits_pending.add(account.credits_pending);
        self.credits_posted.add(account.credits_posted);
    }

    /// Returns whether debits equal credits, for both pending and posted amounts.
    #[must_use]
    pub(crate) fn balanced(&self) -> bool {
        self.debits_pending == self.credits_pending && self.debits_posted == self.credits_posted
    }
}

/// The balance totals of every ledger in a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// The totals, keyed by ledger number.
    pub ledgers: BTreeMap<u32, LedgerTotals>,
}

impl Totals {
    pub(crate) fn of(books: &Books) -> Self {
        let mut totals = Self::default();
        books.accounts.rows().for_each(|one| totals.add(one));
        if let Some(own) = &books.ownership.own {
            totals.ledgers.retain(|ledger, _| own.contains(*ledger));
        }
        totals
    }

    fn add(&mut self, account: &AccountState) {
        self.ledgers.entry(account.ledger).or_default().add(account);
    }

    /// Returns whether debits equal credits in every ledger.
    #[must_use]
    pub fn conservation_holds(&self) -> bool {
        self.ledgers.values().all(LedgerTotals::balanced)
    }
}

/// The reply to `audit` (operation 200): 192 bytes with counts, sums and the digest.
///
/// ```text
/// offset  bytes  field
///      0      8  accounts               number of accounts
///      8      8  transfers              number of transfers, including posts and voids
///     16      8  pendings_open          pending transfers not yet posted, voided or expired
///     24      8  ids_spent              ids that are used up without being transfers
///     32      8  timestamp              the last timestamp assigned
///     40      4  conservation_holds     1 or 0
///     44      4  reserved               0
///     48     16  transfer_id_sum        sum over all transfers of `id_hash(id)`, modulo 2^128
///     64     16  debits_pending         sum over all ledgers, modulo 2^128
///     80     16  debits_posted          likewise
///     96     16  credits_pending        likewise
///    112     16  credits_posted         likewise
///    128     16  digest
///    144     48  reserved               0
/// ```
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Audit {
    /// The number of accounts.
    pub accounts: U64,
    /// The number of transfers, including posts and voids.
    pub transfers: U64,
    /// The number of pending transfers that have not been posted, voided or expired.
    pub pendings_open: U64,
    /// The number of ids that are used up without being transfers: those of permanently failed
    /// transfers, of credit-limit changes and of transaction records.
    pub ids_spent: U64,
    /// The last timestamp that was assigned.
    pub timestamp: U64,
    /// 1 if debits equal credits in every ledger, otherwise 0.
    pub conservation_holds: U32,
    /// Reserved; always zero.
    pub reserved: U32,
    /// The sum of [`crate::id_index::id_hash`] over the ids of all transfers, modulo 2^128. A
    /// client that knows which transfers were acknowledged can use it to verify that each is stored
    /// exactly once.
    pub transfer_id_sum: U128,
    /// The sum of pending debits over all ledgers, modulo 2^128.
    pub debits_pending: U128,
    /// The sum of posted debits over all ledgers, modulo 2^128.
    pub debits_posted: U128,
    /// The sum of pending credits over all ledgers, modulo 2^128.
    pub credits_pending: U128,
    /// The sum of posted credits over all ledgers, modulo 2^128.
    pub credits_posted: U128,
    /// The hash of the ledger's state, which is equal on all replicas at the same log index.
    pub digest: U128,
    /// Reserved; always zero.
    pub reserved_end: [u8; 48],
}

const _: () = assert!(size_of::<Audit>() == 192);

impl Audit {
    fn add(&mut self, ledger: &LedgerTotals) {
        for (all, own) in [
            (&mut self.debits_pending, ledger.debits_pending),
            (&mut self.debits_posted, ledger.debits_posted),
            (&mut self.credits_pending, ledger.credits_pending),
            (&mut self.credits_posted, ledger.credits_posted),
        ] {
            *all = all.get().wrapping_add(own.low).into();
        }
        self.conservation_holds &= U32::new(ledger.balanced().into());
    }

    /// Returns whether debits equal credits in every ledger.
    #[must_use]
    pub fn conserves(&self) -> bool {
        self.conservation_holds.get() == 1
    }
}

/// Begins `audit` in a ledger with this last timestamp and this digest.
pub(crate) fn begin(books: &Books, timestamp: u64, digest: u128) -> Box<dyn Cursor> {
    let (counts, ownership) = (books.transfers.counts(), &books.ownership);
    let inherited = ownership.inherited;
    Box::new(Auditing {
        audit: Audit {
            accounts: (books.accounts.len() as u64).into(),
            transfers: counts.transfers.saturating_sub(inherited.transfers).into(),
            pendings_open: (books.pendings.open_count() as u64)
                .saturating_sub(ownership.foreign_pendings)
                .into(),
            ids_spent: counts.spent.saturating_sub(inherited.spent).into(),
            timestamp: timestamp.into(),
            conservation_holds: 1.into(),
            transfer_id_sum: counts.id_sum.wrapping_sub(inherited.id_sum).into(),
            digest: digest.into(),
            ..Audit::new_zeroed()
        },
        walk: Walk {
            rows: 0..books.accounts.len(),
            reversed: false,
        },
        totals: Totals::default(),
        counted: Vec::new(),
        own: ownership.own.clone(),
    })
}

/// An audit in progress. If an account is about to change and the scan has not reached it yet, the account is counted
/// at once, so that no account needs to be copied.
struct Auditing {
    audit: Audit,
    walk: Walk,
    totals: Totals,
    /// One bit for each account, which is set if the account was counted ahead of the scan. The vector stays empty
    /// until the first such account.
    counted: Vec<u64>,
    own: Option<Arc<OwnLedgers>>,
}

impl Auditing {
    fn count(&mut self, account: &AccountState) {
        match self
            .own
            .as_ref()
            .is_none_or(|own| own.contains(account.ledger))
        {
            true => self.totals.add(account),
            false => self.audit.accounts -= 1,
        }
    }
}

impl Cursor for Auditing {
    fn advance(&mut self, slice: &mut Slice<'_>) -> bool {
        loop {
            let cost = if !self.walk.rows.is_empty() {
                for (row, account) in slice.books.accounts.candidates(self.walk.step(), 0, 0) {
                    let bits = self.counted.get(row / 64);
                    if bits.is_none_or(|bits| bits >> (row % 64) & 1 == 0) {
                        self.count(account);
                    }
                }
                STEP_ROWS
            } else if let Some((_, ledger)) = self.totals.ledgers.pop_first() {
                self.audit.add(&ledger);
                1
            } else {
                slice.reply.extend_from_slice(self.audit.as_bytes());
                return true;
            };
            if !(slice.spend)(cost) {
                return false;
            }
        }
    }

    fn view(&self) -> View {
        View::Parked(Table::Accounts)
    }

    fn account_changes(&mut self, row: usize, account: &AccountState) {
        if !self.walk.rows.contains(&row) {
            return;
        }
        if self.counted.is_empty() {
            self.counted = vec![0; self.walk.rows.end.div_ceil(64)];
        }
        let (bits, bit) = (&mut self.counted[row / 64], 1 << (row % 64));
        if *bits & bit == 0 {
            *bits |= bit;
            self.count(account);
        }
    }
}
