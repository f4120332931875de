//! Requests about the cluster itself: who its nodes are, and what its groups are to become.
//!
//! They are requests to the group [`CORE`], and are answered at once, as JSON.
//!
//! | operation | body | answer |
//! |---|---|---|
//! | [`NODES`] | none | [`Nodes`] |
//! | [`ORDER`] | none, or a u64 and a target for the groups below that number | [`Progress`] |
//!
//! - An order reaches only the groups that are led here, and may be lost with their leader: it is repeated until
//!   [`Progress`] shows it.

use std::net::SocketAddr;

use net::handshake::LEVEL_OF_MEMBERS;
use net::request::{RequestHead, Status};
use net::transport::{ConnectionId, Transport};
use raft::config::Damage;
use raft::effects::Role;
use raft::ids::{GroupId, Index, NodeId, Term, Time};
use raft::state_machine::StateMachine;
use raft::steering::Step;
use raft::target::{Target, TargetError};
use serde::{Deserialize, Serialize};
use wal::Device;

use crate::group::entry::LEVEL;
use crate::group::replica::{Replica, Stamps};
use crate::shard::Shard;
use crate::shard::members::newest_target;
use crate::turn::reply::Position;

/// In place of a group, which never has so high a number: the core itself.
pub const CORE: u64 = 0xFF_FFFF;
/// The operation that asks for the nodes.
pub const NODES: u8 = 246;
/// The operation that gives an order, and asks how far it is.
pub const ORDER: u8 = 247;

/// The nodes of a cluster, as one core knows them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Nodes {
    /// The number of the newest target; 0 while the layout holds.
    pub order: u64,
    /// The voters of that target in its order, then the others.
    pub nodes: Vec<Node>,
    /// How many of them are voters of the target.
    pub wanted: usize,
}

/// One of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Its id.
    pub id: u32,
    /// Host and port of its core 0, as people wrote them; empty if unknown.
    pub place: String,
    /// Where that is.
    pub address: Option<SocketAddr>,
}

/// How far the groups of one core are, as its replicas know it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// The nodes.
    pub nodes: Nodes,
    /// The encoding of the newest committed target; empty without one.
    pub target: Vec<u8>,
    /// The layout of the founders.
    pub founding: String,
    /// Nodes whose numbers are spent.
    pub removed: Vec<u32>,
    /// The highest level that the program knows.
    pub program_level: u8,
    /// The lowest level of the groups.
    pub level: u8,
    /// Groups of the core.
    pub groups: u64,
    /// Those that have reached the target.
    pub reached: u64,
    /// Those in which this node votes and has lost nothing.
    pub votes: u64,
    /// Those that it leads.
    pub leads: u64,
    /// The voters of the first group.
    pub voters: Vec<u32>,
    /// Its election and commit size.
    pub quorum: (usize, usize),
    /// Nodes for which groups wait that are led here, and the entries that each lacks.
    pub waits_for: Vec<(u32, u64)>,
    /// The core is still fetching history.
    pub lacks_history: bool,
    /// Why the order was refused.
    pub refused: Option<String>,
}

/// Why an order is not taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum OrderError {
    /// No group can have it, or this one cannot.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// The level has no targets, or this program does not know it.
    #[error("level {0} is not between {LEVEL_OF_MEMBERS} and {LEVEL}")]
    Level(u8),
}

