//! A replica's election timeouts, and the votes that it has received.
//!
//! - Ranks stagger the campaigns of the replicas, to avoid split votes. They never decide a vote.
//! - Each rank adds a quarter of the election timeout to the delay. Random jitter adds up to a
//!   tenth.
//! - From the third consecutive lost vote or pre-vote on, the delay backs off exponentially, by up
//!   to ten election timeouts.
//! - Only a voter's first answer in a vote or pre-vote counts.

use core::hash::{Hash, Hasher};
use foundation::split_mix::SplitMix64;

use crate::alarm::Alarms;
use crate::membership::Membership;
use crate::quorum::VoteResult;
use machine::ids::{NodeId, Term, Time};

/// The highest rank that lengthens the election delay. Higher ranks wait as long as this one.
const RANK_MAX: u32 = 8;

/// The timing of one replica's campaigns, and the answers to its current vote or pre-vote.
#[derive(Clone, Debug)]
pub(crate) struct ElectionState {
    /// This replica's position in the order of campaigns; rank 0 campaigns first.
    pub(crate) rank: u32,
    /// True if the leader requested the current campaign, to transfer leadership.
    pub(crate) transfer: bool,
    /// The latest term whose leader is known to have resigned, or 0.
    pub(crate) resigned: Term,
    /// The number of consecutive votes and pre-votes that this replica has lost.
    lost: u32,
    random: SplitMix64,
    votes: Vec<(NodeId, bool)>,
}

impl Hash for ElectionState {
    /// Hashes only the state of the vote. For the model checker, states that differ only in timing
    /// or random numbers are equal.
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.transfer, self.resigned, &self.votes).hash(state);
    }
}

impl ElectionState {
    pub(crate) fn new(rank: u32, seed: u64) -> Self {
        Self {
            rank,
            transfer: false,
            resigned: Term(0),
            lost: 0,
            random: SplitMix64::new(seed),
            votes: Vec::new(),
        }
    }

    fn random(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound.max(1)
    }

    fn ranked(&mut self, timeout: u64) -> u64 {
        timeout / 4 * u64::from(self.rank.min(RANK_MAX)) + self.random(timeout / 10)
    }

    /// Returns the election timer for a replica that knows no leader. Rank 0 campaigns almost at
    /// once.
    pub(crate) fn wait_for_anyone(&mut self, now: Time, timeout: u64) -> Alarms {
        let delay = self.ranked(timeout);
        Alarms::campaign(now.plus(self.backed_off(delay, timeout)))
    }

    /// Returns the election timer for a leader last heard at `last_contact`: one election timeout later,
    /// plus the delay of the rank.
    pub(crate) fn wait_for_silence(&mut self, last_contact: Time, timeout: u64) -> Alarms {
        let delay = timeout + self.ranked(timeout);
        Alarms::campaign(last_contact.plus(self.backed_off(delay, timeout)))
    }

    /// Returns a short election timer, for use when the connection to the leader has closed. It leaves just enough time
    /// to reconnect.
    pub(crate) fn wait_for_reconnect(&mut self, now: Time, timeout: u64) -> Alarms {
        let delay = timeout / 8 + self.ranked(timeout / 4);
        Alarms::campaign(now.plus(self.backed_off(delay, timeout)))
    }

    /// Returns the timer that starts a new campaign if the current one has no result.
    pub(crate) fn wait_for_votes(&mut self, now: Time, timeout: u64) -> Alarms {
        let delay = timeout / 2 + self.ranked(timeout) + self.random(timeout / 2);
        Alarms::campaign(now.plus(self.backed_off(delay, timeout)))
    }

    fn backed_off(&self, delay: u64, timeout: u64) -> u64 {
        let doublings = self.lost.saturating_sub(2).min(8);
        if doublings == 0 {
            delay
        } else {
            (timeout << doublings).min(10 * timeout) + delay
        }
    }

    /// Forgets all answers, to begin a new vote or pre-vote.
    pub(crate) fn open(&mut self) {
        self.votes.clear();
    }

    /// Ends a vote or pre-vote. A loss increases the backoff, and a win resets it.
    pub(crate) fn closed(&mut self, lost: bool) {
        self.lost = if lost { self.lost + 1 } else { 0 };
        self.votes.clear();
    }

    pub(crate) fn record(&mut self, node: NodeId, yes: bool) {
        if self.answer(node).is_none() {
            self.votes.push((node, yes));
        }
    }

    pub(crate) fn answer(&self, node: NodeId) -> Option<bool> {
        self.votes
            .iter()
            .find(|(voter, _)| *voter == node)
            .map(|(_, yes)| *yes)
    }

    pub(crate) fn result(&self, membership: &Membership) -> VoteResult {
        membership.election(|node| self.answer(node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_do_not_overlap() {
        for seed in 0..100 {
            let mut latest = 0;
            for rank in 0..5 {
                let mut election = ElectionState::new(rank, seed * 31 + u64::from(rank));
                let alarms = election.wait_for_silence(Time(7), 1000);
                let deadline = alarms.next().time().expect("set").0;
                assert!(deadline >= 1007 && deadline > latest);
                latest = deadline;
            }
        }
    }

    #[test]
    fn lost_polls_back_off() {
        let mut election = ElectionState::new(0, 1);
        for _ in 0..20 {
            election.closed(true);
        }
        let alarms = election.wait_for_votes(Time(0), 1000);
        let deadline = alarms.next().time().expect("set").0;
        assert!((10_000..12_000).contains(&deadline));
    }
}
