//! Computes a group's next configuration from a membership change or a change of quorum sizes.
//!
//! - A single log entry may switch to a new configuration only if old and new quorums intersect:
//!   every election quorum of either one must share a voter with every commit quorum and election
//!   quorum of the other. Any other change needs joint consensus (Raft dissertation, section 4.3).
//! - A simple change adds or removes at most one voter.
//! - A joint configuration has an outgoing half (the old voters) and an incoming half (the new
//!   voters), and every decision needs a quorum of both. Leaving it drops the outgoing half.
//! - The configuration remembers the ids of removed nodes, and refuses to add them again.

use crate::membership::{Kind, Member, Membership, MembershipError, Place, RETIRED_MAX};
use crate::quorum::{Overlap, Quorum};
use machine::ids::NodeId;

/// A change that affects one member of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a node, or changes the role or location of an existing member.
    Add {
        /// The node to add or change.
        node: NodeId,
        /// The node's role after the change.
        kind: Kind,
        /// The node's site and region.
        place: Place,
    },
    /// Removes a node from the group.
    Remove {
        /// The node to remove.
        node: NodeId,
    },
}

impl Change {
    /// Returns a change that makes `node` a voter with an unknown location.
    #[must_use]
    pub fn voter(node: NodeId) -> Self {
        Self::Add {
            node,
            kind: Kind::Voter,
            place: Place::default(),
        }
    }

    /// Returns a change that makes `node` a learner with an unknown location.
    #[must_use]
    pub fn learner(node: NodeId) -> Self {
        Self::Add {
            node,
            kind: Kind::Learner,
            place: Place::default(),
        }
    }
}

/// The method by which a group moves from one configuration to the next.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transition {
    /// Uses a single step if that is safe, and otherwise acts as `JointImplicit`.
    #[default]
    Auto,
    /// Uses a single step, and fails if that is not safe.
    Simple,
    /// Uses joint consensus. The leader leaves the joint configuration automatically once it is
    /// committed.
    JointImplicit,
    /// Uses joint consensus. The group stays in the joint configuration until the caller invokes
    /// `Raft::leave_joint`.
    JointExplicit,
}

/// The reason why a change cannot be applied to a configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The group is in a joint configuration, which it must leave before the next change.
    #[error("the group is in a joint configuration; finish that membership change first")]
    Joint,
    /// There is no joint configuration to leave.
    #[error("the group is not in a joint configuration, so there is none to leave")]
    NotJoint,
    /// No voter would remain.
    #[error("no voter would remain after the change")]
    NoVoters,
    /// More than one voter would change in a simple step.
    #[error("more than one voter would change in one step")]
    TooManyVoters,
    /// An old and a new quorum could be disjoint. Go through an intermediate configuration, or use
    /// joint consensus.
    #[error("some old and new quorums do not intersect")]
    Incompatible,
    /// The node was removed earlier, and its id cannot be used again.
    #[error("node {0} was removed before")]
    Retired(NodeId),
    /// The resulting configuration would be invalid.
    #[error(transparent)]
    Membership(#[from] MembershipError),
}

impl Membership {
    /// Returns the configuration that results from applying `changes` in a single step. Fails if
    /// more than one voter changes, or if old and new quorums could be disjoint.
    pub fn simple(&self, changes: &[Change], quorum: Option<Quorum>) -> Result<Self, ChangeError> {
        if self.is_joint() {
            return Err(ChangeError::Joint);
        }
        let next = self.changed(changes, quorum, false)?;
        let overlap = self.overlap(&next);
        if overlap.first_only + overlap.second_only > 1 {
            return Err(ChangeError::TooManyVoters);
        }
        if !self.quorum.compatible(next.quorum, overlap) {
            return Err(ChangeError::Incompatible);
        }
        Ok(next)
    }

    /// Returns the joint configuration whose outgoing half is this configuration and whose incoming
    /// half has `changes` applied.
    pub fn enter_joint(
        &self,
        changes: &[Change],
        quorum: Option<Quorum>,
        auto_leave: bool,
    ) -> Result<Self, ChangeError> {
        if self.is_joint() {
            return Err(ChangeError::Joint);
        }
        let mut next = self.changed(changes, quorum, true)?;
        next.auto_leave = auto_leave;
        Ok(next)
    }

