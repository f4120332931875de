//! Discovers a cluster's layout from the addresses of some of its nodes.
//!
//! - All addresses are queried in parallel, and any node that answers names the others. After the
//!   first answer, the others get a short grace period.
//! - The client keeps the addresses and host names that it was given or that nodes have reported,
//!   so that it can search for nodes that have moved.

use std::net::SocketAddr;
use std::time::Duration;

use machine::caller::Caller;
use net::client::{ClientConnection, ClientError};
use net::founding::ExpectedFounding;
use net::inspect::{InspectHead, Topic};
use serde::Deserialize;

use crate::client::nanos;
use crate::client::search::{Reply, ReportedNodes, Search, TIMEOUT};
use crate::client::upstreams::Upstreams;
use crate::config::clock::SystemClock;
use crate::config::{Layout, NodeAddress};
use crate::network::addresses::place::Place;
use crate::network::tls::Tls;
use crate::telemetry::application::ApplicationNames;

/// The time for which the client waits for further nodes after the first one has answered.
const GRACE_PERIOD: Duration = Duration::from_millis(500);

/// A cluster as a client has found it: its layout, and where to look for its nodes again.
#[derive(Clone, Debug)]
pub struct Discovery {
    /// The cluster's nodes, as far as their addresses are known.
    pub layout: Layout,
    /// The founding id (the cluster's unique id) that a node must report for the clients to accept that node.
    pub founding: ExpectedFounding,
    /// The certificates with which the clients connect.
    pub tls: Option<Tls>,
    /// The addresses and host names that the caller has given.
    given: Vec<Place>,
    reported: ReportedNodes,
    /// The number of replicas of each group, if it is known that not every node has every group.
    pub copies: Option<u8>,
    /// True if the number of groups is a caller's claim, which no node has confirmed.
    pub is_assumed: bool,
    /// The application that a node has reported. It is `None` for the built-in ledger, and if the node was still
    /// starting.
    pub application: Option<ApplicationNames>,
}

/// The error when no node of a cluster answers.
#[derive(Debug, thiserror::Error)]
#[error("no node of the cluster answers")]
#[non_exhaustive]
pub struct Undiscovered {
    /// Each given address, with the reason for its failure.
    pub causes: Vec<(Place, ClientError)>,
}

/// A core's description of its cluster.
#[derive(Clone, Debug, Deserialize)]
pub struct ClusterAnswer {
    nodes: Vec<u32>,
    /// The address of core 0 of each node.
    #[serde(default)]
    addresses: Vec<SocketAddr>,
    /// The host and port of each node as they were configured.
    #[serde(default)]
    places: Vec<String>,
    cores: u16,
    /// The present number of groups.
    pub groups_total: u64,
    copies: Option<u8>,
    #[serde(default)]
    pub(super) encrypted: bool,
    application: Option<ApplicationNames>,
}

impl Discovery {
    /// Returns the name in the client's certificate. A client that uses a node's certificate must send
    /// this name with each request, or the request would be attributed to a local user of that node's
    /// gateway.
    #[must_use]
    pub fn caller(&self) -> Option<Caller> {
        Caller::new(&self.tls.as_ref()?.certificate().name.holder.to_string())
    }

    /// Queries the nodes at `endpoints` for the layout of their cluster. One node that answers is
    /// enough. `timeout` applies to connecting to a node, and again to its answer.
    ///
    /// # Errors
    /// Fails if no node answers.
    pub fn new(
        cluster: u64,
        endpoints: &[Place],
        tls: Option<Tls>,
        timeout: Duration,
    ) -> Result<Self, Undiscovered> {
        Self::of_founding(
            cluster,
            ExpectedFounding::default(),
            endpoints,
            tls,
            timeout,
        )
    }

