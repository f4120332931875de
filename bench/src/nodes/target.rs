//! The addresses of the replicas under test. The load and the verification need to know nothing else
//! about a cluster.
//!
//! - Core `c` of a node listens on the node's base port plus `c`.

use std::net::SocketAddr;

use engine::{Layout, NodeAddress};
use net::placement;

/// One node of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Node {
    /// The id of the node, which counts from 1.
    pub id: u32,
    /// The address of the node's core 0.
    pub base: SocketAddr,
    /// The id of the node's process, if it runs on this machine.
    pub pid: Option<u32>,
}

/// A cluster to measure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The id of the cluster, which every connection states in its handshake.
    pub cluster: u64,
    /// The nodes, each of which has a replica of every group.
    pub nodes: Vec<Node>,
    /// The number of cores per node.
    pub cores: u32,
    /// The number of Raft groups.
    pub groups: u32,
}

impl Target {
    pub(crate) fn layout(&self) -> Layout {
        let address = |node: &Node| NodeAddress {
            id: node.id,
            address: node.base,
        };
        Layout::new(
            self.cluster,
            self.nodes.iter().map(address).collect(),
            self.cores as u16,
            self.groups.into(),
        )
    }

    /// Returns the core that runs a group.
    pub(crate) fn core_of(&self, group: u32) -> u32 {
        let cores = u16::try_from(self.cores).expect("cores are at most 256");
        placement::core_of(group.into(), cores).into()
    }

    /// Returns the listening address of a core of the node with this index.
    pub fn address(&self, node: usize, core: u32) -> SocketAddr {
        let mut address = self.nodes[node].base;
        let offset = u16::try_from(core).expect("cores are at most 256");
        address.set_port(
            address
                .port()
                .checked_add(offset)
                .expect("ports were laid out below 65,536"),
        );
        address
    }

    /// Returns the index of the node with this id.
    pub(crate) fn position(&self, id: u32) -> Option<usize> {
        self.nodes.iter().position(|node| node.id == id)
    }

    /// Returns the index of the next node, wrapping around after the last one.
    pub(crate) fn next_node(&self, node: usize) -> usize {
        (node + 1) % self.nodes.len()
    }
}
