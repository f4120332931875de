//! The queue of remote regions' requests that wait for a worker.
//!
//! - Requests of one kind (group and operation) are sent as one batch, even if others arrived in
//!   between, because a commit across countries takes tens of milliseconds.
//! - One kind may occupy only some of the workers, so a group without a leader does not block the others.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

/// Maximum bytes of combined requests; a longer one is sent alone.
const TOGETHER_BYTES_MAX: usize = 256 << 10;

/// The key by which requests are batched: their group and their operation.
pub(super) type Kind = (u64, u8);

struct State<T> {
    /// The waiting requests, each with its kind and its size in bytes.
    waiting: VecDeque<(Kind, usize, T)>,
    busy: BTreeMap<Kind, usize>,
    workers_per_kind: usize,
    is_closed: bool,
}

pub(super) struct Queue<T> {
    state: Mutex<State<T>>,
    has_news: Condvar,
}

/// The output omits the requests, so that no amounts are printed.
impl<T> std::fmt::Debug for Queue<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Queue").finish_non_exhaustive()
    }
}

impl<T> Queue<T> {
    pub(super) const fn new(workers_per_kind: usize) -> Self {
        Self {
            state: Mutex::new(State {
                waiting: VecDeque::new(),
                busy: BTreeMap::new(),
                workers_per_kind,
                is_closed: false,
            }),
            has_news: Condvar::new(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn push(&self, kind: Kind, bytes: usize, request: T) {
        self.state().waiting.push_back((kind, bytes, request));
        self.has_news.notify_one();
    }

    pub(super) fn close(&self) {
        self.state().is_closed = true;
        self.has_news.notify_all();
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state().is_closed
    }

    /// Blocks until a batch of requests is available, and returns `None` once the queue is closed.
    /// `done` is the kind of the batch that the calling worker has just finished.
    pub(super) fn next(&self, done: Option<Kind>) -> Option<(Kind, Vec<T>)> {
        let mut state = self.state();
        if let Some(busy) = done.and_then(|kind| state.busy.get_mut(&kind)) {
            *busy -= 1;
        }
        while !state.is_closed {
            if let Some(taken) = state.take() {
                return Some(taken);
            }
            state = self
                .has_news
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
        }
        None
    }
}

impl<T> State<T> {
    fn take(&mut self) -> Option<(Kind, Vec<T>)> {
        let mut kinds = self.waiting.iter().map(|(kind, ..)| *kind);
        let first = kinds.find(|kind| self.busy.get(kind) < Some(&self.workers_per_kind))?;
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
fn alternating_requests_are_combined_and_one_kind_takes_few_workers() {
    let (queue, one, other) = (Queue::new(3), (0, 1), (0, 2));
    (0..6).for_each(|nth| queue.push([one, other][nth % 2], 1, nth));
    assert_eq!(queue.next(None), Some((one, vec![0, 2, 4])));
    assert_eq!(queue.next(Some(one)), Some((other, vec![1, 3, 5])));

    (0..4).for_each(|nth| queue.push(one, TOGETHER_BYTES_MAX + 1, nth));
    queue.push(other, 1, 9);
    let taken =
        [None, None, None, None, Some(one)].map(|done| queue.next(done).map(|taken| taken.1));
    assert_eq!(taken, [0, 1, 2, 9, 3].map(|nth| Some(vec![nth])));
    queue.close();
    assert_eq!(queue.next(None), None);
}
