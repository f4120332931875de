//! Compares this node's log, as it was found at the start, with what a peer remembers of it.

use net::placement::NodeCore;
use wal::marks::PeerMark;

use crate::shard::disk_loss::peer_positions::position_marks::{self, Owner, Position};

/// The identity and the length of this node's log as it was found at startup.
#[derive(Clone, Debug)]
pub(crate) struct FoundLog {
    core: NodeCore,
    /// The time at which the log was created, which distinguishes it from its core's earlier logs. The
    /// logs of two cores may have the same creation time.
    pub(crate) birth: u64,
    /// The log sequence number of the last record in the log.
    pub(crate) upto: u64,
    /// True if this log was once known to be complete, or if all the logs from which it was copied were complete. In
    /// that case, a peer that remembers an even earlier log does not indicate a loss.
    pub(crate) was_settled: bool,
    /// The logs from which this one was copied when the node's number of cores changed. They are kept
    /// until the peers have confirmed that this log is complete.
    predecessors: Vec<(NodeCore, Position)>,
}

impl FoundLog {
    pub(crate) const fn new(core: NodeCore, birth: u64, upto: u64, was_settled: bool) -> Self {
        Self {
            core,
            birth,
            upto,
            was_settled,
            predecessors: Vec::new(),
        }
    }

    pub(crate) fn add_predecessor(
        &mut self,
        core: NodeCore,
        position: Position,
        was_settled: bool,
    ) {
        self.was_settled = was_settled && (self.was_settled || self.predecessors.is_empty());
        if !self.predecessors.contains(&(core, position)) {
            self.predecessors.push((core, position));
        }
    }

    pub(super) const fn predecessor_count(&self) -> usize {
        self.predecessors.len()
    }

    pub(crate) fn predecessor_marks(&self) -> impl Iterator<Item = PeerMark> {
        let was_settled = self.was_settled;
        self.predecessors.iter().map(move |&(core, position)| {
            position_marks::encode(
                Owner::Predecessor { core, was_settled },
                position,
                self.core,
            )
        })
    }

    /// Returns whether the log lacks records that a peer remembers, given the position that the peer has
    /// stored for one of this node's cores. A peer whose own state is outdated may remember an earlier log
    /// of this node.
    pub(super) fn lacks(&self, core: NodeCore, remembered: Position) -> bool {
        let (birth, lsn) = (self.birth, self.upto);
        let own = (self.core, Position { birth, lsn });
        let known = || self.predecessors.iter().chain([&own]);
        match known().find(|(other, one)| (*other, one.birth) == (core, remembered.birth)) {
            Some((_, same)) => remembered.lsn > same.lsn,
            None => !self.was_settled || known().any(|(_, one)| one.birth < remembered.birth),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{FoundLog, NodeCore, Position};

    const OWN: NodeCore = NodeCore { core: 0, cores: 1 };
    const OLD: [NodeCore; 2] = [
        NodeCore { core: 0, cores: 2 },
        NodeCore { core: 1, cores: 2 },
    ];

    const fn at(birth: u64, lsn: u64) -> Position {
        Position { birth, lsn }
    }

    #[test]
    fn an_older_log_is_no_reason_for_doubt_once_the_newer_one_was_settled() {
        let found = |was_settled| FoundLog::new(OWN, 5, 100, was_settled);
        for (remembered, is_lacking, is_lacking_though_settled) in [
            (at(5, 100), false, false),
            (at(5, 101), true, true),
            (at(4, 1), true, false),
            (at(6, 1), true, true),
        ] {
            assert_eq!(found(false).lacks(OWN, remembered), is_lacking);
            assert_eq!(
                found(true).lacks(OWN, remembered),
                is_lacking_though_settled
            );
        }
    }

    #[test]
    fn a_copied_log_lacks_what_its_predecessors_lack() {
        let mut found = FoundLog::new(OWN, 9, 2, false);
        found.add_predecessor(OLD[0], at(3, 100), true);
        found.add_predecessor(OLD[1], at(3, 200), true);
        for (core, remembered, is_lacking) in [
            (OLD[0], at(2, 500), false),
            (OLD[0], at(3, 100), false),
            (OLD[0], at(3, 101), true),
            (OLD[1], at(3, 200), false),
            (OLD[1], at(3, 201), true),
            // The peer remembers another log that was copied from the same predecessors, before the
            // disk was rolled back.
            (OWN, at(6, 1), true),
            (OWN, at(9, 2), false),
            (OWN, at(10, 1), true),
        ] {
            assert_eq!(found.lacks(core, remembered), is_lacking, "{remembered:?}");
        }
        found.add_predecessor(OLD[1], at(5, 0), false);
        assert!(
            found.lacks(OLD[0], at(2, 500)),
            "one predecessor may be a new disk"
        );
    }
}
