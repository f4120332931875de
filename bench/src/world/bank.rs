//! The processes of the benchmark: regions and a cluster that decides, with a measured delay between all nodes.

use crate::clock::Clock;
use crate::cluster::{free_ports, make_folder};
use crate::error::BenchError;
use crate::options::Options;
use crate::world::atlas::Atlas;
use crate::world::customer::{Customer, Gateways};
use crate::world::strait::Strait;
use crate::world::{WorldOptions, check_stopped};
use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tempfile::TempDir;

/// One cluster.
#[derive(Debug)]
pub(crate) struct Region {
    pub(crate) name: String,
    pub(crate) cluster: u64,
    pub(crate) decides: bool,
    /// The sites of its nodes; the first one normally leads.
    pub(crate) sites: Vec<usize>,
    /// The listening addresses of each node: core 0, gateway, and peering port.
    ports: Vec<[SocketAddr; 3]>,
}

impl Region {
    /// The ledger that it keeps.
    pub(crate) fn ledger(&self) -> u32 {
        1000 * self.cluster as u32
    }

    /// The address for its customers.
    pub(crate) fn gateway(&self) -> SocketAddr {
        self.ports[0][1]
    }
}

/// Accounts of customers: one pays, one is paid.
pub(crate) const PAYER: u128 = 1;
pub(crate) const PAYEE: u128 = 2;

/// The account with a region's debt to another one, and the matching account in the other region.
pub(crate) fn owed(debtor: &Region, creditor: &Region) -> [u128; 2] {
    [
        1_000 + u128::from(creditor.cluster),
        2_000 + u128::from(debtor.cluster),
    ]
}

/// All processes; dropping it ends them.
#[derive(Debug)]
pub(crate) struct Bank {
    pub(crate) regions: Vec<Region>,
    /// Links between regions, with the positions of both.
    ways: Vec<(usize, usize, Strait)>,
    /// Links within clusters.
    within: Vec<(usize, usize, Strait)>,
    /// The nodes that decide come last.
    children: Mutex<Vec<Child>>,
    folder: TempDir,
    program: PathBuf,
    /// Once this is true the run stops.
    pub(crate) stopped: Arc<AtomicBool>,
}

impl Bank {
    pub(crate) fn open(
        options: &WorldOptions,
        atlas: &Atlas,
        clock: Clock,
    ) -> Result<Self, BenchError> {
        let program = match &options.program {
            Some(program) => program.clone(),
            None => std::env::current_exe().map_err(BenchError::io("looking for this program"))?,
        };
        let folder = make_folder(&Options {
            data_dir: options.data_dir.clone(),
            ..Options::default()
        })?;
        let mut bank = Self {
            regions: regions(options, atlas)?,
            ways: Vec::new(),
            within: Vec::new(),
            children: Mutex::default(),
            folder,
            program,
            stopped: Arc::clone(&options.stopped),
        };
        let names: Vec<&str> = bank
            .regions
            .iter()
            .map(|region| region.name.as_str())
            .collect();
        let names = names.join(",");
        let folder = bank.folder.path().to_owned();
        let tls = folder.join("tls").display().to_string();
        let domain = "bank.example";
        bank.run(&[
            "cert",
            "new",
            "--domain",
            domain,
            "--regions",
            &names,
            "--out",
            &tls,
        ])?;
        for from in 0..bank.regions.len() {
            let map = bank.map(from, atlas, clock)?;
            let path = folder.join(format!("{}.toml", bank.regions[from].name));
            let written = std::fs::write(&path, map);
            written.map_err(|source| BenchError::File {
                doing: "writing",
                path,
                source,
            })?;
        }
        for region in 0..bank.regions.len() {
            check_stopped(&bank.stopped)?;
            bank.start(region, options, atlas, clock)?;
        }
        Ok(bank)
    }

