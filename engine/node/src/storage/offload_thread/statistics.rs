//! The statistics of a node's offload threads. Each thread writes its own, and every core reports
//! those of the whole node.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use shard::log_archive::offload::StoreCounts;

const COUNTS: usize = size_of::<StoreCounts>() / size_of::<u64>();

/// A Unix time in seconds, and an answer of the store.
pub(super) type Answered = (u64, Arc<str>);

/// The statistics of one thread. Cores read them without blocking.
#[derive(Debug, Default)]
pub(super) struct Statistics {
    counts: [AtomicU64; COUNTS],
    pub(super) trouble: Mutex<Option<Answered>>,
    /// The time since which the store has refused uploads, and its last answer.
    pub(super) refusal: Mutex<Option<Answered>>,
}

impl Statistics {
    pub(super) fn set_counts(&self, counts: &StoreCounts) {
        let values: [u64; COUNTS] = zerocopy::transmute!(*counts);
        for (counter, value) in self.counts.iter().zip(values) {
            counter.store(value, Ordering::Relaxed);
        }
    }
}

/// Returns the sums of all threads' counts.
pub(super) fn counts(all: &[Statistics]) -> StoreCounts {
    let sum = |nth: usize| {
        all.iter()
            .map(move |one| one.counts[nth].load(Ordering::Relaxed))
    };
    let values: [u64; COUNTS] = std::array::from_fn(|nth| sum(nth).sum());
    zerocopy::transmute!(values)
}

/// Returns the newest error of any thread.
pub(super) fn trouble(all: &[Statistics]) -> Option<Answered> {
    let troubles = all
        .iter()
        .filter_map(|one| one.trouble.try_lock().ok()?.clone());
    troubles.max()
}

/// Returns the refusal that has lasted longest.
pub(super) fn refusal(all: &[Statistics]) -> Option<Answered> {
    let refusals = all
        .iter()
        .filter_map(|one| one.refusal.try_lock().ok()?.clone());
    refusals.min()
}

#[test]
fn a_thread_that_works_hides_no_refusal_of_another() {
    let all = [(); 3].map(|()| Statistics::default());
    for (one, second) in all.iter().zip([20, 10]) {
        let answered = Some((second, Arc::from("denied")));
        *one.refusal.lock().unwrap() = answered.clone();
        *one.trouble.lock().unwrap() = answered;
        one.set_counts(&StoreCounts {
            requests: second,
            ..StoreCounts::default()
        });
    }
    assert_eq!(counts(&all).requests, 30);
    assert_eq!(refusal(&all).map(|(since, _)| since), Some(10));
    assert_eq!(trouble(&all).map(|(at, _)| at), Some(20));
}
