//! Keeps a node running, and restarts it after an error that a restart repairs, such as a damaged file that peers can
//! replace.
//!
//! The supervisor formats the folder if the folder is new. It starts and restarts the node together with the node's
//! background services.
//!
//! - An operator's declaration of losses holds for the first start only.
//! - Clients, channels and stoppers that were taken from a supervisor stay valid across restarts.

mod builder;
mod settings;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use machine::ids::NodeId;

use crate::client::Client;
use crate::client::discovery::Discovery;
use crate::client::revocation_exchange::RevocationExchange;
use crate::config::Layout;
use crate::config::clock::NodeClock;
use crate::config::error::EngineError;
use crate::network::revocations::{Revocations, RevokedTokens};
use crate::node::application::Application;
use crate::node::{Node, NodeBuilder};
use crate::runtime::core::Stopper;
use crate::runtime::local_cores::LocalCores;
use crate::runtime::service_thread::ServiceThread;
pub use crate::supervisor::builder::SupervisorBuilder;
use crate::telemetry::front_ends::FrontEnds;

/// The state machines and the background services that a [`Supervisor`] starts and restarts.
pub trait Workload {
    /// Starts the node, by giving [`NodeBuilder::start`] the function that creates the state machines.
    ///
    /// # Errors
    /// Returns the errors of that method.
    fn start_node(&mut self, builder: NodeBuilder) -> Result<Node, EngineError>;

    /// Starts the threads that run beside a node. Once the node has ended, they are stopped in the order of the
    /// returned list.
    ///
    /// # Errors
    /// An error ends the supervisor.
    fn start_services(
        &mut self,
        _node: &Node,
        _settings: &NodeBuilder,
    ) -> Result<Vec<ServiceThread>, EngineError> {
        Ok(Vec::new())
    }
}

/// A running node with its services. Dropping it stops them.
#[derive(Debug)]
pub struct Supervisor {
    folder: PathBuf,
    first_start: FirstStart,
    revocations: Revocations,
    front_ends: FrontEnds,
    local_cores: LocalCores,
    clock: NodeClock,
    stopper: SupervisorStopper,
    thread: Option<JoinHandle<Result<(), EngineError>>>,
}

/// What is known of the node only once it runs.
#[derive(Debug)]
struct FirstStart {
    node: NodeId,
    discovery: Discovery,
    gateway: Option<SocketAddr>,
}

impl Supervisor {
    /// Returns a builder for the node that keeps the data of this application in the folder `dir`.
    pub fn builder(dir: impl Into<PathBuf>, application: Application) -> SupervisorBuilder {
        SupervisorBuilder::new(Node::builder(dir).application(application))
    }

    /// Returns the node's id.
    #[must_use]
    pub const fn id(&self) -> NodeId {
        self.first_start.node
    }

    /// Returns the node's data folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Returns the cluster's layout, with the addresses that the node was started with.
    #[must_use]
    pub fn layout(&self) -> &Layout {
        self.first_start.discovery.layout()
    }

    /// Returns the address at which TigerBeetle's clients are served, if the gateway is enabled.
    #[must_use]
    pub fn gateway_address(&self) -> Option<SocketAddr> {
        self.first_start.gateway
    }

    /// Returns the recorder to which the HTTP API adds the latencies of its requests.
    #[must_use]
    pub fn front_ends(&self) -> FrontEnds {
        self.front_ends.clone()
    }

    /// Makes the node exchange revoked tokens with its peers. Returns the node's revocations after it has asked the
    /// peers.
    #[must_use]
    pub fn share_revoked_tokens(&self) -> Revocations {
        self.revocations.exchange_tokens(&mut RevokedTokens::new());
        RevocationExchange::new(self.revocations.clone(), self.client()).catch_up();
        self.revocations.clone()
    }

    /// Returns the clocks from which the groups take their time.
    #[must_use]
    pub fn clock(&self) -> NodeClock {
        self.clock.clone()
    }

    /// Returns the cluster as the clients within this process find it, with the node's certificates.
    #[must_use]
    pub fn discovery(&self) -> Discovery {
        self.first_start.discovery.clone()
    }

    /// Returns a new client of the cluster. With TLS it uses the node's certificate.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::of_node(self.discovery(), self.id())
    }

    /// Returns the channels on which clients within this process reach the node's cores through memory.
    #[must_use]
    pub fn local_cores(&self) -> LocalCores {
        self.local_cores.clone()
    }

    /// Returns a handle that stops the node, for signal handlers and other threads.
    pub fn stopper(&self) -> SupervisorStopper {
        self.stopper.clone()
    }

    /// Waits until the node has been stopped by a [`SupervisorStopper`], or has failed.
    ///
    /// # Errors
    /// Returns the error that ended the node, or that prevented its restart.
    pub fn wait(mut self) -> Result<(), EngineError> {
        self.thread.take().map_or(Ok(()), join)
    }

    /// Stops the node, after it has handed its leaderships to other nodes. A node with an object
    /// store also waits up to five seconds until the backup has every acknowledged change, and logs
    /// a warning otherwise.
    ///
    /// # Errors
    /// Returns the error that had ended the node before.
    pub fn stop(self) -> Result<(), EngineError> {
        self.stopper.stop();
        self.wait()
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.stopper.stop();
        // Ignore the result, because the node has already logged any error.
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

fn join(thread: JoinHandle<Result<(), EngineError>>) -> Result<(), EngineError> {
    (thread.join()).unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// A handle that stops a [`Supervisor`] from any thread. It stays valid across restarts of the node.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct SupervisorStopper(Arc<Mutex<Stopping>>);

#[derive(Debug, Default)]
struct Stopping {
    is_requested: bool,
    node: Option<Stopper>,
}

impl SupervisorStopper {
    /// Signals the node to stop, and returns whether it was running. A node that is still
    /// starting stops as soon as it has started.
    pub fn stop(&self) -> bool {
        let mut stopping = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        stopping.is_requested = true;
        if let Some(node) = &stopping.node {
            node.stop();
        }
        stopping.node.is_some()
    }

    /// Records which node is running, if any, and returns whether a stop was requested.
    fn attach(&self, node: Option<Stopper>) -> bool {
        let mut stopping = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(node) = node.as_ref().filter(|_| stopping.is_requested) {
            node.stop();
        }
        stopping.node = node;
        stopping.is_requested
    }
}
