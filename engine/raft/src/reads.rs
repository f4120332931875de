//! Linearizable reads by read index (Raft dissertation, section 6.4).
//!
//! The leader confirms that it still leads in numbered rounds. Every `Append` carries the latest
//! round number, and followers return it in their replies.
//!
//! - The read index is the commit index at the start of the read. A new leader does not know the
//!   commit index until an entry of its own term is committed, so reads wait for that.
//! - Once a commit quorum has answered a round, all reads that began before the round was sent are
//!   confirmed. The election quorum of any later leader would share a voter with that quorum.

use core::hash::{Hash, Hasher};
use std::collections::VecDeque;

use crate::effects::ReadAborted;
use machine::ids::{Index, NodeId, ReadId, Time};

/// A read that waits for a round to confirm the leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Waiting {
    /// The follower that forwarded the read, or `None` for a read by this replica's own clients.
    pub(crate) from: Option<NodeId>,
    pub(crate) id: ReadId,
    index: Index,
    /// The round that will confirm the read, or 0 while the leader does not know the commit index.
    round: u64,
}

/// A leader's pending reads and read-index rounds.
#[derive(Clone, Debug, Default)]
#[repr(C)]
pub(crate) struct Reads {
    round: u64,
    wanted: bool,
    waiting: VecDeque<Waiting>,
}

impl Hash for Reads {
    /// Hashes the state with round numbers relative to the current round, so that the model checker merges states that
    /// differ only in absolute round numbers.
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.wanted, self.waiting.len()).hash(state);
        for waiting in &self.waiting {
            (waiting.from, waiting.index, self.round + 1 - waiting.round).hash(state);
        }
    }
}

impl Reads {
    pub(crate) fn round(&self) -> u64 {
        self.round
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Registers a new read. `commit` is the commit index, or `None` if the leader does not know it
    /// yet.
    pub(crate) fn begin(&mut self, from: Option<NodeId>, id: ReadId, commit: Option<Index>) {
        let round = commit.map_or(0, |_| self.round + 1);
        self.wanted |= commit.is_some();
        self.waiting.push_back(Waiting {
            from,
            id,
            index: commit.unwrap_or_default(),
            round,
        });
    }

    /// Assigns `commit` as the read index of the reads that waited for the leader to commit an
    /// entry of its own term.
    pub(crate) fn commit_known(&mut self, commit: Index) {
        let round = self.round + 1;
        for waiting in self.waiting.iter_mut().filter(|waiting| waiting.round == 0) {
            waiting.index = commit;
            waiting.round = round;
            self.wanted = true;
        }
    }

    /// Returns whether a round must start when the replica's effects are next drained.
    #[inline]
    pub(crate) fn wants_round(&self) -> bool {
        self.wanted
    }

    /// Starts the next round, which the following appends will carry.
    pub(crate) fn open_round(&mut self) {
        self.wanted = false;
        self.round += 1;
    }

    /// Records that a commit quorum has answered `round`, and calls `answer` for each read that
    /// this confirms.
    pub(crate) fn confirmed(
        &mut self,
        round: u64,
        mut answer: impl FnMut(Option<NodeId>, ReadId, Index),
    ) {
        while let Some(waiting) = self.waiting.front().copied() {
            if waiting.round == 0 || waiting.round > round {
                return;
            }
            self.waiting.pop_front();
            answer(waiting.from, waiting.id, waiting.index);
        }
    }

    /// Removes and returns all waiting reads, because the leadership ends before they are
    /// confirmed.
    pub(crate) fn abort(&mut self) -> impl Iterator<Item = Waiting> + '_ {
        self.waiting.drain(..)
    }
}

/// The reads that a follower has forwarded to the leader, with their deadlines.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct Forwarded {
    waiting: VecDeque<(ReadId, Time)>,
}

impl Forwarded {
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(crate) fn push(&mut self, id: ReadId, deadline: Time) {
        self.waiting.push_back((id, deadline));
    }

    /// Removes a read that the leader has answered. Returns false if the id is unknown.
    pub(crate) fn take(&mut self, id: ReadId) -> bool {
        let found = self.waiting.iter().position(|(waiting, _)| *waiting == id);
        found.and_then(|at| self.waiting.remove(at)).is_some()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.waiting.front().map(|(_, deadline)| *deadline)
    }

    /// Fails the reads whose deadline is not after `now`.
    pub(crate) fn expire(
        &mut self,
        now: Time,
        answers: &mut Vec<(ReadId, Result<Index, ReadAborted>)>,
    ) {
        while let Some((id, _)) = self
            .waiting
            .front()
            .copied()
            .filter(|(_, deadline)| *deadline <= now)
        {
            self.waiting.pop_front();
            answers.push((id, Err(ReadAborted)));
        }
    }
}
