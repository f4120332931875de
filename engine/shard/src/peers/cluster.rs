//! The other nodes, and this core's requests to them.

use std::net::SocketAddr;

use raft::liveness::Liveness;

use crate::peers::Peers;
use crate::peers::balance::Balance;
use crate::peers::catch_up::CatchUp;
use crate::peers::cluster_time::ClusterTime;
use crate::peers::directory::Directory;
use crate::peers::peer_fetch::PeerFetch;

/// One per shard.
pub(crate) struct Cluster {
    pub(crate) peers: Peers,
    pub(crate) liveness: Liveness,
    pub(crate) directory: Directory,
    pub(crate) balance: Balance,
    pub(crate) catch_up: CatchUp,
    pub(crate) peer_fetch: PeerFetch,
    /// The time, according to a majority of the nodes.
    pub(crate) time: ClusterTime,
    /// The address of core 0 of each node, in the order of the layout; empty if unknown.
    pub(crate) addresses: Vec<SocketAddr>,
}
