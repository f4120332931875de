//! Proposes the operations that state machines schedule for a certain time, such as expiries, so
//! that they happen in idle groups too.
//!
//! - Every replica knows when its state machine has an operation due. Only the leader proposes it,
//!   and repeats the proposal if it is not applied in time.
//! - A group with nothing scheduled costs nothing.
//! - The deadlines are wall-clock times, like the timestamps of entries, and are only hints.

use std::collections::BTreeSet;

use machine::ids::Time;
use raft::effects::Role;

use crate::clock::Clock;
use crate::group::Groups;
use crate::limits::PULSE_AGAIN_NS;
use crate::peers::cluster_time::ClusterTime;
use crate::turn::Turn;
use crate::turn::decide;
use crate::turn::persist::Persisted;

/// The minimum delay before an imminent deadline is checked again, in nanoseconds.
const LOOK_AGAIN_NS: u64 = 1_000_000;

/// The wall-clock deadlines at which the state machines of one shard have operations due, by slot.
#[derive(Debug)]
pub(crate) struct Pulses {
    at: Vec<Option<u64>>,
    order: BTreeSet<(u64, u32)>,
}

impl Pulses {
    /// Creates the deadlines for `slots` groups, all of which are checked in the first turn.
    pub(crate) fn new(slots: usize) -> Self {
        let slots = u32::try_from(slots).expect("slots have 32 bits");
        Self {
            at: vec![Some(0); slots as usize],
            order: (0..slots).map(|slot| (0, slot)).collect(),
        }
    }

    pub(crate) fn add_slot(&mut self) {
        self.at.push(None);
    }

    /// Replaces the slot's deadline, or removes it if `at` is `None`.
    pub(crate) fn set(&mut self, slot: u32, at: Option<u64>) {
        let known = &mut self.at[slot as usize];
        if *known == at {
            return;
        }
        if let Some(known) = known.take() {
            self.order.remove(&(known, slot));
        }
        *known = at;
        self.order.extend(at.map(|at| (at, slot)));
    }

    /// Removes and returns a slot whose deadline has passed.
    fn next(&mut self, wall: u64) -> Option<u32> {
        let (at, slot) = *self.order.first()?;
        if at > wall {
            return None;
        }
        self.set(slot, None);
        Some(slot)
    }
}

impl Turn {
    /// Returns whether the log has accepted all writes of earlier turns. Call it before this turn's
    /// client commands are queued, or a steady load would keep scheduled operations out of the log.
    pub(crate) fn has_room_for_pulses(&self) -> bool {
        self.write_queue.is_clear() && self.storage != Persisted::Full
    }

    /// Proposes the scheduled operations that are due in the groups that this node leads. If `has_room` is false, the
    /// log is busy in this turn and the operations are postponed.
    pub(crate) fn pulse(
        &mut self,
        groups: &mut Groups,
        cluster_time: &ClusterTime,
        has_room: bool,
        clock: &impl Clock,
    ) {
        if self.pulses.order.is_empty() {
            return;
        }
        let (now, wall) = (clock.now(), clock.wall());
        while let Some(slot) = self.pulses.next(wall) {
            let replica = &mut groups[slot];
            let Some((at, operation)) = replica.machine.hooks().schedule.due() else {
                continue;
            };
            let time = replica.entry_time(now, wall);
            if at > time {
                // The time that a group assigns to its entries advances more slowly while it is ahead
                // of the wall clock, so estimate the deadline again.
                let on_wall = replica.on_wall(at, now, wall);
                self.pulses
                    .set(slot, Some(on_wall.max(wall + LOOK_AGAIN_NS)));
                continue;
            }
            if replica.raft.role() == Role::Leader && has_room && cluster_time.may_stamp(replica) {
                decide::propose_due(replica, slot, operation, self, now, time);
            }
            // Applying the entry sets the next deadline. If the entry is lost, whichever node leads
            // after `PULSE_AGAIN_NS` proposes the operation again.
            self.pulses.set(slot, Some(wall + PULSE_AGAIN_NS));
        }
    }

    /// Returns the monotonic time at which the next scheduled operation is due.
    pub(crate) fn next_pulse(&self, clock: &impl Clock) -> Option<Time> {
        let (at, _) = self.pulses.order.first()?;
        Some(clock.now().plus(at.saturating_sub(clock.wall())))
    }
}

#[cfg(test)]
mod tests {
    use super::Pulses;

    #[test]
    fn each_slot_has_one_moment_and_the_soonest_comes_first() {
        let mut pulses = Pulses::new(3);
        assert_eq!(
            [0, 0, 0].map(|wall| pulses.next(wall)),
            [Some(0), Some(1), Some(2)]
        );
        assert_eq!(pulses.next(u64::MAX), None);
        pulses.set(2, Some(30));
        pulses.set(0, Some(20));
        pulses.set(2, Some(10));
        pulses.set(1, Some(5));
        pulses.set(1, None);
        assert_eq!(pulses.next(9), None);
        assert_eq!(
            [25, 25, 25].map(|wall| pulses.next(wall)),
            [Some(2), Some(0), None]
        );
        assert!(pulses.order.is_empty());
    }
}
