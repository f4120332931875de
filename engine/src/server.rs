//! The complete ledger server, as `quorate start` runs it.
//!
//! A server consists of a node whose groups are ledgers with client sessions, the gateway for
//! TigerBeetle's clients, the port for other regions, the resolver that ends abandoned cross-group
//! transactions, and the maker of the backup's restore points. It restarts its node after an error
//! that a restart repairs, such as a damaged file that peers can replace.

mod builder;
mod ledgers;
mod rebuilding;
pub mod restore;
mod test_ledger;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use net::founding::ExpectedFounding;

pub use crate::server::builder::ServerBuilder;
pub use crate::server::test_ledger::TestLedger;
use crate::service::ledger_client::{LedgerClient, LedgerClientError, PolledWorker};
use crate::service::restore_points::FinalRestorePoint;
use crate::service::revocation_exchange::RevocationExchange;
use node::client::Client;
use node::client::discovery::Discovery;
use node::config::Layout;
use node::config::clock::{NodeClock, SystemClock};
use node::config::error::EngineError;
use node::network::revocations::{Revocations, RevokedTokens};
use node::network::tls::Tls;
use node::runtime::core::Stopper;
use node::runtime::driver::wake::Wake;
use node::runtime::local_cores::LocalCores;
use node::telemetry::front_ends::FrontEnds;

/// A running ledger server. Dropping it stops it.
///
/// ```
/// use engine::{Account, CreateTransferStatus, Layout, Server, Transfer};
/// # let folder = tempfile::tempdir()?;
/// # let address = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
///
/// let layout = Layout::single_node(8, address, 1);
/// let server = Server::builder(folder.path()).format_if_new(layout, 1).start()?;
/// let client = server.client()?;
///
/// let (dollars, code) = (840, 1);
/// client.create_accounts(&[1, 2].map(|id| Account::new(id, dollars, code)))?.wait()?;
/// let payment = Transfer::new(1, dollars, code).between(1, 2).with_amount(10);
/// let results = client.create_transfers(&[payment])?.wait()?;
/// assert_eq!(results[0].transfer_status(), Some(CreateTransferStatus::Created));
/// server.stop()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Server {
    folder: PathBuf,
    layout: Layout,
    founding: ExpectedFounding,
    gateway: Option<SocketAddr>,
    tls: Option<Tls>,
    revocations: Revocations,
    front_ends: FrontEnds,
    local_cores: LocalCores,
    clock: NodeClock,
    stopper: ServerStopper,
    thread: Option<JoinHandle<Result<(), EngineError>>>,
}

impl Server {
    /// Begins to describe the server that keeps its data in the folder `dir`.
    pub fn builder(dir: impl Into<PathBuf>) -> ServerBuilder {
        ServerBuilder::new(dir.into())
    }

    /// Returns the server's data folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the cluster's layout, with the addresses of this start.
    #[must_use]
    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns the address at which TigerBeetle's clients are served, if the gateway is enabled.
    #[must_use]
    pub fn gateway_address(&self) -> Option<SocketAddr> {
        self.gateway
    }

    /// Returns the recorder to which the HTTP API adds the latencies of its requests.
    #[must_use]
    pub fn front_ends(&self) -> FrontEnds {
        self.front_ends.clone()
    }

    /// Makes the node exchange revoked tokens with its peers, and returns its revocations once it has asked them.
    #[must_use]
    pub fn share_revoked_tokens(&self) -> Revocations {
        self.revocations.exchange_tokens(&mut RevokedTokens::new());
        RevocationExchange::new(self.revocations.clone(), self.group_client()).catch_up();
        self.revocations.clone()
    }

    /// Returns the clocks from which the ledgers take their time.
    #[must_use]
    pub fn clock(&self) -> NodeClock {
        self.clock.clone()
    }

