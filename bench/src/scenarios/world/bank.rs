//! The clusters of the world benchmark, with a measured delay between every two nodes. They are the
//! regions and an optional decision cluster, which records whether cross-region payments commit.

use crate::basics::error::BenchError;
use crate::basics::options::Options;
use crate::basics::progress::Phase;
use crate::basics::worker::{check_stopped, in_parallel};
use crate::driver::session::Session;
use crate::scenarios::world::WorldOptions;
use crate::scenarios::world::atlas::Atlas;
use crate::scenarios::world::dark::SITES;
use crate::testbed::relay::{Links, State};
use crate::testbed::store::Store;
use crate::testbed::{Cluster, MapEntry, PERIOD, Regions, make_folder, map_text, output, poll};
use engine::clock::SystemClock;
use net::tigerbeetle::client::{self, Client};
use rustix::process::Signal;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tempfile::TempDir;

/// A cluster that is to be started.
pub(crate) struct ClusterSites {
    pub(crate) name: String,
    /// The site of each node, with the leader first.
    pub(crate) sites: Vec<usize>,
    /// True if the first node must lead, as a placement plan assumes. Otherwise the first election
    /// decides.
    pub(crate) pins_leader: bool,
    pub(crate) decides: bool,
}

/// One cluster, which is a region or a decision cluster.
#[derive(Debug)]
pub(crate) struct Region {
    pub(crate) name: String,
    /// The cluster number at founding. The ids of the region's ledger and accounts derive from this number.
    pub(crate) cluster: u64,
    pub(crate) decides: bool,
    /// The site of each node. The first node is normally the leader.
    pub(crate) sites: Vec<usize>,
    /// The address of each node's gateway.
    pub(crate) gateways: Vec<SocketAddr>,
    /// This cluster's map of regions, which lists the other clusters under the addresses of relays.
    map: Vec<MapEntry>,
    nodes: Mutex<Cluster>,
    /// The object stores for backups: one for this cluster and one for its restored replacement. The
    /// list is empty unless the run will erase this cluster.
    pub(crate) stores: Vec<Store>,
    /// A flag that is set when the original cluster is erased, so that its client sessions end.
    pub(crate) is_gone: Arc<AtomicBool>,
    /// The number of the cluster that replaces this one after a restore from the backup.
    pub(crate) successor: OnceLock<u64>,
}

impl Region {
    /// Chooses the addresses of a cluster, and opens the relays within it.
    fn new(
        options: &WorldOptions,
        atlas: &Atlas,
        placement: ClusterSites,
        cluster: u64,
        folder: &Path,
    ) -> Result<Self, BenchError> {
        let options = Options {
            replicas: placement.sites.len() as u32,
            io: options.io,
            program: options.program.clone(),
            data_dir: Some(folder.to_owned()),
            ..Options::default()
        };
        let mut nodes = Cluster::new(&options, cluster)?;
        nodes.link(|from, to| atlas.round_trip_ms(placement.sites[from], placement.sites[to]))?;
        Ok(Self {
            name: placement.name,
            cluster,
            decides: placement.decides,
            sites: placement.sites,
            gateways: nodes.ports.iter().map(|ports| ports.gateway).collect(),
            map: Vec::new(),
            nodes: Mutex::new(nodes),
            stores: Vec::new(),
            is_gone: Arc::default(),
            successor: OnceLock::new(),
        })
    }

    /// Returns the number of the ledger that holds the region's accounts.
    pub(crate) fn ledger(&self) -> u32 {
        1000 * self.cluster as u32
    }

    pub(crate) fn nodes(&self) -> MutexGuard<'_, Cluster> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Pauses the processes of the nodes at a site, or resumes them.
    pub(crate) fn darken(&self, site: usize, is_dark: bool) -> Result<(), BenchError> {
        let signal = if is_dark { Signal::STOP } else { Signal::CONT };
        let mut nodes = (0..self.sites.len()).filter(|node| self.sites[*node] == site);
        nodes.try_for_each(|node| self.nodes().signal(node, signal))
    }

