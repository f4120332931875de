//! A core's view of the other nodes of the cluster, and its requests to them.

use std::net::{Ipv4Addr, SocketAddr};

use machine::ids::{GroupId, NodeId};
use raft::liveness::Liveness;
use raft::membership::Membership;

use crate::founding::NodeFounding;
use crate::peers::Peers;
use crate::peers::balance::Balance;
use crate::peers::cluster_time::ClusterTime;
use crate::peers::directory::Directory;
use crate::peers::encryption::Encryptions;
use crate::peers::peer_fetch::PeerFetch;
use crate::peers::placement::Placements;
use crate::setup::Setup;

/// One shard's state about the other nodes.
pub(crate) struct Cluster {
    pub(crate) peers: Peers,
    pub(crate) liveness: Liveness,
    pub(crate) directory: Directory,
    pub(crate) balance: Balance,
    pub(crate) peer_fetch: PeerFetch,
    pub(crate) encryption: Encryptions,
    pub(crate) placements: Placements,
    /// The wall-clock time according to a majority of the nodes.
    pub(crate) time: ClusterTime,
    /// The address of each node's core 0, in the order of the layout. The list is empty if the
    /// addresses are unknown.
    pub(crate) addresses: Vec<SocketAddr>,
    /// The number of groups of which this core has a copy, or `None` if every node has every group.
    pub(crate) groups_held: Option<u64>,
    /// The number of nodes that have each group, if that is fewer than all.
    pub(crate) copies: Option<u8>,
    /// The configuration with which every group began.
    pub(crate) founding: Membership,
    /// The number of groups with which the cluster was formatted.
    pub(crate) founding_groups: u64,
    pub(crate) node_founding: NodeFounding,
}

impl Cluster {
    /// Returns the failure detector's table for a group.
    #[inline]
    pub(crate) fn liveness_of(&mut self, group: GroupId) -> &Liveness {
        self.peers.show_liveness(group, &mut self.liveness);
        &self.liveness
    }

    /// Rebuilds the list of addresses that is sent to clients, in the order of `setup.nodes`.
    pub(crate) fn list_addresses(&mut self, setup: &Setup) {
        let unknown = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let address = |node: &NodeId| self.directory.address(*node, 0).unwrap_or(unknown);
        self.addresses = setup.nodes.iter().map(address).collect();
    }
}
