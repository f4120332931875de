//! The actions that a replica requests from its caller: persist, send, apply, answer reads, and set
//! a timer.

use crate::membership::Membership;
use crate::message::Message;
use crate::rare::Rare;
use machine::ids::{EntryId, Index, NodeId, PersistSeq, ReadId, Term, Time};

/// The actions that a replica has requested since the last call of `Raft::drain`.
///
/// The caller may carry them out in any order, because the replica withholds everything that
/// depends on durability until `Raft::persisted`. Reuse the value: `clear` keeps its allocations.
#[derive(Debug, Default)]
pub struct Effects {
    /// State that the caller must make durable before it calls `Raft::persisted(persist.seq)`.
    pub persist: Option<Persist>,
    /// Messages that may be sent at once, each with its recipient.
    pub send: Vec<(NodeId, Message)>,
    /// The new commit index, if it has advanced. The entries up to it may be applied.
    pub commit: Option<Index>,
    /// The current role, term and leader, if any of them has changed.
    pub role: Option<RoleChange>,
    /// Reads that have completed or failed. A completed read may be served once the state machine
    /// has applied its read index.
    pub reads: Vec<(ReadId, Result<Index, ReadAborted>)>,
    /// The log index of the configuration in effect, if that configuration has changed.
    /// `Raft::membership` returns it.
    pub configuration: Option<Index>,
    /// A snapshot that the caller must fetch and install, before it calls
    /// `Raft::snapshot_installed` or `Raft::snapshot_failed`. A later request supersedes an earlier
    /// one.
    pub install: Option<Install>,
    /// The latest time at which the caller must call `Raft::tick`. With `None`, a tick is needed
    /// only when a node falls silent or comes back.
    pub wake: Option<Time>,
}

/// A request to make the term, the vote and new entries durable together.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Persist {
    /// The number of this request, which the caller passes to `Raft::persisted`.
    pub seq: PersistSeq,
    /// The term and the vote, if either has changed.
    pub hard_state: Option<HardState>,
    /// The entries to append. They replace whatever the log holds from their first index on.
    pub append: Option<Append>,
}

/// A snapshot to fetch and install in place of the log up to `last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Install {
    /// The node that offers the snapshot.
    pub from: NodeId,
    /// The last entry that the snapshot covers.
    pub last: EntryId,
}

/// The entries `first..=last`, which must be appended to the log. `Raft::term_at` returns their
/// terms.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Append {
    /// The index of the first new entry.
    pub first: Index,
    /// The index of the last new entry.
    pub last: Index,
    /// The entries in this range that the leader created itself, and for which the caller has no payload: no-op entries
    /// and configuration changes. The list is empty on a follower.
    pub made: Rare<(Index, Made)>,
}

/// An entry that the leader creates itself, without a proposal from the caller.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Made {
    /// A no-op entry. Committing it lets a new leader commit the entries of earlier terms (Raft
    /// paper, section 5.4.2).
    Empty,
    /// A change of members or quorums.
    Configuration(Membership),
}

/// The state besides the log that must survive a crash (Raft paper, figure 2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HardState {
    /// The latest term that the replica has seen.
    pub term: Term,
    /// The candidate for which the replica voted in that term.
    pub vote: Option<NodeId>,
}

/// A replica's current Raft role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Role {
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// Runs a pre-vote, to learn whether it could win an election (Raft dissertation, section 9.6).
    PreCandidate,
    /// Has started an election and requests votes.
    Candidate,
    /// Accepts proposals and replicates them.
    Leader,
}

/// A replica's role, term and leader, reported whenever one of them changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct RoleChange {
    /// The current role.
    pub role: Role,
    /// The current term.
    pub term: Term,
    /// The current leader, if it is known.
    pub leader: Option<NodeId>,
}

/// The error of a read that could not be confirmed, because the leader changed, refused the read or
/// did not answer in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ReadAborted;

impl Effects {
    /// Returns whether there is nothing to do. The `wake` deadline is not considered.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.persist.is_none()
            && self.send.is_empty()
            && self.commit.is_none()
            && self.role.is_none()
            && self.reads.is_empty()
            && self.configuration.is_none()
            && self.install.is_none()
    }

    /// Removes all effects, but keeps the allocations.
    pub fn clear(&mut self) {
        self.persist = None;
        self.send.clear();
        self.commit = None;
        self.role = None;
        self.reads.clear();
        self.configuration = None;
        self.install = None;
        self.wake = None;
    }
}