    /// Moves the leadership away from all nodes but the first, and waits until the first node leads.
    fn pin_leader(&self, stopped: &AtomicBool) -> Result<(), BenchError> {
        let nodes = self.nodes();
        let others = Vec::from_iter((1..nodes.count()).map(|node| nodes.id(node).to_string()));
        let at = format!("--addresses={}", nodes.address(0));
        let mut is_drained = others.is_empty();
        poll(PIN_LIMIT, Duration::from_millis(100), || {
            check_stopped(stopped)?;
            // The command fails while the nodes are starting.
            let rest = [
                "cluster",
                "members",
                &at,
                "--timeout=10s",
                "--rest",
                &others.join(","),
            ];
            is_drained = is_drained || output(nodes.command().args(rest))?.status.success();
            let leads = (is_drained && nodes.leads(0)).then_some(());
            Ok(leads.ok_or_else(|| format!("the first node of {} to lead", self.name)))
        })
    }

    fn map_file(&self) -> String {
        format!("{}.toml", self.name)
    }
}

/// The ids of the two customer accounts of every region. The first pays, and the second is paid.
pub(crate) const PAYER: u128 = 1;
pub(crate) const PAYEE: u128 = 2;
/// The id of every region's suspense account.
pub(crate) const SUSPENSE: u128 = 9;
/// The name of the decision cluster.
pub(crate) const DECISIONS: &str = "decisions";
/// The timeout for moving a cluster's leadership to its first node.
const PIN_LIMIT: Duration = Duration::from_secs(60);
/// The time that a node has to answer after its start.
const START_LIMIT: Duration = Duration::from_secs(120);
/// The time after which a customer tries another gateway, because the current gateway may be at a paused site.
const DARK_RESEND: Duration = Duration::from_secs(1);
/// The flags that keep the logs of the many nodes small.
pub(crate) const SEGMENT: [&str; 2] = ["--segment", "16MiB"];

/// Returns the ids of the two accounts that record a debt between regions: the one in the debtor's
/// ledger, and the matching one in the creditor's.
pub(crate) fn owed(debtor: &Region, creditor: &Region) -> [u128; 2] {
    [
        1_000 + u128::from(creditor.cluster),
        2_000 + u128::from(debtor.cluster),
    ]
}

/// All clusters of a run, and the relays between them. Dropping the bank kills all its processes.
#[derive(Debug)]
pub(crate) struct Bank {
    pub(crate) regions: Vec<Region>,
    /// The relays between regions, whose ends are indexes into `regions`.
    links: Links,
    maps: Regions,
    folder: TempDir,
    /// True if a customer must be able to leave a gateway that has stopped answering.
    has_dark_sites: bool,
    /// A flag that another thread can set to stop the run.
    pub(crate) stopped: Arc<AtomicBool>,
}

impl Bank {
    /// Formats and starts all nodes. The cluster with the index `lost`, which the run will erase, gets
    /// an object store for its backup.
    pub(crate) fn open(
        options: &WorldOptions,
        atlas: &Atlas,
        clusters: Vec<ClusterSites>,
        lost: Option<usize>,
    ) -> Result<Self, BenchError> {
        let pinned = Vec::from_iter((0..clusters.len()).filter(|at| clusters[*at].pins_leader));
        let bank = Self::format(options, atlas, clusters, lost, false)?;
        for region in &bank.regions {
            for (node, site) in region.sites.iter().enumerate() {
                let mut flags = vec![format!("--location={}", atlas.name(*site))];
                flags.extend(
                    atlas
                        .position(*site)
                        .map(|[north, east]| format!("--coordinates={north},{east}")),
                );
                bank.start(region, node, &flags)?;
            }
        }
        in_parallel(&pinned, |at| bank.regions[*at].pin_leader(&bank.stopped))?;
        Ok(bank)
    }

