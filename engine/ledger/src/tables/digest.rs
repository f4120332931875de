//! The digest is a running 128-bit hash of the ledger's state, which detects replicas that have
//! diverged.
//!
//! It covers the following, in the order of the log:
//! - all 128 stored bytes of each new account and transfer, including the timestamp and the amount
//!   moved;
//! - the balances of every affected account, read back from its row after the transfer, so that a
//!   corrupt balance shows at its next use;
//! - each change of a credit limit, and each stored piece of details;
//! - each record of the audit trail, and the sums in which each transfer counts;
//! - each expiry, and each account that a failed chain rolled back;
//! - the reply to every command, so that refusals count too;
//! - the clock and the row counts, which are added when the digest is read.
//!
//! From format level 7 on, the transfers and their balances are hashed in the form of the command's new rows. XXH3
//! hashes these rows in place, a block at a time. Below that level, each transfer is hashed separately, together with
//! the flags and the timestamps of its accounts.
//!
//! Each update is a bijection of the previous value, so two replicas that differ once keep
//! differing under the same inputs. The value depends on how the log divides events into commands,
//! which is the same on all replicas. It does not depend on the build, the machine's byte order or
//! the layout of any index.

use xxhash_rust::xxh3::{xxh3_64, xxh3_128};
use zerocopy::IntoBytes;

use crate::memory::account_state::AccountState;
use crate::records::credit_limit::CreditLimit;
use crate::records::transfer::Transfer;
use crate::tables::event_rows::EventRows;

/// The number of rows that are hashed together. A block ends at a row number that is a multiple of this, or at the end
/// of the command.
const BLOCK_ROWS: usize = 64;

/// The multiplier of the hash. It is odd, and therefore invertible modulo 2^128.
const STRIDE: u128 = 0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835;

/// The mixing constants, one for each 64-bit word of a row.
const LANES: [u64; 16] = [
    0x243F_6A88_85A3_08D3,
    0x1319_8A2E_0370_7344,
    0xA409_3822_299F_31D0,
    0x082E_FA98_EC4E_6C89,
    0x4528_21E6_38D0_1377,
    0xBE54_66CF_34E9_0C6C,
    0xC0AC_29B7_C97C_50DD,
    0x3F84_D5B5_B547_0917,
    0x9216_D5D9_8979_FB1B,
    0xD131_0BA6_98DF_B5AC,
    0x2FFD_72DB_D01A_DFB7,
    0xB8E1_AFED_6A26_7E96,
    0xBA7C_9045_F12C_7F99,
    0x24A1_9947_B391_6CF7,
    0x0801_F2E2_858E_FC16,
    0x6369_20D8_7157_4E69,
];

/// Hashes 128 bits to 64. It XORs each half with a constant, multiplies the halves, and XORs the
/// two halves of the product.
#[inline(always)]
fn pair(value: u128, lane: usize) -> u64 {
    #[expect(clippy::cast_possible_truncation, reason = "the two halves")]
    let (low, high) = (value as u64, (value >> 64) as u64);
    let product = u128::from(low ^ LANES[lane]) * u128::from(high ^ LANES[lane + 1]);
    #[expect(clippy::cast_possible_truncation, reason = "the two halves")]
    let folded = (product as u64) ^ ((product >> 64) as u64);
    folded
}

#[inline(always)]
const fn folded(state: u128, value: u64) -> u128 {
    (state ^ value as u128).wrapping_mul(STRIDE).rotate_left(64)
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Digest {
    state: u128,
    /// The hash of the current command's rows, from format level 7 on.
    new_rows: Option<NewRows>,
}

/// The hash of the rows that a command has added before the row `next`. It has a running value of its own,
/// so that the digest does not depend on when the blocks are hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct NewRows {
    next: usize,
    state: u128,
}

