//! One node of a cluster: its data folder, its cores, and how they end.
//!
//! - A node holds its folder's lock from before its first core starts until after its last one has
//!   ended.

pub mod application;
mod backups;
mod builder;
mod erased;
mod host;
pub mod monitor;
mod plan;
pub mod protections;
pub mod security;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use machine::ids::{GroupId, NodeId};
use machine::state_machine::StateMachine;
use net::config::TransportConfig;
use net::founding::ExpectedFounding;
use net::frame::Codec;

use crate::client::Client;
use crate::client::discovery::Discovery;
use crate::client::revocation_exchange::RevocationExchange;
use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::config::losses::Losses;
use crate::config::{Layout, Limits, Options};
use crate::network::addresses::Addresses;
use crate::network::addresses::lookup::Lookup;
use crate::network::tls::Tls;
use crate::node::application::{Application, GatewayStart, RunningGateway};
pub use crate::node::builder::NodeBuilder;
use crate::node::plan::Plan;
pub use crate::node::plan::try_port;
use crate::node::security::{Security, SecurityReport};
use crate::restore_points::BackupThreads;
use crate::runtime::core::{Cores, Stopper};
use crate::runtime::cpus::{self, reservations::CpuReservations};
use crate::runtime::driver::gateway_channel::GatewayChannel;
use crate::runtime::driver::{Build, CoreConfig};
use crate::runtime::local_cores::{CORES_PER_CLIENT, LocalCores};
use crate::runtime::service_thread::ServiceThread;
use crate::storage::folder::Folder;
use crate::storage::keys::StoreRecord;
use crate::storage::last_start::LastStart;
use crate::telemetry::backup::BackupAge;
use crate::telemetry::gateway::Counters;
use crate::telemetry::notices::{NoticeWriter, Notices, Severity};

/// A running node. Dropping it stops it; `stop` and `wait` also return how it ended.
#[derive(Debug)]
pub struct Node {
    // Fields are dropped in this order: the gateway closes, the cores end, the lock is released.
    gateway: Option<Box<dyn RunningGateway>>,
    cores: Cores,
    backup: BackupThreads,
    _revocation_exchange: ServiceThread,
    last_start: LastStart,
    folder: Folder,
    layout: Layout,
    cpu_reservations: CpuReservations,
    // Writes the log lines of the other threads.
    writer: NoticeWriter,
    /// The node's knowledge of its object store, if it has one.
    expected_store: Option<backup::identity::Expectation>,
    /// The founding id (the cluster's unique id) that this node's internal clients expect of every node to which they
    /// connect.
    expected_founding: ExpectedFounding,
    tls: Option<Tls>,
}

impl Node {
    /// Returns a builder for the node of the formatted folder `dir`.
    pub fn builder(dir: impl Into<PathBuf>) -> NodeBuilder {
        NodeBuilder {
            dir: dir.into(),
            options: Options::default(),
            addresses: Addresses::default(),
            losses: Losses::default(),
            security: Security::default(),
            application: Application::default(),
            cores: None,
            monitor: None,
            cold_keys: None,
            clear_accounts: None,
            backup: None,
            restorable: None,
            cold_every: Default::default(),
            old_history: Default::default(),
            location: String::new(),
            stale_reads_ms: None,
            front_ends: Default::default(),
            local_cores: None,
            clock: Default::default(),
        }
    }

