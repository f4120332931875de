//! The latencies in each second of the measured window, for the HdrHistogram interval log.
//!
//! A full histogram for each second and stage would take 4 MB a second, so only the used buckets are kept.

use std::collections::BTreeMap;

use hdrhistogram::Histogram;

use crate::measurement::stages::latencies;

/// The number of leading bits of a value that a histogram with three significant digits keeps.
const BITS: u32 = 11;

/// The count of each bucket, by second and name.
#[derive(Clone, Debug, Default)]
pub(crate) struct Seconds(BTreeMap<usize, BTreeMap<String, BTreeMap<u64, u64>>>);

impl Seconds {
    pub(crate) fn record(&mut self, second: usize, name: &str, nanos: u64, count: u64) {
        let names = self.0.entry(second).or_default();
        if !names.contains_key(name) {
            names.insert(name.to_owned(), BTreeMap::new());
        }
        let dropped = (u64::BITS - nanos.leading_zeros()).saturating_sub(BITS);
        let buckets = names.get_mut(name).expect("it was just made");
        *buckets.entry(nanos >> dropped << dropped).or_default() += count;
    }

    pub(crate) fn add(&mut self, second: usize, name: &str, histogram: &Histogram<u64>) {
        for bucket in histogram.iter_recorded() {
            self.record(
                second,
                name,
                bucket.value_iterated_to(),
                bucket.count_at_value(),
            );
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (second, name, buckets) in other.all() {
            buckets
                .iter()
                .for_each(|(nanos, count)| self.record(second, name, *nanos, *count));
        }
    }

    fn all(&self) -> impl Iterator<Item = (usize, &str, &BTreeMap<u64, u64>)> {
        (self.0.iter()).flat_map(|(second, names)| {
            names
                .iter()
                .map(|(name, all)| (*second, name.as_str(), all))
        })
    }

    /// Returns each second's histograms with their names, in order of time.
    pub(crate) fn histograms(&self) -> impl Iterator<Item = (usize, &str, Histogram<u64>)> {
        self.all().map(|(second, name, buckets)| {
            let mut histogram = latencies();
            buckets
                .iter()
                .for_each(|(nanos, count)| histogram.saturating_record_n(*nanos, *count));
            (second, name, histogram)
        })
    }
}

#[test]
fn the_seconds_add_up_to_the_histogram_of_all_values() {
    let (mut seconds, mut whole) = (Seconds::default(), latencies());
    for number in 1..20_000_u64 {
        let nanos = crate::generator::workload::mix(number) >> (24 + number % 39) | 1;
        seconds.record(number as usize % 3, "stage", nanos, 1);
        whole.saturating_record(nanos);
    }
    let mut sum = latencies();
    seconds
        .histograms()
        .for_each(|(.., one)| sum.add(one).unwrap());
    assert!(sum == whole);
}
