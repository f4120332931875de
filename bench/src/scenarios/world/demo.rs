//! A sample bank that runs on temporary nodes. The user can kill its nodes and cut off its regions.
//!
//! The first node of each region opens its HTTP API only after the sample accounts were created. The
//! accounts therefore exist as soon as that API answers.

mod traffic;

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use self::traffic::Traffic;
pub use self::traffic::{CUSTOMERS, Tally};
use crate::basics::error::BenchError;
use crate::basics::options::Io;
use crate::scenarios::world::WorldOptions;
use crate::scenarios::world::atlas::Atlas;
use crate::scenarios::world::bank::{Bank, owed};
use crate::testbed::{free_address, loopback};

const NODES: usize = 3;
/// The countries of the regions, which are on three continents.
const COUNTRIES: [&str; 3] = ["de", "us", "jp"];
/// The ledger of a bank with one region, which is the ISO 4217 code of the euro.
const EURO: u32 = 978;
/// The default ports of the first node's API and console. The other nodes use the following port numbers.
const API_PORT: u16 = 8401;
const CONSOLE_PORT: u16 = 9401;

/// A node of the demo.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DemoNode {
    /// The name by which the user selects the node. It is the node's id, prefixed by the region's name
    /// if there are several regions.
    pub name: String,
    /// The index of the node's region.
    pub region: usize,
    /// The address at which `quorate` commands reach the node.
    pub address: SocketAddr,
    /// The address of the node's HTTP API.
    pub api: SocketAddr,
    /// The address of the node's console.
    pub console: SocketAddr,
    /// The city of the node, if the demo has several regions.
    pub city: Option<String>,
    flags: Vec<String>,
}

/// A region of the demo.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DemoRegion {
    /// The code of its country.
    pub name: String,
    /// The ledger of its accounts.
    pub ledger: u32,
    /// True while it cannot reach the other regions.
    pub is_cut: bool,
}

/// A running demo. Dropping it kills its nodes and removes their folder.
#[derive(Debug)]
pub struct Demo {
    traffic: Traffic,
    bank: Bank,
    nodes: Vec<DemoNode>,
    regions: Vec<DemoRegion>,
    /// UDP sockets that act as locks on the default TCP port numbers. They keep a second demo from
    /// taking the ports of a node that is currently down.
    _port_locks: Vec<UdpSocket>,
}

impl Demo {
    /// Starts three nodes, or, if `has_regions` is true, three regions of three nodes each. Another
    /// thread can set `stopped` to end the start early.
    pub fn start(
        has_regions: bool,
        io: Io,
        data_dir: Option<PathBuf>,
        stopped: Arc<AtomicBool>,
    ) -> Result<Self, BenchError> {
        let countries = &COUNTRIES[..if has_regions { COUNTRIES.len() } else { 1 }];
        let options = WorldOptions {
            atlas: PathBuf::new(),
            regions: countries.iter().map(ToString::to_string).collect(),
            replicas: NODES as u32,
            decision_nodes: 0,
            rate: 0.0,
            abroad: 0,
            duration: Duration::ZERO,
            cut: None,
            kills_deciders: false,
            io,
            data_dir,
            program: None,
            stopped,
        };
        let atlas = Atlas::built_in();
        let atlas = if has_regions {
            atlas
        } else {
            atlas.without_distances()
        };
        let bank = Bank::format(
            &options,
            &atlas,
            super::bank::choose_sites(&options, &atlas)?,
            None,
            true,
        )?;
        let regions = bank.regions.iter().map(|region| DemoRegion {
            name: region.name.clone(),
            ledger: if has_regions { region.ledger() } else { EURO },
            is_cut: false,
        });
        let mut port_locks = Vec::new();
        let nodes = (0..countries.len() * NODES).map(|at| node(&bank, &atlas, at, &mut port_locks));
        let mut demo = Self {
            traffic: Traffic::default(),
            nodes: nodes.collect::<Result<_, _>>()?,
            regions: regions.collect(),
            bank,
            _port_locks: port_locks,
        };
        demo.open()
            .map_err(|error| error.with_stderr(demo.bank.stderr()))?;
        Ok(demo)
    }

