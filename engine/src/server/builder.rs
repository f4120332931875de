//! The builder of a server, and the loop that restarts its node after a repairable error.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;
use std::{fmt, io, thread};

use ledger::ledger::ChunkSource;

use crate::server::ledgers::Memory;
use crate::server::rebuilding::{self, Rebuilding};
use crate::server::{Server, ServerStopper};
use crate::service::background::thread::ServiceThread;
use crate::service::gateway::{Gateway, with_sessions};
use crate::service::region::peering_port::PeeringPort;
use crate::service::restore_points::{
    FinalRestorePoint, Periods, RestorePoints, encrypting, store_checks,
};
use crate::service::{node_services, spill};
use node::config::archive::ColdOptions;
use node::config::clock::SystemClock;
use node::config::error::EngineError;
use node::config::losses::Losses;
use node::config::origin::Origin;
use node::config::size::ByteSize;
use node::config::{Io, Layout, Options};
use node::monitor::Monitor;
use node::network::addresses::Addresses;
use node::security::Security;
use node::storage::folder::{Folder, FormatOptions};
use node::storage::keys::{KeysError, Provider};
use node::storage::single_start;
use node::telemetry::backup::BackupAge;
use node::telemetry::notices::TARGET;
use node::{Node, NodeBuilder};

/// The settings with which a [`Server`] is started. [`Server::builder`] creates it.
///
/// Every setting has the default that it has in `quorate start`.
#[must_use]
pub struct ServerBuilder {
    pub(super) node: NodeBuilder,
    format: Option<FormatOptions>,
    memory: Memory,
    cold_every: Periods,
    monitor: Box<dyn FnMut() -> Option<Monitor> + Send>,
    stopper: ServerStopper,
}

impl ServerBuilder {
    /// The shortest and the longest time that [`Self::cold_every`] sets.
    pub const COLD_EVERY: RangeInclusive<Duration> =
        Duration::from_millis(10)..=Duration::from_secs(3_600);

    pub(super) fn new(dir: PathBuf) -> Self {
        let options = Options {
            io: Io::detect(),
            ..Options::default()
        };
        Self {
            node: Node::builder(dir).options(options),
            format: None,
            memory: Memory::default(),
            cold_every: Periods::default(),
            monitor: Box::new(|| None),
            stopper: ServerStopper::default(),
        }
    }

    /// Formats the folder as this node of the layout, if the folder is missing or empty, or if its
    /// formatting was interrupted.
    ///
    /// A folder that is already formatted keeps its layout, but must belong to the same cluster.
    pub fn format_if_new(mut self, layout: Layout, node: u32) -> Self {
        self.format = Some(FormatOptions::new(layout, node));
        self
    }

    /// Changes options of the node, such as the gateway's port or the object store.
    pub fn configure(mut self, change: impl FnOnce(&mut Options)) -> Self {
        change(&mut self.node.options);
        self
    }

    /// Overrides addresses that have changed since the folder was formatted.
    pub fn addresses(mut self, addresses: Addresses) -> Self {
        self.node = self.node.addresses(addresses);
        self
    }

    /// Sets the node's number of cores. With `None`, the node keeps the number that it has.
    ///
    /// If the number has changed, the start first copies the logs and moves each group's files to its
    /// new core. The other nodes may have other numbers of cores. A change needs format level 6.
    pub fn cores(mut self, cores: impl Into<Option<u16>>) -> Self {
        self.node = self.node.cores(cores);
        self
    }

    /// Names the site at which the node is; see [`NodeBuilder::location`].
    pub fn location(mut self, site: &str) -> Self {
        self.node = self.node.location(site);
        self
    }

    /// Lets the gateway answer reads from this node's own replicas. A read may then miss the writes that
    /// other clients have made within this bound. With `None`, every read is linearizable.
    pub fn stale_reads(mut self, bound: impl Into<Option<Duration>>) -> Self {
        let millis = |bound: Duration| u32::try_from(bound.as_millis()).unwrap_or(u32::MAX);
        self.node.stale_reads_ms = bound.into().map(millis);
        self
    }

