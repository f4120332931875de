//! The builder that starts a node with a state machine of the caller's choice.

use std::path::PathBuf;
use std::sync::Arc;

use backup::clocked::replicated;
use backup::restorable::Restorable;
use cold::key::FileKeeper;
use machine::ids::GroupId;
use machine::state_machine::StateMachine;
use shard::founding::NodeFounding;
use shard::shard::NodeSplits;
use wal::archive::folder::ArchiveThread;

use crate::config::archive::{OldHistoryOptions, Periods};
use crate::config::clock::NodeClock;
use crate::config::error::EngineError;
use crate::config::losses::Losses;
use crate::config::{Limits, Options};
use crate::network::addresses::Addresses;
use crate::node::application::Application;
use crate::node::host::{Host, MakeMachine};
use crate::node::monitor::Monitor;
use crate::node::security::Security;
use crate::node::{Node, Start};
use crate::runtime::driver::slice;
use crate::runtime::local_cores::LocalCores;
use crate::runtime::{descriptors, memory};
use crate::storage::folder::Folder;
use crate::storage::founding;
use crate::storage::keys::{NodeEncryption, forbid_core_dumps, read_cold_keys};
use crate::storage::offload_thread::{OffloadThread, Owner};
use crate::telemetry::backup::BackupAge;
use crate::telemetry::front_ends::FrontEnds;
use crate::telemetry::gateway::Counters;
use crate::telemetry::notices::NoticeWriter;

/// The settings with which a [`Node`] is started. [`Node::builder`] creates it.
#[derive(Clone, Debug)]
#[must_use]
pub struct NodeBuilder {
    /// The data folder.
    pub dir: PathBuf,
    /// The node's options.
    pub options: Options,
    pub(super) addresses: Addresses,
    pub(crate) losses: Losses,
    /// The settings for TLS, encryption at rest and the node's region.
    pub security: Security,
    pub(crate) application: Application,
    /// The number of cores that the node is to use, or `None` to keep its present number.
    pub(super) cores: Option<u16>,
    pub(super) monitor: Option<Monitor>,
    /// The keys of the object store, once they have been read.
    pub(super) cold_keys: Option<FileKeeper>,
    /// The folder into which accounts are paged out, if it is not on an encrypted volume.
    pub clear_accounts: Option<PathBuf>,
    /// The age of the backup, which the node's status shows.
    pub(super) backup: Option<BackupAge>,
    /// What the backup must know about the state machine, if that implements backup barriers
    /// itself.
    pub(super) restorable: Option<Arc<dyn Restorable>>,
    pub(crate) cold_every: Periods,
    /// The options for old history.
    pub old_history: OldHistoryOptions,
    pub(super) location: String,
    /// The bound on the staleness of reads, if the gateway may answer them from this node.
    pub stale_reads_ms: Option<u32>,
    /// The request latencies at the gateway and the HTTP API. Like the HTTP API itself, they outlast a
    /// restart of the node.
    pub(crate) front_ends: FrontEnds,
    /// The registry from which the clients in the same process take in-memory channels to the
    /// cores.
    pub local_cores: Option<LocalCores>,
    /// The clocks from which the groups take their time.
    pub clock: NodeClock,
}

fn failed(source: std::io::Error) -> EngineError {
    EngineError::Start { core: 0, source }
}

impl NodeBuilder {
    /// Replaces the default options.
    pub fn options(self, options: Options) -> Self {
        Self { options, ..self }
    }

    /// Gives the node the access table, the names of operations and the counters of its state machine.
    pub fn application(self, application: Application) -> Self {
        Self {
            application,
            ..self
        }
    }

    /// Names the site at which the node is. The cluster's rules say which sites are permitted, and
    /// how many of them must store a payment before it is answered.
    pub fn location(self, site: &str) -> Self {
        let location = site.to_owned();
        Self { location, ..self }
    }

