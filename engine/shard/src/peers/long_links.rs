//! Detects high-latency links to peers, compresses their traffic, and exchanges round-trip times
//! for choosing leaders and relays.

use machine::ids::{NodeId, Time};
use net::fetch::{FetchHead, PartHead, PartStatus};
use net::transport::{ConnectionId, Transport};

use crate::peers::cluster::Cluster;
use crate::peers::distances::{self, Trips};
use crate::peers::frames;
use crate::peers::request_kinds::DISTANCES;
use crate::setup::Setup;

impl Cluster {
    /// Updates the compression and the relays from the measured round-trip times, and periodically
    /// requests the peers' measurements. Call it at every heartbeat.
    pub(crate) fn measure_links(
        &mut self,
        setup: &Setup,
        transport: &mut dyn Transport,
        now: Time,
    ) {
        for peer in self.peers.iter() {
            if let Some((connection, trip)) = peer.connection.zip(peer.round_trip()) {
                let is_long = self.balance.distances.measured(peer.node, trip);
                transport.compress(connection, is_long);
            }
        }
        let able = self
            .peers
            .nodes()
            .filter(|peer| peer.is_reachable() && !peer.is_unsteady(now));
        self.balance
            .distances
            .choose_relays(able.map(|peer| peer.node));
        if !self.balance.distances.is_due(now) {
            return;
        }
        let (own, id) = (self.trips(), self.peer_fetch.next_id());
        let distances = &mut self.balance.distances;
        distances.trips.retain(|node, _| own.contains_key(node));
        distances.trips.insert(setup.node, own);
        distances.request_id = Some(id);
        for connection in self.peers.iter().filter_map(|peer| peer.connection) {
            let request = frames::request(DISTANCES, id, distances.has_long_link().into());
            // If the request cannot be sent, the next periodic request replaces it.
            let _ = transport.send(connection, request);
        }
    }

    fn trips(&self) -> Trips {
        let alive = self.peers.iter().filter(|peer| peer.alive);
        alive
            .filter_map(|peer| Some((peer.node, peer.round_trip()?)))
            .collect()
    }

    pub(crate) fn reply_with_distances(
        &mut self,
        setup: &Setup,
        transport: &mut dyn Transport,
        connection: ConnectionId,
        head: &FetchHead,
        now: Time,
    ) {
        if head.number != 0 {
            self.balance.distances.requested_at = Some(now);
        }
        let content = Some((0, distances::encode(&self.trips())));
        // If the reply cannot be sent, the peer repeats its request.
        let _ = transport.send(connection, frames::answer(head, setup.node, content));
    }

    /// Records a peer's reply with its round-trip times. Returns false if the frame is the reply to
    /// another request.
    pub(crate) fn distances_came(&mut self, head: &PartHead, bulk: &[u8]) -> bool {
        let known = &mut self.balance.distances;
        let is_requested = known.request_id == Some(head.id);
        if is_requested && head.status == PartStatus::Ok {
            known
                .trips
                .insert(NodeId(head.number as u32), distances::decode(bulk));
        }
        is_requested
    }
}
