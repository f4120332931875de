//! Notices: structured events for the operator. A shard queues them, and the driver writes them to the log output.
//!
//! - Reporting a notice pushes it into a queue of fixed size, so the event loop neither blocks nor
//!   formats text. If the queue is full, the notice is only counted.
//! - A notice reports a change, not a lasting state.
//! - Notices contain the numbers of nodes, groups, entries and files. They never contain keys,
//!   tokens, accounts or amounts.

mod text;

use std::net::IpAddr;

use machine::ids::{GroupId, Index, NodeId, Term};
use machine::state_machine::TableFill;
use net::ended::Ended;
use raft::config::Damage as Lost;
use wal::Damage;

use crate::group::fault::Fault;
use crate::group::replica::Replica;
use crate::limits;

/// The severity of a notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The notice needs no action.
    Info,
    /// The node continues, but an operator should look into it.
    Warning,
    /// Something does not work until an operator acts.
    Error,
}

/// An event that a shard reports to its operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// This node has become the group's leader.
    Leads {
        /// The group.
        group: GroupId,
        /// The term in which this node leads.
        term: Term,
    },
    /// Another node has become the group's leader.
    Follows {
        /// The group.
        group: GroupId,
        /// The term in which the other node leads.
        term: Term,
        /// The group's leader.
        leader: NodeId,
    },
    /// This node no longer knows a leader of the group.
    Leaderless {
        /// The group.
        group: GroupId,
        /// The replica's current term.
        term: Term,
    },
    /// A connection to another node was opened.
    PeerConnected(NodeId),
    /// The connection to another node was closed.
    PeerDisconnected(NodeId),
    /// A connection was refused or broken off.
    ConnectionEnded(Ended),
    /// Nothing was received from another node for an election timeout.
    PeerSilent(NodeId),
    /// A node that was silent is sending again.
    PeerHeard(NodeId),
    /// The log of another node is full.
    PeerFull(NodeId),
    /// The log of another node has free space again.
    PeerHasRoom(NodeId),
    /// This core's log is full, so writes are refused.
    LogFull,
    /// The log is full because sealed segments cannot be uploaded to the object store, so writes
    /// are refused.
    StoreHoldsUp,
    /// This core's log has free space again.
    LogHasRoom,
    /// The disk has completed no pending write for this many nanoseconds.
    DiskStalls(u64),
    /// The disk completes writes again after a stall of this many nanoseconds.
    DiskMoves(u64),
    /// The log has failed permanently, and the node stops.
    LogFailed,
    /// Part of the log is corrupt or missing.
    LogDamaged(Damage),
    /// A snapshot, a chapter, a manifest or a sealed segment is corrupt or missing.
    FileDamaged(Fault),
    /// Corrupt entries in the log were rewritten from intact copies.
    LogRepaired {
        /// The number of entries that were repaired.
        entries: u64,
    },
    /// This replica has lost entries that it had acknowledged, or its votes.
    ReplicaLost {
        /// The group.
        group: GroupId,
        /// The kind of data that the replica lost.
        lost: Lost,
        /// The first and the last index of the missing entries, if they are known.
        lacks: Option<(Index, Index)>,
        /// True if no other node has a replica of the group.
        is_only_copy: bool,
    },
    /// This replica has recovered everything that it had lost.
    ReplicaWhole(GroupId),
    /// A table of the group's state is nearly full or full.
    TableFills {
        /// The group.
        group: GroupId,
        /// The name, size and capacity of the table.
        table: TableFill,
    },
    /// This node's clock differs from the majority's by this many nanoseconds. The value is
    /// negative if the clock is behind.
    ClockWrong(i64),
    /// This node's clock agrees with the majority's again.
    ClockRight,
    /// Requests to the object store have begun to fail.
    StoreFails,
    /// The object store accepts files again.
    StoreTakes,
    /// This many notices were dropped because the queue was full.
    LeftOut(u64),
}

impl Notice {
    /// Returns the notice that says what a replica has lost, or that it is complete again.
    #[must_use]
    pub(crate) fn of_damage(replica: &Replica) -> Self {
        let (group, lost) = (replica.group, replica.raft.damage());
        let lacks = replica.missing_entries();
        match lost {
            Lost::None => Self::ReplicaWhole(group),
            Lost::Entries | Lost::Votes => Self::ReplicaLost {
                group,
                lost,
                lacks,
                is_only_copy: matches!(replica.known_membership().members(), [only] if only.node == replica.raft.id()),
            },
        }
    }

