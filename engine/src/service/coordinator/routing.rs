//! Tracks the groups' leaders, and chooses the node and the core for each try of a sub-request.
//!
//! - A sub-request goes to the last known leader of its group, and every answer names that leader.
//! - The first try of a read may go to the local node instead; see [`super::stale_reads`].
//! - A sub-request to another region goes to the peering port that has failed least recently.

use std::sync::Arc;

use ledger::directory::Directory;
use ledger::id_check::UniqueIds;
use machine::ids::Time;
use net::demand::{Demand, Freshness};
use net::request::{Consistency, ReplyHead, Status};
use rustc_hash::FxHashMap;
use shard::shard::reads::CLAIM;
use transaction::address;
use transaction::mutants::{Mutant, is_planted};

use crate::service::coordinator::Effect;
use crate::service::coordinator::roster::Roster;
use crate::service::coordinator::sub_requests::{CALL, SubRequest, Target};
use crate::service::region::remote::RemoteRegions;
use node::client::leaders::Leaders;
use node::config::Layout;

/// The node index of a sub-request for a region that is not in the map of regions.
pub(super) const NO_ROUTE: usize = usize::MAX;

/// The number of tries after which a background service's call stops relying on the local node to
/// name the leader.
const TRIES_AT_OWN_NODE: u32 = 8;

/// What one coordinator knows about the cluster and about other regions.
#[derive(Debug)]
pub(crate) struct Routing {
    pub(super) layout: Layout,
    /// The newest version of the directory (the assignment of ledgers to groups) that a request has
    /// needed.
    pub(crate) directory: Arc<Directory>,
    /// The setting that says which transfer ids are checked against all groups. Group 0 reports it with each session
    /// check.
    pub(crate) unique_ids: UniqueIds,
    /// The index of the gateway's node in the layout, or `None` in a ledger client.
    pub(super) own: Option<usize>,
    /// True if this is a ledger client whose reads go to the nearest replicas, and should not need the leaders.
    pub(crate) reads_at_followers: bool,
    pub(crate) roster: Roster,
    /// The routing state for remote regions, if the cluster is one of several.
    pub(super) remote: Option<RemoteRegions>,
    /// The groups' last known leaders, by their node indexes.
    pub(super) leaders: Leaders<usize>,
    /// Maps a node's index to its number of cores, where the connections have reported one.
    pub(super) cores: FxHashMap<usize, u16>,
    pub(super) view: u32,
    /// The newest term of group 0.
    term: u64,
}

impl Routing {
    pub(super) fn new(layout: Layout, own: Option<usize>) -> Self {
        Self {
            roster: Roster::new(&layout, own),
            directory: Directory::new(layout.groups).into(),
            unique_ids: UniqueIds::All,
            layout,
            own,
            reads_at_followers: false,
            remote: None,
            leaders: Leaders::default(),
            cores: FxHashMap::default(),
            view: 0,
            term: 0,
        }
    }

    /// Returns true if another node leads group 0, and TigerBeetle clients can address both that node
    /// and the local node.
    pub(super) fn is_at_follower(&self) -> bool {
        let is_listed = |node| self.roster.rank_of(node).is_some();
        self.own.is_some_and(|own| {
            let is_elsewhere = |leader: usize| leader != own && is_listed(leader) && is_listed(own);
            self.leaders.of(0).is_some_and(is_elsewhere)
        })
    }

    /// Returns whether a request can reach more than one group, here or in other regions.
    pub(super) fn has_several_groups(&self) -> bool {
        self.directory.groups() > 1 || self.remote.is_some()
    }

    /// Reads the setting for unique ids from group 0's answer to a session check. The setting follows four numbers, and
    /// is absent if it has its default.
    pub(super) fn note_unique_ids(&mut self, session: &[u8]) {
        if let Some(setting) = session.get(4 * size_of::<u32>()..) {
            self.unique_ids = UniqueIds::decode(setting).unwrap_or_default();
        }
    }

    pub(super) fn note_leader(&mut self, head: &ReplyHead) {
        let Some(leader) = self.roster.index_of_leader(head.leader) else {
            if head.status == Status::NotLeader {
                self.leaders.forget(head.group);
            }
            return;
        };
        self.leaders.note(head.group, leader);
        if head.group == 0 && head.term >= self.term {
            self.term = head.term;
            self.view = self.roster.view(head.term, leader, self.view);
        }
    }

    /// Returns the node for the next try of a sub-request, or [`NO_ROUTE`].
    pub(super) fn node_for(&self, sub_request: &SubRequest, now: Time) -> usize {
        let stale = sub_request.stale_ms().and(self.own);
        match (
            stale.or_else(|| self.node_for_call(sub_request)),
            self.leaders.of(sub_request.group),
        ) {
            (Some(node), _) => node,
            // Every fourth attempt ignores the remembered leader, which may be out of date.
            (None, Some(leader)) if sub_request.tries % 4 != 3 => leader,
            _ => self.candidate(sub_request, now),
        }
    }

    /// Returns the node for a background service's call within the cluster. If the leader is unknown, this is the local
    /// node, because any other node may be at an unreachable site.
    fn node_for_call(&self, call: &SubRequest) -> Option<usize> {
        let is_local_call = call.in_flight == CALL && address::cluster(call.group) == 0;
        let own = self.own.filter(|_| is_local_call)?;
        match (call.consistency, self.leaders.of(call.group)) {
            (Consistency::Local, _) => Some(own),
            (_, Some(leader)) => Some(leader),
            (_, None) => {
                let is_member = self.roster.members().contains(&own);
                (is_member && call.tries < TRIES_AT_OWN_NODE).then_some(own)
            }
        }
    }

    fn candidate(&self, sub_request: &SubRequest, now: Time) -> usize {
        let (group, tries) = (sub_request.group, sub_request.tries);
        let remote = self.remote.as_ref().filter(|_| sub_request.is_remote());
        match remote.and_then(|remote| remote.port_of(group, tries)) {
            Some(port) => port,
            None if sub_request.is_remote() && !is_planted(Mutant::UnroutedGoesHome) => NO_ROUTE,
            None => (self.leaders).candidate(self.roster.ranked(group), tries, tries, now),
        }
    }

    pub(super) fn cores_of(&self, node: usize) -> u16 {
        self.cores.get(&node).copied().unwrap_or(self.layout.cores)
    }

    /// Returns the core that serves a group on a node. A remote region's peering port counts as core 0.
    pub(super) fn core_of(&self, node: usize, group: u64) -> u16 {
        match address::cluster(group) {
            0 => net::placement::core_of(group, self.cores_of(node)),
            _ => 0,
        }
    }

    /// Returns the effect that sends a sub-request to this node.
    pub(super) fn effect(
        &self,
        id: u64,
        sub_request: &SubRequest,
        node: usize,
        now: Time,
    ) -> Effect {
        let mut head = sub_request.head(id, now);
        if sub_request.target == Target::ReadLeases {
            head.group = CLAIM;
        } else if let Some(bound_ms) = sub_request.stale_ms() {
            head.group = Demand::Fresh(Freshness::WithinMs(bound_ms)).encode(head.group);
        }
        Effect::Ask {
            place: node,
            core: self.core_of(node, sub_request.group),
            head,
            body: sub_request.body.clone(),
            crc: sub_request.crc,
        }
    }
}
