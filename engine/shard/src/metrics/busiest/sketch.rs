//! A weighted Misra-Gries sketch, which finds frequent items.
//!
//! - When the sketch has too many keys, it subtracts the median weight from every key, and drops the keys that have no
//!   weight left.
//! - A weight is therefore never too high, and too low by at most 1/256 of the sum of all weights.

use std::collections::BTreeMap;

const KEYS_MAX: usize = 512;
/// The minimum number of samples that a key needs to be reported. A key with fewer samples may be no busier than any
/// other.
const SAMPLES_MIN: u64 = 5;

#[derive(Clone, Copy, Debug, Default)]
struct Counter {
    weight: u64,
    /// The distance between samples when the key was last counted.
    stride: u64,
}

#[derive(Debug, Default)]
pub(super) struct Sketch<K>(BTreeMap<K, Counter>);

impl<K: Ord + ToString> Sketch<K> {
    /// Adds the weight of samples that were taken at the distance `stride`.
    pub(super) fn add(&mut self, key: K, weight: u64, stride: u64) {
        let counter = self.0.entry(key).or_default();
        (counter.weight, counter.stride) = (counter.weight + weight, stride);
        if self.0.len() > KEYS_MAX {
            let mut weights = Vec::from_iter(self.0.values().map(|counter| counter.weight));
            let median = *weights.select_nth_unstable(KEYS_MAX / 2).1;
            self.0.retain(|_, counter| {
                counter.weight = counter.weight.saturating_sub(median);
                counter.weight > 0
            });
        }
    }

    /// Returns at most `count` keys of these sketches with the sums of their weights, the heaviest first.
    pub(super) fn most<'a>(all: impl Iterator<Item = &'a Self>, count: usize) -> Vec<(String, u64)>
    where
        K: 'a,
    {
        let mut sums = BTreeMap::<&K, Counter>::new();
        for (key, counter) in all.flat_map(|sketch| &sketch.0) {
            let sum = sums.entry(key).or_default();
            (sum.weight, sum.stride) =
                (sum.weight + counter.weight, sum.stride.max(counter.stride));
        }
        sums.retain(|_, sum| sum.stride == 1 || sum.weight >= SAMPLES_MIN * sum.stride);
        let mut most = Vec::from_iter(sums);
        most.sort_by_key(|(_, sum)| std::cmp::Reverse(sum.weight));
        let listed = most.into_iter().take(count);
        Vec::from_iter(listed.map(|(key, sum)| (key.to_string(), sum.weight)))
    }
}

#[test]
fn a_million_keys_take_no_more_room_and_a_frequent_one_keeps_its_weight() {
    let mut sketch = Sketch::<u64>::default();
    for nth in 0..1_000_000 {
        sketch.add(if nth % 100 == 0 { 0 } else { nth }, 1, 1);
        assert!(sketch.0.len() <= KEYS_MAX);
    }
    let most = Sketch::most([&sketch].into_iter(), 1);
    assert!(most[0].0 == "0" && (10_000 - 1_000_000 / 256..=10_000).contains(&most[0].1));
}