    /// Writes the certificates and the maps of regions, and formats all nodes.
    pub(crate) fn format(
        options: &WorldOptions,
        atlas: &Atlas,
        clusters: Vec<ClusterSites>,
        lost: Option<usize>,
        ignores_variables: bool,
    ) -> Result<Self, BenchError> {
        let folder = make_folder(options.data_dir.as_deref())?;
        let new = |(id, placement)| Region::new(options, atlas, placement, id, folder.path());
        let mut regions: Vec<Region> = (1..).zip(clusters).map(new).collect::<Result<_, _>>()?;
        (regions.iter()).for_each(|region| region.nodes().ignores_variables = ignores_variables);
        if let Some(region) = lost.map(|at| &mut regions[at]) {
            let store = || Store::new(None, Some(folder.path()), region.cluster);
            region.stores = vec![store()?, store()?];
        }
        let names = Vec::from_iter(regions.iter().map(|one| one.name.as_str()));
        let first = regions.first().ok_or(BenchError::Option {
            option: "--regions",
            given: "empty".to_owned(),
            wanted: "one or more codes of countries",
        })?;
        let maps = Regions::new(first.nodes().command(), &names, Some(folder.path()))?;
        let mut bank = Self {
            regions,
            links: Links::default(),
            maps,
            folder,
            has_dark_sites: options.has_dark_sites(),
            stopped: Arc::clone(&options.stopped),
        };
        for index in 0..bank.regions.len() {
            check_stopped(&bank.stopped)?;
            bank.regions[index].map = bank.link(index, atlas)?;
            bank.regions[index].nodes().format_all(&SEGMENT)?;
        }
        bank.write_maps().map(|()| bank)
    }

    /// Writes each cluster's map of regions. After a restore, the maps list the restored cluster in
    /// place of the lost one.
    pub(crate) fn write_maps(&self) -> Result<(), BenchError> {
        self.regions.iter().try_for_each(|region| {
            let mut map = region.map.clone();
            for (entry, other) in map.iter_mut().zip(&self.regions) {
                if let Some(successor) = other.successor.get() {
                    (entry.cluster, entry.succeeds) = (*successor, vec![other.cluster]);
                }
            }
            let text = map_text("patience = \"10s\"", &map);
            self.maps.write_map(&region.map_file(), &text)
        })
    }

    /// Starts a formatted node with further flags.
    pub(crate) fn start(
        &self,
        region: &Region,
        node: usize,
        more: &[String],
    ) -> Result<(), BenchError> {
        let mut flags = self.maps.flags(&region.name, &region.map_file());
        flags.push(format!("--tigerbeetle={}", region.gateways[node]));
        flags.extend_from_slice(more);
        let store = (region.stores).get(usize::from(region.successor.get().is_some()));
        flags.extend(store.map(|store| format!("--cold={}", store.address())));
        let mut nodes = region.nodes();
        let command = nodes.command();
        nodes.start_as(command, node, &flags)
    }

    /// Waits until a node that was started reports its groups.
    pub(crate) fn await_answer(&self, region: &Region, node: usize) -> Result<(), BenchError> {
        poll(START_LIMIT, 2 * PERIOD, || {
            check_stopped(&self.stopped)?;
            region.nodes().check(Phase::Start)?;
            let groups = region.nodes().groups(node).map(drop);
            Ok(groups.ok_or_else(|| format!("a node of {} does not answer", region.name)))
        })
    }