    /// Declares that the disk is new, or accepts the data loss that has halted some groups. The
    /// declaration holds for the first start only, and not for files that are lost while the server
    /// runs.
    pub fn losses(mut self, losses: Losses) -> Self {
        self.node.losses = losses;
        self
    }

    /// Enables TLS, encryption at rest, or payments to other regions.
    pub fn security(mut self, security: Security) -> Self {
        self.node.security = security;
        self
    }

    /// Limits the memory for transfers that are not yet written to a chapter (an immutable file on the
    /// disk). `None` means 512 MiB for each core, but at most an eighth of the machine's memory.
    pub fn transfer_memory(mut self, bytes: impl Into<Option<ByteSize>>) -> Self {
        self.memory.transfers = bytes.into();
        self
    }

    /// Prefaults memory for this many transfers of each group at the start. `None` prefaults in the
    /// background, a little ahead of the load, and 0 turns prefaulting off.
    pub fn reserve_transfers(mut self, transfers: impl Into<Option<u64>>) -> Self {
        self.memory.prefaulted_transfers = transfers.into();
        self
    }

    /// Keeps accounts in unnamed files in this folder, so that unused ones can leave memory.
    ///
    /// # Errors
    /// Returns the file system's error if such a file cannot be created there.
    pub fn accounts_in(mut self, folder: &Path) -> io::Result<Self> {
        self.memory.accounts = Some(spill::source(folder)?);
        self.node.clear_accounts = (!spill::is_on_encrypted_volume(folder)).then(|| folder.into());
        Ok(self)
    }

    /// Sets the memory in which all cores together cache old history (past transfers that are otherwise
    /// not kept in memory). The default is a quarter of the machine's memory. The cache fills only when
    /// old history is read, or when transfer ids are random.
    pub fn history_cache(mut self, bytes: impl Into<Option<ByteSize>>) -> Self {
        self.memory.history_cache = bytes.into();
        self
    }

    /// Limits the old history that stays on the disk once the object store has it. By default all
    /// of it stays. The index of random transfer ids always stays.
    pub fn cold_disk(mut self, bytes: impl Into<Option<ByteSize>>) -> Self {
        self.node.old_history.disk_bytes_max = bytes.into().map(|bytes| bytes.0);
        self
    }

    /// Names an object store that the cluster used before, or from which it was restored in place.
    /// Old history is read from there until the leaders have copied it into the present store.
    pub fn cold_previous(mut self, address: impl Into<Option<String>>) -> Self {
        self.node.old_history.previous_store = address.into();
        self
    }

    /// Sets the time between two restore points of the backup, which a server with an object store makes while
    /// the ledger changes. A time outside [`Self::COLD_EVERY`] is clamped to that range.
    ///
    /// Without this call, the time is two seconds, and ten under a sustained light load.
    pub fn cold_every(mut self, every: Duration) -> Self {
        let every = every.clamp(*Self::COLD_EVERY.start(), *Self::COLD_EVERY.end());
        let (usual, light) = (every.as_nanos() as u64, 0);
        self.cold_every = Periods { usual, light };
        self
    }

    /// Sends the node's reports and events to a monitor. The function is called before every start
    /// of the node, because each start needs an unused monitor.
    pub fn monitor(mut self, mut new: impl FnMut() -> Monitor + Send + 'static) -> Self {
        self.monitor = Box::new(move || Some(new()));
        self
    }

    /// Returns the handle that will stop the server, for signal handlers and other threads.
    pub fn stopper(&self) -> ServerStopper {
        self.stopper.clone()
    }

