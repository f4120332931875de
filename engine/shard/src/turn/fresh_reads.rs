//! Reads that a replica answers without its leader, because a quorum has confirmed how fresh its state is.
//!
//! A *round* asks the voters where their logs end. Once a read quorum has answered and this replica has applied that far,
//! its state has every write that was answered before the round began.
//!
//! - A quorum read waits for a round that began after it arrived; a read of bounded staleness takes one that is young enough.
//! - Only this node's monotonic clock is used. One that stands still understates an age; quorum reads use none.
//! - While reads of bounded staleness keep coming, rounds run ahead of them. Otherwise nothing is sent.

use std::collections::VecDeque;

use raft::ids::{Index, NodeId, Time};
use raft::quorum_read::{QuorumRead, ReadAnswer};

use crate::group::replica::{Replica, Request};
use crate::mutants::{Mutant, is_planted};

/// Rounds of one group in progress; further reads wait for one to end.
const ROUNDS_MAX: usize = 64;
/// Reads that share a round.
const READS_MAX: usize = 1024;
/// How long after the last read rounds run ahead.
const AHEAD_NS: u64 = 10_000_000_000;
/// Least time between two rounds that nobody waits for.
const PAUSE_NS: u64 = 10_000_000;
/// The clock may be slow by one part in this many.
const DRIFT: u64 = 100;

#[derive(Debug)]
struct Round {
    id: u64,
    began: Time,
    /// Voters that were asked and have not answered.
    open: usize,
    quorum: QuorumRead,
    answered: Vec<NodeId>,
    /// How far to apply, once enough have answered.
    index: Option<Index>,
    reads: Vec<Request>,
}

/// One per replica that is read in this way.
#[derive(Debug, Default)]
pub(crate) struct FreshReads {
    /// Reads for the next round.
    waiting: Vec<Request>,
    rounds: VecDeque<Round>,
    last_began: Time,
    /// The beginning and the index of the newest round that has succeeded.
    confirmed: Option<(Time, Index)>,
    /// The least age that was demanded lately, and when.
    demanded: Option<(u64, Time)>,
}

impl FreshReads {
    /// Whether a read that tolerates this age, in nanoseconds, can be answered now.
    pub(crate) fn is_within<M>(&mut self, replica: &Replica<M>, age: u64, now: Time) -> bool {
        if age >= PAUSE_NS && self.demanded.is_none_or(|(least, _)| age <= least) {
            self.demanded = Some((age, now));
        }
        self.confirmed.is_some_and(|(began, index)| {
            let is_young = now.since(began) < age - age / DRIFT || is_planted(Mutant::FreshForEver);
            is_young && replica.is_sound() && replica.applied >= index
        })
    }

    pub(crate) fn has_room(&self) -> bool {
        self.waiting.len() < READS_MAX
    }

    /// A read waits for the next round.
    pub(crate) fn push(&mut self, read: Request) {
        self.waiting.push(read);
    }

    /// Whether to begin a round.
    pub(crate) fn is_due(&self, now: Time) -> bool {
        let pause = self
            .demanded
            .map(|(age, _)| (age / 4).clamp(PAUSE_NS, AHEAD_NS / 2));
        let is_ahead = pause.is_some_and(|pause| now.since(self.last_began) >= pause);
        (is_ahead || !self.waiting.is_empty()) && self.rounds.len() < ROUNDS_MAX
    }

    /// This many voters are asked under this id.
    pub(crate) fn begin(&mut self, id: u64, open: usize, now: Time) {
        self.last_began = now;
        self.rounds.push_back(Round {
            id,
            began: now,
            open,
            quorum: QuorumRead::new(),
            answered: Vec::new(),
            index: None,
            reads: std::mem::take(&mut self.waiting),
        });
    }

    /// Takes a voter's answer; `None` if it cannot give one. False if no round has this id.
    pub(crate) fn answered(
        &mut self,
        id: u64,
        answer: impl FnOnce() -> Option<ReadAnswer>,
    ) -> bool {
        let Some(round) = self.rounds.iter_mut().find(|round| round.id == id) else {
            return false;
        };
        round.open = round.open.saturating_sub(1);
        // Later answers could only raise the index.
        if round.index.is_none()
            && let Some(answer) = answer()
        {
            round.answered.push(answer.node);
            round.index = round.quorum.answer(&answer);
        }
        true
    }

    /// Ends rounds, at the latest after `patience` nanoseconds. Returns the reads to answer now, and those that have to
    /// ask the leader.
    pub(crate) fn settle<M>(
        &mut self,
        replica: &Replica<M>,
        patience: u64,
        now: Time,
    ) -> (Vec<Request>, Vec<Request>) {
        self.demanded = self.demanded.filter(|(_, at)| now.since(*at) < AHEAD_NS);
        let (mut ready, mut failed) = (Vec::new(), Vec::new());
        self.rounds.retain_mut(|round| {
            let is_applied =
                |index: &Index| replica.applied >= *index || is_planted(Mutant::QuorumReadTooEarly);
            let applied = round.index.filter(is_applied);
            // The entries that came meanwhile may have changed the voters.
            let members = replica.raft.membership();
            if let Some(index) = applied
                && replica.is_sound()
                && members.is_read_quorum(|node| round.answered.contains(&node))
            {
                self.confirmed = self.confirmed.max(Some((round.began, index)));
                ready.append(&mut round.reads);
                return false;
            }
            let may_succeed = applied.is_none() && (round.index.is_some() || round.open > 0);
            let stays = may_succeed && now.since(round.began) < patience;
            if !stays {
                failed.append(&mut round.reads);
            }
            stays
        });
        (ready, failed)
    }

    /// Nothing waits, and nobody has read for a while.
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.rounds.is_empty() && self.demanded.is_none()
    }
}