    /// Sets the node's number of cores; see [`crate::SupervisorBuilder::cores`].
    pub fn cores(self, cores: impl Into<Option<u16>>) -> Self {
        let cores = cores.into();
        Self { cores, ..self }
    }

    /// Overrides addresses that have changed since the folder was formatted.
    pub fn addresses(self, addresses: Addresses) -> Self {
        Self { addresses, ..self }
    }

    /// Declares that the disk is new, or accepts the data loss that has halted some groups.
    pub fn losses(self, losses: Losses) -> Self {
        Self { losses, ..self }
    }

    /// Enables TLS, encryption at rest, or payments to other regions.
    pub fn security(self, security: Security) -> Self {
        Self { security, ..self }
    }

    /// Sends the node's reports and events to this monitor. No other node may have used the monitor.
    pub fn monitor(self, monitor: Option<Monitor>) -> Self {
        Self { monitor, ..self }
    }

    /// Reads the key file of the object store, but only once, because the file may be a pipe.
    pub(crate) fn with_cold_keys(mut self) -> Result<Self, EngineError> {
        let cold = (self.options.history.as_ref()).and_then(|archive| archive.cold.as_ref());
        if let (None, Some(cold)) = (&self.cold_keys, cold) {
            self.cold_keys = read_cold_keys(cold)?;
        }
        Ok(self)
    }

    /// Fails if the node has encryption keys but would page its accounts out unencrypted.
    fn check_accounts(&self) -> Result<(), EngineError> {
        let Some(folder) = self.security.keys().and(self.clear_accounts.as_ref()) else {
            return Ok(());
        };
        let cause =
            std::io::Error::other("the node has keys, and this is not on a dm-crypt volume");
        Err(EngineError::file("keep accounts in", folder)(cause))
    }

    /// Makes the first checks, sets up the process and the monitor, and reads which state machine the folder belongs
    /// to.
    fn prepare(&self, machine: &'static str) -> Result<NodeFounding, EngineError> {
        self.check_accounts()?;
        self.check_gateway()?;
        protect_private_keys(&self.security);
        (self.monitor.as_ref()).inspect(|monitor| monitor.shows(&self.front_ends));
        descriptors::raise_limit();
        memory::limit_chapters();
        founding::open(&self.dir, machine, self.losses.takes_over)
    }

