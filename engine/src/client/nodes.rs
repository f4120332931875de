//! Updates a client's list of nodes after membership changes.

use std::time::Duration;

use net::client::ClientOptions;
use raft::ids::NodeId;

use crate::client::members;
use crate::client::{Client, REDIRECTS_MAX, connect};
use crate::config::NodeAddress;

/// The timeout for fetching the list of nodes. It is short because the node has just answered.
const PATIENCE: Duration = Duration::from_millis(500);

impl Client {
    /// Fetches the current list of nodes from `from`, after it redirected to a leader that is
    /// unknown or unreachable.
    fn learn_nodes(&mut self, from: NodeId, leader: NodeId) -> Option<()> {
        let options = || ClientOptions {
            timeout: PATIENCE,
            ..ClientOptions::new(self.layout.cluster)
        };
        let reach = |address| connect(address, options(), self.tls.as_ref()).ok();
        let told =
            members::nodes(&mut reach(self.layout.address_of(from, 0)?)?, PATIENCE).ok()??;
        let nodes = told.nodes.iter().filter(|_| told.order > 0);
        for (id, address) in nodes.filter_map(|node| Some((node.id, node.address?))) {
            // The client may be in a different network than the nodes, so a known address is
            // replaced only if the leader answers at the new one.
            let has_moved =
                || id == leader.0 && reach(address).is_some_and(|core| core.welcome().node == id);
            match self.layout.nodes.iter_mut().find(|known| known.id == id) {
                None => self.layout.nodes.push(NodeAddress { id, address }),
                Some(known) if known.address != address && has_moved() => known.address = address,
                Some(_) => {}
            }
        }
        Some(())
    }

    /// Returns whether the client can follow a redirect from node `from` to `leader`. Refreshes the
    /// list of nodes first if the leader is unknown or the request has reached the limit of
    /// redirects.
    pub(super) fn finds(&mut self, from: NodeId, leader: NodeId, redirects: u32) -> bool {
        if leader == from {
            return false;
        }
        if redirects == REDIRECTS_MAX || self.layout.address_of(leader, 0).is_none() {
            self.learn_nodes(from, leader);
        }
        self.layout.address_of(leader, 0).is_some()
    }
}