    /// Returns the configuration that ends joint consensus: only the incoming half remains.
    pub fn leave_joint(&self) -> Result<Self, ChangeError> {
        if !self.is_joint() {
            return Err(ChangeError::NotJoint);
        }
        let mut next = self.clone();
        next.generation += 1;
        next.outgoing = None;
        next.auto_leave = false;
        for member in &self.members {
            if member.incoming.is_none() {
                next.retire(member.node);
            }
        }
        next.members.retain(|member| member.incoming.is_some());
        for member in &mut next.members {
            member.outgoing = None;
        }
        next.check()?;
        Ok(next)
    }

    /// Returns a configuration with the same members and new quorum sizes, reached in a single
    /// step.
    ///
    /// Old and new quorums must intersect. To lower the commit size, therefore, raise the election
    /// size in an earlier step, and vice versa.
    pub fn with_quorum(&self, quorum: Quorum) -> Result<Self, ChangeError> {
        self.simple(&[], Some(quorum))
    }

    /// Returns the next configuration, which is simple or joint as `transition` requests.
    pub fn next(
        &self,
        changes: &[Change],
        quorum: Option<Quorum>,
        transition: Transition,
    ) -> Result<Self, ChangeError> {
        match transition {
            Transition::Simple => self.simple(changes, quorum),
            Transition::JointImplicit => self.enter_joint(changes, quorum, true),
            Transition::JointExplicit => self.enter_joint(changes, quorum, false),
            Transition::Auto => match self.simple(changes, quorum) {
                Err(ChangeError::TooManyVoters | ChangeError::Incompatible) => {
                    self.enter_joint(changes, quorum, true)
                }
                simple => simple,
            },
        }
    }

    fn changed(
        &self,
        changes: &[Change],
        quorum: Option<Quorum>,
        joint: bool,
    ) -> Result<Self, ChangeError> {
        let mut next = self.clone();
        next.generation += 1;
        if joint {
            next.outgoing = Some(self.quorum);
            for member in &mut next.members {
                member.outgoing = member.incoming.filter(|kind| kind.votes());
            }
        }
        for change in changes {
            next.apply(*change)?;
        }
        let gone = |member: &Member| member.incoming.is_none() && member.outgoing.is_none();
        for member in &self.members {
            if next.member(member.node).is_none_or(gone) {
                next.retire(member.node);
            }
        }
        next.members.retain(|member| !gone(member));
        let voters = next
            .members
            .iter()
            .filter(|member| member.votes_incoming())
            .count();
        if voters == 0 {
            return Err(ChangeError::NoVoters);
        }
        next.quorum = match quorum {
            Some(quorum) => quorum,
            None if voters == self.quorum.voters() => self.quorum,
            None => Quorum::majority(voters).map_err(MembershipError::from)?,
        };
        next.check()?;
        Ok(next)
    }

    fn apply(&mut self, change: Change) -> Result<(), ChangeError> {
        match change {
            Change::Add {
                node,
                kind,
                place: location,
            } => {
                match self
                    .members
                    .binary_search_by_key(&node, |member| member.node)
                {
                    Ok(at) => {
                        let member = &mut self.members[at];
                        member.incoming = Some(kind);
                        member.place = location;
                    }
                    Err(at) => {
                        if self.retired.contains(&node) {
                            return Err(ChangeError::Retired(node));
                        }
                        let member = Member {
                            node,
                            place: location,
                            incoming: Some(kind),
                            outgoing: None,
                        };
                        self.members.insert(at, member);
                    }
                }
            }
            Change::Remove { node } => {
                if let Ok(at) = self
                    .members
                    .binary_search_by_key(&node, |member| member.node)
                {
                    self.members[at].incoming = None;
                }
            }
        }
        Ok(())
    }

    /// Records a removed node's id, so that it is not reused. Does nothing if the node has left only
    /// this group, and stays in the cluster's pool of nodes.
    pub(crate) fn retire(&mut self, node: NodeId) {
        if self.pool().is_some_and(|pool| pool.has(node)) {
            return;
        }
        if self.retired.len() == RETIRED_MAX {
            self.retired.remove(0);
        }
        self.retired.push(node);
    }

    /// Counts the incoming voters that two configurations share, and those that only one of them
    /// has.
    fn overlap(&self, other: &Self) -> Overlap {
        let votes =
            |membership: &Self, node| membership.member(node).is_some_and(Member::votes_incoming);
        let voters = |membership: &Self| membership.quorum.voters();
        let both = |member: &&Member| member.votes_incoming() && votes(other, member.node);
        let common = self.members.iter().filter(both).count();
        Overlap {
            first_only: voters(self) - common,
            second_only: voters(other) - common,
            common,
        }
    }
}
