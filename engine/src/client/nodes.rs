//! A client follows the cluster's nodes when they come and go.

use std::time::Duration;

use net::client::ClientOptions;
use raft::ids::NodeId;

use crate::client::{Client, connect};
use crate::config::NodeAddress;
use crate::members;

/// Short: the node has just answered.
const PATIENCE: Duration = Duration::from_millis(500);

impl Client {
    /// Asks a node that has named an unknown leader for the others.
    pub(super) fn learn_nodes(&mut self, from: NodeId) -> Option<()> {
        let options = ClientOptions {
            timeout: PATIENCE,
            ..ClientOptions::new(self.layout.cluster)
        };
        let mut core =
            connect(self.layout.address_of(from, 0)?, options, self.tls.as_ref()).ok()?;
        let told = members::nodes(&mut core, PATIENCE).ok()??;
        for node in told.nodes.iter().filter(|_| told.order > 0) {
            if let (None, Some(address)) =
                (self.layout.address_of(NodeId(node.id), 0), node.address)
            {
                self.layout.nodes.push(NodeAddress {
                    id: node.id,
                    address,
                });
            }
        }
        Some(())
    }
}
