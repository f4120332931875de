//! Notices: events of a shard for its operator, as data; the driver takes them and writes them to the log.
//!
//! - Reporting one is a push into a queue of a fixed size: a turn neither waits nor formats text. Notices for a full queue
//!   are counted.
//! - A notice reports a change, not a lasting state.
//! - Notices contain numbers of nodes, groups, entries and files, never keys, tokens, accounts or amounts.

mod text;

use std::net::IpAddr;

use net::ended::Ended;
use raft::config::Damage as Lost;
use raft::ids::{GroupId, Index, NodeId, Term};
use raft::state_machine::TableFill;
use wal::Damage;

use crate::group::fault::Fault;
use crate::group::replica::Replica;
use crate::limits;

/// How much a notice matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// For information.
    Info,
    /// The node continues, but an operator should look into it.
    Warning,
    /// Something does not work until an operator acts.
    Error,
}

/// One thing that happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Notice {
    /// This node leads the group.
    Leads {
        /// The group.
        group: GroupId,
        /// Its term.
        term: Term,
    },
    /// Another node leads the group.
    Follows {
        /// The group.
        group: GroupId,
        /// Its term.
        term: Term,
        /// The group's leader.
        leader: NodeId,
    },
    /// The group has no leader that is known here.
    Leaderless {
        /// The group.
        group: GroupId,
        /// Its term.
        term: Term,
    },
    /// A connection to another node is open.
    PeerConnected(NodeId),
    /// The connection to another node is closed.
    PeerDisconnected(NodeId),
    /// A connection was refused or broken off.
    ConnectionEnded(Ended),
    /// Nothing was received from another node for an election timeout.
    PeerSilent(NodeId),
    /// The node sends again.
    PeerHeard(NodeId),
    /// The log of another node has no room.
    PeerFull(NodeId),
    /// It has room again.
    PeerHasRoom(NodeId),
    /// The log has no room: writes are refused.
    LogFull,
    /// The log has no room because sealed segments do not reach the object store: writes are refused.
    StoreHoldsUp,
    /// The log has room again.
    LogHasRoom,
    /// What was written is not durable yet, after this many nanoseconds.
    DiskStalls(u64),
    /// The disk completes writes again, after this many nanoseconds.
    DiskMoves(u64),
    /// The log failed for good: the node stops.
    LogFailed,
    /// The log is not as it was written.
    LogDamaged(Damage),
    /// A snapshot, a chapter, a manifest or a sealed segment is not as it was written.
    FileDamaged(Fault),
    /// Entries that had been corrupted in the log were written anew from sound copies.
    LogRepaired {
        /// How many.
        entries: u64,
    },
    /// This replica lost something that it had acknowledged.
    ReplicaLost {
        /// The group.
        group: GroupId,
        /// What it lost.
        lost: Lost,
        /// The entries that are missing, first and last, where that is known.
        lacks: Option<(Index, Index)>,
        /// No other node has a copy of the group.
        is_only_copy: bool,
    },
    /// This replica has back what it had lost.
    ReplicaWhole(GroupId),
    /// A table of the group's state has little room left, or none.
    TableFills {
        /// The group.
        group: GroupId,
        /// The table.
        table: TableFill,
    },
    /// The machine's clock differs from that of most nodes: by this many nanoseconds, negative if it is behind.
    ClockWrong(i64),
    /// It agrees with them again.
    ClockRight,
    /// The object store takes nothing.
    StoreFails,
    /// It takes files again.
    StoreTakes,
    /// Notices that found the queue full.
    LeftOut(u64),
}

impl Notice {
    /// What a replica lost, or that it is whole.
    #[must_use]
    pub fn of_damage<M>(replica: &Replica<M>) -> Self {
        let (group, lost) = (replica.group, replica.raft.damage());
        let lacks = replica.missing_entries();
        match lost {
            Lost::None => Self::ReplicaWhole(group),
            Lost::Entries | Lost::Votes => Self::ReplicaLost {
                group,
                lost,
                lacks,
                is_only_copy: matches!(replica.raft.membership().members(), [only] if only.node == replica.raft.id()),
            },
        }
    }

    /// How much it matters.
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

    /// The subject of the notice, for the limit on similar lines: a node. Groups are many, and most events concern all of
    /// them, so they share one subject.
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

/// The node that was called, or the address from which it came.
fn subject_of(ended: &Ended) -> u64 {
    match (ended.dialled, ended.from) {
        (Some(node), _) => u64::from(node),
        (None, Some(IpAddr::V4(from))) => u64::from(from.to_bits()) << 32,
        // The first half is the network, whose owner has all of its addresses.
        (None, Some(IpAddr::V6(from))) => (from.to_bits() >> 64) as u64,
        (None, None) => 0,
    }
}

/// Notices that wait to be taken; one queue per shard.
#[derive(Debug)]
pub struct Notices {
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
    /// What was found wrong with files before the first turn.
    #[must_use]
    pub fn of_faults(faults: &[Fault]) -> Self {
        let mut notices = Self::default();
        (faults.iter()).for_each(|fault| notices.tell(Notice::FileDamaged(*fault)));
        notices
    }

    /// Reports a notice.
    pub fn tell(&mut self, notice: Notice) {
        if self.queue.len() < limits::NOTICES_MAX {
            self.queue.push(notice);
        } else {
            self.left_out += 1;
        }
    }

    /// Hands all of them over, in order.
    pub fn take(&mut self, taken: &mut impl FnMut(Notice)) {
        self.queue.drain(..).for_each(&mut *taken);
        let left_out = std::mem::take(&mut self.left_out);
        if left_out > 0 {
            taken(Notice::LeftOut(left_out));
        }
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
