//! Gives free ports to tests that need addresses outside of a cluster.

use std::net::SocketAddr;

use bench::testbed::{free_ports, loopback};
use engine::NodeAddress;

/// Returns an address with `ports` consecutive free ports, which no other test gets.
pub(crate) fn free_address(ports: u16) -> SocketAddr {
    loopback(free_ports(ports.into()).expect("free ports").0)
}

/// Returns the nodes with the ids 1 to `count`, each with a free port for each of its cores.
pub(crate) fn free_nodes(count: u32, cores: u16) -> Vec<NodeAddress> {
    let node = |id| NodeAddress {
        id,
        address: free_address(cores),
    };
    (1..=count).map(node).collect()
}
