//! The coordinator's list of nodes, which starts from the layout and follows membership changes.
//!
//! - A node's *index* is permanent, and identifies its connections. Its *rank* is its position in
//!   the current list of members, which is how TigerBeetle clients number their addresses.
//! - The coordinator fetches the list periodically while requests are in flight, and sooner when an
//!   unknown node is named as leader.
//! - A client may be in a different network than the nodes, so it changes a node's address only when
//!   its own search has found the node there.

use std::net::SocketAddr;

use bytes::Bytes;
use machine::ids::{NodeId, Time};
use net::checksum::crc;
use net::placement;
use shard::shard::orders::{Listing, NODES};

use crate::service::coordinator::Effect;
use crate::service::gateway::limits;
use node::client::members;
use node::client::upstreams::{Found, REDIAL_NS};
use node::config::{Layout, NodeAddress};

/// The first node index for nodes that are not in the layout. It lies beyond the indexes of other
/// regions' peering ports.
const LATER: usize = 1 << 20;
/// The maximum number of replicas that TigerBeetle clients support.
const RANKS_MAX: usize = 6;

/// The number of Raft terms in an era. When an operator accepts a loss of data, the term jumps to a
/// later era. Each era counts as only one term when a TigerBeetle view number is computed.
const TERMS_FOLDED: u64 = 1_000_000;

#[derive(Debug)]
struct Known {
    id: u32,
    index: usize,
    address: SocketAddr,
}

/// The nodes that one coordinator knows.
#[derive(Debug)]
pub(crate) struct Roster {
    known: Vec<Known>,
    /// The indexes of the current members, ordered by rank. The list is never empty.
    present: Vec<usize>,
    /// The number of members that will remain after the membership change in progress. They come first in `present`.
    wanted: usize,
    change_number: u64,
    /// True if each group lives on only some of the nodes.
    pub(super) has_pool: bool,
    /// The index of the gateway's own node.
    own: Option<usize>,
    queried_at: Option<Time>,
    queries: usize,
    is_outdated: bool,
    pub(super) found: Vec<Found>,
}

impl Roster {
    pub(super) fn new(layout: &Layout, own: Option<usize>) -> Self {
        let nodes = layout.nodes.iter().enumerate();
        Self {
            known: nodes
                .map(|(index, node)| Known {
                    id: node.id,
                    index,
                    address: node.address,
                })
                .collect(),
            present: (0..layout.nodes.len()).collect(),
            wanted: layout.nodes.len(),
            change_number: 0,
            has_pool: false,
            own,
            queried_at: None,
            queries: 0,
            is_outdated: false,
            found: Vec::new(),
        }
    }

    /// Returns the index of the node that an answer names as leader, where id 0 means no leader. An
    /// unknown id marks the list as outdated.
    pub(super) fn index_of_leader(&mut self, id: u32) -> Option<usize> {
        let known = self.known.iter().find(|known| known.id == id);
        self.is_outdated |= known.is_none() && id > 0;
        known.map(|known| known.index)
    }

    /// Returns the indexes of the current members, in a group's order of preferred leaders.
    pub(super) fn ranked(&self, group: u64) -> impl Iterator<Item = usize> {
        placement::ranks_of(group, self.present.len()).map(|rank| self.present[rank])
    }

    /// Returns the indexes of the current members.
    pub(super) fn members(&self) -> &[usize] {
        &self.present
    }

    /// Returns the indexes of the nodes that TigerBeetle clients can address, ordered by rank.
    fn ranks(&self) -> &[usize] {
        &self.present[..self.wanted.min(RANKS_MAX)]
    }

    /// Returns a node's rank, or `None` if TigerBeetle clients cannot address the node.
    pub(super) fn rank_of(&self, index: usize) -> Option<usize> {
        self.ranks().iter().position(|ranked| *ranked == index)
    }

    /// Returns a TigerBeetle view number for this term. The view modulo the number of ranks is the leader's rank. The
    /// result is never below the previous `view`, even if the cluster has shrunk.
    pub(super) fn view(&self, term: u64, leader: usize, view: u32) -> u32 {
        let (ranks, rank) = (
            self.ranks().len() as u64,
            self.rank_of(leader).unwrap_or(0) as u64,
        );
        // After an operator accepts a loss of data, terms jump far beyond the 32 bits of a view.
        let term = term / TERMS_FOLDED + term % TERMS_FOLDED;
        let round = term.max(u64::from(view).saturating_sub(rank).div_ceil(ranks));
        u32::try_from(round.saturating_mul(ranks).saturating_add(rank)).unwrap_or(u32::MAX)
    }

    /// Returns the request for the list of nodes, if one is due.
    pub(super) fn next_query(&mut self, now: Time) -> Option<Effect> {
        let pause = if self.is_outdated {
            REDIAL_NS
        } else {
            limits::NODES_NS
        };
        if now.since(*self.queried_at.get_or_insert(now)) < pause {
            return None;
        }
        (self.queried_at, self.is_outdated) = (Some(now), false);
        self.queries += 1;
        let in_turn = self.present[self.queries % self.present.len()];
        // Prefer the gateway's own node while it is a member, because it knows the addresses that
        // work from this host.
        let own = self.own.filter(|own| self.present.contains(own));
        Some(Effect::Ask {
            place: own.unwrap_or(in_turn),
            core: 0,
            head: members::head(NODES),
            body: Bytes::new(),
            crc: crc(&[]),
        })
    }

