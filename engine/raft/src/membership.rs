//! A group's configuration: its members with their roles and locations, and its quorum sizes.
//!
//! During joint consensus a configuration has two halves: the outgoing half has the old voters, and
//! the incoming half has the new members. At other times only the incoming half exists.
//!
//! - The members are sorted by node id, and each node appears once.
//! - Each half has at least one voter, and its quorum sizes were chosen for its number of voters.
//! - Every member belongs to the incoming half, votes in the outgoing half, or both.
//! - `generation` numbers the configurations of a group without gaps.
//! - Every `Membership` is checked against these rules when it is built, changed or decoded.

use std::sync::Arc;

use crate::pool::Pool;
use crate::quorum::{Quorum, QuorumError, VOTERS_MAX, VoteResult, committed};
use crate::target::Target;
use machine::ids::{Index, NodeId};

/// The most members a configuration may list.
pub const MEMBERS_MAX: usize = 32;
/// The number of removed nodes that a configuration remembers, so that their ids are not reused.
pub const RETIRED_MAX: usize = 256;

/// The role of a member in a configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Votes, stores the log, and may lead.
    Voter,
    /// Stores the log, but counts in no quorum.
    Learner,
}

impl Kind {
    /// Returns whether members of this kind count in quorums.
    #[must_use]
    pub fn votes(self) -> bool {
        self != Self::Learner
    }
}

/// The location of a member. The operator chooses the numbers, and 0 means unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Place {
    /// The number of the member's data centre.
    pub site: u16,
    /// The number of the member's regulatory jurisdiction.
    pub region: u16,
}

/// One node's role and location in a configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Member {
    /// The node's id.
    pub node: NodeId,
    /// The node's site and region.
    pub place: Place,
    /// The node's role in the incoming half. `None` means that the node is removed when joint
    /// consensus ends.
    pub incoming: Option<Kind>,
    /// The node's role in the outgoing half of a joint configuration, if it votes there.
    pub outgoing: Option<Kind>,
}

impl Member {
    /// Returns whether the member votes in either half of the configuration.
    #[must_use]
    pub fn votes(&self) -> bool {
        self.votes_incoming() || self.outgoing.is_some()
    }

    /// Returns whether the member votes in the incoming half.
    #[must_use]
    pub fn votes_incoming(&self) -> bool {
        self.incoming.is_some_and(Kind::votes)
    }
}

/// A group's configuration: its members and quorum sizes, and the target configuration that an
/// operator has requested.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Membership {
    pub(crate) generation: u64,
    pub(crate) members: Vec<Member>,
    pub(crate) quorum: Quorum,
    pub(crate) outgoing: Option<Quorum>,
    pub(crate) auto_leave: bool,
    pub(crate) retired: Vec<NodeId>,
    pub(crate) target: Option<Box<Target>>,
    pub(crate) pool: Option<Arc<Pool>>,
}

/// The reason why a configuration is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// There are more than `MEMBERS_MAX` members.
    #[error("too many members")]
    TooManyMembers,
    /// A node is listed twice, or the list is not sorted.
    #[error("members are not sorted and distinct")]
    Unordered,
    /// A member belongs to neither half, is a learner in the outgoing half, or has an outgoing role
    /// although the configuration is not joint.
    #[error("a member has no valid role in the configuration")]
    NoPart,
    /// The quorum sizes were chosen for a different number of voters.
    #[error("quorum sizes do not fit the number of voters")]
    QuorumMismatch,
    /// More than `RETIRED_MAX` nodes are listed as removed, or one of them is still a member.
    #[error("the list of removed nodes is malformed")]
    Retired,
    /// The quorum sizes are invalid.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
}

impl Membership {
    /// Returns a group's first configuration, with these voters and majority quorums.
    pub fn of_voters(nodes: &[NodeId]) -> Result<Self, MembershipError> {
        let members = nodes
            .iter()
            .map(|&node| (node, Kind::Voter, Place::default()));
        Self::new(members, None)
    }

    /// Returns a group's first configuration, with the given roles and locations. If `quorum` is
    /// `None`, all quorums are majorities.
    pub fn new(
        members: impl IntoIterator<Item = (NodeId, Kind, Place)>,
        quorum: Option<Quorum>,
    ) -> Result<Self, MembershipError> {
        let mut members: Vec<Member> = members
            .into_iter()
            .map(|(node, kind, location)| Member {
                node,
                place: location,
                incoming: Some(kind),
                outgoing: None,
            })
            .collect();
        members.sort_by_key(|member| member.node);
        let voters = members
            .iter()
            .filter(|member| member.votes_incoming())
            .count();
        let quorum = match quorum {
            Some(quorum) => quorum,
            None => Quorum::majority(voters)?,
        };
        let membership = Self {
            generation: 1,
            members,
            quorum,
            outgoing: None,
            auto_leave: false,
            retired: Vec::new(),
            target: None,
            pool: None,
        };
        membership.check()?;
        Ok(membership)
    }

