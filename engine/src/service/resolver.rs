//! Runs the transaction resolver for a [`Node`](crate::Node) whose groups are ledgers. A
//! [`Server`](crate::Server) does that by itself.
//!
//! The resolver completes cross-group transactions whose coordinator has disappeared. The node's other background
//! services run with it, and copy new versions of the rules to all groups. In a region, these services also check the
//! payments with other regions, watch the file with the map of regions, and collect all regions' reports.

use std::io;

use machine::ids::NodeId;

use crate::service::node_services;
use crate::service::region::Region;
use node::config::Layout;
use node::network::tls::Tls;
use node::runtime::service_thread::ServiceThread;

/// Resolves the transactions of a node's groups until it is dropped.
#[derive(Debug)]
pub struct TransactionResolver {
    _threads: Vec<ServiceThread>,
}

impl TransactionResolver {
    /// Starts the resolver for a node whose groups are ledgers. Returns `None` if the cluster has
    /// only one group, since no transaction can then span groups.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub fn start(layout: &Layout, node: NodeId) -> io::Result<Option<Self>> {
        Self::start_secured(layout, node, None)
    }

    /// Starts the resolver like `start`, using these certificates to connect to the cores.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub fn start_secured(
        layout: &Layout,
        node: NodeId,
        tls: Option<Tls>,
    ) -> io::Result<Option<Self>> {
        Self::start_in_region(layout, node, tls, None)
    }

    /// Starts the resolver like `start_secured`. If a region is given, the resolver also handles
    /// cross-region transactions, and runs even with one group.
    ///
    /// # Errors
    /// Fails if a thread cannot be started.
    pub fn start_in_region(
        layout: &Layout,
        node: NodeId,
        tls: Option<Tls>,
        region: Option<&Region>,
    ) -> io::Result<Option<Self>> {
        let threads = node_services::start(layout, node, Default::default(), tls, region, false)?;
        Ok((!threads.is_empty()).then_some(Self { _threads: threads }))
    }
}
