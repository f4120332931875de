//! Sorts the entries of one piece (file) of an index volume's table, by a radix sort on the leading
//! bits of their keys.
//!
//! The keys are hashes, so they spread evenly over the bins, and each bin fits into the processor's cache. If a client
//! has chosen keys whose hashes cluster, the sort falls back to comparisons.

use core::hint::select_unpredictable;

use rows::widest;

use crate::volumes::table::{self, Run};

/// The number of a key's bits that select its bin. The keys of a bin thus have the same leading byte,
/// which is not stored.
const BIN_BITS: u32 = u8::BITS;

/// The maximum number of entries with equal leading bits that are sorted by insertion.
const INSERTED_MAX: u32 = 64;

/// The entries of one piece, divided into bins. A key's leading bits select the piece, and the next
/// bits select the bin.
#[derive(Default)]
pub(super) struct Bins {
    /// The entries, as [`table::shortened`] returns them.
    bins: Vec<Vec<u64>>,
    piece_bits: u32,
    expected: usize,
}

impl Bins {
    /// Creates bins with room for about `expected` entries, so that they need no reallocation.
    pub(super) const fn new(piece_bits: u32, expected: usize) -> Self {
        Self {
            bins: Vec::new(),
            piece_bits,
            expected,
        }
    }

    #[inline(always)]
    pub(super) fn push(&mut self, key: u64, children: u8) {
        if self.bins.is_empty() {
            self.allocate();
        }
        let bin = key << self.piece_bits >> (u64::BITS - BIN_BITS);
        self.bins[bin as usize].push(table::shortened(key, children));
    }

    #[cold]
    fn allocate(&mut self) {
        let average = self.expected >> BIN_BITS;
        let bin = || Vec::with_capacity(average + average / 4);
        self.bins.resize_with(1 << BIN_BITS, bin);
    }

    /// Returns all entries as consecutive sorted runs, in which entries with equal keys are merged. All keys must
    /// belong to the piece with this number.
    pub(super) fn sorted(self, piece: u64) -> Vec<Run> {
        let (mut sorted, mut starts, mut runs) = (Vec::new(), Vec::new(), Vec::new());
        for (bin, mut entries) in (0..).zip(self.bins).filter(|bin| !bin.1.is_empty()) {
            sorted.resize(entries.len(), 0);
            widest!(sort(&entries, self.piece_bits, &mut starts, &mut sorted));
            join(&sorted, &mut entries);
            let (first_key, _) =
                table::keys_of(self.piece_bits + BIN_BITS, piece << BIN_BITS | bin);
            let leading = first_key & !(u64::MAX >> BIN_BITS);
            runs.push(Run { leading, entries });
        }
        runs
    }
}

/// Sorts the entries into `sorted`. All entries have the same `shared_bits` leading bits.
///
/// A counting sort runs first. It has more counters than entries, so the insertion sort that follows moves few entries.
#[inline(always)]
fn sort(entries: &[u64], shared_bits: u32, starts: &mut Vec<u32>, sorted: &mut [u64]) {
    let bits = entries.len().ilog2() + 2;
    let counter = |entry: &u64| (entry << shared_bits >> (u64::BITS - bits)) as usize;
    starts.clear();
    starts.resize(1 << bits, 0);
    let starts = &mut starts[..];
    entries.iter().for_each(|entry| starts[counter(entry)] += 1);
    if starts.iter().fold(0, |any, count| any | count) >= INSERTED_MAX {
        sorted.copy_from_slice(entries);
        return sorted.sort_unstable();
    }
    let mut sum = 0;
    for start in &mut *starts {
        (*start, sum) = (sum, sum + *start);
    }
    for entry in entries {
        let start = &mut starts[counter(entry)];
        sorted[*start as usize] = *entry;
        *start += 1;
    }
    for mut at in 1..sorted.len() {
        while at > 0 && sorted[at - 1] > sorted[at] {
            sorted.swap(at - 1, at);
            at -= 1;
        }
    }
}

/// Copies the sorted entries to `joined`, and merges those with equal keys. Both buffers must start with the same,
/// nonzero length.
fn join(sorted: &[u64], joined: &mut Vec<u64>) {
    let (mut last, mut position) = (sorted[0], 0);
    for entry in sorted {
        let is_same = (entry ^ last) >> u8::BITS == 0;
        last = entry | select_unpredictable(is_same, last, 0);
        position += usize::from(!is_same);
        joined[position] = last;
    }
    joined.truncate(position + 1);
}

#[test]
fn bins_sort_and_join_as_a_comparison_sort_does_however_the_keys_crowd() {
    for (count, piece_bits, piece, shift) in [
        (0, 0, 0, 0),
        (300, 0, 0, 0),
        (50_000, 3, 5, 3),
        (5_000, 3, 7, 40),
        (5_000, 11, 1_234, 11),
    ] {
        let last_key = table::keys_of(piece_bits, piece).1;
        let mut bins = Bins::new(piece_bits, 1_000);
        let mut expected = std::collections::BTreeMap::new();
        for id in 0..count {
            let key = last_key - (table::id_key(id / 3, 1) >> shift);
            bins.push(key, 1 << (id % 8));
            *expected.entry(key).or_insert(0_u8) |= 1 << (id % 8);
        }
        let runs = bins.sorted(piece);
        assert!(runs.iter().flat_map(|run| run.iter_from(0)).eq(expected));
    }
}

#[test]
fn bins_take_ten_bytes_for_each_expected_entry_and_do_not_grow() {
    let count = 1 << 19;
    let mut bins = Bins::new(0, count);
    (0..count).for_each(|id| bins.push(table::id_key(id as u128, 1), 1));
    let words: usize = bins.bins.iter().map(Vec::capacity).sum();
    assert_eq!(words * size_of::<u64>(), count * 10);
}
