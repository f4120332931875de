//! The queue of remote regions' requests that wait to be forwarded.
//!
//! - Requests of one kind (group and operation) are sent as one batch, even if others arrived in
//!   between, because a commit across countries takes tens of milliseconds.
//! - Each kind may have a few batches in flight, independently of the other kinds.

use std::collections::{BTreeMap, VecDeque};

/// The maximum bytes of a batch of requests. A request that is longer than this is sent alone.
const TOGETHER_BYTES_MAX: usize = 256 << 10;

/// The key by which requests are batched: their group and their operation.
pub(super) type BatchKey = (u64, u8);

pub(super) struct Queue<T> {
    /// The waiting requests, each with its kind and its size in bytes.
    waiting: VecDeque<(BatchKey, usize, T)>,
    /// The number of batches of each kind that are in flight.
    busy: BTreeMap<BatchKey, usize>,
    batches_per_kind: usize,
}

impl<T> Queue<T> {
    pub(super) const fn new(batches_per_kind: usize) -> Self {
        Self {
            waiting: VecDeque::new(),
            busy: BTreeMap::new(),
            batches_per_kind,
        }
    }

    pub(super) fn push(&mut self, kind: BatchKey, bytes: usize, request: T) {
        self.waiting.push_back((kind, bytes, request));
    }

    /// Notes that a batch of this kind has ended.
    pub(super) fn finish(&mut self, kind: BatchKey) {
        self.busy.entry(kind).and_modify(|busy| *busy -= 1);
    }

    /// Returns the next batch that may be sent.
    pub(super) fn take(&mut self) -> Option<(BatchKey, Vec<T>)> {
        let mut kinds = self.waiting.iter().map(|(kind, ..)| *kind);
        let first = kinds.find(|kind| self.busy.get(kind) < Some(&self.batches_per_kind))?;
        *self.busy.entry(first).or_default() += 1;
        let (mut sum, mut together) = (0, Vec::new());
        for (kind, bytes, request) in std::mem::take(&mut self.waiting) {
            if kind == first && (together.is_empty() || sum + bytes <= TOGETHER_BYTES_MAX) {
                sum += bytes;
                together.push(request);
            } else {
                self.waiting.push_back((kind, bytes, request));
            }
        }
        Some((first, together))
    }
}

#[test]
fn alternating_requests_are_combined_and_one_kind_has_few_batches() {
    let (mut queue, one, other) = (Queue::new(3), (0, 1), (0, 2));
    (0..6).for_each(|nth| queue.push([one, other][nth % 2], 1, nth));
    assert_eq!(queue.take(), Some((one, vec![0, 2, 4])));
    assert_eq!(queue.take(), Some((other, vec![1, 3, 5])));
    queue.finish(one);

    (0..4).for_each(|nth| queue.push(one, TOGETHER_BYTES_MAX + 1, nth));
    queue.push(other, 1, 9);
    let taken = Vec::from_iter(std::iter::from_fn(|| queue.take()).flat_map(|taken| taken.1));
    assert_eq!(taken, [0, 1, 2, 9]);
    queue.finish(one);
    assert_eq!(queue.take(), Some((one, vec![3])));
}