    /// Opens the folder at `dir` and starts its cores. `machine` creates a group's empty state
    /// machine, into which the snapshot and the log are then restored. Returns when all cores are
    /// running.
    ///
    /// # Errors
    /// Returns the errors of `Folder::open` and `Cores::start`, `Config`, and `Log` or `Open` if a core's log cannot be opened.
    pub fn start<M: StateMachine + 'static>(
        dir: &Path,
        options: &Options,
        machine: impl Fn(GroupId, Limits) -> M + Clone + Send + 'static,
    ) -> Result<Self, EngineError> {
        Self::builder(dir).options(options.clone()).start(machine)
    }

    /// Returns this node's id.
    #[must_use]
    pub fn id(&self) -> NodeId {
        self.folder.node()
    }

    /// Returns the founding id that this node's internal clients expect of every node to which they
    /// connect.
    #[must_use]
    pub fn expected_founding(&self) -> ExpectedFounding {
        self.expected_founding.clone()
    }

    /// Returns the nanoseconds since a node was last started on this folder, before the current start.
    #[must_use]
    pub fn last_start_age_ns(&self) -> u64 {
        self.last_start.age_ns()
    }

    /// Returns the cluster as the clients within this node find it, with the node's certificates.
    #[must_use]
    pub fn discovery(&self) -> Discovery {
        Discovery::known(self.layout.clone(), self.tls.clone()).expecting(self.expected_founding())
    }

    /// Returns a new client of the cluster, for one of the node's own services.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::of_node(self.discovery(), self.id())
    }

    /// Returns the cluster's layout, with this node's cores and the address overrides of this start.
    #[must_use]
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// The gateway for clients of TigerBeetle, if it is enabled.
    #[must_use]
    pub fn gateway(&self) -> Option<&dyn RunningGateway> {
        self.gateway.as_deref()
    }

    /// A handle that stops the node, for signal handlers and other threads.
    #[must_use]
    pub fn stopper(&self) -> Stopper {
        self.backup.awaited_by(self.cores.stopper())
    }

    /// Waits until the node has ended, by a `Stopper` or an error.
    ///
    /// # Errors
    /// Returns the error that ended the node. If [`EngineError::is_repaired_by_restart`] is true for
    /// it, start the node again.
    pub fn wait(self) -> Result<(), EngineError> {
        let Self {
            gateway,
            cores,
            backup,
            _revocation_exchange,
            last_start,
            folder,
            layout: _,
            expected_store: _,
            expected_founding: _,
            tls: _,
            cpu_reservations,
            writer,
        } = self;
        let result = cores.wait();
        let closed = gateway.map_or(Ok(()), RunningGateway::close);
        drop((last_start, folder, cpu_reservations));
        let result = result.and(closed);
        let notices = writer.notices();
        match &result {
            Ok(()) => notices.say(Severity::Info, "end", 0, "has stopped".to_owned()),
            Err(error) => notices.say(Severity::Error, "end", 0, format!("failed: {error}")),
        }
        // Flush the queued log lines now, because they precede anything that is logged afterwards.
        drop((notices, writer));
        result.and(backup.end())
    }

    /// Stops the node and waits until it has ended. A node with an object store first waits up to five seconds
    /// until the backup has every acknowledged change, and logs a warning otherwise.
    ///
    /// # Errors
    /// Returns the error if the node had already failed.
    pub fn stop(self) -> Result<(), EngineError> {
        self.stopper().stop();
        self.wait()
    }
}

/// The arguments with which a node is started.
struct Start<'a> {
    dir: &'a Path,
    options: &'a Options,
    addresses: Addresses,
    security: Security,
    /// The name of the state machine.
    machine: &'static str,
    application: Application,
    counters: Arc<Counters>,
    backup: Option<BackupAge>,
    stale_reads_ms: Option<u32>,
    local_cores: Option<LocalCores>,
    writer: NoticeWriter,
}

/// Returns a number that is unique on this host, because no two processes share both a start time and a
/// process id.
fn new_incarnation() -> u64 {
    SystemClock.wall().rotate_left(16) ^ u64::from(std::process::id())
}

