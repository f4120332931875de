//! Lets the long requests of one coordinator take turns when they contend for accounts.
//!
//! A request [rests](transaction::sequence::IntentCoordinator::is_resting) when it backs off to let a competing request
//! finish. It can only guess how long that takes. If this coordinator runs another long request, that request is the
//! likely competitor. The resting request is then *parked* until a long request ends, or until no long request makes
//! progress.

use std::collections::BTreeSet;

use machine::ids::Time;

use crate::service::coordinator::Coordinator;
use crate::service::coordinator::plan::Phase;

/// The time for which a request stays parked after the last progress of a long request.
const STALL_NS: u64 = 2_000_000_000;

/// The ids of a coordinator's long requests. A lower id belongs to an older request.
#[derive(Debug, Default)]
pub(super) struct Turns {
    running: BTreeSet<u64>,
    parked: BTreeSet<u64>,
    /// The earliest time at which a running request's progress extends the parked requests' wait again.
    prolong_at: u64,
}

impl Turns {
    fn run(&mut self, id: u64) {
        self.parked.remove(&id);
        self.running.insert(id);
    }

    /// Parks a resting request if another long request is running. Returns whether it was parked.
    fn rest(&mut self, id: u64) -> bool {
        self.running.remove(&id);
        let is_parked = !self.running.is_empty();
        match is_parked {
            true => _ = self.parked.insert(id),
            false => self.run(id),
        }
        is_parked
    }

    /// Forgets a request that has ended, and returns the parked request whose turn has come.
    pub(super) fn end(&mut self, id: u64) -> Option<u64> {
        self.parked.remove(&id);
        self.running.remove(&id).then_some(())?;
        let next = *self.parked.first()?;
        self.run(next);
        Some(next)
    }
}

impl Coordinator {
    /// Notes that a request enters this phase, and returns the pause in nanoseconds before its sub-requests.
    pub(super) fn pause_before(&mut self, id: u64, phase: &mut Phase, now: Time) -> u64 {
        let (pause_ns, turns) = (phase.pause_ns(), &mut self.turns);
        let Phase::Cross(crossings) = phase else {
            return pause_ns;
        };
        let is_outranked = turns.running.first().is_some_and(|oldest| *oldest < id);
        crossings.coordinator.set_outranked(is_outranked);
        if crossings.coordinator.is_resting() {
            return if turns.rest(id) { STALL_NS } else { pause_ns };
        }
        if crossings.coordinator.is_long() || turns.parked.contains(&id) {
            turns.run(id);
        }
        if pause_ns == 0 && now.0 >= turns.prolong_at && turns.running.contains(&id) {
            turns.prolong_at = now.0 + STALL_NS / 8;
            for parked in &turns.parked {
                let unsent = &self.requests.get_mut(*parked).sub_requests;
                self.sub_requests.reschedule(unsent, now.plus(STALL_NS));
            }
        }
        pause_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resting_request_waits_until_a_long_request_ends_and_the_oldest_goes_first() {
        let mut turns = Turns::default();
        (1..=3).for_each(|id| turns.run(id));
        // The last running request is not parked, because there is no other request to wait for.
        assert_eq!([2, 1, 3].map(|id| turns.rest(id)), [true, true, false]);
        assert_eq!(turns.end(9), None);
        assert_eq!([3, 1, 2].map(|id| turns.end(id)), [Some(1), Some(2), None]);
        assert!(turns.running.is_empty() && turns.parked.is_empty());
    }
}