    fn of_founding(
        cluster: u64,
        founding: ExpectedFounding,
        endpoints: &[Place],
        tls: Option<Tls>,
        timeout: Duration,
    ) -> Result<Self, Undiscovered> {
        let given = endpoints.to_vec();
        let mut search = Search::new(cluster, founding.clone(), given, tls.clone(), timeout);
        search.begin(SystemClock.now());
        let mut best_answer: Option<ClusterAnswer> = None;
        let (mut found, mut failures, mut application) = (Vec::new(), Vec::new(), None);
        let mut deadline = SystemClock.now().plus(nanos(timeout.saturating_mul(2)));
        while let Some(reply) =
            search.next_reply(Duration::from_nanos(deadline.since(SystemClock.now())))
        {
            match reply {
                Reply::Found(node, mut answer) => {
                    found.push(node);
                    application = application.or(answer.application.take());
                    if !answer.addresses.is_empty() {
                        deadline = deadline.min(SystemClock.now().plus(nanos(GRACE_PERIOD)));
                    }
                    // Prefer the answer with the most addresses, because a node that is starting or was
                    // removed knows fewer than the others.
                    if (best_answer.as_ref()).is_none_or(|best_answer| {
                        best_answer.addresses.len() < answer.addresses.len()
                    }) {
                        best_answer = Some(answer);
                    }
                }
                Reply::Failed(endpoint, cause) => failures.push((endpoint, cause)),
            }
        }
        let Some(best_answer) = best_answer else {
            let cause = |endpoint: &Place| match failures.iter().position(|(at, _)| at == endpoint)
            {
                Some(at) => failures.swap_remove(at),
                None => (endpoint.clone(), ClientError::TimedOut),
            };
            let causes = endpoints.iter().map(cause).collect();
            return Err(Undiscovered { causes });
        };
        Ok(Self {
            layout: Layout::new(
                cluster,
                best_answer.located(&found),
                best_answer.cores,
                best_answer.groups_total,
            ),
            founding,
            tls,
            given: endpoints.to_vec(),
            reported: ReportedNodes::of(best_answer.members()),
            copies: best_answer.copies,
            is_assumed: false,
            application,
        })
    }

    /// Creates a discovery from a known layout, without contacting any node.
    pub fn known(layout: Layout, tls: Option<Tls>) -> Self {
        Self {
            given: layout
                .nodes
                .iter()
                .map(|node| node.address.into())
                .collect(),
            reported: ReportedNodes::default(),
            copies: None,
            is_assumed: false,
            application: None,
            layout,
            founding: ExpectedFounding::default(),
            tls,
        }
    }

    /// Makes the clients accept only nodes with this founding id.
    pub fn expecting(self, founding: ExpectedFounding) -> Self {
        Self { founding, ..self }
    }

    /// Discovers the same cluster as it is now, at all addresses that are known for it.
    pub fn again(&self) -> Result<Self, Undiscovered> {
        let endpoints = [self.given.clone(), self.reported.endpoints()].concat();
        let (cluster, founding) = (self.layout.cluster, self.founding.clone());
        let found = Self::of_founding(cluster, founding, &endpoints, self.tls.clone(), TIMEOUT)?;
        Ok(Self {
            given: self.given.clone(),
            reported: self.reported.clone(),
            ..found
        })
    }

    /// Returns the cluster's layout. A node is missing if no address is known for it.
    #[must_use]
    pub const fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns a client's links to these nodes, which connect on demand. Their poll tokens begin at 0.
    #[must_use]
    pub fn upstreams(&self) -> Upstreams {
        let mut upstreams = Upstreams::new(&self.layout, self.founding.clone(), 0);
        if let Some(tls) = &self.tls {
            upstreams.secure(tls.reception());
        }
        upstreams
    }

    /// Returns the search with which a client finds these nodes again.
    pub fn search(&self) -> Search {
        let (given, tls) = (self.given.clone(), self.tls.clone());
        Search::new(
            self.layout.cluster,
            self.founding.clone(),
            given,
            tls,
            TIMEOUT,
        )
        .knowing(self.reported.clone())
    }
}

