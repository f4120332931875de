//! Describes an application to its node: what the node must know about the state machine's requests, and what it runs
//! beside the cores.

use std::any::Any;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::sync::Arc;

use machine::barriers::{CLOSE_TIME, GET_MARKS, MARK_MOMENT};
use machine::caller::NAMED;
use machine::ids::NodeId;
use net::tls::pass::Allows;
use shard::metrics::busiest::FindEvents;

use crate::config::Layout;
use crate::config::error::EngineError;
use crate::config::gateway::GatewayOptions;
use crate::config::methods::in_place_of_flags;
use crate::network::access::{self, core_operations};
use crate::network::addresses::lookup::Lookup;
use crate::node::security::{GatewaySecurity, Security};
use crate::runtime::core::Stopper;
use crate::runtime::driver::gateway_channel::GatewayChannel;
use crate::telemetry::gateway::Counters;

/// The description of the application that a node serves. The default suits any state machine.
#[derive(Clone, Debug)]
pub struct Application {
    /// The access table, which [`access::allows_with`] helps to write.
    pub allows: Allows,
    /// Names an operation in histograms, in slow requests and in the list of the busiest operations.
    pub operation_name: fn(u8) -> Option<String>,
    /// The numbers that the status, the metrics and the console show.
    pub counters: Option<Arc<dyn ApplicationCounters>>,
    /// The version of the state machine's rules and formats. A backup records it, and is restored only by a
    /// program with that version or a later one.
    pub version: u32,
    /// True if a stop ends with [`BackupIncomplete`](crate::EngineError::BackupIncomplete), and not only with a
    /// warning, when the backup lacks the last changes.
    pub demands_last_backup: bool,
    /// A name that peers compare in their handshake. Nodes refuse each other if their names differ, or if only one of
    /// them has a name. A running cluster therefore cannot add a name.
    pub shared_name: Option<&'static str>,
    /// The parts that only the built-in ledger has.
    pub ledger: Option<LedgerParts>,
}

impl Default for Application {
    fn default() -> Self {
        Self {
            allows: access::allows,
            operation_name: |_| None,
            counters: None,
            version: 0,
            demands_last_backup: false,
            shared_name: None,
            ledger: None,
        }
    }
}

impl Application {
    /// Returns the name of an operation of the application, of a core or of the backup.
    #[must_use]
    pub fn name_of(&self, operation: u8) -> Option<String> {
        let of_core = core_operation_name(operation).map(str::to_owned);
        let of_backup = || match operation {
            CLOSE_TIME => Some("close_time".to_owned()),
            MARK_MOMENT => Some("mark_moment".to_owned()),
            GET_MARKS => Some("get_marks".to_owned()),
            _ => None,
        };
        (of_core.or_else(|| (self.operation_name)(operation))).or_else(of_backup)
    }

    /// Returns the function that adapts a log line to its reader. Only the built-in ledger is started with flags.
    pub(crate) fn wording(&self) -> fn(&str) -> String {
        if self.ledger.is_some() {
            return str::to_owned;
        }
        in_place_of_flags
    }
}

const fn core_operation_name(operation: u8) -> Option<&'static str> {
    Some(match operation {
        core_operations::REGISTER => "register",
        core_operations::SESSION_OF => "session_of",
        core_operations::NODES => "nodes",
        core_operations::ORDER => "order",
        core_operations::UNFINISHED => "unfinished",
        core_operations::ENTRIES => "entries",
        NAMED => "named",
        machine::batch::BATCH => "batch",
        _ => return None,
    })
}

/// The source of an application's own counters.
pub trait ApplicationCounters: Debug + Send + Sync {
    /// Returns each counter's name and value, of which the first 64 are shown. Core 0 calls this too, so it
    /// must not block.
    fn read(&self) -> Vec<(&'static str, u64)>;
}

/// The functions of the built-in ledger that a node calls. Monitors show accounts and transfers only for a node that
/// has these functions.
#[derive(Clone, Copy, Debug)]
pub struct LedgerParts {
    /// Finds the accounts and ledgers that a request names.
    pub find_events: FindEvents,
    /// Starts the gateway for TigerBeetle's clients, if the node's options ask for one.
    pub open_gateway: OpenGateway,
}

/// Starts a gateway, once the node has checked that it may listen at its address.
pub type OpenGateway = fn(GatewayStart<'_>) -> Result<Box<dyn RunningGateway>, EngineError>;

/// Everything that a gateway gets from its node.
#[derive(Debug)]
pub struct GatewayStart<'a> {
    /// The gateway's address.
    pub options: &'a GatewayOptions,
    /// The node's security settings.
    pub security: &'a Security,
    /// The rules by which the gateway admits clients and reaches other nodes.
    pub admission: GatewaySecurity,
    /// The bound on the staleness of reads, if the local node may answer them.
    pub stale_reads_ms: Option<u32>,
    /// The source of the other nodes' new addresses.
    pub lookup: Lookup,
    /// The time for which a thread busy-polls, in nanoseconds.
    pub awake_ns: u64,
    /// The cluster's layout, with the addresses of this start.
    pub layout: &'a Layout,
    /// The node's id.
    pub node: NodeId,
    /// The counters that the node's status shows.
    pub counters: Arc<Counters>,
    /// The channel to each core.
    pub channels: &'a [GatewayChannel],
    /// Stops the node, if a thread of the gateway ends unexpectedly.
    pub stopper: Stopper,
}

/// A gateway that runs until it is closed or dropped.
pub trait RunningGateway: Any + Debug + Send + Sync {
    /// Returns the address on which the gateway listens.
    fn address(&self) -> SocketAddr;

    /// Stops the gateway and joins its threads.
    ///
    /// # Errors
    /// Returns `Door` if a thread had already ended with an error.
    fn close(self: Box<Self>) -> Result<(), EngineError>;
}

#[test]
fn every_operation_of_a_core_has_a_name() {
    for number in core_operations::RESERVED {
        assert!(
            Application::default().name_of(*number).is_some(),
            "{number}"
        );
    }
}