    /// Returns the folder that holds the files of all clusters.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    pub(crate) fn map_of(&self, region: &Region) -> PathBuf {
        self.maps.folder().join(region.map_file())
    }

    /// Lists the account ids of a region. It has two accounts for the debts with each other region, the
    /// customers' accounts, and a suspense account.
    pub(crate) fn accounts(&self, at: usize) -> Vec<u128> {
        let region = &self.regions[at];
        let others = self
            .regions
            .iter()
            .filter(|other| other.cluster != region.cluster);
        let owed = others.flat_map(|other| [owed(region, other)[0], owed(other, region)[1]]);
        owed.chain([PAYER, PAYEE, SUSPENSE]).collect()
    }

    /// Registers a customer's session with a region; `client` must be unique.
    pub(crate) fn register(&self, at: usize, client: u128) -> Result<Session, BenchError> {
        let region = &self.regions[at];
        let (cluster, stopped) = match region.successor.get() {
            None if !region.stores.is_empty() => (region.cluster, &region.is_gone),
            successor => (*successor.unwrap_or(&region.cluster), &self.stopped),
        };
        let mut options = client::Options::new(cluster.into(), client, || SystemClock.now().0);
        options.attempts_max = 40;
        options.follows_leader = self.has_dark_sites;
        options.stopped = Arc::clone(stopped);
        let mut gateways = &region.gateways[..1];
        if self.has_dark_sites {
            (gateways, options.resend_after) = (&region.gateways, DARK_RESEND);
        }
        Ok(Client::connect(gateways, options)?.into())
    }

    /// Cuts a region off from all others, or connects it again.
    pub(crate) fn cut(&self, region: usize, is_cut: bool) {
        let state = if is_cut { State::Held } else { State::Open };
        self.links.of(region).set(state);
    }

    /// Kills a majority of the decision cluster, including its usual leader, or starts those nodes
    /// again.
    pub(crate) fn kill_deciders(&self, are_dead: bool) -> Result<(), BenchError> {
        let region = self.regions.last().expect("a bank has regions");
        (0..=region.sites.len() / 2).try_for_each(|node| match are_dead {
            true => region.nodes().kill(&[node]),
            false => self.start(region, node, &[]),
        })
    }

    /// Returns the end of the stderr of all running nodes.
    pub(crate) fn stderr(&self) -> String {
        let text = |region: &Region| format!("{}:\n{}", region.name, region.nodes().stderr());
        self.regions.iter().map(text).collect()
    }

    /// Returns the bytes sent so far between two clusters. If `one` equals `other`, returns the bytes
    /// sent among that cluster's nodes.
    pub(crate) fn carried(&self, one: usize, other: usize) -> u64 {
        match one == other {
            true => self.regions[one].nodes().links.bytes(),
            false => self.links.of(one).of(other).bytes(),
        }
    }

    /// Opens the relays from one cluster to all others, and returns that cluster's map of regions with
    /// the relays' addresses.
    fn link(&mut self, from: usize, atlas: &Atlas) -> Result<Vec<MapEntry>, BenchError> {
        let mut map = Vec::new();
        for (to, region) in self.regions.iter().enumerate() {
            let mut entry = MapEntry::of(&region.name, &region.nodes());
            let peerings = region.sites.iter().zip(&mut entry.peering);
            for (site, address) in peerings.filter(|_| to != from) {
                let away = atlas.round_trip_ms(self.regions[from].sites[0], *site);
                *address = self.links.open(from, to, *address, 1, away)?;
            }
            entry.decides = region.decides;
            if !region.decides {
                let ledgers = region.ledger()..=region.ledger() + 999;
                entry.ledgers = vec![ledgers];
                entry.suspense = vec![SUSPENSE];
                let is_partner =
                    |other: &&Region| !other.decides && other.cluster != region.cluster;
                for other in self.regions.iter().filter(is_partner) {
                    let row = |account| (other.name.clone(), vec![account]);
                    entry.accounts_of.push(row(owed(other, region)[1]));
                    entry.settlement.push(row(owed(region, other)[0]));
                }
            }
            map.push(entry);
        }
        Ok(map)
    }
}

/// Chooses the sites of the options' regions, and of the decision cluster if there is one.
pub(crate) fn choose_sites(
    options: &WorldOptions,
    atlas: &Atlas,
) -> Result<Vec<ClusterSites>, BenchError> {
    let cluster = |name: &str, sites, decides| ClusterSites {
        name: name.to_owned(),
        sites,
        pins_leader: false,
        decides,
    };
    let (mut placement, nodes) = (Vec::new(), options.replicas as usize);
    // With four nodes at three sites, one site has two nodes, and its outage would leave no
    // majority.
    if options.has_dark_sites()
        && (nodes < SITES || nodes == 4 || (1..3).contains(&options.decision_nodes))
    {
        return Err(BenchError::Option {
            option: "--cut",
            given: "sites".to_owned(),
            wanted: "clusters that survive the loss of a site: --replicas 3, or 5 and more, and --decision-nodes 0, or 3 and more",
        });
    }
    let count = if options.has_dark_sites() {
        SITES
    } else {
        nodes
    };
    for name in &options.regions {
        let sites = atlas.of_country(name, count);
        let sites = sites.ok_or_else(|| BenchError::Option {
            option: "--regions",
            given: name.clone(),
            wanted: "two-letter codes of countries that have at least --replicas sites in the file of sites",
        })?;
        placement.push(cluster(
            name,
            (0..nodes).map(|node| sites[node * count / nodes]).collect(),
            false,
        ));
    }
    if options.decision_nodes > 0 {
        let ends: Vec<usize> = placement.iter().map(|region| region.sites[0]).collect();
        let sites = atlas.between(&ends, options.decision_nodes as usize);
        placement.push(cluster(DECISIONS, sites, true));
    }
    Ok(placement)
}