    /// Opens the folder and starts its cores. `machine` creates a group's empty state machine, into
    /// which the snapshot and the log are then restored. Returns when all cores are running.
    ///
    /// A node with an object store keeps a backup there, which [`Restorer::new`](crate::restore::Restorer::new)
    /// restores with the same function.
    ///
    /// # Errors
    /// Returns the errors of [`Node::start`], `Addresses`, `PortOpen`, `TlsForgotten` and
    /// `CertificateOfAnother`.
    pub fn start<M: StateMachine + 'static>(
        self,
        machine: impl Fn(GroupId, Limits) -> M + Clone + Send + 'static,
    ) -> Result<Node, EngineError> {
        self.start_boxed(M::name(), move |group, limits| {
            Box::new(machine(group, limits))
        })
    }

    /// Acts as [`Self::start`] for a state machine whose type is erased. The folder records the `name`.
    ///
    /// # Errors
    /// Returns the errors of [`Self::start`].
    pub fn start_boxed(
        self,
        name: &'static str,
        machine: impl Fn(GroupId, Limits) -> Box<dyn StateMachine> + Clone + Send + 'static,
    ) -> Result<Node, EngineError> {
        let machine = move |group: GroupId, limits: Limits| replicated(machine(group, limits));
        self.start_erased(name, &|| Box::new(machine.clone()))
    }

    /// Does the work of `start`, and is compiled only once.
    fn start_erased(
        self,
        name: &'static str,
        machine: &dyn Fn() -> MakeMachine,
    ) -> Result<Node, EngineError> {
        let settings = self.with_cold_keys()?.with_backup_age();
        let mut node = settings.clone().start_cores(name, machine)?;
        node.backup = settings.start_backup(&node, name, machine())?;
        Ok(node)
    }

    /// Starts the cores and their helper threads. A core cannot spawn its own helpers, because they would inherit its
    /// CPU affinity.
    fn start_cores(
        self,
        name: &'static str,
        machine: &dyn Fn() -> MakeMachine,
    ) -> Result<Node, EngineError> {
        let node_founding = self.prepare(name)?;
        let all = self.with_changed_cores()?;
        let writer = all.start_notices()?;
        let (dir, options, monitor) = (&all.dir, &all.options, all.monitor.as_ref());
        let (security, cold_keys, old_history) = (all.security, all.cold_keys, all.old_history);
        let (notices, splits) = (writer.notices(), NodeSplits::default());
        let (layout, newest_time) = (Folder::peek(dir, options.cluster)?, Arc::default());
        let archive_threads = archive_threads(layout.cores)?;
        let (keys, reception) = (security.keys().cloned(), security.reception());
        let (own, previous) = (keys.as_ref(), old_history.previous_store.as_deref());
        let encryption = NodeEncryption::start(own, cold_keys.clone(), security.stores_clear)?;
        let owner = Owner::new(dir, &layout, &node_founding);
        let offload_threads = options.history.as_ref().map(|archive| {
            OffloadThread::start_all(archive, previous, own, cold_keys, owner, &notices)
        });
        let offload_threads = offload_threads.transpose()?.unwrap_or_default();
        let counters = Counters::of_node(&all.front_ends, node_founding.expected());
        let start = Start {
            dir,
            options,
            addresses: all.addresses,
            security,
            machine: name,
            application: all.application.clone(),
            counters: Arc::clone(&counters),
            backup: all.backup.clone(),
            stale_reads_ms: all.stale_reads_ms,
            local_cores: all.local_cores,
            writer,
        };
        let mut node = start.begin(|folder, (lookup, addresses, report), core| Host {
            archive_thread: archive_threads[usize::from(core)].clone(),
            offload_thread: offload_threads.get(usize::from(core)).cloned(),
            old_bytes_max: old_history.disk_bytes_max,
            keys: keys.clone(),
            encryption: encryption.clone(),
            location: all.location.clone(),
            node: folder.node(),
            core,
            layout: folder.layout().clone(),
            founding: folder.founding(),
            origin: folder.origin(),
            node_founding: node_founding.clone(),
            lacks_restored_state: folder.lacks_restored_state(core),
            addresses: addresses.clone(),
            options: options.clone(),
            losses: all.losses.clone(),
            path: folder.core_dir(core),
            machine: machine(),
            reception: reception.clone(),
            application: all.application.clone(),
            report: (core == 0).then(|| report.clone()),
            reporter: monitor.map(|monitor| monitor.of_core(core, folder, addresses, report)),
            notices: notices.clone(),
            lookup: lookup.of_core(core),
            newest_time: Arc::clone(&newest_time),
            splits: splits.clone(),
            gateway: Arc::clone(&counters),
            clock: all.clock.clone(),
            backup: all.backup.clone(),
        })?;
        node.expected_store = offload_threads.first().map(OffloadThread::expectation);
        node.expected_founding = node_founding.expected();
        Ok(node)
    }

    fn start_notices(&self) -> Result<NoticeWriter, EngineError> {
        let on_event = self.monitor.as_ref().map(Monitor::on_event);
        NoticeWriter::start_for(on_event, self.application.wording()).map_err(failed)
    }
}

fn archive_threads(cores: u16) -> Result<Vec<ArchiveThread>, EngineError> {
    let threads = (0..cores).map(|core| ArchiveThread::of_core(core, slice::request));
    threads.collect::<Result<_, _>>().map_err(failed)
}

/// Forbids core dumps if the node has the private key of a certificate in its memory.
fn protect_private_keys(security: &Security) {
    if security.tls().is_some() || security.region().is_some() {
        forbid_core_dumps();
    }
}
