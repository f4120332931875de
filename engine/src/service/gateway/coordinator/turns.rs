//! Lets the long requests of one coordinator take turns when they contend for accounts.
//!
//! A request that [rests](transaction::sequence::IntentCoordinator::is_resting) can only guess when its
//! competitor ends. If this coordinator runs another long request, that is the likely competitor, so the resting
//! request is parked until a long request ends. A timeout bounds the wait if the guess is wrong.

use std::collections::BTreeSet;

use crate::service::gateway::coordinator::plan::Phase;

/// The timeout of a parked request for each long request that is ahead of it, and the longest timeout.
const TURN_NS: u64 = 500_000_000;
const PARKED_NS_MAX: u64 = 3_000_000_000;

/// The ids of a coordinator's long requests. A lower id belongs to an older request.
#[derive(Debug, Default)]
pub(super) struct Turns {
    running: BTreeSet<u64>,
    parked: BTreeSet<u64>,
}

impl Turns {
    /// Notes that a request enters this phase, and returns the pause in nanoseconds before its sub-requests.
    pub(super) fn enter(&mut self, id: u64, phase: &Phase) -> u64 {
        let parked_ns = match phase {
            Phase::Cross(crossings) if crossings.coordinator.is_resting() => self.rest(id),
            Phase::Cross(crossings) if crossings.coordinator.is_long() => self.run(id),
            _ => 0,
        };
        parked_ns.max(phase.pause_ns())
    }

    fn run(&mut self, id: u64) -> u64 {
        self.parked.remove(&id);
        self.running.insert(id);
        0
    }

    fn rest(&mut self, id: u64) -> u64 {
        self.running.remove(&id);
        if self.running.is_empty() {
            return self.run(id);
        }
        let ahead = self.running.len() + self.parked.range(..id).count();
        self.parked.insert(id);
        (ahead as u64 * TURN_NS).min(PARKED_NS_MAX)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resting_request_waits_until_a_long_request_ends_and_the_oldest_goes_first() {
        let mut turns = Turns::default();
        (1..=3).for_each(|id| _ = turns.run(id));
        assert_eq!((turns.rest(2), turns.rest(1)), (2 * TURN_NS, TURN_NS));
        // The last running request has nobody to wait for.
        assert_eq!(turns.rest(3), 0);
        assert_eq!(turns.end(9), None);
        assert_eq!([3, 1, 2].map(|id| turns.end(id)), [Some(1), Some(2), None]);
        assert!(turns.running.is_empty() && turns.parked.is_empty());
    }
}