    /// Checks the invariants that the module's documentation lists.
    pub(crate) fn check(&self) -> Result<(), MembershipError> {
        if self.members.len() > MEMBERS_MAX {
            return Err(MembershipError::TooManyMembers);
        }
        if !self.members.is_sorted_by(|a, b| a.node < b.node) {
            return Err(MembershipError::Unordered);
        }
        for member in &self.members {
            let stray = self.outgoing.is_none() && member.outgoing.is_some();
            let learner_outgoing = member.outgoing == Some(Kind::Learner);
            let nothing = member.incoming.is_none() && member.outgoing.is_none();
            if stray || learner_outgoing || nothing {
                return Err(MembershipError::NoPart);
            }
        }
        let incoming = self
            .members
            .iter()
            .filter(|member| member.votes_incoming())
            .count();
        let outgoing = self
            .members
            .iter()
            .filter(|member| member.outgoing.is_some())
            .count();
        if incoming == 0 {
            return Err(QuorumError::NoVoters.into());
        }
        if incoming > VOTERS_MAX || outgoing > VOTERS_MAX {
            return Err(QuorumError::TooManyVoters.into());
        }
        if self.quorum.voters() != incoming
            || self
                .outgoing
                .is_some_and(|quorum| quorum.voters() != outgoing)
        {
            return Err(MembershipError::QuorumMismatch);
        }
        if self.retired.len() > RETIRED_MAX
            || self.retired.iter().any(|&node| self.member(node).is_some())
        {
            return Err(MembershipError::Retired);
        }
        Ok(())
    }

    /// Returns the configuration's sequence number, which is one higher than its predecessor's.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Returns all members, sorted by node id.
    #[must_use]
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    /// Returns the member with this id, if there is one.
    #[must_use]
    pub fn member(&self, node: NodeId) -> Option<&Member> {
        let at = self
            .members
            .binary_search_by_key(&node, |member| member.node)
            .ok()?;
        Some(&self.members[at])
    }

    /// Returns whether the node votes in either half of the configuration.
    #[must_use]
    pub fn is_voter(&self, node: NodeId) -> bool {
        self.member(node).is_some_and(Member::votes)
    }

    /// Returns the quorum sizes; in a joint configuration, those of the incoming half.
    #[must_use]
    pub fn quorum(&self) -> Quorum {
        self.quorum
    }

    /// Returns the quorum sizes of the outgoing half, or `None` if the configuration is not joint.
    #[must_use]
    pub fn outgoing_quorum(&self) -> Option<Quorum> {
        self.outgoing
    }

    /// Returns whether this is a joint configuration, in which every decision needs a quorum of
    /// both halves (Raft dissertation, section 4.3).
    #[must_use]
    pub fn is_joint(&self) -> bool {
        self.outgoing.is_some()
    }

    /// Returns whether the leader leaves this joint configuration automatically once it is
    /// committed.
    #[must_use]
    pub fn auto_leave(&self) -> bool {
        self.auto_leave
    }

    /// Returns the most recently removed nodes, which cannot be added again.
    #[must_use]
    pub fn retired(&self) -> &[NodeId] {
        &self.retired
    }

    /// Returns whether the nodes for which `answered` is true contain a read quorum of each half.
    #[must_use]
    pub fn is_read_quorum(&self, answered: impl Fn(NodeId) -> bool) -> bool {
        self.holds(Quorum::read, answered)
    }

    /// Returns whether the nodes for which `is_reachable` is true contain an election quorum of each half.
    #[must_use]
    pub fn is_election_quorum(&self, is_reachable: impl Fn(NodeId) -> bool) -> bool {
        self.holds(Quorum::election, is_reachable)
    }

    /// Returns whether the nodes for which `is_reachable` is true contain a commit quorum of each half.
    #[must_use]
    pub fn is_commit_quorum(&self, is_reachable: impl Fn(NodeId) -> bool) -> bool {
        self.holds(Quorum::commit, is_reachable)
    }

    /// Returns whether these nodes are more than half of the voters, whatever the quorum sizes are.
    #[must_use]
    pub fn is_majority(&self, is_among: impl Fn(NodeId) -> bool) -> bool {
        let voters = || self.members().iter().filter(|member| member.votes());
        2 * voters().filter(|member| is_among(member.node)).count() > voters().count()
    }

    fn holds(&self, size: fn(Quorum) -> usize, yes: impl Fn(NodeId) -> bool) -> bool {
        let count = |half: fn(&Member) -> bool| {
            self.members
                .iter()
                .filter(|member| half(member) && yes(member.node))
                .count()
        };
        count(Member::votes_incoming) >= size(self.quorum)
            && self
                .outgoing
                .is_none_or(|quorum| count(|member| member.outgoing.is_some()) >= size(quorum))
    }

    /// Returns whether an election is won, lost or undecided, given each voter's answer so far.
    #[must_use]
    pub fn election(&self, vote: impl Fn(NodeId) -> Option<bool>) -> VoteResult {
        let poll = |half: fn(&Member) -> bool, quorum: Quorum| {
            let mut count = [0; 2];
            for member in self.members.iter().filter(|member| half(member)) {
                if let Some(yes) = vote(member.node) {
                    count[usize::from(yes)] += 1;
                }
            }
            VoteResult::of(quorum.voters(), quorum.election(), count[1], count[0])
        };
        let incoming = poll(Member::votes_incoming, self.quorum);
        match self.outgoing {
            Some(quorum) => incoming.and(poll(|member| member.outgoing.is_some(), quorum)),
            None => incoming,
        }
    }

    /// Returns the highest index that a commit quorum of each half stores. `held` gives each
    /// voter's match index.
    #[must_use]
    pub fn committed(&self, held: impl Fn(NodeId) -> Index) -> Index {
        let half = |half: fn(&Member) -> bool, quorum: Quorum| {
            let mut indexes = [Index(0); VOTERS_MAX];
            let mut count = 0;
            for member in self.members.iter().filter(|member| half(member)) {
                indexes[count] = held(member.node);
                count += 1;
            }
            committed(&mut indexes[..count], quorum.commit())
        };
        let incoming = half(Member::votes_incoming, self.quorum);
        match self.outgoing {
            Some(quorum) => incoming.min(half(|member| member.outgoing.is_some(), quorum)),
            None => incoming,
        }
    }
}