impl Start<'_> {
    fn report(&self, folder: &Folder) -> SecurityReport {
        let gateway = self.options.tigerbeetle.as_ref();
        let mut report = SecurityReport::new(&self.security, gateway, &self.counters);
        (report.backup, report.machine) = (self.backup.clone(), self.machine);
        (report.application, report.origin) = (self.application.clone(), folder.origin());
        report
    }

    fn begin<B: Build>(
        self,
        mut build: impl FnMut(&Folder, (&Lookup, &Addresses, &SecurityReport), u16) -> B,
    ) -> Result<Node, EngineError> {
        let folder = Folder::open(self.dir, self.options.cluster)?;
        let (report, ledger) = (self.report(&folder), self.application.ledger);
        let (dir, options, security) = (self.dir, self.options, self.security);
        let (addresses, counters, writer) = (self.addresses, self.counters, self.writer);
        let (node, notices) = (folder.node(), writer.notices());
        counters.log_to(notices.clone());
        writer.is_of(node);
        let (formatted, cores) = (folder.layout(), folder.founding_cores);
        (security.region()).inspect(|region| region.resume_in(dir, formatted.cluster));
        let plan = Plan::new(dir, formatted, cores, node, options, addresses, &security)?;
        let (addresses, layout, listen) = (plan.addresses, &plan.layout, plan.listen);
        security.check(dir, layout, node)?;
        protect(dir, options, &security, self.backup.as_ref())?;
        log_start(&notices, layout, listen, options, dir);
        let exchange = exchange_revocations(&security, layout, node, &counters)?;
        let (gateway, name) = (options.tigerbeetle.as_ref(), self.application.shared_name);
        report.log_at_start(&notices);
        let lookup = look_up(&addresses, node, notices)?;
        let (cpus, cpu_reservations) = cpus::choose(layout, node, options, dir)?;
        let (incarnation, users) = (new_incarnation(), security.checker_of_cores(listen)?);
        let channels = new_channels(layout.cores, gateway.is_some(), self.local_cores.is_some());
        let awake_ns = polling_ns(layout.cores, options.awake_us, &writer.notices());
        let configs = (0..).zip(cpus).map(|(core, cpu)| {
            let config = CoreConfig {
                core,
                cpu,
                network: network(layout, &folder, listen, core, options, incarnation, name),
                awake_ns,
                hatch: channels.get(usize::from(core)).cloned(),
                users: users.clone(),
            };
            (config, build(&folder, (&lookup, &addresses, &report), core))
        });
        let cores = Cores::start(options.io, configs.collect())?;
        let last_start = LastStart::record(dir);
        (self.local_cores).inspect(|local| local.offer(node, &channels));
        let gateway = gateway.zip(ledger).map(|(options, ledger)| {
            (ledger.open_gateway)(GatewayStart {
                options,
                security: &security,
                admission: plan.of_gateway,
                stale_reads_ms: self.stale_reads_ms,
                lookup,
                awake_ns,
                layout,
                node,
                counters,
                channels: &channels,
                stopper: cores.stopper(),
            })
        });
        Ok(Node {
            gateway: gateway.transpose()?,
            cores,
            backup: BackupThreads::default(),
            _revocation_exchange: exchange,
            last_start,
            folder,
            layout: layout.clone(),
            cpu_reservations,
            writer,
            expected_store: None,
            expected_founding: ExpectedFounding::default(),
            tls: security.tls().cloned(),
        })
    }
}

/// Returns the in-process channel of each core. A channel has queues for the gateway's threads, followed by queues for
/// a server's ledger clients. A node with neither has no channels.
fn new_channels(cores: u16, has_gateway: bool, is_of_server: bool) -> Vec<GatewayChannel> {
    let clients = u16::from(is_of_server) * cores.div_ceil(CORES_PER_CLIENT);
    match usize::from(u16::from(has_gateway) * cores + clients) {
        0 => Vec::new(),
        pairs => Vec::from_iter((0..cores).map(|_| GatewayChannel::with_pairs(pairs))),
    }
}

/// Returns the time for which threads busy-poll, and logs how the process's CPU quota limits the node.
fn polling_ns(cores: u16, awake_us: u64, notices: &Notices) -> u64 {
    let Some(quota) = cpus::quota() else {
        return awake_us * 1_000;
    };
    // Each core and each thread of the gateway may busy-poll. If they used up the CPU quota, the kernel would stop all
    // threads for the rest of the quota's period.
    let may_poll = quota >= 2 * usize::from(cores);
    let polling = if may_poll {
        ""
    } else {
        ", and no thread busy-polls"
    };
    let text = format!("has a CPU quota of {quota}, so only --cpus pins its cores{polling}");
    notices.say(Severity::Info, "quota", 0, text);
    if quota < usize::from(cores) {
        let text = format!(
            "has {cores} cores but a CPU quota of {quota}, so it will be paused under load; raise the container's CPU limit"
        );
        notices.say(Severity::Warning, "quota too low", 0, text);
    }
    u64::from(may_poll) * awake_us * 1_000
}

