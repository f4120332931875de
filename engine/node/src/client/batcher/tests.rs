//! Tests of the batcher, with calls of which a batch holds ten items.

use std::sync::atomic::Ordering;

use super::*;

#[derive(Debug)]
struct Items {
    kind: char,
    count: usize,
    allowance: Allowance,
}

impl Call for Items {
    type Usage = usize;

    fn items(&self) -> usize {
        self.count
    }

    fn fit(&self, usage: &mut usize, most: usize) -> usize {
        let count = self.count.min(most).min(10 - *usage);
        *usage += count;
        count
    }

    fn is_like(&self, other: &Self) -> bool {
        self.kind == other.kind
    }

    fn bytes(&self) -> usize {
        self.count
    }

    fn allowance(&mut self) -> &mut Allowance {
        &mut self.allowance
    }
}

fn batcher_of(calls: &[(char, usize)]) -> Batcher<Items> {
    let mut batcher = Batcher::new(0, Arc::default());
    let calls = calls.iter().map(|&(kind, count)| Items {
        kind,
        count,
        allowance: Allowance::default(),
    });
    batcher.put_back(calls.collect());
    batcher
}

/// Fills an idle sender, and returns the numbers of its calls and items.
fn fill(batcher: &mut Batcher<Items>) -> (usize, usize) {
    let at = batcher.idle().expect("a sender is idle");
    batcher.fill(at, Time(0));
    (batcher.senders[at].calls.len(), batcher.senders[at].items)
}

#[test]
fn calls_join_a_batch_only_if_they_are_alike_and_fit_whole() {
    let mut batcher = batcher_of(&[('a', 4), ('a', 4), ('a', 4), ('b', 25), ('b', 1), ('c', 7)]);
    let batches = [(); SESSIONS].map(|()| fill(&mut batcher));
    assert_eq!(batches, [(2, 8), (1, 4), (1, 10), (1, 1)]);
    assert_eq!(batcher.idle(), None);
    assert_eq!(batcher.queued().load(Ordering::Relaxed), 7);
}

#[test]
fn halving_leaves_the_first_item_alone_and_lets_no_later_call_join() {
    let mut batcher = batcher_of(&[('a', 3), ('a', 2), ('a', 5), ('a', 1)]);
    for expected in [(3, 10), (2, 5), (1, 3), (1, 2), (1, 1)] {
        assert_eq!(fill(&mut batcher), expected);
        let calls = batcher.end(0, false);
        batcher.halve(calls, expected.1);
    }
    assert_eq!(batcher.queued().load(Ordering::Relaxed), 11);
    let rest = [(); SESSIONS].map(|()| fill(&mut batcher));
    assert_eq!(rest, [(1, 1), (1, 2), (1, 5), (1, 1)]);
}

#[test]
fn a_sender_that_was_set_aside_is_dropped_when_its_request_ends() {
    let mut batcher = batcher_of(&[('a', 1)]);
    fill(&mut batcher);
    let client = batcher.senders[0].client;
    batcher.set_aside(0);
    assert_eq!((batcher.idle(), batcher.find(client)), (Some(0), Some(4)));
    assert_eq!(batcher.end_all().len(), 1);
    assert_eq!(batcher.find(client), None);
}
