//! SplitMix64, the seeded generator of all pseudo-random numbers that must be reproducible.
//!
//! The algorithm is from Steele, Lea and Flood, "Fast Splittable Pseudorandom Number Generators"
//! (2014). It is not cryptographic, so keys and nonces never come from it.

const INCREMENT: u64 = 0x9E37_79B9_7F4A_7C15;

/// A generator whose numbers depend only on its seed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SplitMix64 {
    state: u64,
}

impl SplitMix64 {
    /// Returns a generator that starts from `seed`.
    #[inline]
    pub const fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    /// Returns the next number.
    #[inline]
    pub const fn next_u64(&mut self) -> u64 {
        let number = mix(self.state);
        self.state = self.state.wrapping_add(INCREMENT);
        number
    }

    /// Returns a number below `bound`, or 0 if the bound is 0.
    #[inline]
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next_u64().checked_rem(bound).unwrap_or(0)
    }

    /// Returns true once in `odds` calls on average, and never if `odds` is 0.
    #[inline]
    pub fn one_in(&mut self, odds: u64) -> bool {
        odds > 0 && self.below(odds) == 0
    }
}

/// Returns a good hash of `value`: the first number of a generator with that seed.
#[inline]
pub const fn mix(value: u64) -> u64 {
    let bits = value.wrapping_add(INCREMENT);
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_numbers_are_those_of_the_reference_implementation() {
        let mut generator = SplitMix64::new(1_234_567);
        assert_eq!(generator.next_u64(), 6_457_827_717_110_365_317);
        assert_eq!(generator.next_u64(), 3_203_168_211_198_807_973);
        assert_eq!(generator.next_u64(), 9_817_491_932_198_370_423);
    }
}
