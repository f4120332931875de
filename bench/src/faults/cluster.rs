//! One cluster of a bank: its processes, the addresses of its ports, and its accounts.

use crate::clock::Clock;
use crate::cluster::free_ports;
use crate::error::BenchError;
use crate::faults::lab::somewhere;
use crate::faults::nodes::Nodes;
use crate::faults::trouble::Trouble;
use crate::options::Options;
use crate::world::customer::{Customer, Gateways};
use crate::world::strait::Strait;
use ledger::account::Account;
use serde_json::Value;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The number of groups of a region. Ledger `n` belongs to group `n % GROUPS`.
pub(super) const GROUPS: u32 = 2;
/// The round trip to a peering port. It keeps payments open long enough for a fault to hit them.
const ROUND_TRIP_MS: f64 = 6.0;

/// A region or a decision cluster.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) nodes: Nodes,
    pub(super) ports: Ports,
    /// The file name of the map with which each node starts.
    pub(super) maps: Vec<&'static str>,
    /// The links through which other clusters reach the peering ports.
    pub(super) straits: Vec<Strait>,
}

/// The identity and the addresses of a cluster, which is all that its clients need.
#[derive(Clone, Debug)]
pub(super) struct Ports {
    pub(super) name: &'static str,
    pub(super) number: u64,
    pub(super) cores: Vec<SocketAddr>,
    pub(super) gateways: Vec<SocketAddr>,
    pub(super) admins: Vec<SocketAddr>,
    pub(super) peerings: Vec<SocketAddr>,
    program: PathBuf,
}

impl Cluster {
    /// Chooses addresses and an empty folder for the nodes. Nothing is formatted yet.
    pub(super) fn new(
        program: &Path,
        options: Options,
        name: &'static str,
        number: u64,
        clock: Clock,
    ) -> Result<Self, Trouble> {
        let mut target = somewhere(&options, clock)?;
        target.cluster = number;
        let addresses = || -> Result<Vec<SocketAddr>, BenchError> {
            let ports = free_ports(options.replicas, 1)?.bases.into_iter();
            Ok(ports
                .map(|port| (Ipv4Addr::LOCALHOST, port).into())
                .collect())
        };
        let ports = Ports {
            name,
            number,
            cores: target.nodes.iter().map(|node| node.base).collect(),
            gateways: addresses()?,
            admins: addresses()?,
            peerings: addresses()?,
            program: program.to_owned(),
        };
        let strait = |&peering| Strait::open(peering, ROUND_TRIP_MS, clock);
        Ok(Self {
            maps: vec![FULL_MAP; target.nodes.len()],
            straits: ports
                .peerings
                .iter()
                .map(strait)
                .collect::<Result<_, _>>()?,
            ports,
            nodes: Nodes::new(program, options, target)?,
        })
    }

    /// Lists the indexes of the nodes.
    pub(super) fn all(&self) -> Vec<usize> {
        (0..self.nodes.count()).collect()
    }

    /// Replaces the folder of a stopped node by a newly formatted one.
    pub(super) fn format(&self, node: usize) -> Result<(), Trouble> {
        let folder = self.nodes.folder_of(node);
        if folder.exists() {
            std::fs::remove_dir_all(folder).map_err(Trouble::io("emptying a node's folder"))?;
        }
        self.nodes.format(node, &self.nodes.target.nodes)
    }

    /// Lists the flags of a node. `bank` is the folder of the maps and the certificates.
    pub(super) fn flags(&self, node: usize, bank: &Path) -> Vec<String> {
        let ports = &self.ports;
        vec![
            "--awake-us=0".to_owned(),
            format!("--tigerbeetle={}", ports.gateways[node]),
            format!("--admin={}", ports.admins[node]),
            format!("--peering={}", ports.peerings[node]),
            format!("--map={}", bank.join(self.maps[node]).display()),
            format!("--region-tls={}/tls/region-{}", bank.display(), ports.name),
        ]
    }
}

/// The file name of the map that has all clusters.
pub(super) const FULL_MAP: &str = "bank.toml";

impl Ports {
    /// Registers a new session that begins at the gateway of this node and goes on to the others
    /// when that one fails. A request is sent up to `tries` times, a second apart.
    pub(super) fn session(&self, node: usize, tries: u32) -> Result<Customer, BenchError> {
        let mut addresses = self.gateways.clone();
        addresses.rotate_left(node);
        self.session_at(addresses, tries)
    }

    /// Registers a new session that uses only these gateways.
    pub(super) fn session_at(
        &self,
        addresses: Vec<SocketAddr>,
        tries: u32,
    ) -> Result<Customer, BenchError> {
        static CLIENTS: AtomicU64 = AtomicU64::new(1);
        let gateways = Gateways {
            cluster: self.number,
            addresses,
            timeout: Duration::from_secs(1),
            tries,
        };
        let client = CLIENTS.fetch_add(1, Ordering::Relaxed);
        Customer::register(gateways, client.into(), Arc::default())
    }

    /// Runs `quorate status`, and returns its document, or null if there is none.
    pub(super) fn status(&self) -> Value {
        let addresses: Vec<String> = self.cores.iter().map(SocketAddr::to_string).collect();
        let output = Command::new(&self.program)
            .args(["status", "--output", "json", "--timeout", "1s"])
            .args(["--cluster", &self.number.to_string()])
            .args(["--addresses", &addresses.join(",")])
            .stdin(Stdio::null())
            .output();
        let document = output.map(|output| serde_json::from_slice(&output.stdout));
        document.ok().and_then(Result::ok).unwrap_or_default()
    }
}

/// Returns the ledger that the region with this index keeps in a group.
pub(super) fn ledger(region: usize, group: u32) -> u32 {
    1000 * (region as u32 + 1) + group
}

/// Returns the ids of the two accounts of a ledger. The other region may debit both.
pub(super) fn account_ids(ledger: u32) -> [u128; 2] {
    [1, 2].map(|side| u128::from(ledger) * 10 + side)
}

/// Lists the accounts between which the payments of a region move money.
pub(super) fn accounts(region: usize) -> Vec<Account> {
    let ledgers = (0..GROUPS).map(|group| ledger(region, group));
    let of_ledger = |ledger| account_ids(ledger).map(|id| account(id, ledger));
    ledgers.flat_map(of_ledger).collect()
}

/// Builds an account without limits.
pub(super) fn account(id: u128, ledger: u32) -> Account {
    Account {
        id: id.into(),
        ledger: ledger.into(),
        code: 1.into(),
        ..Account::default()
    }
}