/// The body of an [`ORDER`] for the groups below this number.
#[must_use]
pub fn order_body(below: u64, target: &Target) -> Vec<u8> {
    let mut body = below.to_le_bytes().to_vec();
    target.encode(&mut body);
    body
}

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Gives a group a target. Does nothing unless it is led here, has no other change in progress, and enough of its
    /// voters know the level.
    ///
    /// # Errors
    /// If it would not help to order it again.
    pub fn order(&mut self, group: GroupId, target: &Target, now: Time) -> Result<(), OrderError> {
        if !(LEVEL_OF_MEMBERS..=LEVEL).contains(&target.level) {
            return Err(OrderError::Level(target.level));
        }
        let Some(replica) = self
            .replica(group)
            .filter(|replica| replica.raft.role() == Role::Leader)
        else {
            return Ok(());
        };
        let membership = replica.raft.membership();
        if membership.target() == Some(target) {
            return Ok(());
        }
        membership.accepts(target)?;
        let level_of = |node| self.cluster.peers.get(node).map_or(0, |peer| peer.level);
        let knows = |node| node == self.setup.node || level_of(node) >= target.level;
        if membership.is_election_quorum(knows) && membership.is_commit_quorum(knows) {
            self.command(group, now, |raft| raft.set_target(target));
            self.members.look_at = now;
        }
        Ok(())
    }

    /// Answers a request about the cluster; false if it is none.
    pub(super) fn asked_for_members(
        &mut self,
        connection: ConnectionId,
        head: &RequestHead,
        body: &[u8],
        now: Time,
    ) -> bool {
        let answer = match (head.group, head.operation) {
            // Both answers have the addresses of the other nodes.
            (CORE, NODES | ORDER) if self.is_withheld() => {
                let replies = &mut self.turn.replies;
                replies.refuse(connection, head, Status::Unavailable, None);
                return true;
            }
            (CORE, NODES) => Some(serde_json::to_vec(&self.nodes())),
            (CORE, ORDER) => self.ordered(body, now).as_ref().map(serde_json::to_vec),
            _ => return false,
        };
        let replies = &mut self.turn.replies;
        let Some(answer) = answer else {
            replies.refuse(connection, head, Status::Malformed, None);
            return true;
        };
        let position = Position {
            index: Index(0),
            term: Term(0),
            leader: None,
        };
        let stamps = Stamps::without_entry(now, now);
        let answer = answer.expect("numbers and strings always serialize");
        replies.answer(connection, head, position, answer, stamps);
        true
    }

    fn ordered(&mut self, body: &[u8], now: Time) -> Option<Progress> {
        let mut refused = None;
        if !body.is_empty() {
            let (below, target) = body.split_first_chunk()?;
            let (below, target) = (u64::from_le_bytes(*below), Target::decode(target).ok()?);
            let mut groups = self.setup.own_groups().take_while(|group| group.0 < below);
            refused = groups.find_map(|group| self.order(group, &target, now).err());
        }
        let mut progress = Progress {
            lacks_history: self.lacks_history(),
            nodes: self.nodes(),
            founding: self.members.founding.clone(),
            program_level: LEVEL,
            level: LEVEL,
            refused: refused.map(|error| error.to_string()),
            ..Progress::default()
        };
        if let Some(target) = newest_target(&self.groups.replicas) {
            target.encode(&mut progress.target);
        }
        if let Some(first) = self
            .groups
            .replicas
            .first()
            .map(Replica::committed_membership)
        {
            let voters = first
                .members()
                .iter()
                .filter(|member| member.votes_incoming());
            progress.voters = voters.map(|member| member.node.0).collect();
            progress.quorum = (first.quorum().election(), first.quorum().commit());
        }
        for replica in &self.groups.replicas {
            self.count(replica, &mut progress, now);
        }
        Some(progress)
    }

    fn count(&self, replica: &Replica<M>, progress: &mut Progress, now: Time) {
        let (raft, membership) = (&replica.raft, replica.committed_membership());
        let target = membership.target();
        let is_led = |leader| target.is_none_or(|target| target.lets_lead(leader));
        let has_reached = target.map_or(0, |target| target.number) == progress.nodes.order
            && membership.is_at_target()
            && raft.leader().is_some_and(is_led);
        let is_whole = raft.damage() == Damage::None && !raft.is_unconfirmed();
        progress.groups += 1;
        progress.reached += u64::from(has_reached);
        progress.votes += u64::from(is_whole && membership.is_voter(raft.id()));
        progress.leads += u64::from(raft.role() == Role::Leader);
        progress.level = progress.level.min(replica.writes);

        for node in membership.retired() {
            if !progress.removed.contains(&node.0) {
                progress.removed.push(node.0);
            }
        }
        if let Step::WaitFor(node) = self.next_step(replica, now) {
            let peer = raft.peers().find(|peer| peer.node == node);
            let lacks = raft.last_index().0 - peer.map_or(0, |peer| peer.matched.0);
            match progress.waits_for.iter_mut().find(|one| one.0 == node.0) {
                Some(one) => one.1 += lacks,
                None => progress.waits_for.push((node.0, lacks)),
            }
        }
    }

    fn nodes(&self) -> Nodes {
        let target = newest_target(&self.groups.replicas);
        let wanted = target.map_or(&self.setup.nodes[..self.setup.founders], |target| {
            &target.voters
        });
        let is_member = |node: NodeId| {
            let mut replicas = self.groups.replicas.iter();
            replicas.any(|replica| replica.committed_membership().member(node).is_some())
        };
        let others = self
            .setup
            .nodes
            .iter()
            .filter(|node| !wanted.contains(node) && is_member(**node));
        let directory = &self.cluster.directory;
        let node = |node: &NodeId| Node {
            id: node.0,
            place: directory.text(*node).to_owned(),
            address: directory.address(*node, 0),
        };
        Nodes {
            order: target.map_or(0, |target| target.number),
            nodes: wanted.iter().chain(others).map(node).collect(),
            wanted: wanted.len(),
        }
    }
}
