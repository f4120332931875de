//! Constructors for ledger clients that pay to other regions, read from followers, or wait for more
//! copies of a write.
//!
//! Each such client has its own thread and queue, so its calls and ordinary calls never wait for
//! each other. Create it once and clone it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use net::demand::{Demand, Durability, Freshness};

use crate::service::ledger_client::demands::Demands;
use crate::service::ledger_client::gateways::Gateways;
use crate::service::ledger_client::worker::{Route, Worker};
use crate::service::ledger_client::{LedgerClient, LedgerClientError, endpoints};
use node::client::discovery::Discovery;
use node::config::Layout;
use node::network::addresses::place::Place;
use node::network::tls::Tls;

/// How long connecting may take, for each gateway.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The reason why a consistency or durability option cannot be applied to a client.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DemandError {
    /// The cluster has fewer nodes than the requested copies, or lacks the requested node.
    #[error("{durability:?} cannot be met: choose among the nodes {nodes:?}")]
    Impossible {
        /// The requested durability.
        durability: Durability,
        /// The ids of the nodes.
        nodes: Vec<u32>,
    },
    /// Each group lives on only this many of the nodes, and may move to other nodes.
    #[error(
        "each group is on only {0} of the nodes, and may move to others; demand at most {0} copies, and no particular node"
    )]
    FewerCopies(u8),
    /// The client uses gateways, which do not support these options.
    #[error("gateways support no freshness or durability options: connect to the nodes")]
    Gateways,
    /// The operating system could not create a thread or a poller.
    #[error("the client's thread cannot be started")]
    Thread(#[source] std::io::Error),
}

impl DemandError {
    /// Checks that a durability is possible in a cluster that keeps each group on only some of its nodes.
    pub fn check_copies(durability: Durability, copies: Option<u8>) -> Result<(), Self> {
        match (durability, copies) {
            (_, None) => Ok(()),
            (Durability::Copies(demanded), Some(copies)) if demanded <= copies.into() => Ok(()),
            (_, Some(copies)) => Err(Self::FewerCopies(copies)),
        }
    }
}

impl LedgerClient {
    /// Connects a client whose chains may reach other regions. The client sends its calls to the
    /// gateways of its own region, whose addresses are the `--tigerbeetle` addresses of the nodes.
    ///
    /// # Errors
    /// Returns `NoNode`, `Refused` or `Thread`, and `TimedOut` while the cluster has no leader.
    pub fn connect_to_gateways(
        cluster: u64,
        addresses: &[SocketAddr],
        tls: Option<Tls>,
    ) -> Result<Self, LedgerClientError> {
        Self::connect_to_gateways_by_name(cluster, &endpoints(addresses), tls)
    }

    /// Connects like [`LedgerClient::connect_to_gateways`], to gateways that are given by host name
    /// or by address. A name is resolved again whenever a connection has failed.
    ///
    /// # Errors
    /// Returns the errors of `connect_to_gateways`.
    pub fn connect_to_gateways_by_name(
        cluster: u64,
        addresses: &[Place],
        tls: Option<Tls>,
    ) -> Result<Self, LedgerClientError> {
        if addresses.is_empty() {
            return Err(LedgerClientError::NoNode(None));
        }
        let route = Route::Gateways(Box::new(Gateways::new(cluster, addresses, tls)));
        let no_nodes = Discovery::known(Layout::new(cluster, Vec::new(), 1, 1), None);
        let worker = Worker::start(&no_nodes, route);
        let worker = Arc::new(worker.map_err(LedgerClientError::Thread)?);
        let client = Self {
            reader: Arc::clone(&worker),
            worker,
            cluster: None,
            caller: None,
            arrived: None,
            read_option: 0,
        };
        client
            .lookup_accounts(&[])?
            .wait_for(TIMEOUT.saturating_mul(addresses.len() as u32))?;
        Ok(client)
    }

    /// Returns a client whose reads are answered by the nearest node, with the given bound on
    /// staleness. Time-ordered queries over several groups still go to the leaders.
    ///
    /// # Errors
    /// Returns `Gateways` or `Thread`.
    pub fn with_freshness(&self, freshness: Freshness) -> Result<Self, DemandError> {
        let discovery = self.cluster.as_deref().ok_or(DemandError::Gateways)?;
        let reader = demanding(discovery, Demand::Fresh(freshness))?;
        Ok(Self {
            reader,
            ..self.clone()
        })
    }

    /// Returns a client whose writes are acknowledged only when they have the given durable copies.
    /// Writes wait while a node that they need is down. They fail once the group's members cannot make those copies
    /// at all, as after the removal of a node.
    ///
    /// This method blocks while it asks the cluster for the current nodes. If no node answers within ten seconds, it
    /// checks the durability against the nodes that this client knew when it was created.
    ///
    /// # Errors
    /// Returns `Impossible`, `FewerCopies`, `Gateways` or `Thread`.
    pub fn with_durability(&self, durability: Durability) -> Result<Self, DemandError> {
        let known = self.cluster.as_deref().ok_or(DemandError::Gateways)?;
        let discovery = known.again().unwrap_or_else(|_| known.clone());
        DemandError::check_copies(durability, discovery.copies)?;
        let nodes = Vec::from_iter(discovery.layout.nodes.iter().map(|node| node.id));
        if !durability.is_met_by(nodes.iter().copied()) {
            return Err(DemandError::Impossible { durability, nodes });
        }
        Ok(Self {
            worker: demanding(&discovery, Demand::Durable(durability))?,
            ..self.clone()
        })
    }
}

fn demanding(discovery: &Discovery, demand: Demand) -> Result<Arc<Worker>, DemandError> {
    let layout = &discovery.layout;
    let route = Route::Demanding(Demands::new(demand, layout.nodes.len()));
    let worker = Worker::start(discovery, route);
    worker.map(Arc::new).map_err(DemandError::Thread)
}
