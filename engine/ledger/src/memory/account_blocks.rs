//! A skip index that finds accounts by ledger and code.
//!
//! Each block of 256 account rows has a bitmap of the ledgers and codes that may occur in it, so a
//! query reads only the blocks that can match.
//!
//! - False positives are possible, so the caller compares the rows.
//! - The bits of an account stay set when a failed chain rolls the account back.

use core::ops::Range;

/// The number of account rows in a block.
const ROWS: usize = 256;

/// Bitmaps of the ledgers and codes in a block. A value sets the bit of its remainder modulo 127.
#[derive(Clone, Copy, Debug, Default)]
struct Values {
    ledgers: u128,
    codes: u128,
}

impl Values {
    /// Returns the bitmaps of one ledger and one code. A value of 0 sets no bit.
    fn of(ledger: u32, code: u16) -> Self {
        // The modulus is a prime because all ledgers of a group are congruent modulo the number of
        // groups. With a power of two they would share a few bits.
        let bit = |value: u32| u128::from(value != 0) << (value % 127);
        Self {
            ledgers: bit(ledger),
            codes: bit(code.into()),
        }
    }

    const fn has(self, other: Self) -> bool {
        other.ledgers & !self.ledgers == 0 && other.codes & !self.codes == 0
    }
}

#[derive(Debug, Default)]
pub(crate) struct AccountBlocks(Vec<Values>);

impl AccountBlocks {
    /// Records the ledger and code of the newest account row.
    pub(crate) fn add(&mut self, row: usize, ledger: u32, code: u16) {
        if row / ROWS == self.0.len() {
            self.0.push(Values::default());
        }
        let (block, new) = (&mut self.0[row / ROWS], Values::of(ledger, code));
        block.ledgers |= new.ledgers;
        block.codes |= new.codes;
    }

    /// Returns, in order, the rows of `rows` whose block may contain the ledger and the code. A
    /// ledger or code of 0 matches everything.
    pub(crate) fn candidates(
        &self,
        rows: Range<usize>,
        ledger: u32,
        code: u16,
    ) -> impl Iterator<Item = usize> {
        let wanted = Values::of(ledger, code);
        (rows.start / ROWS..rows.end.div_ceil(ROWS))
            .filter(move |block| self.0[*block].has(wanted))
            .flat_map(move |block| rows.start.max(block * ROWS)..rows.end.min((block + 1) * ROWS))
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.0.capacity() * size_of::<Values>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_match_is_a_candidate_and_other_blocks_are_not_read() {
        let values = |row: usize| {
            (
                1 + row as u32 / 1_000 * 4,
                1 + u16::from(row == 2_500) * 700,
            )
        };
        let mut blocks = AccountBlocks::default();
        for row in 0..5_000 {
            blocks.add(row, values(row).0, values(row).1);
        }
        for (ledger, code) in [
            (0, 0),
            (5, 0),
            (0, 701),
            (9, 701),
            (5, 701),
            (2, 0),
            (17, 1),
        ] {
            for rows in [0..5_000, 1_100..2_501, 2_501..4_999, 7..7] {
                let is_match = |row: &usize| {
                    [0, values(*row).0].contains(&ledger) && [0, values(*row).1].contains(&code)
                };
                let found: Vec<usize> = blocks.candidates(rows.clone(), ledger, code).collect();
                let matches: Vec<usize> = rows.filter(is_match).collect();
                assert!(found.len() <= matches.len() + 2 * ROWS, "{ledger} {code}");
                assert!(found.into_iter().filter(is_match).eq(matches));
            }
        }
    }
}
