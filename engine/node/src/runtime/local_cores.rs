//! Hands out in-process channels to the cores of a server's node, for the ledger clients within that server.
//!
//! - A node has a fixed number of such channels, because its cores poll them all.
//! - A channel has only one user ever, so no client can get an answer that was meant for another.
//! - A node that restarts offers new channels. A client without channels uses TCP.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use machine::ids::NodeId;

use crate::runtime::driver::gateway_channel::GatewayChannel;

/// A node offers in-memory channels to one ledger client for every `CORES_PER_CLIENT` cores. One client per core would
/// use too many of the cluster's sessions.
pub const CORES_PER_CLIENT: u16 = 4;

/// The unused channels of the running node. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct LocalCores(Arc<Mutex<Vec<NodeChannels>>>);

/// One client's channels to a node.
#[derive(Debug)]
pub struct NodeChannels {
    /// The node that has the cores.
    pub node: NodeId,
    /// The channel to each core, in order.
    pub channels: Vec<GatewayChannel>,
}

impl LocalCores {
    fn unused(&self) -> MutexGuard<'_, Vec<NodeChannels>> {
        // No code that may panic runs under this lock.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the last queue pairs of each core's channel available to clients, and drops the pairs from an earlier
    /// start of the node.
    pub(crate) fn offer(&self, node: NodeId, channels: &[GatewayChannel]) {
        let of_client = |pair| NodeChannels {
            node,
            channels: Vec::from_iter(channels.iter().map(|channel| channel.of_thread(pair))),
        };
        let pairs = channels.first().map_or(0, GatewayChannel::pairs);
        let first = pairs - channels.len().div_ceil(CORES_PER_CLIENT.into());
        let offered = (first..pairs).map(of_client).collect();
        *self.unused() = offered;
    }

    /// Takes a channel to each core, unless none is left or a core has ended.
    pub fn take(&self) -> Option<NodeChannels> {
        let are_open = |one: &NodeChannels| !one.channels.iter().any(GatewayChannel::is_closed);
        self.unused().pop().filter(are_open)
    }
}