    /// Checks the settings as [`start`](Self::start) would, without starting anything, and returns
    /// the cluster's layout. The folder must be formatted, and its node may be running.
    ///
    /// `keys` is the provider with which the folder's keys will be opened, if they are not open yet.
    /// `more_ports` are the addresses on which the program itself will listen. The check does not
    /// read the log, and contacts neither peers nor an object store.
    ///
    /// # Errors
    /// Returns the error of the key provider, or `Engine` with the error that a start would return.
    pub fn check(
        &self,
        keys: Option<Provider>,
        more_ports: &[SocketAddr],
    ) -> Result<Layout, KeysError> {
        self.node.check(keys, more_ports)
    }

    /// Starts the server, and returns when it has recovered its state and accepts connections.
    ///
    /// # Errors
    /// Returns the errors of [`format`](crate::format) and [`NodeBuilder::start`], and an error if
    /// the peering port cannot be opened.
    pub fn start(mut self) -> Result<Server, EngineError> {
        let local_cores = self.node.local_cores.insert(Default::default()).clone();
        let (stopper, tls) = (self.stopper(), self.node.security.tls().cloned());
        let (front_ends, (started, first_start)) = (self.node.front_ends.clone(), mpsc::channel());
        let (clock, folder) = (self.node.clock.clone(), self.node.dir.clone());
        let revocations = self.node.security.revocations();
        let thread = thread::Builder::new()
            .name("server".to_owned())
            .spawn(move || {
                self.run(|node| {
                    let gateway = node.gateway().map(Gateway::address);
                    // Only the first start has a receiver, so the send fails harmlessly after a
                    // restart.
                    let _ = started.send((
                        node.layout().clone(),
                        node.expected_founding.clone(),
                        gateway,
                    ));
                })
            });
        let thread = thread.map_err(|source| EngineError::Start { core: 0, source })?;
        let Ok((layout, founding, gateway)) = first_start.recv() else {
            return Err(super::join(thread).expect_err("it ends without a start only by an error"));
        };
        Ok(Server {
            folder,
            layout,
            founding,
            gateway,
            tls,
            revocations,
            front_ends,
            local_cores,
            stopper,
            clock,
            thread: Some(thread),
        })
    }

    /// Runs the node and its services until they are stopped or fail permanently.
    fn run(mut self, started: impl Fn(&Node)) -> Result<(), EngineError> {
        let is_new = single_start::is_new(&self.open_folder()?);
        self.node = self.node.with_cold_keys()?.with_changed_cores()?;
        let folder = self.open_folder()?;
        self.node.losses = single_start::unused(&folder, is_new, self.node.losses.clone())?;
        rebuilding::tidy(&self.node.dir);
        let (origin, accounts) = (folder.origin(), self.memory.accounts.clone());
        let new_ledger = self.memory.clone().ledgers(&folder, &self.node.options);
        drop(folder);
        let Periods { usual, light } = self.cold_every;
        loop {
            self.node.backup = self
                .cold()
                .map(|_| BackupAge::new(usual, light, SystemClock.now()));
            let (builder, new_ledger) = (
                self.node.clone().monitor((self.monitor)()),
                new_ledger.clone(),
            );
            self.node.losses = Losses::default();
            let node = builder.start(move |group, _| with_sessions(group, new_ledger(group)))?;
            self.stopper.attach(Some(node.stopper()));
            log::info!(target: TARGET,
                "node {} is running, data folder {}",
                node.id(),
                self.node.dir.display()
            );
            if let Some(gateway) = node.gateway() {
                log::info!(target: TARGET,
                    "clients of TigerBeetle can connect to {}",
                    gateway.address()
                );
            }
            let (services, last) = self.start_services(&node, origin, accounts.clone())?;
            self.stopper.awaits(last.clone());
            started(&node);
            let result = node.wait();
            last.inspect(FinalRestorePoint::report);
            drop(services);
            let is_stopped = self.stopper.attach(None);
            match result {
                Err(error) if error.is_repaired_by_restart() && !is_stopped => {
                    log::error!(target: TARGET,
                        "{error}. The node restarts and rebuilds its state; `quorate status` names any damaged file"
                    )
                }
                result => return result,
            }
        }
    }