/// Starts to resolve the host names of the other nodes in the background.
fn look_up(addresses: &Addresses, node: NodeId, notices: Notices) -> Result<Lookup, EngineError> {
    let names = addresses
        .endpoints()
        .filter(|(named, endpoint)| *named != node && endpoint.fixed().is_none());
    let names: Vec<_> = names
        .map(|(named, endpoint)| (named, endpoint.clone()))
        .collect();
    Lookup::start(names, notices).map_err(|source| EngineError::Start { core: 0, source })
}

/// Refuses a start that lacks a protection (a security setting) which the node had before, and records the protections
/// of this start.
fn protect(
    dir: &Path,
    options: &Options,
    security: &Security,
    backup: Option<&BackupAge>,
) -> Result<(), EngineError> {
    let has_keys = security.keys().is_some();
    let all = protections::of_node(options, security, has_keys);
    protections::inherit(dir)?;
    protections::require(dir, &all)?;
    protections::remember(dir, &all)?;
    security.remember_revocations(dir)?;
    let cold = options.history.as_ref().and_then(|it| it.cold.as_ref());
    let record = StoreRecord::of(dir);
    match (cold, backup) {
        (Some(cold), _) if !has_keys && cold.keys.is_none() => record.set_clear(),
        (Some(_), Some(backup)) => backup.set_clear_objects(record.trouble()),
        _ => {}
    }
    Ok(())
}

/// Fetches the peers' revocations before the node's ports open, and keeps fetching them afterwards.
fn exchange_revocations(
    security: &Security,
    layout: &Layout,
    node: NodeId,
    counters: &Counters,
) -> Result<ServiceThread, EngineError> {
    let discovery = Discovery::known(layout.clone(), security.tls().cloned());
    let discovery = discovery.expecting(counters.founding.clone());
    let client = Client::discovered(discovery, new_incarnation().into());
    let mut exchange = RevocationExchange::new(security.revocations(), client);
    exchange.catch_up();
    (exchange.follow(node)).map_err(|source| EngineError::Start { core: 0, source })
}

fn log_start(
    notices: &Notices,
    layout: &Layout,
    listen: SocketAddr,
    options: &Options,
    dir: &Path,
) {
    let addresses = layout
        .nodes
        .iter()
        .map(|known| format!("{}={}", known.id, known.address));
    let addresses: Vec<String> = addresses.collect();
    let say = |text| notices.say(Severity::Info, "start", 0, text);
    say(format!(
        "starts: version {}, data folder {}, listens on {listen}, cluster {}, {} cores, {} groups, nodes {}",
        env!("CARGO_PKG_VERSION"),
        dir.display(),
        layout.cluster,
        layout.cores,
        layout.groups,
        addresses.join(", ")
    ));
    if let Some(origin) = crate::storage::folder::origin_of(dir) {
        say(format!("the cluster was restored from {origin}"));
    }
    let archive = match &options.history {
        None => "not kept",
        Some(archive) if archive.cold.is_some() => "kept, in an object store too",
        Some(_) => "kept",
    };
    say(format!(
        "settings: driver {:?}, log of a core at most {}, snapshot after {}, log kept for others {}, election timeout {} \
         ms, archived log {archive}",
        options.io,
        options.log_bytes_max,
        options.image_after_bytes,
        options.log_keep_bytes,
        options.election_timeout_ms,
    ));
}

fn network(
    layout: &Layout,
    folder: &Folder,
    mut listen: SocketAddr,
    core: u16,
    options: &Options,
    incarnation: u64,
    application: Option<&str>,
) -> TransportConfig {
    let node = folder.node();
    let address = |node| {
        layout
            .address_of(node, core)
            .expect("the layout was checked")
    };
    listen.set_port(listen.port().saturating_add(core));
    let clients_max = usize::try_from(options.connections_max).expect("bounded by its check");
    let others = layout.nodes.iter().filter(|other| other.id != node.0);
    TransportConfig {
        cluster: layout.cluster,
        node: node.0,
        core,
        cores: layout.cores,
        incarnation,
        layout_digest: folder.founding_digest(application),
        codec: Codec::None,
        listen,
        peers: others
            .map(|other| (other.id, address(NodeId(other.id))))
            .collect(),
        limits: net::limits::Limits {
            clients_max,
            ..Default::default()
        },
    }
}
