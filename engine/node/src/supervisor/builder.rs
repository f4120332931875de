//! The builder of a supervisor, and the loop that restarts its node after a repairable error.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::mpsc;
use std::time::Duration;
use std::{fmt, thread};

use crate::config::archive::{ColdOptions, Periods};
use crate::config::error::EngineError;
use crate::config::losses::Losses;
use crate::config::size::ByteSize;
use crate::config::{Io, Layout, Options};
use crate::network::addresses::Addresses;
use crate::node::monitor::Monitor;
use crate::node::security::Security;
use crate::node::{Node, NodeBuilder};
use crate::storage::folder::{Folder, FormatOptions};
use crate::storage::keys::{FolderKeys, KeysError, Provider};
use crate::storage::single_start;
use crate::supervisor::{FirstStart, Supervisor, SupervisorStopper, Workload};
use crate::telemetry::notices::TARGET;

/// Creates the workload, given the formatted and locked folder.
type Prepare = Box<dyn FnOnce(&Folder, &Options) -> Box<dyn Workload> + Send>;

/// The settings with which a [`Supervisor`] is started. [`Supervisor::builder`] creates it.
///
/// Every setting has the default that it has in `quorate start`.
#[must_use]
pub struct SupervisorBuilder {
    /// The settings of each start of the node.
    pub node: NodeBuilder,
    format: Option<FormatOptions>,
    keys: Option<Provider>,
    monitor: Box<dyn FnMut() -> Option<Monitor> + Send>,
    stopper: SupervisorStopper,
}

impl SupervisorBuilder {
    /// The shortest and the longest time that [`Self::cold_every`] sets.
    pub const COLD_EVERY: RangeInclusive<Duration> =
        Duration::from_millis(10)..=Duration::from_secs(3_600);