    /// The accounts of a region: what it owes each other one and is owed there, and its customers'.
    pub(crate) fn accounts(&self, at: usize) -> Vec<u128> {
        let region = &self.regions[at];
        let others = self
            .regions
            .iter()
            .filter(|other| other.cluster != region.cluster);
        let owed = others.flat_map(|other| [owed(region, other)[0], owed(other, region)[1]]);
        owed.chain([PAYER, PAYEE]).collect()
    }

    /// Registers a customer's session with a region; `client` must be unique.
    pub(crate) fn register(&self, at: usize, client: u128) -> Result<Customer, BenchError> {
        let region = &self.regions[at];
        let gateways = Gateways {
            cluster: region.cluster,
            addresses: vec![region.gateway()],
            timeout: Duration::from_secs(3),
            tries: 40,
        };
        Customer::register(gateways, client, Arc::clone(&self.stopped))
    }

    /// Cuts a region off from all others, or connects it again.
    pub(crate) fn cut(&self, region: usize, is_cut: bool) {
        for (from, to, way) in &self.ways {
            if *from == region || *to == region {
                way.cut(is_cut);
            }
        }
    }

    /// Kills a majority of the nodes that decide, their usual leader among them, or starts them again.
    pub(crate) fn kill_deciders(
        &self,
        options: &WorldOptions,
        are_dead: bool,
    ) -> Result<(), BenchError> {
        let region = self.regions.last().expect("a bank has regions");
        let mut children = self.children();
        let first = children.len() - region.sites.len();
        for node in 0..=region.sites.len() / 2 {
            match are_dead {
                true => kill(&mut children[first + node]),
                false => children[first + node] = self.spawn(region, node, options)?,
            }
        }
        Ok(())
    }

    fn children(&self) -> MutexGuard<'_, Vec<Child>> {
        self.children.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Bytes so far between the nodes of two clusters, or of one.
    pub(crate) fn carried(&self, one: usize, other: usize) -> u64 {
        let all = self.ways.iter().chain(&self.within);
        let between = all.filter(|way| [(one, other), (other, one)].contains(&(way.0, way.1)));
        between.map(|(.., way)| way.carried()).sum()
    }

    /// The map for one region: the others are behind its links.
    fn map(&mut self, from: usize, atlas: &Atlas, clock: Clock) -> Result<String, BenchError> {
        let mut map = "patience = \"10s\"\n".to_owned();
        for (to, region) in self.regions.iter().enumerate() {
            let mut peering = Vec::new();
            for (site, ports) in region.sites.iter().zip(&region.ports) {
                if to == from {
                    peering.push(format!("\"{}\"", ports[2]));
                    continue;
                }
                let away = atlas.round_trip_ms(self.regions[from].sites[0], *site);
                let way = Strait::open(ports[2], away, clock)?;
                peering.push(format!("\"{}\"", way.address));
                self.ways.push((from, to, way));
            }
            let (name, cluster, peering) = (&region.name, region.cluster, peering.join(", "));
            map += &format!(
                "\n[[region]]\nname = \"{name}\"\ncluster = {cluster}\npeering = [{peering}]\n"
            );
            if region.decides {
                map += "decides = true\n";
                continue;
            }
            let others = self
                .regions
                .iter()
                .filter(|other| !other.decides && other.cluster != cluster);
            let accounts =
                others.map(|other| format!("{} = [{}]", other.name, owed(other, region)[1]));
            let accounts: Vec<String> = accounts.collect();
            let (first, accounts) = (region.ledger(), accounts.join(", "));
            map += &format!(
                "ledgers = [\"{first}..{}\"]\naccounts_of = {{ {accounts} }}\n",
                first + 999
            );
        }
        Ok(map)
    }

