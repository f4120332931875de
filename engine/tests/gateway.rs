//! Black-box tests of the gateway for TigerBeetle clients: sessions, leaders, groups and
//! misbehaving clients.

pub(crate) mod caller;
mod changes;
mod full_tables;
mod hostile;
mod leaders;
mod sessions;

use std::net::SocketAddr;

use engine::gateway::GatewayOptions;
use engine::{Client, Io, LedgerClient};
use ledger::status::CreateResult;

use crate::cluster::{Cluster, small_layout};
use crate::machines::bank;
use crate::ports::free_address;

pub(crate) const CREATED: u32 = u32::MAX;

pub(crate) fn statuses(results: &[CreateResult]) -> Vec<u32> {
    results.iter().map(|result| result.status.get()).collect()
}

/// A test cluster in this process, in which every node has a gateway.
pub(crate) struct Bank {
    pub(crate) cluster: Cluster,
    gateways: Vec<SocketAddr>,
}

impl Bank {
    pub(crate) fn open(io: Io, nodes: u32, cores: u16, groups: u64) -> Self {
        Self::electing(300, io, nodes, cores, groups)
    }

    /// Starts a cluster with this election timeout in milliseconds.
    pub(crate) fn electing(
        election_timeout_ms: u64,
        io: Io,
        nodes: u32,
        cores: u16,
        groups: u64,
    ) -> Self {
        let mut layout = small_layout(nodes, cores, groups);
        layout.limits.accounts_max = 10_000;
        layout.limits.transfers_max = 100_000;
        let mut cluster = Cluster::new(io, layout, None, bank);
        cluster.options.election_timeout_ms = election_timeout_ms;
        let gateways = (0..nodes).map(|_| free_address(1)).collect();
        let mut opened = Self { cluster, gateways };
        (0..nodes as usize).for_each(|index| opened.start(index));
        opened
    }

    pub(crate) fn start(&mut self, index: usize) {
        self.cluster.options.tigerbeetle = Some(GatewayOptions {
            address: self.gateways[index],
            // On this address the gateway identifies clients by IP address instead of by local user, so one test can
            // pose as many clients.
            anywhere: true,
        });
        self.cluster.start(index as u32 + 1);
    }

    pub(crate) fn stop(&mut self, index: usize) {
        self.cluster.stop(index as u32 + 1);
    }

    pub(crate) fn connect(&self) -> LedgerClient {
        LedgerClient::connect(self.cluster(), &self.addresses()).expect("it answers")
    }

    pub(crate) fn group_client(&self) -> Client {
        self.cluster.client()
    }

    pub(crate) fn gateway(&self, index: usize) -> SocketAddr {
        self.gateways[index]
    }

    pub(crate) fn cluster(&self) -> u64 {
        self.cluster.layout.cluster
    }

    /// Returns the address of each node's core 0.
    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        let nodes = self.cluster.layout.nodes.iter();
        nodes.map(|node| node.address).collect()
    }

    /// Returns a counter of a node's gateway, by name.
    pub(crate) fn count(&self, index: usize, name: &str) -> u64 {
        let node = self.cluster.nodes[index].as_ref().expect("it runs");
        let report = node
            .gateway()
            .expect("it has a gateway")
            .counters()
            .report();
        report[name].as_u64().expect("a counter of that name")
    }
}

#[test]
fn a_gateway_to_the_world_has_to_be_asked_for() {
    let address = SocketAddr::from(([0, 0, 0, 0], 3000));
    let gateway = |anywhere| GatewayOptions { address, anywhere };
    assert!(matches!(
        gateway(false).check(),
        Err(engine::EngineError::DoorElsewhere { .. })
    ));
    gateway(true).check().expect("it was asked for");
    let address = "[::1]:3000".parse().expect("an address");
    let own = GatewayOptions {
        address,
        anywhere: false,
    };
    own.check().expect("the loopback");
}