    fn cold(&self) -> Option<&ColdOptions> {
        self.node.options.history.as_ref()?.cold.as_ref()
    }

    /// Starts the node's background services, and returns them in the order in which they are stopped. A node
    /// with an object store also gets the handle that awaits its final restore point.
    fn start_services(
        &self,
        node: &Node,
        origin: Option<Origin>,
        accounts: Option<ChunkSource>,
    ) -> Result<(Vec<ServiceThread>, Option<FinalRestorePoint>), EngineError> {
        let failed = |source| EngineError::Start { core: 0, source };
        let (layout, id, security) = (node.layout(), node.id(), &self.node.security);
        let (tls, region) = (security.tls().cloned(), security.region());
        let founding = node.expected_founding.clone();
        let (restore_points, mut services) = (self.restore_points(node), Vec::new());
        if let Some(restore_points) = &restore_points {
            let rebuilding = Rebuilding {
                node: restore_points.clone(),
                dir: self.node.dir.clone(),
                previous_store: self.node.old_history.previous_store.clone(),
                origin,
                accounts,
            };
            services.push(rebuilding.start().map_err(failed)?);
            let previous = self.node.old_history.previous_store.as_deref();
            let encrypting = encrypting::start(restore_points, &self.node.dir, previous);
            services.extend(encrypting.map_err(failed)?);
            services.extend(store_checks::start(restore_points).map_err(failed)?);
        }
        let erasures = node_services::erasures::ErasureWatch {
            client: node_services::client_of(layout, id, &founding, tls.as_ref()),
            dir: self.node.dir.clone(),
            cores: layout.cores,
            has_archive: self.node.options.history.is_some(),
            moved: self.memory.moved_erasures.clone(),
        };
        services.push(erasures.start().map_err(failed)?);
        if let Some(region) = region {
            let age = node.last_start.age_ns();
            let port = PeeringPort::open(region, layout, id, founding.clone(), tls.clone(), age)?;
            log::info!(target: TARGET, "other regions are served on {}", port.address());
            services.push(port.thread);
        }
        let has_store = restore_points.is_some();
        services.extend(
            node_services::start(layout, id, founding, tls, region, has_store).map_err(failed)?,
        );
        let (maker, last) = restore_points
            .map(RestorePoints::start)
            .transpose()
            .map_err(failed)?
            .unzip();
        services.extend(maker);
        Ok((services, last))
    }

    /// Returns the settings of the backup's threads, if the node has an object store.
    fn restore_points(&self, node: &Node) -> Option<RestorePoints> {
        Some(RestorePoints {
            cold: self.cold()?.clone(),
            expectation: node.expected_store.clone()?,
            age: self.node.backup.clone()?,
            layout: node.layout().clone(),
            founding: node.expected_founding.clone(),
            founding_cores: node.founding_cores(),
            node: node.id(),
            tls: self.node.security.tls().cloned(),
            cold_keys: self.node.cold_keys.clone(),
            folder_keys: self.node.security.keys().cloned(),
            periods: self.cold_every,
        })
    }

    fn open_folder(&self) -> Result<Folder, EngineError> {
        let (dir, format) = (&self.node.dir, self.format.as_ref());
        let cluster = (self.node.options.cluster).or(format.map(|format| format.layout.cluster));
        match (Folder::open(dir, cluster), format) {
            (Err(EngineError::FolderNotFormatted { .. }), Some(format)) => {
                node::storage::log::format(dir, format)?;
                Folder::open(dir, cluster)
            }
            (opened, _) => opened,
        }
    }
}

impl fmt::Debug for ServerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f.debug_struct("ServerBuilder").field("node", &self.node)).finish_non_exhaustive()
    }
}
