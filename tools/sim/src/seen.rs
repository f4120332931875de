//! A replica's indexes, term and role as of the last check.
//!
//! - If all numbers are equal, the replica has not changed since.

use machine::ids::NodeId;
use raft::effects::Role;
use shard::group::replica::Replica;

/// The observed state of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) term: u64,
    pub(crate) role: Role,
    /// The replica's vote in the current term.
    pub(crate) vote: Option<NodeId>,
    pub(crate) commit: u64,
    pub(crate) applied: u64,
    /// The index of the last log entry.
    pub(crate) last: u64,
    /// The last index that the Raft core knows to be durable.
    pub(crate) durable: u64,
    /// The last index that the shard knows to be durable.
    pub(crate) held: u64,
    /// True if the term and the vote are durable.
    pub(crate) keeps_vote: bool,
    /// The log index of the current configuration. It also rises when the log is truncated beyond that entry.
    pub(crate) configuration: u64,
    /// The generation of the current configuration, which only a change of the configuration raises.
    pub(crate) generation: u64,
    pub(crate) is_vacant: bool,
}

impl Seen {
    pub(crate) fn of(replica: &Replica) -> Self {
        let raft = &replica.raft;
        Self {
            term: raft.term().0,
            role: raft.role(),
            vote: raft.vote(),
            commit: replica.commit.0,
            applied: replica.applied.0,
            last: raft.last_index().0,
            durable: raft.durable().0,
            held: replica.durable.0,
            configuration: raft.membership_index().0,
            generation: raft.membership().generation(),
            keeps_vote: raft.keeps_term_and_vote(),
            is_vacant: replica.is_vacant(),
        }
    }

    /// Returns the name of the first field that differs.
    pub(crate) fn first_other(&self, other: &Self) -> Option<&'static str> {
        let numbers = [
            ("term", self.term == other.term),
            ("role", self.role == other.role),
            ("vote", self.vote == other.vote),
            ("commit index", self.commit == other.commit),
            ("applied index", self.applied == other.applied),
            ("last index", self.last == other.last),
            ("durable index", self.durable == other.durable),
            ("durable index of the core", self.held == other.held),
            ("configuration", self.configuration == other.configuration),
            ("promise", self.keeps_vote == other.keeps_vote),
        ];
        numbers
            .iter()
            .find(|(_, is_equal)| !is_equal)
            .map(|(what, _)| *what)
    }
}
