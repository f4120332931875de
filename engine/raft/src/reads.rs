//! Linearizable reads by read index or leader lease (Raft dissertation, section 6.4).
//!
//! The leader confirms that it still leads in numbered rounds. Every `Append` carries the latest
//! round number, and followers return it in their replies.
//!
//! - The read index is the commit index at the start of the read. A new leader does not know the
//!   commit index until an entry of its own term is committed, so reads wait for that.
//! - Once a commit quorum has answered a round, all reads that began before the round was sent are
//!   confirmed. The election quorum of any later leader would share a voter with that quorum.
//! - A lease runs from the time at which its round was sent, and ends before any voter may vote for
//!   another leader. A leadership transfer revokes leases for the rest of the term.

use core::hash::{Hash, Hasher};
use std::collections::VecDeque;

use crate::effects::ReadAborted;
use crate::freshness::Closed;
use crate::ids::{Index, NodeId, ReadId, Time};
use crate::ring::Ring;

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

/// A leader's pending reads, read-index rounds and lease.
#[derive(Clone, Debug, Default)]
#[repr(C)]
pub(crate) struct Reads {
    round: u64,
    wanted: bool,
    /// True if a leadership transfer has revoked leases for the rest of the term.
    revoked: bool,
    /// True if a round was confirmed since the last configuration change, which a lease requires.
    earned: bool,
    waiting: VecDeque<Waiting>,
    /// The unconfirmed rounds, each with the time at which it was sent and the commit index at that
    /// time.
    sent: Ring<(u64, Closed), 2>,
    /// The closed timestamp of the latest confirmed round: when the round was sent, and the commit
    /// index at that time. It stays valid even if the lease is revoked.
    closed: Option<Closed>,
}

impl Hash for Reads {
    /// Hashes the state without the times of rounds and leases, which the model checker ignores.
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.wanted, self.revoked, self.waiting.len()).hash(state);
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

    /// Requests a round although no read waits for it. The caller has checked that the commit index
    /// is known.
    pub(crate) fn renew(&mut self) {
        self.wanted = true;
    }

    /// Returns the closed timestamp of the latest confirmed round, which is its send time and the
    /// commit index at that time.
    pub(crate) fn closed(&self) -> Option<Closed> {
        self.closed
    }

    /// Returns whether a round must start when the replica's effects are next drained.
    #[inline]
    pub(crate) fn wants_round(&self) -> bool {
        self.wanted
    }

    /// Starts the next round, which the following appends will carry.
    pub(crate) fn open_round(&mut self, now: Time, commit: Index) {
        self.wanted = false;
        self.round += 1;
        self.sent.push((
            self.round,
            Closed {
                at: now,
                index: commit,
            },
        ));
    }

    /// Records that a commit quorum has answered `round`, and calls `answer` for each read that
    /// this confirms.
    pub(crate) fn confirmed(
        &mut self,
        round: u64,
        mut answer: impl FnMut(Option<NodeId>, ReadId, Index),
    ) {
        while let Some((_, closed)) = self
            .sent
            .front()
            .copied()
            .filter(|(sent, _)| *sent <= round)
        {
            self.closed = Some(closed);
            self.earned = true;
            self.sent.pop();
        }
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

    /// Returns the start of the lease, which is when the latest confirmed round was sent. Returns
    /// `None` if there is no lease.
    pub(crate) fn lease_from(&self) -> Option<Time> {
        let leases = self.earned && !self.revoked;
        self.closed.filter(|_| leases).map(|closed| closed.at)
    }

    /// Disables leases for the rest of this term.
    pub(crate) fn revoke(&mut self) {
        self.revoked = true;
    }

    /// Drops the lease after a configuration change. A round under the new quorums must establish
    /// it again.
    pub(crate) fn forget_lease(&mut self) {
        self.earned = false;
        self.sent.clear();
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