    fn open(&mut self) -> Result<(), BenchError> {
        let (firsts, others): (Vec<usize>, Vec<usize>) =
            (0..self.nodes.len()).partition(|at| at % NODES == 0);
        others.into_iter().try_for_each(|at| self.start_node(at))?;
        // Founding a cluster needs all its nodes. Each first node starts without its API here, because
        // that API must not answer before the accounts exist.
        for region in &self.bank.regions {
            self.bank.start(region, 0, &["--admin=none".to_owned()])?;
        }
        for (at, region) in self.regions.iter().enumerate() {
            self.traffic.open_accounts(&self.bank, at, region.ledger)?;
        }
        for at in firsts {
            self.kill_node(at)?;
            self.start_node(at)?;
        }
        for region in &self.bank.regions {
            self.bank.await_answer(region, 0)?;
        }
        self.traffic.begin(&self.bank)
    }

    /// Returns the folder that holds the files of all nodes.
    pub fn folder(&self) -> &Path {
        self.bank.folder()
    }

    /// Lists the nodes, region by region.
    pub fn nodes(&self) -> &[DemoNode] {
        &self.nodes
    }

    /// Lists the regions.
    pub fn regions(&self) -> &[DemoRegion] {
        &self.regions
    }

    /// Returns the two accounts that record what one region owes another: the one in the debtor's
    /// ledger, and the one in the creditor's.
    pub fn settlement(&self, debtor: usize, creditor: usize) -> [u128; 2] {
        owed(&self.bank.regions[debtor], &self.bank.regions[creditor])
    }

    /// Returns whether the node with this index is running.
    pub fn is_running(&self, node: usize) -> bool {
        let mut nodes = self.bank.regions[node / NODES].nodes();
        !nodes.has_ended(node % NODES) && nodes.running().any(|at| at == node % NODES)
    }

    /// Returns whether a node says that it leads its region.
    pub fn leads(&self, node: usize) -> bool {
        self.bank.regions[node / NODES].nodes().leads(node % NODES)
    }

    /// Starts a node unless it is running.
    pub fn start_node(&self, node: usize) -> Result<(), BenchError> {
        let (region, flags) = (&self.bank.regions[node / NODES], &self.nodes[node].flags);
        match self.is_running(node) {
            true => Ok(()),
            false => self.bank.start(region, node % NODES, flags),
        }
    }

    /// Kills a node without warning, if it is running.
    pub fn kill_node(&self, node: usize) -> Result<(), BenchError> {
        match self.is_running(node) {
            true => self.bank.regions[node / NODES]
                .nodes()
                .kill(&[node % NODES]),
            false => Ok(()),
        }
    }

    /// Cuts a region off from the others, or connects it again.
    pub fn cut(&mut self, region: usize, is_cut: bool) {
        self.regions[region].is_cut = is_cut;
        self.bank.cut(region, false);
        // Links to any other region that is still cut off must stay cut.
        let cut = (0..self.regions.len()).filter(|at| self.regions[*at].is_cut);
        cut.for_each(|at| self.bank.cut(at, true));
    }

    /// Returns two counts for a region: its local payments so far, and its payments to other regions.
    pub fn tallies(&self, region: usize) -> [Tally; 2] {
        self.traffic.tallies(region)
    }
}

/// Chooses the ports and the flags of a node. The node gets its default ports if they are free.
fn node(
    bank: &Bank,
    atlas: &Atlas,
    at: usize,
    port_locks: &mut Vec<UdpSocket>,
) -> Result<DemoNode, BenchError> {
    let (region, index) = (&bank.regions[at / NODES], at % NODES);
    let mut port = |first: u16| {
        let usual = loopback(first + at as u16);
        let lock_port = UdpSocket::bind(usual)
            .and_then(|lock_port| TcpListener::bind(usual).and(Ok(lock_port)));
        let claimed = lock_port.map(|lock_port| port_locks.push(lock_port));
        claimed.map_or_else(|_| free_address(), |()| Ok(usual))
    };
    let (api, console, site) = (port(API_PORT)?, port(CONSOLE_PORT)?, region.sites[index]);
    // A city's second site has a suffix such as "-b".
    let city = atlas.name(site).split('-').next();
    let city = city.filter(|_| bank.regions.len() > 1).map(str::to_owned);
    let mut flags = vec![format!("--http={api}"), format!("--admin={console}")];
    if let Some((city, [north, east])) = city.as_ref().zip(atlas.position(site)) {
        flags.extend([
            format!("--location={city}"),
            format!("--coordinates={north},{east}"),
        ]);
    }
    Ok(DemoNode {
        name: format!(
            "{}{}",
            city.as_ref().map_or("", |_| &region.name),
            index + 1
        ),
        region: at / NODES,
        address: region.nodes().address(index),
        api,
        console,
        city,
        flags,
    })
}
