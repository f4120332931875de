//! Quorum reads, which obtain a read index from a quorum of voters instead of the leader.
//!
//! The reader queries voters for the ends of their logs, and waits until it has applied the highest of
//! those indexes (Paxos Quorum Reads, HotStorage 2019).
//!
//! - Every acknowledged write is in the log of at least one voter that answered.
//! - The newest configuration among the answers defines the read quorum. A joint configuration needs a read quorum of
//!   each half. The reader's own configuration may be outdated, and too small a quorum would miss writes while the
//!   commit quorum's size is being lowered.
//! - Answers from learners do not count, and a replica that has lost durable state does not answer.

use crate::membership::Membership;
use crate::raft::Raft;
use machine::ids::{Index, NodeId};

/// One replica's answer to a quorum read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadAnswer {
    /// The answering node.
    pub node: NodeId,
    /// The last index of that node's log.
    pub last: Index,
    /// The configuration in effect on that node.
    pub membership: Membership,
}

/// The answers to one quorum read.
#[derive(Clone, Debug, Default, Hash)]
pub struct QuorumRead {
    answered: Vec<NodeId>,
    last: Index,
    newest: Option<Membership>,
    /// A deliberate bug, which mutation tests inject to show that the checks detect it.
    #[cfg(feature = "testing")]
    pub(crate) mutant: Option<crate::mutants::Mutant>,
}

impl QuorumRead {
    /// Starts a quorum read that has no answers yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds an answer, which must belong to a request sent after the read began. Once a read quorum
    /// has answered, returns the index that a replica must apply before it serves the read.
    pub fn answer(&mut self, answer: &ReadAnswer) -> Option<Index> {
        if !self.answered.contains(&answer.node) {
            self.answered.push(answer.node);
        }
        self.last = self.last.max(answer.last);
        let known = self.newest.as_ref().map_or(0, Membership::generation);
        if self.newest.is_none() || answer.membership.generation() > known {
            self.newest = Some(answer.membership.clone());
        }
        let newest = self.newest.as_ref()?;
        #[cfg(feature = "testing")]
        if self.mutant == Some(crate::mutants::Mutant::ReadQuorumTooSmall) {
            let voters = self.answered.iter().filter(|&&node| newest.is_voter(node));
            let enough = newest.quorum().voters() - newest.quorum().commit() + 1;
            return (voters.count() >= enough).then_some(self.last);
        }
        newest
            .is_read_quorum(|node| self.answered.contains(&node))
            .then_some(self.last)
    }
}

impl Raft {
    /// Returns this replica's answer to a quorum read, or `None` if it may have lost durable state.
    #[must_use]
    pub fn read_answer(&self) -> Option<ReadAnswer> {
        self.counts().then(|| ReadAnswer {
            node: self.id(),
            last: self.last_index(),
            membership: self.membership().clone(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::Quorum;

    fn answer(node: u32, last: u64, membership: &Membership) -> ReadAnswer {
        ReadAnswer {
            node: NodeId(node),
            last: Index(last),
            membership: membership.clone(),
        }
    }

    #[test]
    fn the_newest_configuration_among_the_answers_decides_how_many() {
        let nodes: Vec<NodeId> = (1..=5).map(NodeId).collect();
        let three = Membership::of_voters(&nodes).expect("five voters");
        let wider = Quorum::new(5, 4, 3, 4).expect("sound");
        let four = three.with_quorum(wider).expect("compatible");
        let mut read = QuorumRead::new();
        assert_eq!(read.answer(&answer(1, 7, &three)), None);
        assert_eq!(
            read.answer(&answer(1, 7, &three)),
            None,
            "one node answers once"
        );
        assert_eq!(read.answer(&answer(2, 9, &four)), None);
        assert_eq!(
            read.answer(&answer(9, 99, &three)),
            None,
            "a stranger does not count"
        );
        assert_eq!(
            read.answer(&answer(3, 8, &three)),
            None,
            "four are asked for"
        );
        assert_eq!(read.answer(&answer(4, 8, &three)), Some(Index(99)));
        let mut old = QuorumRead::new();
        assert_eq!(old.answer(&answer(1, 7, &three)), None);
        assert_eq!(old.answer(&answer(3, 8, &three)), None);
        assert_eq!(old.answer(&answer(5, 8, &three)), Some(Index(8)));
    }
}
