//! A client's search for the nodes of its cluster, which runs in the background.
//!
//! A *round* resolves every address and host name that the client was given or that nodes have
//! reported, and queries which node listens there. An address is therefore used for a node only
//! after that node has answered at it, even if several nodes have exchanged their addresses.
//!
//! - Each node is queried on the thread that resolved its host name, so a slow name server or a dead machine delays
//!   neither the client nor the other queries. A name has at most one such thread.
//! - An address that the caller has given wins over one that the cluster reports, because the caller
//!   may be in a different network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use machine::ids::{NodeId, Time};
use net::client::ClientError;
use net::founding::ExpectedFounding;

use crate::client::connect;
use crate::client::discovery::ClusterAnswer;
use crate::config::clock::SystemClock;
use crate::config::{Layout, NodeAddress};
use crate::network::addresses::name_resolver::{self, LookupResult};
use crate::network::addresses::place::Place;
use crate::network::tls::Tls;

/// The timeout for connecting to one node, and again for its answer.
pub const TIMEOUT: Duration = Duration::from_secs(5);
/// A client starts a search when a request has had no result for this long.
pub const OVERDUE_NS: u64 = 1_000_000_000;
/// The pause between two rounds. It doubles up to the maximum, so that waiting clients add little
/// load to a slow cluster.
const PAUSE_MIN_NS: u64 = 500_000_000;
const PAUSE_MAX_NS: u64 = 4_000_000_000;
/// How often an active client asks for new nodes. The client needs them once the nodes that it knows have left the
/// cluster.
const REFRESH_NS: u64 = 3_000_000_000;
/// The maximum number of nodes that a search remembers, including removed ones.
const NODES_MAX: usize = 256;

/// The result of querying one address.
#[derive(Debug)]
pub enum Reply {
    /// A node has answered. The address is that of its core 0.
    Found(NodeAddress, ClusterAnswer),
    /// No node answers at this address.
    Failed(Place, ClientError),
}

type Outcome = (Place, Result<(NodeAddress, ClusterAnswer), ClientError>);

/// The address or host name of each node, as the cluster has reported it. Clones share their content, so an idle client
/// also knows the nodes that a related client has discovered.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReportedNodes(Arc<Mutex<BTreeMap<u32, Place>>>);

impl ReportedNodes {
    pub(super) fn of(nodes: Vec<(u32, Place)>) -> Self {
        Self(Arc::new(Mutex::new(
            nodes.into_iter().take(NODES_MAX).collect(),
        )))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u32, Place>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn endpoints(&self) -> Vec<Place> {
        self.lock().values().cloned().collect()
    }

    /// Records where a node is. Returns false if too many nodes are known.
    fn set(&self, id: u32, endpoint: Place) -> bool {
        let mut nodes = self.lock();
        let has_room = nodes.len() < NODES_MAX || nodes.contains_key(&id);
        nodes.extend(has_room.then_some((id, endpoint)));
        has_room
    }
}

/// The addresses at which one client looks for nodes, and the state of its current round.
#[derive(Debug)]
pub struct Search {
    cluster: u64,
    pub(super) founding: ExpectedFounding,
    pub(super) tls: Option<Tls>,
    timeout: Duration,
    given: Vec<Place>,
    reported: ReportedNodes,
    /// True if reported IP addresses are queried too. The first discovery accepts them unchecked,
    /// so that it does not wait for nodes that are down.
    verifies_addresses: bool,
    /// The addresses that this round has queried, and those whose threads have not answered yet.
    queried: Vec<Place>,
    waiting: Vec<Place>,
    /// The nodes that this round has found at an address that the caller has given.
    found_as_given: BTreeSet<u32>,
    sender: Sender<Outcome>,
    /// The mutex is never contended. It only keeps the clients that hold a search `Sync`.
    outcomes: Mutex<Receiver<Outcome>>,
    next_round: Time,
    /// After this time, the client asks the next node that answers for newly joined nodes.
    refresh_at: Time,
    pause_ns: u64,
}

impl Search {
    pub(super) fn new(
        cluster: u64,
        founding: ExpectedFounding,
        given: Vec<Place>,
        tls: Option<Tls>,
        timeout: Duration,
    ) -> Self {
        let (sender, outcomes) = channel();
        Self {
            cluster,
            founding,
            tls,
            timeout,
            given,
            reported: ReportedNodes::default(),
            verifies_addresses: false,
            queried: Vec::new(),
            waiting: Vec::new(),
            found_as_given: BTreeSet::new(),
            sender,
            outcomes: Mutex::new(outcomes),
            next_round: Time(0),
            refresh_at: SystemClock.now().plus(REFRESH_NS),
            pause_ns: PAUSE_MIN_NS,
        }
    }

    /// Prepares the search for a running client, with the addresses that the cluster has reported.
    pub(super) fn knowing(mut self, reported: ReportedNodes) -> Self {
        self.reported = reported;
        self.verifies_addresses = true;
        self
    }

    /// Begins a round, unless the last one was too recent.
    pub fn begin(&mut self, now: Time) {
        if now < self.next_round {
            return;
        }
        self.pause_ns = match now.since(self.next_round) > PAUSE_MAX_NS {
            true => PAUSE_MIN_NS,
            false => (2 * self.pause_ns).min(PAUSE_MAX_NS),
        };
        self.next_round = now.plus(self.pause_ns);
        self.queried.clone_from(&self.waiting);
        self.found_as_given.clear();
        for endpoint in [self.given.clone(), self.reported.endpoints()].concat() {
            self.query(endpoint);
        }
    }

