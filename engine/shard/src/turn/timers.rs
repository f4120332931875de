//! The Raft timers of a shard's groups, kept in a heap with lazy deletion.
//!
//! - An idle group has no timer, so ten thousand idle groups cost nothing.
//! - A group's current deadline is the one in `wanted`. Its other deadlines in the heap are
//!   outdated, and are skipped when they reach the top.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use machine::ids::Time;

/// The Raft timers of one shard, by slot.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    heap: BinaryHeap<Reverse<(Time, u32)>>,
    wanted: Vec<Option<Time>>,
}

impl Timers {
    /// Creates the timers for `slots` groups, none of which has a deadline.
    #[must_use]
    pub(crate) fn new(slots: usize) -> Self {
        Self {
            heap: BinaryHeap::new(),
            wanted: vec![None; slots],
        }
    }

    pub(crate) fn add_slot(&mut self) {
        self.wanted.push(None);
    }

    /// Replaces the slot's deadline, or removes it if `at` is `None`.
    pub(crate) fn set(&mut self, slot: u32, at: Option<Time>) {
        let wanted = &mut self.wanted[slot as usize];
        if *wanted == at {
            return;
        }
        *wanted = at;
        if let Some(at) = at {
            self.heap.push(Reverse((at, slot)));
        }
    }

    /// Returns the earliest deadline of any group.
    pub(crate) fn earliest(&mut self) -> Option<Time> {
        while let Some(Reverse((at, slot))) = self.heap.peek() {
            if self.wanted[*slot as usize] == Some(*at) {
                return Some(*at);
            }
            self.heap.pop();
        }
        None
    }

    /// Removes and returns one slot whose deadline has passed.
    pub(crate) fn expired(&mut self, now: Time) -> Option<u32> {
        let at = self.earliest()?;
        if at > now {
            return None;
        }
        let Reverse((_, slot)) = self.heap.pop()?;
        self.wanted[slot as usize] = None;
        Some(slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_deadline_of_a_slot_counts() {
        let mut timers = Timers::new(3);
        timers.set(0, Some(Time(10)));
        timers.set(1, Some(Time(20)));
        timers.set(0, Some(Time(30)));
        timers.set(2, Some(Time(5)));
        timers.set(2, None);
        assert_eq!(timers.earliest(), Some(Time(20)));
        assert_eq!(timers.expired(Time(19)), None);
        assert_eq!(timers.expired(Time(40)), Some(1));
        assert_eq!(timers.expired(Time(40)), Some(0));
        assert_eq!(timers.expired(Time(40)), None);
        assert_eq!(timers.earliest(), None);
    }
}
