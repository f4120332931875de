//! A small, deterministic random number generator (SplitMix64), which callers seed explicitly.

use foundation::split_mix::SplitMix64;

/// A seeded pseudo-random number generator. It is not cryptographically secure.
#[derive(Clone, Debug)]
pub struct Dice {
    numbers: SplitMix64,
}

impl Dice {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Dice {
        Dice {
            numbers: SplitMix64::new(seed),
        }
    }

    /// Returns the next 64-bit number.
    pub fn roll(&mut self) -> u64 {
        self.numbers.next_u64()
    }

    /// Returns a number below `bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.roll().checked_rem(bound).unwrap_or(0)
    }

    /// Returns true with a probability of one in `odds`, and never if `odds` is 0.
    pub fn one_in(&mut self, odds: u64) -> bool {
        odds > 0 && self.below(odds) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_numbers_come_out_of_a_known_seed() {
        let mut random = Dice::new(1_234_567);
        assert_eq!(
            [random.roll(), random.roll()],
            [6_457_827_717_110_365_317, 3_203_168_211_198_807_973]
        );
        assert_eq!(
            (random.below(0), random.one_in(0), random.one_in(1)),
            (0, false, true)
        );
    }
}
