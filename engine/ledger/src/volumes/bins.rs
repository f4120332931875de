//! Sorts the entries of one piece (file) of an index volume's table, by a radix sort on the leading
//! bits of their keys.
//!
//! The keys are hashes, so they spread evenly over the bins, and each bin fits into the processor's
//! cache. Keys that a client has made to crowd together fall back to a comparison sort.

use crate::volumes::table::{self, Entry};

/// The number of a key's bits that select its bin.
const BIN_BITS: u32 = 8;

/// The most entries with equal leading bits that are left to an insertion sort.
const INSERTED_MAX: u32 = 64;

/// The entries of one piece, divided into bins. A key's leading bits select the piece, and the next
/// bits select the bin.
#[derive(Default)]
pub(super) struct Bins {
    bins: Vec<Vec<Entry>>,
    piece_bits: u32,
}

impl Bins {
    pub(super) const fn new(piece_bits: u32) -> Self {
        Self {
            bins: Vec::new(),
            piece_bits,
        }
    }

    #[inline(always)]
    pub(super) fn push(&mut self, entry: Entry) {
        if self.bins.is_empty() {
            self.bins.resize_with(1 << BIN_BITS, Vec::new);
        }
        self.bins[(entry.0 << self.piece_bits >> (u64::BITS - BIN_BITS)) as usize].push(entry);
    }

    /// Returns consecutive runs of all entries, sorted, and with equal keys joined.
    pub(super) fn sorted(mut self) -> Vec<Vec<Entry>> {
        let (mut unsorted, mut starts) = (Vec::new(), Vec::new());
        for bin in self.bins.iter_mut().filter(|bin| bin.len() > 1) {
            unsorted.clone_from(bin);
            sort(&unsorted, self.piece_bits + BIN_BITS, &mut starts, bin);
            table::join(bin);
        }
        self.bins
    }
}

/// Sorts `sorted`, of which `entries` is a copy. The keys agree in `shared_bits` leading bits. A counting sort with
/// more counters than entries leaves few for the insertion sort to move.
fn sort(entries: &[Entry], shared_bits: u32, starts: &mut Vec<u32>, sorted: &mut [Entry]) {
    let bits = entries.len().ilog2() + 2;
    let counter = |entry: &Entry| (entry.0 << shared_bits >> (u64::BITS - bits)) as usize;
    starts.clear();
    starts.resize(1 << bits, 0);
    let starts = &mut starts[..];
    entries.iter().for_each(|entry| starts[counter(entry)] += 1);
    if starts.iter().fold(0, |any, count| any | count) >= INSERTED_MAX {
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
        while at > 0 && sorted[at - 1].0 > sorted[at].0 {
            sorted.swap(at - 1, at);
            at -= 1;
        }
    }
}

#[test]
fn bins_sort_and_join_as_a_comparison_sort_does_however_the_keys_crowd() {
    for (count, piece_bits, shift) in [(0, 0, 0), (300, 0, 0), (50_000, 3, 3), (5_000, 3, 40)] {
        let entry = |id: u128| {
            (
                u64::MAX - (table::id_key(id / 3, 1) >> shift),
                1 << (id % 8),
            )
        };
        let (mut bins, mut all) = (Bins::new(piece_bits), Vec::from_iter((0..count).map(entry)));
        all.iter().for_each(|entry| bins.push(*entry));
        all.sort_unstable();
        table::join(&mut all);
        assert_eq!(bins.sorted().concat(), all);
    }
}
