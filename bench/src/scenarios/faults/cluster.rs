//! One cluster of a bank: its processes, the addresses of its ports, and its accounts.

use crate::basics::error::BenchError;
use crate::basics::options::Options;
use crate::scenarios::faults::lab::FORMAT_FLAGS;
use crate::scenarios::faults::trouble::Trouble;
use crate::testbed::relay::Relay;
use crate::testbed::{self, Regions, output};
use engine::clock::SystemClock;
use ledger::account::Account;
use net::tigerbeetle::client::{self, Client, ClientError};
use serde_json::Value;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The number of groups of a region. Ledger `n` belongs to group `n % GROUPS`.
pub(super) const GROUPS: u32 = 2;
/// The simulated round-trip time between clusters. It keeps payments open long enough for a fault to
/// hit them.
const ROUND_TRIP_MS: f64 = 6.0;

/// A region, or a decision cluster, which only records whether payments between regions commit.
#[derive(Debug)]
pub(super) struct Cluster {
    pub(super) nodes: testbed::Cluster,
    pub(super) ports: Ports,
    /// For each node, the file name of the map of regions with which it starts.
    pub(super) maps: Vec<&'static str>,
    /// The relays through which other clusters reach this cluster's ports for cross-region payments.
    pub(super) relays: Vec<Relay>,
}

/// The identity and the addresses of a cluster, which is all that its clients need.
#[derive(Clone, Debug)]
pub(super) struct Ports {
    pub(super) name: &'static str,
    pub(super) number: u64,
    pub(super) cores: Vec<SocketAddr>,
    pub(super) gateways: Vec<SocketAddr>,
    pub(super) admins: Vec<SocketAddr>,
    program: PathBuf,
}

impl Cluster {
    /// Chooses addresses and an empty folder for the nodes. Nothing is formatted yet.
    pub(super) fn new(
        options: &Options,
        name: &'static str,
        number: u64,
    ) -> Result<Self, BenchError> {
        let nodes = testbed::Cluster::new(options, number)?;
        let ports = Ports {
            name,
            number,
            cores: nodes.addresses(),
            gateways: nodes.ports.iter().map(|ports| ports.gateway).collect(),
            admins: nodes.ports.iter().map(|ports| ports.admin).collect(),
            program: nodes.program.clone(),
        };
        let relay = |ports: &testbed::Ports| Relay::open(ports.peering, 1, ROUND_TRIP_MS);
        Ok(Self {
            maps: vec![FULL_MAP; nodes.count()],
            relays: nodes.ports.iter().map(relay).collect::<Result<_, _>>()?,
            ports,
            nodes,
        })
    }

    pub(super) fn all(&self) -> Vec<usize> {
        (0..self.nodes.count()).collect()
    }

    /// Replaces the folder of a stopped node by a newly formatted one.
    pub(super) fn format(&self, node: usize) -> Result<(), Trouble> {
        self.nodes.wipe(node)?;
        Ok(self.nodes.format(node, FORMAT_FLAGS)?)
    }

    pub(super) fn flags(&self, node: usize, regions: &Regions) -> Vec<String> {
        let ports = self.nodes.ports[node];
        let own = vec![
            "--awake-us=0".to_owned(),
            format!("--tigerbeetle={}", ports.gateway),
            format!("--admin={}", ports.admin),
            format!("--peering={}", ports.peering),
        ];
        [own, regions.flags(self.ports.name, self.maps[node])].concat()
    }
}

/// The file name of the map of regions that lists all clusters.
pub(super) const FULL_MAP: &str = "bank.toml";

impl Ports {
    /// Registers a new session that begins at the gateway of this node and goes on to the others
    /// when that one fails. A request is sent up to `tries` times, a second apart.
    pub(super) fn session(&self, node: usize, tries: u32) -> Result<Client, ClientError> {
        let mut addresses = self.gateways.clone();
        addresses.rotate_left(node);
        self.session_at(&addresses, tries)
    }

    /// Registers a new session that uses only these gateways.
    pub(super) fn session_at(
        &self,
        addresses: &[SocketAddr],
        tries: u32,
    ) -> Result<Client, ClientError> {
        static CLIENTS: AtomicU64 = AtomicU64::new(1);
        let id = CLIENTS.fetch_add(1, Ordering::Relaxed).into();
        let mut options = client::Options::new(self.number.into(), id, || SystemClock.now().0);
        options.resend_after = Duration::from_secs(1);
        options.attempts_max = tries;
        options.follows_leader = false;
        Client::connect(addresses, options)
    }

    /// Runs `quorate status`, and returns its document, or null if there is none.
    pub(super) fn status(&self) -> Value {
        let addresses: Vec<String> = self.cores.iter().map(SocketAddr::to_string).collect();
        let mut command = Command::new(&self.program);
        command.args(["status", "--output", "json", "--timeout", "1s"]);
        command.args(["--cluster", &self.number.to_string()]);
        command.args(["--addresses", &addresses.join(",")]);
        let document = output(&mut command).map(|output| serde_json::from_slice(&output.stdout));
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
    Account::new(id, ledger, 1)
}
