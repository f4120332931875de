//! The interface through which a node uses the region to which it belongs. Only the built-in ledger
//! has regions.

use std::any::Any;
use std::fmt::Debug;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use machine::ids::NodeId;
use serde_json::Value;
use shard::metrics::trouble::Trouble;

use crate::config::Layout;
use crate::config::error::EngineError;
use crate::network::tls::Tls;
use crate::telemetry::bank::{Bank, NodeReport};

/// A region, as its nodes see it.
pub trait NodeRegion: Any + Debug + Send + Sync {
    /// Returns the certificates that the region shows to other regions.
    fn certificates(&self) -> &Tls;

    /// Loads what the data folder `dir` has recorded about the region, such as the last accepted
    /// map. Every start calls this first.
    fn resume_in(&self, dir: &Path, cluster: u64);

    /// Checks that a cluster with this layout is the region.
    ///
    /// # Errors
    /// Returns `Region` if it is not.
    fn check(&self, layout: &Layout) -> Result<(), EngineError>;

    /// Returns the address on which a node serves other regions.
    ///
    /// # Errors
    /// Returns `Region` if the node has none.
    fn peering_address(&self, layout: &Layout, node: NodeId) -> Result<SocketAddr, EngineError>;

    /// Returns the node's troubles with other regions and with its map of them.
    fn troubles(&self) -> Vec<Trouble>;

    /// Adds the map of regions to the node's status.
    fn add_to_status(&self, status: &mut Value);

    /// Returns the node's view of all regions, once it has one.
    fn bank(&self) -> Option<Arc<Bank>>;

    /// Lets `describe` change the node's report to other regions.
    fn describe(&self, describe: &mut dyn FnMut(&mut NodeReport));
}