impl Undiscovered {
    /// Returns the most specific cause. A refusal is more specific than a failed connection, which
    /// is more specific than a timeout.
    pub fn into_cause(self) -> Option<ClientError> {
        let causes = self.causes.into_iter().map(|(_, cause)| cause);
        causes.max_by_key(|cause| match cause {
            ClientError::TimedOut => 0,
            ClientError::Session(_) => 2,
            _ => 1,
        })
    }
}

/// Queries a node for the id and the configured address of each node of its cluster, itself included. A node that may
/// be running on a test copy of another node's folder returns no members.
///
/// # Errors
/// Fails if the node does not answer.
pub fn members(
    core: &mut ClientConnection,
    timeout: Duration,
) -> Result<Vec<(u32, Place)>, ClientError> {
    Ok(ClusterAnswer::fetch(core, timeout)?.members())
}

impl ClusterAnswer {
    pub(super) fn fetch(
        core: &mut ClientConnection,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        core.ask(&InspectHead {
            id: 1,
            topic: Topic::Layout,
            argument: 0,
        })?;
        serde_json::from_slice(&core.receive(timeout)?.bulk).map_err(|_| {
            let cause =
                "the answer cannot be read: the node and this client have different versions";
            std::io::Error::other(cause).into()
        })
    }

    /// Returns each node's host name if it has one, and otherwise its address if that is known.
    pub(super) fn members(&self) -> Vec<(u32, Place)> {
        let member = |(at, &id): (usize, &u32)| {
            let named = self
                .places
                .get(at)
                .and_then(|text| text.parse::<Place>().ok());
            let named = named.filter(|endpoint| endpoint.fixed().is_none());
            Some((id, named.or_else(|| self.address(at).map(Place::from))?))
        };
        self.nodes.iter().enumerate().filter_map(member).collect()
    }

    fn address(&self, at: usize) -> Option<SocketAddr> {
        // A node that listens on all addresses does not know at which address it can be reached.
        let address = self.addresses.get(at).copied();
        address.filter(|address| !address.ip().is_unspecified())
    }

    /// Returns the nodes in the order of the groups' preferred leaders. Each node has the address at which it was last
    /// `found`, or else the address that the cluster reports.
    fn located(&self, found: &[NodeAddress]) -> Vec<NodeAddress> {
        let locate = |(at, &id): (usize, &u32)| {
            let last_found = found.iter().rfind(|node| node.id == id);
            let address = last_found
                .map(|node| node.address)
                .or_else(|| self.address(at))?;
            Some(NodeAddress { id, address })
        };
        self.nodes.iter().enumerate().filter_map(locate).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(endpoints: &[&str]) -> ClusterAnswer {
        let at = |port| SocketAddr::from(([10, 0, 0, 1], port));
        ClusterAnswer {
            nodes: vec![3, 1, 2],
            addresses: vec![at(30), at(10), SocketAddr::from(([0, 0, 0, 0], 20))],
            places: endpoints.iter().map(ToString::to_string).collect(),
            cores: 1,
            groups_total: 1,
            copies: None,
            encrypted: false,
            application: None,
        }
    }

    #[test]
    fn the_callers_addresses_count_before_the_nodes_own_word() {
        let own = NodeAddress {
            id: 1,
            address: SocketAddr::from(([192, 168, 0, 1], 4000)),
        };
        let first = NodeAddress {
            id: 3,
            address: SocketAddr::from(([10, 0, 0, 1], 30)),
        };
        assert_eq!(
            answer(&[]).located(std::slice::from_ref(&own)),
            [first, own]
        );
    }

    #[test]
    fn members_go_by_their_names_and_those_of_older_versions_by_their_addresses() {
        let listed = |endpoints: &[&str]| {
            let members = answer(endpoints).members().into_iter();
            Vec::from_iter(members.map(|(id, endpoint)| format!("{id}={endpoint}"))).join(",")
        };
        assert_eq!(listed(&[]), "3=10.0.0.1:30,1=10.0.0.1:10");
        assert_eq!(
            listed(&["", "db1:10", "db2:20"]),
            "3=10.0.0.1:30,1=db1:10,2=db2:20"
        );
    }
}