    /// Returns the severity of the notice.
    #[must_use]
    pub const fn severity(&self) -> Severity {
        match self {
            Self::Leads { .. }
            | Self::Follows { .. }
            | Self::PeerConnected(_)
            | Self::PeerHeard(_)
            | Self::PeerHasRoom(_)
            | Self::LogHasRoom
            | Self::DiskMoves(_)
            | Self::LogRepaired { .. }
            | Self::StoreTakes
            | Self::ClockRight
            | Self::ReplicaWhole(_) => Severity::Info,
            Self::TableFills { table, .. } if table.rows >= table.rows_max => Severity::Error,
            Self::ReplicaLost {
                is_only_copy: true, ..
            } => Severity::Error,
            Self::Leaderless { .. }
            | Self::PeerDisconnected(_)
            | Self::ConnectionEnded(_)
            | Self::PeerSilent(_)
            | Self::PeerFull(_)
            | Self::DiskStalls(_)
            | Self::LogDamaged(_)
            | Self::FileDamaged(_)
            | Self::ReplicaLost { .. }
            | Self::TableFills { .. }
            | Self::StoreFails
            | Self::ClockWrong(_)
            | Self::LeftOut(_) => Severity::Warning,
            Self::LogFull | Self::StoreHoldsUp | Self::LogFailed => Severity::Error,
        }
    }

    /// Returns the key by which similar notices are rate-limited. Notices about a peer or a
    /// connection have a key per node or address. All others share one key, because groups are
    /// numerous and most events affect all of them.
    #[must_use]
    pub fn subject(&self) -> u64 {
        match self {
            Self::PeerConnected(node)
            | Self::PeerDisconnected(node)
            | Self::PeerSilent(node)
            | Self::PeerHeard(node)
            | Self::PeerFull(node)
            | Self::PeerHasRoom(node) => u64::from(node.0),
            Self::ConnectionEnded(ended) => subject_of(ended),
            _ => 0,
        }
    }
}

/// Returns the rate-limiting key of a closed connection: the dialled node if the connection was outgoing, or the remote
/// address if it was incoming.
fn subject_of(ended: &Ended) -> u64 {
    match (ended.dialled, ended.from) {
        (Some(node), _) => u64::from(node),
        (None, Some(IpAddr::V4(from))) => u64::from(from.to_bits()) << 32,
        // Use only the /64 prefix, because one owner controls all addresses in it.
        (None, Some(IpAddr::V6(from))) => (from.to_bits() >> 64) as u64,
        (None, None) => 0,
    }
}

/// One shard's bounded queue of notices that the driver has not taken yet.
#[derive(Debug)]
pub(crate) struct Notices {
    queue: Vec<Notice>,
    left_out: u64,
}

impl Default for Notices {
    fn default() -> Self {
        Self {
            queue: Vec::with_capacity(limits::NOTICES_MAX),
            left_out: 0,
        }
    }
}

impl Notices {
    /// Creates a queue with a notice for each damaged file that was found at startup.
    #[must_use]
    pub(crate) fn of_faults(faults: &[Fault]) -> Self {
        let mut notices = Self::default();
        (faults.iter()).for_each(|fault| notices.tell(Notice::FileDamaged(*fault)));
        notices
    }

    /// Queues a notice, or only counts it if the queue is full.
    pub(crate) fn tell(&mut self, notice: Notice) {
        if self.queue.len() < limits::NOTICES_MAX {
            self.queue.push(notice);
        } else {
            self.left_out += 1;
        }
    }

    /// Passes all queued notices to `taken` in order, followed by a count of those that were
    /// dropped.
    pub(crate) fn take(&mut self, taken: &mut impl FnMut(Notice)) {
        self.queue.drain(..).for_each(&mut *taken);
        let left_out = std::mem::take(&mut self.left_out);
        if left_out > 0 {
            taken(Notice::LeftOut(left_out));
        }
    }

    /// Drops the queued notice that a group's replica has lost data.
    pub(crate) fn withdraw_loss(&mut self, of: GroupId) {
        self.queue
            .retain(|notice| !matches!(notice, Notice::ReplicaLost { group, .. } if *group == of));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_counts_what_it_leaves_out() {
        let mut notices = Notices::default();
        for _ in 0..limits::NOTICES_MAX + 3 {
            notices.tell(Notice::LogFull);
        }
        let mut taken = Vec::new();
        notices.take(&mut |notice| taken.push(notice));
        assert_eq!(taken.len(), limits::NOTICES_MAX + 1);
        assert_eq!(taken.last(), Some(&Notice::LeftOut(3)));
        notices.take(&mut |notice| panic!("{notice} was taken twice"));
    }
}
