//! A linearizability checker, which searches for a sequential order of operations that respects
//! their calls and returns.
//!
//! - It uses Wing and Gong's search with Lowe's memoisation ("Testing for linearizability", 2017).
//!   The caller splits a history by independent keys.
//! - An operation without a return may take effect at any time after its call, or never be
//!   observed.
//! - The search is exponential in the worst case. The final checks of a run do not need it, because
//!   Quorate's replies name their log index.

use std::collections::BTreeSet;

/// The sequential specification of the object under test.
pub trait Model {
    /// The state of the object.
    type State: Clone + Ord;
    /// An operation together with its observed result.
    type Operation;

    /// Returns the initial state.
    fn begin(&self) -> Self::State;

    /// Returns the state after an operation, or `None` if the observed result is impossible in
    /// `state`.
    fn step(&self, state: &Self::State, operation: &Self::Operation) -> Option<Self::State>;
}

/// An operation with the positions of its call and return.
#[derive(Clone, Debug)]
pub struct Interval<O> {
    /// Position of its call in the history.
    pub called: usize,
    /// Position of its return; `None` if it never returned.
    pub returned: Option<usize>,
    /// The operation and its result.
    pub operation: O,
}

/// The calls and returns in order, as a doubly linked list from which the search removes and
/// restores operations.
struct Events {
    next: Vec<usize>,
    prev: Vec<usize>,
    /// For each event, the number of its operation and, for a call, the position of the return.
    what: Vec<(usize, Option<usize>)>,
}

/// Returns whether the history is linearizable.
#[must_use]
pub fn is_linearizable<M: Model>(model: &M, history: &[Interval<M::Operation>]) -> bool {
    search(model, history, u64::MAX).expect("a search without a limit ends")
}

/// Returns whether the histories of several independent keys are all linearizable.
///
/// The keys are searched round-robin with a growing step limit, because a violation is often found long
/// before the hardest valid history is proved.
#[must_use]
pub fn are_linearizable<M: Model>(model: &M, histories: &[&[Interval<M::Operation>]]) -> bool {
    let mut open = histories.to_vec();
    let mut steps_max = 1 << 14;
    while !open.is_empty() {
        let mut left = Vec::new();
        for history in open {
            match search(model, history, steps_max) {
                Some(true) => {}
                Some(false) => return false,
                None => left.push(history),
            }
        }
        open = left;
        steps_max *= 4;
    }
    true
}

/// Searches for a linearization. Returns `None` if that takes more than `steps_max` steps.
fn search<M: Model>(model: &M, history: &[Interval<M::Operation>], steps_max: u64) -> Option<bool> {
    let mut steps = 0;
    let mut events = Events::of(history);
    let mut done = vec![0_u64; history.len().div_ceil(64)];
    let mut state = model.begin();
    let mut seen = BTreeSet::new();
    let mut lifted: Vec<(usize, M::State)> = Vec::new();
    let mut at = events.next[0];
    while events.next[0] != 0 {
        steps += 1;
        if steps > steps_max {
            return None;
        }
        let (operation, end) = events.what[at];
        let Some(end) = end else {
            // No call can be linearized here, so the search backtracks.
            let Some((call, before)) = lifted.pop() else {
                return Some(false);
            };
            let (operation, end) = events.what[call];
            state = before;
            done[operation / 64] &= !(1 << (operation % 64));
            events.restore(call, end.expect("it is a call"));
            at = events.next[call];
            continue;
        };
        let after = model.step(&state, &history[operation].operation);
        if let Some(after) = after {
            done[operation / 64] |= 1 << (operation % 64);
            if seen.insert((done.clone(), after.clone())) {
                lifted.push((at, std::mem::replace(&mut state, after)));
                events.lift(at, end);
                at = events.next[0];
                continue;
            }
            done[operation / 64] &= !(1 << (operation % 64));
        }
        at = events.next[at];
    }
    Some(true)
}

impl Events {
    fn of<O>(history: &[Interval<O>]) -> Self {
        let mut order: Vec<(usize, usize, bool)> = Vec::new();
        for (number, interval) in history.iter().enumerate() {
            order.push((interval.called, number, false));
            order.push((interval.returned.unwrap_or(usize::MAX), number, true));
        }
        order.sort_unstable();
        let mut what = vec![(0, None)];
        let mut calls = vec![0; history.len()];
        for (nth, (_, number, is_return)) in order.iter().enumerate() {
            what.push((*number, None));
            if *is_return {
                what[calls[*number]].1 = Some(nth + 1);
            } else {
                calls[*number] = nth + 1;
            }
        }
        let count = what.len();
        Self {
            next: (0..count).map(|at| (at + 1) % count).collect(),
            prev: (0..count).map(|at| (at + count - 1) % count).collect(),
            what,
        }
    }

    fn lift(&mut self, call: usize, end: usize) {
        for at in [call, end] {
            let (prev, next) = (self.prev[at], self.next[at]);
            self.next[prev] = next;
            self.prev[next] = prev;
        }
    }

    fn restore(&mut self, call: usize, end: usize) {
        for at in [end, call] {
            let (prev, next) = (self.prev[at], self.next[at]);
            self.next[prev] = at;
            self.prev[next] = at;
        }
    }
}