    /// Returns a new typed client of this server's cluster. With TLS it uses the node's certificate.
    ///
    /// # Errors
    /// Returns `Thread` if the client's thread cannot be started.
    pub fn client(&self) -> Result<LedgerClient, LedgerClientError> {
        LedgerClient::discovered(self.discovery(self.tls.clone()))
    }

    /// Returns a client like [`Self::client`] that has no thread. Its calls proceed only while an event loop
    /// runs its worker, and `wake` is called from any thread when the worker needs a turn.
    ///
    /// The first such clients, one for every [`CORES_PER_CLIENT`](crate::ledger_client::CORES_PER_CLIENT)
    /// cores, reach this server's cores through memory. Further ones use TCP.
    ///
    /// # Errors
    /// Returns `Thread` if the operating system refuses a poll.
    pub fn polled_client(
        &self,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> Result<(LedgerClient, PolledWorker), LedgerClientError> {
        let (discovery, local) = (self.discovery(self.tls.clone()), self.local_cores.clone());
        LedgerClient::polled(discovery, local, Wake::new(Arc::new(wake)))
    }

    fn discovery(&self, tls: Option<Tls>) -> Discovery {
        Discovery::known(self.layout.clone(), tls).expecting(self.founding.clone())
    }

    /// Returns a new client that addresses single groups, for example to read their
    /// [changes](Client::changes). With TLS it uses the node's certificate.
    #[must_use]
    pub fn group_client(&self) -> Client {
        let identity = u128::from(SystemClock.wall()) << 64 | u128::from(std::process::id());
        let client = Client::discovered(self.discovery(None), identity);
        self.tls.iter().cloned().fold(client, Client::with_tls)
    }

    /// Returns a handle that stops the server, for signal handlers and other threads.
    pub fn stopper(&self) -> ServerStopper {
        self.stopper.clone()
    }

    /// Waits until the server has been stopped by a [`ServerStopper`], or has failed.
    ///
    /// # Errors
    /// Returns the error that ended the node, or that prevented its restart.
    pub fn wait(mut self) -> Result<(), EngineError> {
        self.thread.take().map_or(Ok(()), join)
    }

    /// Stops the server, after it has handed its leaderships to other nodes. A server with an object
    /// store also waits up to five seconds until the backup has every acknowledged change, and logs
    /// a warning otherwise.
    ///
    /// # Errors
    /// Returns the error that had ended the server before.
    pub fn stop(self) -> Result<(), EngineError> {
        self.stopper.stop();
        self.wait()
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stopper.stop();
        // Ignore the result, because the node has already logged any error.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn join(thread: JoinHandle<Result<(), EngineError>>) -> Result<(), EngineError> {
    (thread.join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// A handle that stops a [`Server`] from any thread. It stays valid across restarts of the node.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct ServerStopper(Arc<Mutex<Stopping>>);

#[derive(Debug, Default)]
struct Stopping {
    is_requested: bool,
    node: Option<Stopper>,
    final_restore_point: Option<FinalRestorePoint>,
}

impl ServerStopper {
    /// Signals the server to stop, and returns whether its node was running. A node that is still
    /// starting stops as soon as it has started.
    pub fn stop(&self) -> bool {
        let mut stopping = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stopping.is_requested = true;
        match (&stopping.node, &stopping.final_restore_point) {
            (Some(node), Some(final_restore_point)) => final_restore_point.stop(node),
            (Some(node), None) => node.stop(),
            (None, _) => {}
        }
        stopping.node.is_some()
    }

    /// Makes a stop of the running node wait for this final restore point of the backup.
    fn awaits(&self, final_restore_point: Option<FinalRestorePoint>) {
        let mut stopping = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stopping.final_restore_point = final_restore_point;
    }

    /// Records which node is running, if any, and returns whether a stop was requested.
    fn attach(&self, node: Option<Stopper>) -> bool {
        let mut stopping = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(node) = node.as_ref().filter(|_| stopping.is_requested) {
            node.stop();
        }
        (stopping.node, stopping.final_restore_point) = (node, None);
        stopping.is_requested
    }
}
