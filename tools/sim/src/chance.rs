//! Deterministic random numbers, in independent streams that all derive from one seed.
//!
//! - Each stream has a name. Drawing more numbers from one stream does not change another.
//! - Only integers are used, so the same seed gives the same numbers on every machine.

use foundation::split_mix::SplitMix64;

/// One stream of random numbers.
#[derive(Clone, Debug)]
pub struct Chance(SplitMix64);

impl Chance {
    /// Creates the unnamed stream of a seed.
    #[must_use]
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    /// Creates the stream with this name for a seed.
    #[must_use]
    pub fn named(seed: u64, name: &str) -> Self {
        let name = u64::from(crc32fast::hash(name.as_bytes()));
        let mut random = SplitMix64::new(seed ^ name << 32 ^ name);
        Self(SplitMix64::new(random.next_u64()))
    }

    /// Returns a random 64-bit number.
    pub fn roll(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number below `bound`, or 0 if the bound is 0.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    /// Returns a random index into a list of this length.
    ///
    /// # Panics
    /// Panics if the length is 0.
    pub(crate) fn place(&mut self, length: usize) -> usize {
        assert!(length > 0, "nothing to choose from");
        usize::try_from(self.0.below(length as u64)).expect("below a usize")
    }

    /// Returns a random element of `among`.
    pub(crate) fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.place(among.len())]
    }

    /// Returns a number from `least` to `most`, inclusive.
    pub fn between(&mut self, least: u64, most: u64) -> u64 {
        least + self.0.below(most.saturating_sub(least) + 1)
    }

    /// Returns a number from `least` to `most` that is roughly log-uniform: every power of two is
    /// equally likely.
    pub fn magnitude(&mut self, least: u64, most: u64) -> u64 {
        let (low, high) = (least.max(1).ilog2(), most.max(1).ilog2());
        let top = 1 << self.between(u64::from(low), u64::from(high));
        (top + self.0.below(top)).clamp(least, most)
    }

    /// Returns true with a probability of `odds` in 1,000.
    pub(crate) fn permille(&mut self, odds: u64) -> bool {
        self.0.below(1000) < odds
    }

    /// Returns a waiting time with this mean. It is the sum of two uniform draws, so very short and
    /// very long times are rare.
    pub(crate) fn around(&mut self, mean: u64) -> u64 {
        self.0.below(mean + 1) + self.0.below(mean + 1)
    }
}
