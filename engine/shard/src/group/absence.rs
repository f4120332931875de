//! Tracks the state of a replica that is not a member of its Raft group. Such replicas exist in a
//! cluster with a [pool](raft::pool), where only some of the nodes store each group.
//!
//! Every node keeps a replica of every group, but one that is not a member holds no data.
//!
//! ```text
//!          the leader announces that        all voters confirm
//!          the node is no member            that their copies are complete
//! member ---------------------------> outside ----------------------------> vacant
//!    ^                                   |                                     |
//!    +--- the leader announces that the node is a member ----------------------+
//! ```
//!
//! - A non-member is *outside* while it still has its data, and *vacant* once it has given that up. In
//!   both states it ignores Raft's messages, and redirects clients.
//! - A vacant replica counts as having lost its votes. It thus rejoins its group like a replica on a
//!   new disk, and what it has forgotten cannot decide an election or a commit.

use machine::ids::{Index, NodeId, Term, Time};
use raft::membership::Membership;
use raft::target::Target;

use crate::group::replica::Replica;
use crate::limits::TABLES_MAX;
use crate::setup::Setup;

/// Records whether this replica is a member of its Raft group and stores the data of that group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Presence {
    /// The replica is a member, or has not yet learned that it was removed.
    #[default]
    Member,
    /// The replica is not a member, but still has its data.
    Outside,
    /// The replica has given up its data, and its hard state records that.
    Vacant,
}

/// The state of a group as its leader last announced it to this node.
#[derive(Clone, Debug)]
pub(crate) struct Announced {
    /// The leader, or `None` if there is none or it has been silent for too long.
    pub(crate) leader: Option<NodeId>,
    pub(crate) received_at: Time,
    pub(crate) term: Term,
    pub(crate) commit: Index,
    pub(crate) is_stalled: bool,
    /// True if the group has open transactions.
    pub(crate) is_unfinished: bool,
    /// The row count and the row limit of each of the state machine's tables.
    pub(crate) tables: [[u64; 2]; TABLES_MAX],
    /// The committed configuration.
    pub(crate) membership: Membership,
}

impl Replica {
    /// Returns whether the replica has given up its data, because its group lives on other nodes.
    #[must_use]
    pub fn is_vacant(&self) -> bool {
        self.presence == Presence::Vacant
    }

    /// Returns whether this node knows that it is not a member of the group.
    #[inline]
    pub(crate) fn is_outside(&self) -> bool {
        self.presence != Presence::Member
    }

    /// Makes the replica take part in its group again.
    pub(crate) fn rejoin(&mut self) {
        self.presence = Presence::Member;
        self.raft.persist_hard_state_again();
    }

    /// Returns whether this replica is a non-member or still a learner. The group does not rely on such
    /// a replica, so the replica's state says nothing about the health of the group or of the node.
    #[must_use]
    pub fn is_absent(&self) -> bool {
        self.is_outside() || self.announcement().is_some()
    }

    /// Returns the leader's last announcement, if this node has no vote in the group.
    pub(crate) fn announcement(&self) -> Option<&Announced> {
        self.announced.as_deref().filter(|announced| {
            let (own, theirs) = (self.raft.membership(), &announced.membership);
            self.is_outside()
                || !theirs.is_voter(self.raft.id()) && own.generation() <= theirs.generation()
        })
    }

    /// Returns the newest committed configuration that this node knows, from its log or from the leader.
    #[must_use]
    pub fn known_membership(&self) -> &Membership {
        self.announcement()
            .map_or_else(|| self.committed_membership(), |one| &one.membership)
    }

    pub(crate) fn known_leader(&self) -> Option<NodeId> {
        match self.is_absent() {
            true => self.announced.as_ref()?.leader,
            false => self.raft.leader(),
        }
    }

    /// Returns all nodes in the group's order of preference for leadership.
    pub(crate) fn by_rank<'a>(
        &'a self,
        setup: &'a Setup,
    ) -> impl Iterator<Item = NodeId> + use<'a> {
        let target = self.assigned_target();
        let is_first = move |node: &NodeId| target.is_some_and(|target| target.lets_lead(*node));
        let voters = target.into_iter().flat_map(|target| &target.voters);
        let others = setup
            .by_rank(self.group)
            .filter(move |node| !is_first(node));
        voters.copied().filter(is_first).chain(others)
    }

    /// Returns the nodes that are the group's preferred leaders, in the order of preference.
    pub(crate) fn preferred_leaders<'a>(
        &'a self,
        setup: &'a Setup,
    ) -> impl Iterator<Item = NodeId> + use<'a> {
        let leading = |target: &Target| target.voters.len() - target.resting.len();
        self.by_rank(setup)
            .take(self.assigned_target().map_or(setup.founders, leading))
    }

    fn assigned_target(&self) -> Option<&Target> {
        let membership = self.raft.membership();
        membership.pool().and(membership.target())
    }
}
