//! The request that assigns groups to nodes, and the report of where the groups are. They are needed
//! only in a cluster that keeps each group on some nodes of a [pool](raft::pool).

use std::collections::BTreeMap;

use machine::ids::NodeId;
use raft::pool::Assignment;
use serde::{Deserialize, Serialize};

use crate::group::replica::Replica;

/// The bytes that mark a request as an assignment of groups to nodes. In other requests, these bytes hold the number of
/// a target configuration, which is never 0.
pub(super) const MARKER: [u8; 8] = [0; 8];

/// Encodes the body of a request that applies `assignment` to the groups whose numbers are less than
/// `below`.
#[must_use]
pub fn assignment_body(below: u64, assignment: &Assignment) -> Vec<u8> {
    let mut body = [below.to_le_bytes(), MARKER].concat();
    assignment.encode(&mut body);
    body
}

/// A report of a group's voters. Of two reports on one group, the newer one compares as greater.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct GroupVoters {
    /// The generation of the committed configuration.
    pub generation: u64,
    /// The voters of that configuration.
    pub present: Vec<u32>,
    /// The voters of the group's target configuration, or the present voters if it has no target.
    pub wanted: Vec<u32>,
    /// The number of voters that must be available for the group both to elect a leader and to commit.
    pub needs: usize,
}

/// Returns each distinct set of voters with the groups that have it. Only groups that have a copy on
/// this core or have no leader are included.
pub(super) fn group_voters(replicas: &[Replica]) -> Vec<(GroupVoters, Vec<u64>)> {
    let is_reported = |one: &&Replica| match one.announcement() {
        Some(announced) => announced.leader.is_none(),
        None => one.raft.commit().0 > 0,
    };
    let mut all = BTreeMap::<_, Vec<u64>>::new();
    for replica in replicas.iter().filter(is_reported) {
        let membership = replica.known_membership();
        let voters = membership
            .members()
            .iter()
            .filter(|member| member.votes_incoming());
        let present = Vec::from_iter(voters.map(|member| member.node));
        let wanted = membership
            .target()
            .map_or(&present, |target| &target.voters);
        let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
        let voters = GroupVoters {
            generation: membership.generation(),
            present: ids(&present),
            wanted: ids(wanted),
            needs: membership
                .quorum()
                .election()
                .max(membership.quorum().commit()),
        };
        all.entry(voters).or_default().push(replica.group.0);
    }
    all.into_iter().collect()
}