    /// Records a node that the client has learned of in another way. A known node keeps its host name.
    pub fn note(&self, id: u32, address: SocketAddr) {
        if !self.reported.lock().contains_key(&id) {
            self.reported.set(id, address.into());
        }
    }

    /// Returns whether the layout has an address for a node, and searches for the node if not.
    pub(super) fn knows(&mut self, layout: &Layout, node: NodeId) -> bool {
        let is_known = layout.address_of(node, 0).is_some();
        if !is_known {
            self.begin(SystemClock.now());
        }
        is_known
    }

    /// From time to time, asks a node that has just answered for its list of nodes, and then queries the new nodes in
    /// that list. The known nodes keep their addresses.
    pub(super) fn refresh(&mut self, layout: &Layout, node: NodeId, now: Time) {
        if now < self.refresh_at {
            return;
        }
        self.refresh_at = now.plus(REFRESH_NS);
        if let Some(address) = layout.address_of(node, 0)
            && self.waiting.is_empty()
        {
            let ids = layout.nodes.iter().map(|other| other.id);
            self.found_as_given = ids.filter(|id| *id != node.0).collect();
            self.queried = self.reported.endpoints();
            self.queried.retain(|known| *known != address.into());
            self.query(address.into());
        }
    }

    /// Takes the next node that has joined or moved, records it in the layout, and returns its index in the layout.
    pub(super) fn adopt(&mut self, layout: &mut Layout) -> Option<usize> {
        loop {
            let found = self.found()?;
            match layout.nodes.iter().position(|known| known.id == found.id) {
                Some(index) if layout.nodes[index].address == found.address => {}
                Some(index) => {
                    layout.nodes[index] = found;
                    return Some(index);
                }
                None => {
                    layout.nodes.push(found);
                    return Some(layout.nodes.len() - 1);
                }
            }
        }
    }

    /// Returns the next node that has answered, without waiting for one.
    pub fn found(&mut self) -> Option<NodeAddress> {
        loop {
            if let Reply::Found(node, _) = self.next_reply(Duration::ZERO)? {
                return Some(node);
            }
        }
    }

    /// Returns the next reply. Returns `None` if all addresses have replied already, or if no reply arrives within
    /// `wait`.
    pub fn next_reply(&mut self, wait: Duration) -> Option<Reply> {
        while !self.waiting.is_empty() {
            let outcomes = self
                .outcomes
                .get_mut()
                .unwrap_or_else(PoisonError::into_inner);
            let (endpoint, outcome) = outcomes.recv_timeout(wait).ok()?;
            self.waiting.retain(|waiting| *waiting != endpoint);
            let (node, answer) = match outcome {
                Ok(found) => found,
                Err(cause) => return Some(Reply::Failed(endpoint, cause)),
            };
            if self.given.contains(&endpoint) {
                self.found_as_given.insert(node.id);
            } else if self.found_as_given.contains(&node.id) {
                continue;
            }
            self.follow(&answer);
            return Some(Reply::Found(node, answer));
        }
        None
    }

    /// Remembers the addresses that an answer names, and queries those that are new to this round.
    fn follow(&mut self, answer: &ClusterAnswer) {
        for (id, endpoint) in answer.members() {
            if !self.reported.set(id, endpoint.clone()) {
                continue;
            }
            let is_trusted = endpoint.fixed().is_some() && !self.verifies_addresses;
            if !is_trusted && !self.found_as_given.contains(&id) {
                self.query(endpoint);
            }
        }
    }

    fn query(&mut self, endpoint: Place) {
        if self.queried.contains(&endpoint) {
            return;
        }
        self.queried.push(endpoint.clone());
        self.waiting.push(endpoint.clone());
        let (cluster, tls, timeout) = (self.cluster, self.tls.clone(), self.timeout);
        let (sender, queried) = (self.sender.clone(), endpoint.clone());
        let founding = self.founding.clone();
        let subscriber = move |addresses: LookupResult| {
            let outcome = query_endpoint(cluster, &founding, addresses, tls.as_ref(), timeout);
            // The client may have been closed meanwhile.
            let _ = sender.send((queried.clone(), outcome));
            None
        };
        if let Err(error) = name_resolver::subscribe(endpoint.clone(), subscriber) {
            // The receiver is a part of `self`, so sending cannot fail.
            let _ = self.sender.send((endpoint, Err(error.into())));
        }
    }
}

/// Tries each IP address of a host until a node answers. If none does, a node's refusal is returned
/// in preference to a failed connection, because it is more informative.
fn query_endpoint(
    cluster: u64,
    founding: &ExpectedFounding,
    addresses: LookupResult,
    tls: Option<&Tls>,
    timeout: Duration,
) -> Result<(NodeAddress, ClusterAnswer), ClientError> {
    let query = |mut address: SocketAddr| -> Result<_, ClientError> {
        let mut connection = connect(address, cluster, founding, timeout, tls)?;
        let answer = ClusterAnswer::fetch(&mut connection, timeout)?;
        let (id, core) = (connection.welcome().node, connection.welcome().core);
        address.set_port(address.port().saturating_sub(core));
        Ok((NodeAddress { id, address }, answer))
    };
    let mut failure = None;
    for address in addresses? {
        match query(address) {
            Ok(found) => return Ok(found),
            Err(refusal @ ClientError::Session(_)) => failure = Some(refusal),
            Err(error) => failure = failure.or(Some(error)),
        }
    }
    Err(failure.unwrap_or(ClientError::TimedOut))
}
