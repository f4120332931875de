//! Quorum reads and reads with bounded staleness, which any replica answers without its leader.
//!
//! In a *round*, the replica requests the last log index from the voters. Once a read quorum has
//! replied and the replica has applied its log up to the highest of those indexes, its state
//! includes every write that was acknowledged before the round began.
//!
//! - A quorum read waits for a round that began after the read arrived. A read with bounded
//!   staleness can use any round that is recent enough.
//! - The age of a round is measured with this node's monotonic clock, so a clock that stands still
//!   understates it. Quorum reads do not depend on a clock.
//! - While reads with bounded staleness keep arriving, rounds are started in advance. Otherwise
//!   nothing is sent.

use std::collections::VecDeque;

use machine::ids::{Index, NodeId, Time};
use raft::quorum_read::{QuorumRead, ReadAnswer};

use crate::group::replica::{Replica, Request};
use crate::mutants::{Mutant, is_planted};

/// The maximum number of one group's rounds in progress. Further reads wait until one ends.
const ROUNDS_MAX: usize = 64;
/// The maximum number of reads that share one round.
const READS_MAX: usize = 1024;
/// Rounds are started in advance until this many nanoseconds after the last read with bounded staleness.
const AHEAD_NS: u64 = 10_000_000_000;
/// The minimum interval between two rounds that are started in advance, in nanoseconds.
const PAUSE_NS: u64 = 10_000_000;
/// The allowance for clock drift: the monotonic clock may be slow by one part in this many.
const DRIFT: u64 = 100;

#[derive(Debug)]
struct Round {
    id: u64,
    began: Time,
    /// The number of voters that were sent a request and have not replied.
    open: usize,
    quorum: QuorumRead,
    answered: Vec<NodeId>,
    /// The index up to which the replica must apply its log, once a read quorum has replied.
    index: Option<Index>,
    reads: Vec<Request>,
}

/// The rounds and the waiting reads of one replica that serves reads without its leader.
#[derive(Debug, Default)]
pub(crate) struct FreshReads {
    /// The reads that wait for the next round to begin.
    waiting: Vec<Request>,
    rounds: VecDeque<Round>,
    last_began: Time,
    /// The start time and the confirmed index of the newest round that has succeeded.
    confirmed: Option<(Time, Index)>,
    /// The strictest staleness bound that a recent read demanded, in nanoseconds, and the time of
    /// that read.
    demanded: Option<(u64, Time)>,
}

impl FreshReads {
    /// Returns whether a read that tolerates a staleness of `age` nanoseconds can be answered now.
    /// Also records the bound, so that rounds are started in advance.
    pub(crate) fn is_within(&mut self, replica: &Replica, age: u64, now: Time) -> bool {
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

    /// Queues a read for the next round.
    pub(crate) fn push(&mut self, read: Request) {
        self.waiting.push(read);
    }

    /// Returns whether a new round should begin.
    pub(crate) fn is_due(&self, now: Time) -> bool {
        let pause = self
            .demanded
            .map(|(age, _)| (age / 4).clamp(PAUSE_NS, AHEAD_NS / 2));
        let is_ahead = pause.is_some_and(|pause| now.since(self.last_began) >= pause);
        (is_ahead || !self.waiting.is_empty()) && self.rounds.len() < ROUNDS_MAX
    }

    /// Begins a round for the waiting reads. `open` is the number of voters that were sent a request with this id.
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

    /// Records a voter's reply. `answer` returns `None` if the voter could not give its last index.
    /// Returns false if no round has this id.
    pub(crate) fn answered(
        &mut self,
        id: u64,
        answer: impl FnOnce() -> Option<ReadAnswer>,
    ) -> bool {
        let Some(round) = self.rounds.iter_mut().find(|round| round.id == id) else {
            return false;
        };
        round.open = round.open.saturating_sub(1);
        // Ignore replies once a quorum has answered, because they could only raise the index.
        if round.index.is_none()
            && let Some(answer) = answer()
        {
            round.answered.push(answer.node);
            round.index = round.quorum.answer(&answer);
        }
        true
    }

    /// Ends the rounds that have succeeded, have failed, or are older than `timeout` nanoseconds.
    /// Returns the reads that can be answered now, and those that must fall back to the leader.
    pub(crate) fn settle(
        &mut self,
        replica: &Replica,
        timeout: u64,
        now: Time,
    ) -> (Vec<Request>, Vec<Request>) {
        self.demanded = self.demanded.filter(|(_, at)| now.since(*at) < AHEAD_NS);
        let (mut ready, mut failed) = (Vec::new(), Vec::new());
        self.rounds.retain_mut(|round| {
            let is_applied =
                |index: &Index| replica.applied >= *index || is_planted(Mutant::QuorumReadTooEarly);
            let applied = round.index.filter(is_applied);
            // Check the quorum again, because the entries that were applied meanwhile may have
            // changed the voters.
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
            let stays = may_succeed && now.since(round.began) < timeout;
            if !stays {
                failed.append(&mut round.reads);
            }
            stays
        });
        (ready, failed)
    }

    /// Returns whether no read or round is in progress, and no read with bounded staleness has
    /// arrived recently.
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.rounds.is_empty() && self.demanded.is_none()
    }
}
