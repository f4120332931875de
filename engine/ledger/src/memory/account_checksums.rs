//! Checksums of the account rows. They detect corruption, that is, a row that has changed although nothing wrote to it.
//!
//! The checksum of a block of rows is the sum of all its 64-bit words, modulo 2^64. Each word is first multiplied by
//! one factor for its field and another for its row.
//!
//! - All factors are odd, so damage within one word is always detected.
//! - A write only adds the difference between the new and the old value to the checksum. That is cheap, and it never
//!   hides earlier damage.
//! - The checksums are not part of the replicated state, and stay in memory.

use core::cell::Cell;
use core::mem::offset_of;
use core::ops::Range;

use crate::memory::account_state::AccountState;

/// The base-2 logarithm of the number of rows per block, for rows in memory. With this size, the checksums of a million
/// accounts fit into the processor's cache.
const MEMORY_BLOCK_BITS: u32 = 5;
/// The base-2 logarithm of the number of rows in a block of a spill file. Each access verifies its whole block.
const SPILLED_BLOCK_BITS: u32 = 1;

/// The factor for each 64-bit word of a row. The factors are the powers of one odd number.
const FACTORS: [u64; 16] = {
    let (mut factors, mut word) = ([0x9E37_79B9_7F4A_7C15_u64; 16], 1);
    while word < factors.len() {
        factors[word] = factors[word - 1].wrapping_mul(factors[0]);
        word += 1;
    }
    factors
};

type Words = [u64; 16];

pub(crate) struct AccountChecksums {
    sums: Vec<u64>,
    block_bits: u32,
    is_damaged: Cell<bool>,
}

impl AccountChecksums {
    /// Returns the checksums of an empty table, whose rows are in memory or in spill files.
    pub(crate) fn new(is_spilled: bool) -> Self {
        Self {
            sums: Vec::new(),
            block_bits: [MEMORY_BLOCK_BITS, SPILLED_BLOCK_BITS][usize::from(is_spilled)],
            is_damaged: Cell::new(false),
        }
    }

    /// Forgets all rows, but keeps the record of any damage that was found.
    pub(crate) fn clear(&mut self, is_spilled: bool) {
        *self = Self {
            is_damaged: self.is_damaged.clone(),
            ..Self::new(is_spilled)
        };
    }

    /// Adds the table's newest row to the checksums.
    pub(crate) fn push(&mut self, row: usize, account: &AccountState) {
        if row >> self.block_bits == self.sums.len() {
            self.sums.push(0);
        }
        self.add(row, combine(&words(account)));
    }

    /// Subtracts a removed row from the checksums.
    pub(crate) fn pop(&mut self, row: usize, account: &AccountState) {
        self.add(row, combine(&words(account)).wrapping_neg());
    }

    /// Updates the checksums after an amount was added to the posted balances of two rows. Those balances must still
    /// fit into 64 bits.
    #[inline(always)]
    pub(crate) fn post(&mut self, debit: usize, credit: usize, amount: u64) {
        let low = |offset: usize| FACTORS[offset / 8 + usize::from(cfg!(target_endian = "big"))];
        let debits = low(offset_of!(AccountState, debits_posted));
        let credits = low(offset_of!(AccountState, credits_posted));
        self.add(debit, amount.wrapping_mul(debits));
        self.add(credit, amount.wrapping_mul(credits));
    }

    /// Lets `write` change a row, and updates the row's checksum.
    #[inline(always)]
    pub(crate) fn change(
        &mut self,
        row: usize,
        account: &mut AccountState,
        write: impl FnOnce(&mut AccountState),
    ) {
        let before = words(account);
        write(account);
        // Subtracting word by word lets the compiler leave out the fields that were not written.
        let after = words(account);
        let differences = core::array::from_fn(|word| after[word].wrapping_sub(before[word]));
        self.add(row, combine(&differences));
    }

    /// Verifies the blocks that contain these rows, and records any damage. The table has `len` rows.
    #[inline(never)]
    pub(crate) fn verify<'a>(
        &self,
        rows: Range<usize>,
        len: usize,
        get: impl Fn(usize) -> &'a AccountState,
    ) {
        let bits = self.block_bits;
        for block in rows.start >> bits..rows.end.min(len).div_ceil(1 << bits) {
            let rows = block << bits..len.min((block + 1) << bits);
            let terms = rows.map(|row| combine(&words(get(row))).wrapping_mul(weight(row)));
            if terms.fold(0, u64::wrapping_add) != self.sums[block] {
                self.record_damage();
            }
        }
    }

    pub(crate) fn record_damage(&self) {
        self.is_damaged.set(true);
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged.get()
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.sums.len() * size_of::<u64>()
    }

    #[inline(always)]
    fn add(&mut self, row: usize, difference: u64) {
        let sum = &mut self.sums[row >> self.block_bits];
        *sum = sum.wrapping_add(difference.wrapping_mul(weight(row)));
    }
}

#[inline(always)]
fn words(account: &AccountState) -> Words {
    zerocopy::transmute!(*account)
}

#[inline(always)]
fn combine(words: &Words) -> u64 {
    let terms = words.iter().zip(FACTORS);
    terms.fold(0, |sum, (word, factor)| {
        sum.wrapping_add(word.wrapping_mul(factor))
    })
}

#[inline(always)]
const fn weight(row: usize) -> u64 {
    (row as u64) << 1 | 1
}