    /// Updates the list from a core's answer. A refusal has an empty body, and is ignored.
    pub(super) fn update_members(&mut self, body: &[u8]) {
        let listing = serde_json::from_slice::<Listing>(body).ok();
        self.has_pool |= listing
            .as_ref()
            .is_some_and(|listing| listing.copies.is_some());
        let reported = listing.map(|listing| listing.nodes);
        let Some(reported) =
            reported.filter(|reported| reported.order >= self.change_number.max(1))
        else {
            return;
        };
        let mut present = Vec::new();
        for node in &reported.nodes {
            let address = node
                .address
                .filter(|address| !address.ip().is_unspecified());
            present.extend(self.learn(node.id, address));
        }
        if !present.is_empty() {
            (self.change_number, self.wanted) =
                (reported.order, reported.wanted.clamp(1, present.len()));
            self.present = present;
        }
    }

    /// Records a member from a core's list, and returns the member's index if it can be reached.
    fn learn(&mut self, id: u32, reported: Option<SocketAddr>) -> Option<usize> {
        let known = self.known.iter().find(|known| known.id == id);
        match (known.map(|known| known.index), reported) {
            (Some(index), _) if self.own.is_none() => Some(index),
            (index, None) => index,
            (_, Some(address)) => self.locate(id, address),
        }
    }

    /// Sets the address of a node, which may be new, and returns the node's index.
    fn locate(&mut self, id: u32, address: SocketAddr) -> Option<usize> {
        let count = self.known.len();
        let index = match self.known.iter_mut().find(|known| known.id == id) {
            Some(known) if known.address == address => return Some(known.index),
            Some(known) => {
                known.address = address;
                known.index
            }
            None if count >= limits::NODES_KNOWN_MAX => return None,
            None => {
                let index = LATER + count;
                self.known.push(Known { id, index, address });
                index
            }
        };
        self.found.push((index, NodeId(id), address));
        Some(index)
    }

    /// Notes that a node has answered at an address. A node that was unknown counts as a member
    /// until a core lists the members.
    pub(crate) fn node_found(&mut self, node: &NodeAddress) {
        let is_new = self.known.iter().all(|known| known.id != node.id);
        let index = self.locate(node.id, node.address);
        self.present.extend(index.filter(|_| is_new));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use node::client::members::{Node, Nodes};

    fn address(id: u32) -> SocketAddr {
        ([127, 0, 0, 1], 4_000 + id as u16).into()
    }

    fn founded(nodes: u32) -> Roster {
        let nodes = (1..=nodes).map(|id| NodeAddress {
            id,
            address: address(id),
        });
        Roster::new(&Layout::new(1, nodes.collect(), 1, 1), None)
    }

    fn report_members(roster: &mut Roster, change_number: u64, ids: &[u32]) {
        let nodes = ids.iter().map(|&id| Node {
            id,
            place: String::new(),
            address: Some(address(id)),
        });
        let nodes = Nodes {
            order: change_number,
            nodes: nodes.collect(),
            wanted: ids.len(),
        };
        roster.update_members(&serde_json::to_vec(&nodes).expect("plain"));
    }

    #[test]
    fn no_rank_is_beyond_the_arrays_of_official_clients() {
        let roster = founded(9);
        assert_eq!(
            [5, 6, 8].map(|place| roster.rank_of(place)),
            [Some(5), None, None]
        );
        assert_eq!(roster.view(3, 4, 0) % 6, 4);
    }

    #[test]
    fn views_point_at_the_leader_after_an_accepted_loss() {
        let roster = founded(3);
        let first = roster.view(30_000_000_000_001, 1, 20);
        let second = roster.view(30_000_000_000_002, 0, first);
        assert!(20 < first && first < second && second < u32::MAX / 2);
        assert_eq!([first % 3, second % 3], [1, 0]);
    }

    #[test]
    fn a_client_moves_a_node_only_to_where_its_search_has_found_it() {
        let mut roster = founded(2);
        let at = |id, port| NodeAddress {
            id,
            address: address(port),
        };
        for node in [at(1, 1), at(2, 8), at(2, 8), at(3, 9)] {
            roster.node_found(&node);
        }
        assert_eq!(roster.present, [0, 1, LATER + 2]);
        report_members(&mut roster, 1, &[1, 2, 3]);
        let moves = [
            (1, NodeId(2), address(8)),
            (LATER + 2, NodeId(3), address(9)),
        ];
        assert_eq!(roster.found, moves);
    }

    #[test]
    fn a_newcomer_takes_a_rank_and_views_only_grow() {
        let mut roster = founded(5);
        let before = roster.view(10, 4, 0);
        report_members(&mut roster, 2, &[1, 7, 3]);
        report_members(&mut roster, 1, &[1, 2, 3]);
        let index = roster.index_of_leader(7).expect("it was told");
        assert_eq!(roster.found, [(index, NodeId(7), address(7))]);
        let after = roster.view(11, index, before);
        assert!(after >= before && after % 3 == 1, "{before}, {after}");
        assert_eq!(roster.view(11, index, after), after);
    }
}
