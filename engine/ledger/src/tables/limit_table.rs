//! The table of credit limits and marks (labels such as `frozen`), with one row for each account that
//! ever had either.

use std::collections::BTreeMap;

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::memory::account_state::AccountState;
use crate::memory::freezing::{Freeze, Freezing};

/// The limit and the marks of one account.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct LimitState {
    pub(crate) amount: u128,
    /// The transfer-table row of the newest change to this limit, or [`NO_CHANGE`].
    pub(crate) change: u64,
    /// The account's row in the account table.
    pub(crate) account: u32,
    /// The account's marks, as a bit set. [`crate::tables::active_rules::ActiveRules::marks`] has the name of each bit.
    pub(crate) marks: u32,
}

/// The value of [`LimitState::change`] for an account that has only ever had marks.
pub(crate) const NO_CHANGE: u64 = u64::MAX;

/// The placeholder row for an account that has left the group. The row is not removed, because `get_marked` pages by
/// row number.
///
/// From format level 7 on, the placeholder keeps the account's `change`, and has the account's id in `amount`.
pub(crate) const VACANT: LimitState = LimitState {
    amount: 0,
    change: NO_CHANGE,
    account: u32::MAX,
    marks: 0,
};

impl Freeze for LimitState {}

/// The size of one credit limit in a snapshot, in bytes.
pub(crate) const LIMIT_BYTES: usize = size_of::<LimitState>();

const _: () = assert!(LIMIT_BYTES == 32);

/// The credit limits of all accounts that ever had one. An account stores the index of its entry,
/// plus 1.
pub(crate) struct CreditLimits {
    pub(crate) rows: Freezing<LimitState>,
    /// For each account that has left the group, the row of the newest change to its limit, if its placeholder records
    /// that row.
    moved: BTreeMap<u128, u64>,
    /// True if some placeholder does not record the id of its account.
    has_anonymous: bool,
}

impl CreditLimits {
    pub(crate) const fn new() -> Self {
        Self {
            rows: Freezing::new(),
            moved: BTreeMap::new(),
            has_anonymous: false,
        }
    }

    /// Makes a row the placeholder of an account that has left the group.
    pub(crate) fn vacate(&mut self, row: usize, placeholder: LimitState) {
        *self.rows.get_mut(row) = placeholder;
        self.has_anonymous |= placeholder == VACANT;
        if placeholder.change != NO_CHANGE {
            self.moved.insert(placeholder.amount, placeholder.change);
        }
    }

    /// Returns the row of the newest change to the limit of an account that has left the group, or [`NO_CHANGE`].
    /// Returns `None` if that is not known.
    pub(crate) fn change_of_moved(&self, id: u128) -> Option<u64> {
        (self.moved.get(&id).copied()).or((!self.has_anonymous).then_some(NO_CHANGE))
    }

    /// Returns the number of accounts that ever had a credit limit.
    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    #[inline]
    pub(crate) fn of(&self, account: &AccountState) -> Option<&LimitState> {
        let index = (account.credit_limit as usize).checked_sub(1)?;
        Some(self.rows.get(index))
    }

    /// Returns whether the credit limit covers a debit of `amount`. Call it only if the debit would
    /// exceed the account's credits.
    #[inline(never)]
    pub(crate) fn covers_debit(&self, account: &AccountState, amount: u128) -> bool {
        let debits = account.debits_pending + account.debits_posted + amount;
        self.covers(account, debits - account.credits_posted)
    }

    /// Returns whether the credit limit covers a credit of `amount`. Call it only if the credit
    /// would exceed the account's debits.
    #[inline(never)]
    pub(crate) fn covers_credit(&self, account: &AccountState, amount: u128) -> bool {
        let credits = account.credits_pending + account.credits_posted + amount;
        self.covers(account, credits - account.debits_posted)
    }

    fn covers(&self, account: &AccountState, excess: u128) -> bool {
        self.of(account).is_some_and(|limit| excess <= limit.amount)
    }

    pub(crate) fn freeze(&mut self) {
        self.rows.freeze();
    }

    pub(crate) fn thaw(&mut self) {
        self.rows.thaw();
    }

    /// Appends up to `count` further limits of the snapshot to `out`. Returns false if none were
    /// left.
    pub(crate) fn take_frozen(&mut self, count: usize, out: &mut Vec<u8>) -> bool {
        let each = |limit: &LimitState| {
            out.extend_from_slice(&limit.amount.to_le_bytes());
            out.extend_from_slice(&limit.account.to_le_bytes());
            out.extend_from_slice(&limit.change.to_le_bytes());
            out.extend_from_slice(&limit.marks.to_le_bytes());
        };
        self.rows.take_frozen(count, each)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.rows.bytes() + self.moved.len() * size_of::<(u128, u64)>()
    }
}