    fn start(
        &mut self,
        at: usize,
        options: &WorldOptions,
        atlas: &Atlas,
        clock: Clock,
    ) -> Result<(), BenchError> {
        let region = &self.regions[at];
        let folder = self.folder.path().to_owned();
        let base = |node: usize| folder.join(format!("{}-{}", region.name, node + 1));
        let cluster = region.cluster.to_string();
        for (node, &site) in region.sites.iter().enumerate() {
            let mut nodes = Vec::new();
            for (other, &there) in region.sites.iter().enumerate() {
                let mut address = region.ports[other][0];
                if other != node {
                    let way = Strait::open(address, atlas.round_trip_ms(site, there), clock)?;
                    address = way.address;
                    self.within.push((at, at, way));
                }
                nodes.push(format!("{}={address}", other + 1));
            }
            let (dir, id, nodes) = (
                base(node).display().to_string(),
                (node + 1).to_string(),
                nodes.join(","),
            );
            self.run(&[
                "format",
                "--data-dir",
                &dir,
                "--cluster",
                &cluster,
                "--node",
                &id,
                "--nodes",
                &nodes,
                "--segment",
                "16MiB",
            ])?;
        }
        for node in 0..region.ports.len() {
            let child = self.spawn(&self.regions[at], node, options)?;
            self.children().push(child);
        }
        Ok(())
    }

    /// Starts a node whose folder exists.
    fn spawn(
        &self,
        region: &Region,
        node: usize,
        options: &WorldOptions,
    ) -> Result<Child, BenchError> {
        let folder = self.folder.path();
        let dir = folder.join(format!("{}-{}", region.name, node + 1));
        let path = dir.with_extension("stderr");
        let stderr = File::create(&path).map_err(|source| BenchError::File {
            doing: "making",
            path,
            source,
        })?;
        let child = Command::new(&self.program)
            .args([
                "start",
                "--reserve-transfers",
                "0",
                "--io",
                options.io.as_str(),
            ])
            .arg("--data-dir")
            .arg(dir)
            .args(["--tigerbeetle", &region.ports[node][1].to_string()])
            .arg("--map")
            .arg(folder.join(format!("{}.toml", region.name)))
            .arg("--region-tls")
            .arg(folder.join(format!("tls/region-{}", region.name)))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(stderr)
            .spawn();
        let program = self.program.clone();
        child.map_err(|source| BenchError::Program { program, source })
    }

    fn run(&self, arguments: &[&str]) -> Result<(), BenchError> {
        let program = || self.program.clone();
        let output = Command::new(program())
            .args(arguments)
            .stdin(Stdio::null())
            .output();
        let output = output.map_err(|source| BenchError::Program {
            program: program(),
            source,
        })?;
        match output.status.success() {
            true => Ok(()),
            false => Err(BenchError::Format {
                node: 0,
                status: output.status,
                stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
            }),
        }
    }

    /// The folder, which has the processes' output.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for Bank {
    fn drop(&mut self) {
        self.children().iter_mut().for_each(kill);
    }
}

fn kill(child: &mut Child) {
    // An error means that the process has already ended.
    let _ = child.kill();
    let _ = child.wait();
}

/// The regions with the sites of their nodes, and the cluster that decides, if requested.
fn regions(options: &WorldOptions, atlas: &Atlas) -> Result<Vec<Region>, BenchError> {
    let mut placed = Vec::new();
    for name in &options.regions {
        let sites = atlas.of_country(name, options.replicas as usize);
        let sites = sites.ok_or_else(|| BenchError::Option {
            option: "--regions",
            given: name.clone(),
            wanted: "countries, by their two letters, with as many sites in the map as there are replicas",
        })?;
        placed.push((name.clone(), sites, false));
    }
    if options.decision_nodes > 0 {
        let ends: Vec<usize> = placed.iter().map(|(_, sites, _)| sites[0]).collect();
        let sites = atlas.between(&ends, options.decision_nodes as usize);
        placed.push(("decisions".to_owned(), sites, true));
    }
    let with_ports = |(place, (name, sites, decides)): (u64, (String, Vec<usize>, bool))| {
        let ports = free_ports(3 * sites.len() as u32, 1)?;
        let addresses = ports
            .bases
            .iter()
            .map(|&port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
        let addresses: Vec<SocketAddr> = addresses.collect();
        Ok(Region {
            name,
            cluster: place,
            decides,
            sites,
            ports: addresses.as_chunks::<3>().0.to_vec(),
        })
    };
    (1..).zip(placed).map(with_ports).collect()
}
