//! Former names of modules, types and functions, so that programs that use them compile and work as
//! before.
//!
//! - Only aliases, all deprecated where the compiler supports that; new code uses the present
//!   names.

#![allow(deprecated, reason = "an alias may stand for another one")]

use std::path::Path;

use raft::ids::GroupId;
use raft::state_machine::StateMachine;

use crate::config::{Limits, Options, error::EngineError, losses::Losses};
use crate::network::addresses::Addresses;
use crate::node::{monitor::Monitor, security::Security};
use crate::runtime::driver::gateway_channel::GatewayChannel;
use crate::service::gateway::Gateway;
use crate::service::gateway::coordinator::Coordinator;
use crate::service::gateway::upstreams::Upstreams;
use crate::{config::Layout, node::Node, service::ledger_client::LedgerClient};

/// Former name of `gateway`.
#[deprecated(since = "0.1.0", note = "renamed to `engine::gateway`")]
pub mod door {
    pub use crate::service::gateway::*;

    /// Former name of `GatewayOptions`.
    #[deprecated(since = "0.1.0", note = "renamed to `GatewayOptions`")]
    pub type DoorOptions = GatewayOptions;
    /// Former name of `Gateway`.
    #[deprecated(since = "0.1.0", note = "renamed to `Gateway`")]
    pub type OpenDoor = Gateway;

    /// Former name of `gateway::coordinator`.
    pub mod desk {
        pub use crate::service::gateway::coordinator::*;

        /// Former name of `Coordinator`.
        #[deprecated(since = "0.1.0", note = "renamed to `Coordinator`")]
        pub type Desk = Coordinator;
        /// Former name of `ClientConnectionId`.
        #[deprecated(since = "0.1.0", note = "renamed to `ClientConnectionId`")]
        pub type GuestId = ClientConnectionId;
    }

    /// Former name of `gateway::client_connections`.
    pub mod guests {
        pub use crate::service::gateway::client_connections::*;

        /// Former name of `ClientConnections`.
        #[deprecated(since = "0.1.0", note = "renamed to `ClientConnections`")]
        pub type Guests = ClientConnections;
    }

    /// Former name of `gateway::upstreams`.
    pub mod lines {
        pub use crate::service::gateway::upstreams::*;

        /// Former name of `Upstream`.
        #[deprecated(since = "0.1.0", note = "renamed to `Upstream`")]
        pub type Line = Upstream;
        /// Former name of `Upstreams`.
        #[deprecated(since = "0.1.0", note = "renamed to `Upstreams`")]
        pub type Lines = Upstreams;
    }

    /// The gateway's limits, with their former names.
    pub mod limits {
        pub use crate::service::gateway::limits::*;
        pub use crate::service::gateway::limits::{
            CHANNEL_BYTES_MAX as HATCH_BYTES_MAX, CLIENT_CONNECTIONS_MAX as GUESTS_MAX,
            CLIENT_POOL_BYTES as GUEST_POOL_BYTES, IN_FLIGHT_PER_UPSTREAM as IN_FLIGHT_PER_LINE,
            REGISTERS_PER_CONNECTION as REGISTERS_PER_GUEST, REQUEST_BYTES_MAX as ORDER_BYTES_MAX,
            REQUESTS_PER_CONNECTION as ORDERS_PER_GUEST, UPSTREAM_POOL_BYTES as LINE_POOL_BYTES,
        };
    }
}

/// Former name of `archive`.
#[deprecated(since = "0.1.0", note = "renamed to `engine::archive`")]
pub mod history {
    pub use crate::config::archive::Retention as Stay;
    pub use crate::config::archive::*;

    /// Former name of `ArchiveOptions`.
    #[deprecated(since = "0.1.0", note = "renamed to `ArchiveOptions`")]
    pub type HistoryOptions = ArchiveOptions;
}

/// Former name of `log_reader`.
#[deprecated(since = "0.1.0", note = "renamed to `engine::log_reader`")]
pub mod past {
    pub use crate::client::log_reader::LogReadError as PastError;
    pub use crate::client::log_reader::*;