impl NewRows {
    fn hash_until(&mut self, end: usize, table: &EventRows) {
        while self.next < end {
            let block = self.next..end.min((self.next + 1).next_multiple_of(BLOCK_ROWS));
            let (rows, balances) = (table.slice(block.clone()), table.balances_in_memory());
            let lines = balances.lines(block.clone()).as_flattened();
            #[cfg(target_endian = "big")]
            let lines = Vec::from_iter(lines.iter().map(|balance| balance.to_le()));
            self.state = folded(self.state, xxh3_64(rows.as_bytes()));
            self.state = folded(self.state, xxh3_64(lines.as_bytes()));
            self.next = block.end;
            for both in balances.wide(block) {
                let bytes = both.0.map(u128::to_le_bytes);
                self.state = folded(self.state, xxh3_64(bytes.as_flattened()));
            }
        }
    }
}

impl Digest {
    /// Returns the running value, which a snapshot stores.
    pub(crate) const fn state(self) -> u128 {
        self.state
    }

    /// Resumes the digest from a running value that a snapshot stored.
    pub(crate) const fn of(state: u128) -> Self {
        Self {
            state,
            new_rows: None,
        }
    }

    #[inline(always)]
    fn fold(&mut self, value: u64) {
        self.state = folded(self.state, value);
    }

    /// Begins a command at format level 7 or later. The command's rows start at row `first`.
    pub(crate) const fn begin_rows(&mut self, first: usize) {
        self.new_rows = Some(NewRows {
            next: first,
            state: 0,
        });
    }

    /// Returns whether the current command's transfers are hashed as rows, in which case [`Self::moved`] does nothing.
    #[inline(always)]
    pub(crate) const fn hashes_rows(&self) -> bool {
        self.new_rows.is_some()
    }

    /// Hashes the complete blocks while they are in the processor's cache. All rows must be final.
    #[inline]
    pub(crate) fn hash_blocks(&mut self, table: &EventRows) {
        if let Some(new_rows) = &mut self.new_rows {
            new_rows.hash_until(table.len() / BLOCK_ROWS * BLOCK_ROWS, table);
        }
    }

    /// Adds to the digest all rows that the command has written since [`Self::begin_rows`].
    pub(crate) fn end_rows(&mut self, table: &EventRows) {
        let Some(mut new_rows) = self.new_rows.take() else {
            return;
        };
        new_rows.hash_until(table.len(), table);
        self.fold(new_rows.state as u64);
        self.fold((new_rows.state >> 64) as u64);
    }

    /// Adds a new transfer and the resulting balances of both accounts to the digest, below format level 7.
    #[inline(always)]
    pub(crate) fn moved(
        &mut self,
        transfer: &Transfer,
        debit: &AccountState,
        credit: &AccountState,
    ) {
        if self.hashes_rows() {
            return;
        }
        let row = stored(transfer);
        self.fold(
            row.wrapping_add(balances(debit))
                .wrapping_add(balances(credit).rotate_left(32)),
        );
    }

    /// Adds the expiry of a pending transfer and the state of both accounts to the digest.
    pub(crate) fn expired(
        &mut self,
        transfer: &Transfer,
        debit: &AccountState,
        credit: &AccountState,
    ) {
        self.fold(!stored(transfer));
        self.touched(debit);
        self.touched(credit);
    }

    /// Adds an account to the digest after it was created or rolled back.
    pub(crate) fn touched(&mut self, account: &AccountState) {
        self.fold(balances(account));
        self.fold(xxh3_64(account.to_wire().as_bytes()));
    }

    /// Adds the row of a piece of details to the digest.
    #[inline]
    pub(crate) fn attached(&mut self, row: &Transfer) {
        self.fold(stored(row));
    }

    pub(crate) fn limited(&mut self, change: &CreditLimit) {
        self.fold(xxh3_64(change.as_bytes()));
    }

    /// Adds the hash of a new record of the audit trail to the digest.
    pub(crate) fn recorded(&mut self, hash: &[u8; 32]) {
        self.fold(xxh3_64(hash));
    }

    /// Adds to the digest the new values of the running totals that a transfer has changed.
    #[inline]
    pub(crate) fn counted(&mut self, sums: u128) {
        self.fold(pair(sums, 10));
    }

    pub(crate) fn answered(&mut self, records: &[u8]) {
        self.fold(xxh3_64(records));
    }

