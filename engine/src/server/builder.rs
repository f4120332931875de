//! The builder of a server, which adds the ledger's settings to those of a supervisor.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, io};

use node::config::Layout;
use node::config::error::EngineError;
use node::config::size::ByteSize;
use node::monitor::Monitor;
use node::storage::keys::{KeysError, Provider};
use node::{Supervisor, SupervisorBuilder};

use crate::server::Server;
use crate::server::ledgers::Memory;
use crate::server::workload::LedgerWorkload;
use crate::service::ledger_node::ledger_application;
use crate::service::spill;

/// The settings with which a [`Server`] is started. [`Server::builder`] creates it.
///
/// Every setting has the default that it has in `quorate start`.
#[must_use]
pub struct ServerBuilder {
    pub(super) supervisor: SupervisorBuilder,
    memory: Memory,
}

impl ServerBuilder {
    /// The range of the intervals that [`Self::cold_every`] can set.
    pub const COLD_EVERY: RangeInclusive<Duration> = SupervisorBuilder::COLD_EVERY;

    pub(super) fn new(dir: PathBuf) -> Self {
        Self {
            supervisor: Supervisor::builder(dir, ledger_application()),
            memory: Memory::default(),
        }
    }

    node::forward_settings!();

    /// Lets the gateway answer reads from this node's own replicas. A read may then miss other clients' writes that are
    /// more recent than `bound`. With `None`, every read is linearizable.
    pub fn stale_reads(mut self, bound: impl Into<Option<Duration>>) -> Self {
        let millis = |bound: Duration| u32::try_from(bound.as_millis()).unwrap_or(u32::MAX);
        self.supervisor.node.stale_reads_ms = bound.into().map(millis);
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

    /// Keeps accounts in unnamed files in this folder, so that the kernel can page out unused accounts.
    ///
    /// # Errors
    /// Returns the file system's error if such a file cannot be created there.
    pub fn accounts_in(mut self, folder: &Path) -> io::Result<Self> {
        self.memory.accounts = Some(spill::source(folder)?);
        self.supervisor.node.clear_accounts =
            (!spill::is_on_encrypted_volume(folder)).then(|| folder.into());
        Ok(self)
    }

    /// Sets the memory in which all cores together cache old history (past transfers that are otherwise
    /// not kept in memory). The default is a quarter of the machine's memory. The cache fills only when
    /// old history is read, or when transfer ids are random.
    pub fn history_cache(mut self, bytes: impl Into<Option<ByteSize>>) -> Self {
        self.memory.history_cache = bytes.into();
        self
    }

    /// Sends the node's reports and events to a monitor. The function is called before every start
    /// of the node, because each start needs an unused monitor.
    pub fn monitor(mut self, new: impl FnMut() -> Monitor + Send + 'static) -> Self {
        self.supervisor = self.supervisor.monitor(new);
        self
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
        self.supervisor.check(keys, more_ports)
    }

    /// Starts the server, and returns when it has recovered its state and accepts connections.
    ///
    /// # Errors
    /// Returns the errors of [`format`](crate::format) and [`node::NodeBuilder::start`], and an error if
    /// the peering port cannot be opened.
    pub fn start(self) -> Result<Server, EngineError> {
        let memory = self.memory;
        let started = self
            .supervisor
            .start(move |folder, options| LedgerWorkload {
                new_ledger: memory.clone().ledgers(folder, options),
                cluster: folder.layout().cluster,
                limits: folder.layout().limits,
                memory,
            });
        started.map(Server)
    }
}

impl fmt::Debug for ServerBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f.debug_struct("ServerBuilder")
            .field("supervisor", &self.supervisor))
        .finish_non_exhaustive()
    }
}
