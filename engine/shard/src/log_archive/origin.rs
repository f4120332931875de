//! Passes the cluster's *origin* to nodes that have no replica of group 0. The origin is the recorded
//! time at which this fork (timeline) of the cluster's history began.
//!
//! Group 0 records the origin, and a node uses its object store only if the identity object in that store names the
//! same origin. Any node that has verified the store can pass the origin on.

use machine::ids::GroupId;
use net::transport::{ConnectionId, Transport};

use crate::context::{Context, Interfaces};
use crate::group::replica::Replica;
use crate::log_archive::offload::Offloading;
use crate::peers::frames;
use crate::peers::request_kinds::ORIGIN;

impl Offloading {
    /// Asks all peers for the origin if this node lacks it: at once if group 0 lives on other nodes, and otherwise
    /// after a while.
    ///
    /// Before the first membership change, no request is needed, because every node has a replica of group 0.
    pub(super) fn request_origin<I: Interfaces>(&self, context: &mut Context<'_, I>) {
        let mut replicas = context.groups.replicas.iter();
        let is_elsewhere = context
            .groups
            .replica(GroupId(0))
            .is_some_and(Replica::is_outside);
        if is_elsewhere && self.has_store() && self.standing.origin.is_none()
            || self.standing.lacks_origin
                && replicas.any(|one| one.raft.membership().target().is_some())
        {
            for connection in context
                .cluster
                .peers
                .iter()
                .filter_map(|peer| peer.connection)
            {
                // A request that cannot be sent is repeated a second later.
                let _ = (context.io.transport).send(connection, frames::request(ORIGIN, 0, 0));
            }
        }
    }

    /// Handles a peer's report of the origin, or its request for one.
    pub(crate) fn receive_origin(
        &mut self,
        transport: &mut dyn Transport,
        connection: ConnectionId,
        origin: u64,
    ) {
        if origin != 0 {
            self.peers_origin = Some(origin);
        } else if let Some(own) = self.standing.origin.filter(|own| *own != 0) {
            // If the report cannot be sent, the peer repeats its request.
            let _ = transport.send(connection, frames::request(ORIGIN, 0, own));
        }
    }
}
