//! The complete ledger server, as `quorate start` runs it.
//!
//! A server consists of a node whose groups are ledgers with client sessions, the gateway for
//! TigerBeetle's clients, the port for other regions, the resolver that ends abandoned cross-group
//! transactions, and the maker of the backup's restore points. A [`Supervisor`] keeps them running.

mod builder;
mod ledgers;
pub mod restore;
mod test_ledger;
mod workload;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use node::Supervisor;
pub use node::SupervisorStopper as ServerStopper;
use node::config::Layout;
use node::config::clock::NodeClock;
use node::config::error::EngineError;
use node::network::revocations::Revocations;
use node::runtime::driver::wake::Wake;
use node::telemetry::front_ends::FrontEnds;

pub use crate::server::builder::ServerBuilder;
pub use crate::server::test_ledger::TestLedger;
use crate::service::client::Client;
use crate::service::ledger_client::{LedgerClient, LedgerClientError, PolledWorker};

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
pub struct Server(Supervisor);

impl Server {
    /// Returns a builder for a server that keeps its data in the folder `dir`.
    pub fn builder(dir: impl Into<PathBuf>) -> ServerBuilder {
        ServerBuilder::new(dir.into())
    }

    /// Returns the server's data folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.0.folder()
    }

    /// Returns the cluster's layout, with the node addresses that this server was started with.
    #[must_use]
    pub fn layout(&self) -> &Layout {
        self.0.layout()
    }

    /// Returns the address at which TigerBeetle's clients are served, if the gateway is enabled.
    #[must_use]
    pub fn gateway_address(&self) -> Option<SocketAddr> {
        self.0.gateway_address()
    }

    /// Returns the recorder to which the HTTP API adds the latencies of its requests.
    #[must_use]
    pub fn front_ends(&self) -> FrontEnds {
        self.0.front_ends()
    }

    /// Makes the node exchange revoked tokens with its peers. Returns the node's revocations after it has asked the
    /// peers for theirs.
    #[must_use]
    pub fn share_revoked_tokens(&self) -> Revocations {
        self.0.share_revoked_tokens()
    }

    /// Returns the clocks from which the ledgers take their time.
    #[must_use]
    pub fn clock(&self) -> NodeClock {
        self.0.clock()
    }

    /// Returns a new typed client of this server's cluster. With TLS it uses the node's certificate.
    ///
    /// # Errors
    /// Returns `Thread` if the client's thread cannot be started.
    pub fn client(&self) -> Result<LedgerClient, LedgerClientError> {
        LedgerClient::discovered(self.0.discovery())
    }

    /// Returns a client like [`Self::client`], but without a thread of its own.
    ///
    /// The caller's event loop must run the client's worker. `wake` is called, from any thread, when the worker needs
    /// to run.
    ///
    /// The first such clients, one for every [`CORES_PER_CLIENT`](crate::ledger_client::CORES_PER_CLIENT)
    /// cores, reach this server's cores through memory. Further ones use TCP.
    ///
    /// # Errors
    /// Returns `Thread` if the operating system cannot create a poller.
    pub fn polled_client(
        &self,
        wake: impl Fn() + Send + Sync + 'static,
    ) -> Result<(LedgerClient, PolledWorker), LedgerClientError> {
        let (discovery, local) = (self.0.discovery(), self.0.local_cores());
        LedgerClient::polled(discovery, local, Wake::new(Arc::new(wake)))
    }

    /// Returns a new client that addresses single groups, for example to read their
    /// [changes](Client::changes). With TLS it uses the node's certificate.
    #[must_use]
    pub fn group_client(&self) -> Client {
        self.0.client().into()
    }

    /// Returns a handle that stops the server, for signal handlers and other threads.
    pub fn stopper(&self) -> ServerStopper {
        self.0.stopper()
    }

    /// Waits until the server has been stopped by a [`ServerStopper`], or has failed.
    ///
    /// # Errors
    /// Returns the error that ended the node, or that prevented its restart.
    pub fn wait(self) -> Result<(), EngineError> {
        self.0.wait()
    }

    /// Stops the server, after it has handed its leaderships to other nodes. A server with an object
    /// store also waits up to five seconds until the backup has every acknowledged change, and logs
    /// a warning otherwise.
    ///
    /// # Errors
    /// If the server had already failed, returns that error.
    pub fn stop(self) -> Result<(), EngineError> {
        self.0.stop()
    }
}