    /// Returns the value that replicas compare: a hash of the running value and of `numbers`, which
    /// are the clock and the row counts.
    pub(crate) fn value(self, numbers: &[u64]) -> u128 {
        let mut bytes = [0; 128];
        bytes[..16].copy_from_slice(&self.state.to_le_bytes());
        for (field, number) in bytes[16..].as_chunks_mut().0.iter_mut().zip(numbers) {
            *field = number.to_le_bytes();
        }
        xxh3_128(&bytes)
    }
}

#[inline(always)]
fn balances(account: &AccountState) -> u64 {
    pair(account.debits_pending, 0)
        .wrapping_add(pair(account.debits_posted, 2))
        .wrapping_add(pair(account.credits_pending, 4))
        .wrapping_add(pair(account.credits_posted, 6))
        .wrapping_add(pair(
            u128::from(account.timestamp) << 64 | u128::from(account.flags.0),
            8,
        ))
}

#[inline(always)]
fn stored(t: &Transfer) -> u64 {
    let (user_data_64, user_data_32) = (t.user_data_64.get(), t.user_data_32.get());
    let words = u128::from(user_data_64) << 64
        | u128::from(user_data_32) << 32
        | u128::from(t.timeout.get());
    let kinds = u128::from(t.ledger.get()) << 32
        | u128::from(t.code.get()) << 16
        | u128::from(t.flags.get());
    pair(t.id.get(), 0)
        .wrapping_add(pair(t.debit_account_id.get(), 2))
        .wrapping_add(pair(t.credit_account_id.get(), 4))
        .wrapping_add(pair(t.amount.get(), 6))
        .wrapping_add(pair(t.pending_id.get(), 8))
        .wrapping_add(pair(t.user_data_128.get(), 10))
        .wrapping_add(pair(words, 12))
        .wrapping_add(pair(u128::from(t.timestamp.get()) << 64 | kinds, 14))
}

#[cfg(test)]
mod tests {
    use super::{BLOCK_ROWS, Digest};
    use crate::chapter::balances::Both;
    use crate::chapter::event_row::EventRow;
    use crate::tables::event_rows::EventRows;

    const FIRST: usize = 10;
    const END: usize = 3 * BLOCK_ROWS + 5;

    /// Returns the digest of a command that adds the rows from `FIRST` to `END`, after `change` has altered
    /// them. It hashes the complete blocks after every `pause` rows.
    fn digest(pause: usize, change: impl Fn(usize, &mut [u8; 128], &mut Both)) -> u128 {
        let (mut table, mut digest) = (EventRows::new(None), Digest::default());
        for number in 0..END {
            if number == FIRST {
                digest.begin_rows(FIRST);
            }
            let (mut row, mut both) = ([number as u8; 128], Both([number as u128; 8]));
            // Some rows have balances of more than 64 bits even before `change` runs.
            both.0[3] |= u128::from(number % 50 == 20) << 70;
            change(number, &mut row, &mut both);
            table.restore(&EventRow::of_bytes(row), &both);
            if number % pause == 0 {
                digest.hash_blocks(&table);
            }
        }
        digest.end_rows(&table);
        digest.state()
    }

    #[test]
    fn the_digest_does_not_depend_on_when_the_blocks_are_hashed() {
        let digests = [1, 7, BLOCK_ROWS, 150, END].map(|pause| digest(pause, |_, _, _| ()));
        assert_eq!(digests, [digests[0]; 5]);
    }

    #[test]
    fn every_byte_of_a_new_row_and_of_its_balances_counts() {
        let intact = digest(END, |_, _, _| ());
        for changed in [FIRST, 20, BLOCK_ROWS - 1, BLOCK_ROWS, 120, END - 1] {
            for byte in 0..128 {
                let of_row = digest(END, |number, row, _| {
                    row[byte] ^= u8::from(number == changed)
                });
                let of_balances = digest(END, |number, _, both| {
                    both.0[byte / 16] ^= u128::from(number == changed) << (byte % 16 * 8);
                });
                assert!(
                    of_row != intact && of_balances != intact,
                    "{changed}, {byte}"
                );
            }
        }
    }
}