    pub(super) fn new(node: NodeBuilder) -> Self {
        let options = Options {
            io: Io::detect(),
            ..Options::default()
        };
        Self {
            node: node.options(options),
            format: None,
            keys: None,
            monitor: Box::new(|| None),
            stopper: SupervisorStopper::default(),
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

    /// Declares that the disk is new, or accepts the data loss that has halted some groups. The
    /// declaration holds for the first start only, and not for files that are lost while the node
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

    /// Encrypts the folder and the stored objects with the keys of this provider, which cannot be undone. The start
    /// [opens](FolderKeys::open) the folder's keys, after it has formatted the folder.
    pub fn keys(mut self, provider: Provider) -> Self {
        self.keys = Some(provider);
        self
    }

    /// Keeps the backup and the old history in this object store, which is given by its address or by all its options.
    pub fn cold(self, store: impl Into<ColdOptions>) -> Self {
        self.configure(|options| options.history.get_or_insert_default().cold = Some(store.into()))
    }

    /// Limits the old history that stays on the disk once the object store has it. By default all
    /// of it stays.
    pub fn cold_disk(mut self, bytes: impl Into<Option<ByteSize>>) -> Self {
        self.node.old_history.disk_bytes_max = bytes.into().map(|bytes| bytes.0);
        self
    }

    /// Names an object store that the cluster used before, or in which a restore has left the old history. Old history
    /// is read from there until the leaders have copied it into the present store.
    pub fn cold_previous(mut self, address: impl Into<Option<String>>) -> Self {
        self.node.old_history.previous_store = address.into();
        self
    }

    /// Sets the time between two restore points. A node with an object store makes restore points while the state
    /// changes. A time outside [`Self::COLD_EVERY`] is clamped to that range.
    ///
    /// Without this call, the time is two seconds, or ten seconds under a sustained light load.
    pub fn cold_every(mut self, every: Duration) -> Self {
        let every = every.clamp(*Self::COLD_EVERY.start(), *Self::COLD_EVERY.end());
        let (usual, light) = (every.as_nanos() as u64, 0);
        self.node.cold_every = Periods { usual, light };
        self
    }

    /// Sends the node's reports and events to a monitor. The function is called before every start
    /// of the node, because each start needs an unused monitor.
    pub fn monitor(mut self, mut new: impl FnMut() -> Monitor + Send + 'static) -> Self {
        self.monitor = Box::new(move || Some(new()));
        self
    }

    /// Returns the handle that will stop the node, for signal handlers and other threads.
    pub fn stopper(&self) -> SupervisorStopper {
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
        self.node
            .check(keys.or_else(|| self.keys.clone()), more_ports)
    }

    /// Starts the node, and returns when it has recovered its state and accepts connections. `prepare` is called
    /// once, when the folder is formatted and has its number of cores.
    ///
    /// # Errors
    /// Returns the errors of [`format`](crate::format), of [`NodeBuilder::start`] and of the workload.
    pub fn start<W: Workload + 'static>(
        self,
        prepare: impl FnOnce(&Folder, &Options) -> W + Send + 'static,
    ) -> Result<Supervisor, EngineError> {
        self.start_thread(Box::new(|folder, options| {
            Box::new(prepare(folder, options))
        }))
    }

    fn start_thread(mut self, prepare: Prepare) -> Result<Supervisor, EngineError> {
        let local_cores = self.node.local_cores.insert(Default::default()).clone();
        let (stopper, revocations) = (self.stopper(), self.node.security.revocations());
        let (front_ends, (started, first_start)) = (self.node.front_ends.clone(), mpsc::channel());
        let (clock, folder) = (self.node.clock.clone(), self.node.dir.clone());
        let thread = thread::Builder::new()
            .name("server".to_owned())
            .spawn(move || {
                self.run(prepare, |node| {
                    // Only the first start has a receiver, so the send fails harmlessly after a
                    // restart.
                    let _ = started.send(FirstStart {
                        node: node.id(),
                        discovery: node.discovery(),
                        gateway: node.gateway().map(|gateway| gateway.address()),
                    });
                })
            });
        let thread = thread.map_err(failed)?;
        let Ok(first_start) = first_start.recv() else {
            return Err(super::join(thread).expect_err("it ends without a start only by an error"));
        };
        Ok(Supervisor {
            folder,
            first_start,
            revocations,
            front_ends,
            local_cores,
            stopper,
            clock,
            thread: Some(thread),
        })
    }

    /// Runs the node and its services until they are stopped or fail permanently.
    fn run(mut self, prepare: Prepare, started: impl Fn(&Node)) -> Result<(), EngineError> {
        let is_new = single_start::is_new(&self.open_folder()?);
        if let Some(provider) = self.keys.take() {
            let keys = self.open_keys(provider)?;
            self.node.security = self.node.security.with_keys(keys);
        }
        self.node = self.node.with_cold_keys()?.with_changed_cores()?;
        let folder = self.open_folder()?;
        let (losses, wording) = (self.node.losses.clone(), self.node.application.wording());
        self.node.losses = single_start::unused(&folder, is_new, losses, wording)?;
        let mut workload = prepare(&folder, &self.node.options);
        drop(folder);
        loop {
            let builder = self.node.clone().monitor((self.monitor)());
            self.node.losses = Losses::default();
            let node = workload.start_node(builder)?;
            self.stopper.attach(Some(node.stopper()));
            log::info!(target: TARGET,
                "node {} is running, data folder {}",
                node.id(),
                self.node.dir.display()
            );
            let services = workload.start_services(&node, &self.node)?;
            started(&node);
            let result = node.wait();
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

    fn open_keys(&self, provider: Provider) -> Result<FolderKeys, EngineError> {
        let dir = &self.node.dir;
        FolderKeys::open(dir, self.node.options.cluster, provider).map_err(|error| match error {
            KeysError::Engine(error) => error,
            other => EngineError::file("decrypt", dir)(std::io::Error::other(other)),
        })
    }

    fn open_folder(&self) -> Result<Folder, EngineError> {
        let (dir, format) = (&self.node.dir, self.format.as_ref());
        let cluster = (self.node.options.cluster).or(format.map(|format| format.layout.cluster));
        match (Folder::open(dir, cluster), format) {
            (Err(EngineError::FolderNotFormatted { .. }), Some(format)) => {
                crate::storage::log::format(dir, format)?;
                Folder::open(dir, cluster)
            }
            (opened, _) => opened,
        }
    }
}

fn failed(source: std::io::Error) -> EngineError {
    EngineError::Start { core: 0, source }
}

impl fmt::Debug for SupervisorBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f.debug_struct("SupervisorBuilder")
            .field("node", &self.node))
        .finish_non_exhaustive()
    }
}