    /// Former name of `LogEntry`.
    #[deprecated(since = "0.1.0", note = "renamed to `LogEntry`")]
    pub type PastEntry = LogEntry;
    /// Former name of `LogEntries`.
    #[deprecated(since = "0.1.0", note = "renamed to `LogEntries`")]
    pub type PastEntries = LogEntries;
}

/// Former name of `prefault`.
#[deprecated(since = "0.1.0", note = "renamed to `engine::prefault`")]
pub mod stock {
    pub use crate::service::prefault::*;
}

/// Former name of `ledger_client`.
#[deprecated(since = "0.1.0", note = "renamed to `engine::ledger_client`")]
pub mod teller {
    pub use super::Teller;
    pub use crate::service::ledger_client::LedgerClientError as TellerError;
    pub use crate::service::ledger_client::*;
}

/// Former name of `LedgerClient`.
#[deprecated(since = "0.1.0", note = "renamed to `LedgerClient`")]
pub type Teller = LedgerClient;

impl Node {
    /// Starts a node with other addresses than those in its folder, and with declared losses.
    #[deprecated(since = "0.1.0", note = "use `Node::builder`")]
    pub fn start_at<M: StateMachine + 'static>(
        dir: &Path,
        options: &Options,
        addresses: Addresses,
        losses: Losses,
        machine: impl Fn(GroupId, Limits) -> M + Clone + Send + 'static,
    ) -> Result<Self, EngineError> {
        Self::start_secured(
            dir,
            options,
            (addresses, losses),
            Security::default(),
            machine,
        )
    }

    /// Starts a node like `start_at`, with TLS, encryption at rest or a region.
    #[deprecated(since = "0.1.0", note = "use `Node::builder`")]
    pub fn start_secured<M: StateMachine + 'static>(
        dir: &Path,
        options: &Options,
        known: (Addresses, Losses),
        security: Security,
        machine: impl Fn(GroupId, Limits) -> M + Clone + Send + 'static,
    ) -> Result<Self, EngineError> {
        Self::start_monitored(dir, options, known, security, None, machine)
    }

    /// Starts a node like `start_secured`, with a monitor for its reports and events.
    #[deprecated(since = "0.1.0", note = "use `Node::builder`")]
    pub fn start_monitored<M: StateMachine + 'static>(
        dir: &Path,
        options: &Options,
        (addresses, losses): (Addresses, Losses),
        security: Security,
        monitor: Option<&Monitor>,
        machine: impl Fn(GroupId, Limits) -> M + Clone + Send + 'static,
    ) -> Result<Self, EngineError> {
        let builder = Self::builder(dir).options(options.clone());
        let builder = builder.addresses(addresses).losses(losses);
        builder
            .security(security)
            .monitor(monitor.cloned())
            .start(machine)
    }

    /// Former name of [`Node::gateway`].
    #[deprecated(since = "0.1.0", note = "renamed to `gateway`")]
    #[doc(hidden)]
    #[must_use]
    pub fn door(&self) -> Option<&Gateway> {
        self.gateway()
    }
}

impl Coordinator {
    /// Former name of [`Coordinator::upstream_lost`].
    #[deprecated(since = "0.1.0", note = "renamed to `upstream_lost`")]
    #[doc(hidden)]
    pub fn line_lost(&mut self, index: usize, core: u16, now: raft::ids::Time) {
        self.upstream_lost(index, core, now);
    }
}

impl Upstreams {
    /// Former name of [`Upstreams::with_channels`].
    #[deprecated(since = "0.1.0", note = "renamed to `with_channels`")]
    #[doc(hidden)]
    #[must_use]
    pub fn with_hatches(
        layout: &Layout,
        base: usize,
        here: usize,
        hatches: &[GatewayChannel],
    ) -> Self {
        Self::with_channels(layout, base, here, hatches)
    }
}
