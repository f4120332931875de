//! The random numbers of a scenario, which all derive from its seed.

use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use std::ops::Range;

#[derive(Clone, Debug)]
pub(crate) struct SeededRandom(ChaCha8Rng);

impl SeededRandom {
    /// Creates the generator for a seed. Each name selects a different sequence.
    pub(crate) fn new(seed: u64, name: &str) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let stream = name.bytes().fold(0, |sum: u64, byte| {
            sum.wrapping_mul(257).wrapping_add(byte.into())
        });
        random.set_stream(stream);
        Self(random)
    }

    pub(crate) fn within(&mut self, range: Range<usize>) -> usize {
        assert!(!range.is_empty(), "something to choose from");
        let choices = range.len() as u64;
        range.start + usize::try_from(self.0.next_u64() % choices).expect("below a usize")
    }

    pub(crate) fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.within(0..choices.len())]
    }

    /// Returns a random permutation of the numbers below `count`.
    pub(crate) fn permutation(&mut self, count: usize) -> Vec<usize> {
        let mut permutation: Vec<usize> = (0..count).collect();
        for last in (1..count).rev() {
            permutation.swap(last, self.within(0..last + 1));
        }
        permutation
    }
}

#[test]
fn choices_hang_on_seed_and_name_and_reach_everything() {
    let permutation = |seed, name| SeededRandom::new(seed, name).permutation(9);
    assert_eq!(permutation(1, "kill"), permutation(1, "kill"));
    assert_ne!(permutation(1, "kill"), permutation(2, "kill"));
    assert_ne!(permutation(1, "kill"), permutation(1, "pause"));
    let mut sorted = permutation(1, "kill");
    sorted.sort_unstable();
    assert!(sorted.into_iter().eq(0..9));
    let mut random = SeededRandom::new(1, "kill");
    let mut seen = [false; 3];
    (0..100).for_each(|_| seen[random.one_of(&[0, 1, 2])] = true);
    assert_eq!(seen, [true; 3]);
}
