//! The `Node` that `quorate-engine` exports, which adds the ledger's access table, operation names and gateway to the
//! generic node.
//!
//! Its state machine may be the ledger, a wrapper around the ledger, or any other state machine.

use std::any::Any;
use std::ops::Deref;
use std::path::{Path, PathBuf};

use machine::ids::GroupId;
use machine::state_machine::StateMachine;
use node::application::{Application, LedgerParts};
use node::config::error::EngineError;
use node::config::losses::Losses;
use node::config::{Limits, Options};
use node::monitor::Monitor;
use node::network::addresses::Addresses;
use node::security::Security;

use crate::service::gateway::Gateway;
use crate::service::{access, operations};

/// Returns the description of the built-in ledger that a node needs.
#[must_use]
pub fn ledger_application() -> Application {
    Application {
        allows: access::allows,
        operation_name: operations::operation_name,
        counters: None,
        version: 0,
        demands_last_backup: false,
        shared_name: None,
        ledger: Some(LedgerParts {
            find_events: operations::find_events,
            open_gateway: Gateway::open,
        }),
    }
}

/// A running node, which has all methods of [`node::Node`]. Dropping it stops it.
#[derive(Debug)]
pub struct Node(node::Node);

impl Node {
    /// Returns a builder for the node in the formatted folder `dir`.
    pub fn builder(dir: impl Into<PathBuf>) -> NodeBuilder {
        NodeBuilder(node::Node::builder(dir).application(ledger_application()))
    }

    /// Opens the folder at `dir` and starts its cores; see [`node::Node::start`].
    ///
    /// # Errors
    /// Fails if the settings are invalid, or if the folder cannot be opened.
    pub fn start<M: StateMachine + 'static>(
        dir: &Path,
        options: &Options,
        machine: impl Fn(GroupId, Limits) -> M + Clone + Send + 'static,
    ) -> Result<Self, EngineError> {
        Self::builder(dir).options(options.clone()).start(machine)
    }

    /// Returns the gateway for clients of TigerBeetle, if it is enabled.
    #[must_use]
    pub fn gateway(&self) -> Option<&Gateway> {
        let gateway: &dyn Any = self.0.gateway()?;
        gateway.downcast_ref()
    }

    /// Waits until the node has ended, by a `Stopper` or an error.
    ///
    /// # Errors
    /// Returns the error that ended the node.
    pub fn wait(self) -> Result<(), EngineError> {
        self.0.wait()
    }

    /// Stops the node and waits until it has ended.
    ///
    /// # Errors
    /// Returns the error if the node had already failed.
    pub fn stop(self) -> Result<(), EngineError> {
        self.0.stop()
    }
}

impl Deref for Node {
    type Target = node::Node;

    fn deref(&self) -> &node::Node {
        &self.0
    }
}

/// The settings with which a [`Node`] is started. Its methods are those of [`node::NodeBuilder`].
#[derive(Clone, Debug)]
#[must_use]
pub struct NodeBuilder(node::NodeBuilder);

impl NodeBuilder {
    /// Replaces the default options.
    pub fn options(self, options: Options) -> Self {
        Self(self.0.options(options))
    }

    /// Names the site at which the node is.
    pub fn location(self, site: &str) -> Self {
        Self(self.0.location(site))
    }

    /// Sets the node's number of cores.
    pub fn cores(self, cores: impl Into<Option<u16>>) -> Self {
        Self(self.0.cores(cores))
    }

    /// Overrides addresses that have changed since the folder was formatted.
    pub fn addresses(self, addresses: Addresses) -> Self {
        Self(self.0.addresses(addresses))
    }

    /// Declares that the disk is new, or accepts the data loss that has halted some groups.
    pub fn losses(self, losses: Losses) -> Self {
        Self(self.0.losses(losses))
    }

    /// Enables TLS, encryption at rest, or payments to other regions.
    pub fn security(self, security: Security) -> Self {
        Self(self.0.security(security))
    }

    /// Sends the node's reports and events to a monitor that no other node has used.
    pub fn monitor(self, monitor: Option<Monitor>) -> Self {
        Self(self.0.monitor(monitor))
    }

    /// Opens the folder and starts its cores. `machine` creates a group's empty state machine.
    ///
    /// # Errors
    /// Returns the errors of [`node::NodeBuilder::start`].
    pub fn start<M: StateMachine + 'static>(
        self,
        machine: impl Fn(GroupId, Limits) -> M + Clone + Send + 'static,
    ) -> Result<Node, EngineError> {
        self.0.start(machine).map(Node)
    }
}
