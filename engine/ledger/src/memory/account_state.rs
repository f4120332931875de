//! The in-memory form of an account: one row of two cache lines, which the validation rules read.

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::memory::freezing::{Freeze, Narrow};
use crate::records::account::{Account, AccountFlags};
use crate::records::limits::TIMESTAMP_MAX;

/// An account with native integers and cache-line alignment, unlike the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C, align(64))]
pub(crate) struct AccountState {
    pub(crate) id: u128,
    pub(crate) debits_pending: u128,
    pub(crate) debits_posted: u128,
    pub(crate) credits_pending: u128,
    pub(crate) credits_posted: u128,
    pub(crate) user_data_128: u128,
    pub(crate) user_data_64: u64,
    pub(crate) user_data_32: u32,
    pub(crate) ledger: u32,
    pub(crate) timestamp: u64,
    pub(crate) code: u16,
    pub(crate) flags: AccountFlags,
    /// The index of the account's entry in the table of credit limits, plus 1. It is 0 if the
    /// account never had a limit.
    pub(crate) credit_limit: u32,
}

const _: () = assert!(size_of::<AccountState>() == 128);

impl AccountState {
    /// Returns a new account with the fields of `event` and zero balances.
    pub(crate) fn open(event: &Account, timestamp: u64) -> Self {
        Self {
            id: event.id.get(),
            debits_pending: 0,
            debits_posted: 0,
            credits_pending: 0,
            credits_posted: 0,
            user_data_128: event.user_data_128.get(),
            user_data_64: event.user_data_64.get(),
            user_data_32: event.user_data_32.get(),
            ledger: event.ledger.get(),
            timestamp,
            code: event.code.get(),
            flags: event.flags(),
            credit_limit: 0,
        }
    }

    /// Converts an account from a snapshot to a row; `None` if it is invalid.
    pub(crate) fn from_wire(account: &Account) -> Option<Self> {
        let state = Self {
            debits_pending: account.debits_pending.get(),
            debits_posted: account.debits_posted.get(),
            credits_pending: account.credits_pending.get(),
            credits_posted: account.credits_posted.get(),
            ..Self::open(account, account.timestamp.get())
        };
        state.debits_pending.checked_add(state.debits_posted)?;
        state.credits_pending.checked_add(state.credits_posted)?;
        (state.id != 0 && state.timestamp <= TIMESTAMP_MAX).then_some(state)
    }

    pub(crate) fn to_wire(self) -> Account {
        Account {
            id: self.id.into(),
            debits_pending: self.debits_pending.into(),
            debits_posted: self.debits_posted.into(),
            credits_pending: self.credits_pending.into(),
            credits_posted: self.credits_posted.into(),
            user_data_128: self.user_data_128.into(),
            user_data_64: self.user_data_64.into(),
            user_data_32: self.user_data_32.into(),
            reserved: 0.into(),
            ledger: self.ledger.into(),
            code: self.code.into(),
            flags: self.flags.0.into(),
            timestamp: self.timestamp.into(),
        }
    }

    /// Returns whether a further debit of `amount` would violate `DEBITS_MUST_NOT_EXCEED_CREDITS`.
    /// The caller checks the credit limit separately.
    #[inline(always)]
    pub(crate) fn debit_exceeds_credits(&self, amount: u128) -> bool {
        self.flags.has(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS)
            && self.debits_pending + self.debits_posted + amount > self.credits_posted
    }

    /// Returns whether a further credit of `amount` would violate `CREDITS_MUST_NOT_EXCEED_DEBITS`.
    /// The caller checks the credit limit separately.
    #[inline(always)]
    pub(crate) fn credit_exceeds_debits(&self, amount: u128) -> bool {
        self.flags.has(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS)
            && self.credits_pending + self.credits_posted + amount > self.debits_posted
    }
}

/// The number of bits for a pending balance in an account's compact copy. A snapshot keeps such a copy of each account
/// that changes while the snapshot is written.
///
/// The debit side and the credit side each take 128 bits: the posted balance in the lowest 64, then the pending
/// balance, then one byte of the flags.
const PENDING_BITS: u32 = 56;

/// A snapshot does not store the `credit_limit` index, so its copy of a changed account needs only
/// the balances and the flags.
impl Freeze for AccountState {
    #[inline]
    fn narrow(&self) -> Option<Narrow> {
        let side = |posted: u128, pending: u128, flags: u8| {
            let fits = posted >> 64 == 0 && pending >> PENDING_BITS == 0;
            fits.then(|| posted | pending << 64 | u128::from(flags) << (64 + PENDING_BITS))
        };
        let [low, high] = self.flags.0.to_le_bytes();
        Some([
            side(self.debits_posted, self.debits_pending, low)?,
            side(self.credits_posted, self.credits_pending, high)?,
        ])
    }

    #[inline]
    fn as_it_was(self, narrow: &Narrow) -> Self {
        let [debits_posted, credits_posted] = narrow.map(|side| u128::from(side as u64));
        let [debits_pending, credits_pending] =
            narrow.map(|side| side >> 64 & ((1 << PENDING_BITS) - 1));
        let flags = narrow.map(|side| (side >> (64 + PENDING_BITS)) as u8);
        Self {
            debits_pending,
            debits_posted,
            credits_pending,
            credits_posted,
            flags: AccountFlags(u16::from_le_bytes(flags)),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_copy_gives_back_all_that_changes_and_large_sums_have_none() {
        let later = AccountState::open(&Account::default(), 7);
        let (posted, pending) = (u128::from(u64::MAX), (1 << PENDING_BITS) - 1);
        let bounds = [pending, posted, pending, posted];
        for (index, bound) in bounds.into_iter().enumerate() {
            for (sum, flags) in [
                (bound, 0x0180),
                (5, u16::MAX),
                (bound + 1, 0),
                (1 << 127, 0),
            ] {
                let mut sums = [1, 2, 3, 4];
                sums[index] = sum;
                let earlier = AccountState {
                    debits_pending: sums[0],
                    debits_posted: sums[1],
                    credits_pending: sums[2],
                    credits_posted: sums[3],
                    flags: AccountFlags(flags),
                    ..later
                };
                let taken = earlier.narrow().map(|narrow| later.as_it_was(&narrow));
                assert_eq!(taken, (sum <= bound).then_some(earlier), "{earlier:?}");
            }
        }
    }
}
