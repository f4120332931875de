//! A blocking client for any state machine, which sends one request at a time to the group's
//! leader.
//!
//! - A request is retried until it is answered or times out, and its session keeps a write from being
//!   executed twice. After a timeout, it is unknown whether the request was executed.
//! - A write is durable on a quorum before it is answered.
//! - The client remembers each group's leader. An unresponsive node uses up only a part of the
//!   timeout before another is tried, and later requests try it last.
//! - While a request is overdue, the client searches for nodes that have joined or moved.

pub mod batcher;
pub mod batching;
pub mod directory;
pub mod discovery;
pub mod leaders;
pub mod log_reader;
pub mod members;
mod pipeline;
pub mod queue;
pub(crate) mod revocation_exchange;
pub mod search;
pub mod session;
pub mod slot;
mod slow_reads;
pub mod upstreams;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use machine::caller::Caller;
use machine::ids::{GroupId, NodeId, Time};
use net::checksum::crc;
use net::client::{ClientConnection, ClientError as ConnectionError, ClientOptions};
use net::founding::ExpectedFounding;
use net::frame::Kind;
use net::refusal::Refusal;
use net::request::{Consistency, ReplyHead, RequestHead, Status};
use net::session::SessionError;
use net::tls::fault::Fault;

use crate::client::directory::GroupDirectory;
use crate::client::discovery::Discovery;
use crate::client::leaders::{Attempts, Leaders, Outcome};
use crate::client::search::{OVERDUE_NS, Search};
use crate::client::session::{Heard, Session};
use crate::config::Layout;
use crate::config::clock::SystemClock;
use crate::network::known_cores::KnownCores;
use crate::network::tls::Tls;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
/// The minimum time to wait for one node before trying another. If `1 / ATTEMPTS` of the total timeout is longer, the
/// client waits that long.
const ATTEMPT_MIN: Duration = Duration::from_secs(1);
const ATTEMPTS: u32 = 4;
/// How often a client that waits for a reply checks whether the node has moved.
const LOOK: Duration = Duration::from_millis(250);

/// The reasons why a request has no result.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The node refused, and a repetition would not help.
    #[error("the request is refused: {0:?}")]
    Refused(Status),
    /// No node answered in time, or every node permanently refuses this client. Contains the last connection error.
    #[error("no answer in time{}", .0.as_ref().map_or_else(String::new, |cause| format!(": {cause}")))]
    TimedOut(#[source] Option<ConnectionError>),
    /// Nodes answered, but none could serve the request in time. Contains the last status received. If that is
    /// `Status::Unavailable`, a write may have been executed.
    #[error("no result in time: {0:?}")]
    Unavailable(Status),
}

impl ClientError {
    /// Returns whether this error means that the node does not know the operation. A node with TLS
    /// refuses an unknown operation as not allowed.
    #[must_use]
    pub const fn is_unknown_operation(&self) -> bool {
        use ConnectionError::Session;
        matches!(
            self,
            Self::Refused(Status::UnknownOperation)
                | Self::TimedOut(Some(Session(SessionError::ToldOff(Refusal::NotAllowed(
                    1..
                )))))
        )
    }
}

/// A client of one cluster.
#[derive(Debug)]
pub struct Client {
    layout: Layout,
    identity: u128,
    number: u64,
    timeout: Duration,
    connections: BTreeMap<(NodeId, u16), ClientConnection>,
    cores: BTreeMap<NodeId, KnownCores>,
    leaders: Leaders,
    search: Search,
    /// The time from which the current request is overdue.
    overdue_at: Time,
    sessions: BTreeMap<GroupId, Session>,
    caller: Option<Caller>,
    /// The directory that says which group keeps which data, if the state machine has one and the
    /// client uses it.
    directory: Option<Box<dyn GroupDirectory>>,
    /// True if a group has refused a request because it has a newer directory.
    is_outdated: bool,
    /// The number of groups in the last directory that the client had. The number stays valid after `forget_directory`.
    known_groups: u64,
}

impl Client {
    /// Creates a client, which connects when the first request is sent. Its `identity` must not be 0. From format level
    /// 7 on, several clients may use the same identity, even at the same time.
    #[must_use]
    pub fn new(layout: Layout, identity: u128) -> Self {
        Self::discovered(Discovery::known(layout, None), identity)
    }

    /// Creates a client with an `identity` for a cluster that has been discovered. It uses
    /// the certificates of the discovery, and follows the nodes' host names to new addresses. Its
    /// requests are attributed to the certificate's holder.
    #[must_use]
    pub fn discovered(discovery: Discovery, identity: u128) -> Self {
        Self {
            search: discovery.search(),
            overdue_at: Time(0),
            sessions: BTreeMap::new(),
            known_groups: 0,
            caller: discovery.caller(),
            directory: None,
            is_outdated: false,
            layout: discovery.layout,
            identity,
            number: 0,
            timeout: TIMEOUT_DEFAULT,
            connections: BTreeMap::new(),
            cores: BTreeMap::new(),
            leaders: Leaders::default(),
        }
    }

    /// Creates a client for a service within `node`. Its requests name no caller, so they have the node's rights.
    #[must_use]
    pub fn of_node(discovery: Discovery, node: NodeId) -> Self {
        let identity = u128::from(SystemClock.wall()) << 64 | u128::from(node.0);
        let mut client = Self::discovered(discovery, identity);
        client.caller = None;
        client
    }

    /// Makes the client connect over TLS with these certificates.
    #[must_use]
    pub fn with_tls(mut self, tls: Tls) -> Self {
        self.search.tls = Some(tls);
        self
    }

    /// Returns the cluster's layout, with the nodes that the client knows so far.
    #[must_use]
    pub const fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Sends the next requests on behalf of a caller, whose rights then apply.
    ///
    /// With `None`, the requests name no caller. In a cluster with TLS, only a client with a node's certificate may act
    /// for a caller. A name without a role, such as `cards`, stands for the client `client/cards`.
    pub const fn act_for(&mut self, caller: Option<Caller>) {
        self.caller = match caller {
            Some(caller) => Some(caller.with_role()),
            None => None,
        };
    }

    fn caller_name(&self) -> &str {
        self.caller.as_ref().map_or("", Caller::as_str)
    }

    /// Returns the total timeout of a request.
    #[must_use]
    pub const fn patience(&self) -> Duration {
        self.timeout
    }

    /// Sets the total timeout of a request.
    pub fn set_patience(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Executes an operation on the group's leader and returns the state machine's reply. Reads are
    /// linearizable.
    ///
    /// A request is repeated until it is answered, and a write is executed at most once however often it is repeated.
    /// This guarantee needs format level 7. If the group has forgotten the client meanwhile, the outcome is unknown,
    /// and the error is `Unavailable(Status::Unavailable)`.
    ///
    /// # Errors
    /// Returns a `ClientError` if the request is refused or gets no result in time.
    pub fn request(
        &mut self,
        group: GroupId,
        operation: u8,
        body: impl Into<Bytes>,
    ) -> Result<Bytes, ClientError> {
        self.request_with(
            group,
            operation,
            body.into(),
            Consistency::Linearizable,
            None,
        )
    }

    /// Reads the state that one node has applied, which may lag behind the leader's.
    ///
    /// # Errors
    /// Returns a `ClientError` if the request is refused or gets no result in time.
    pub fn read_local(
        &mut self,
        node: NodeId,
        group: GroupId,
        operation: u8,
        body: impl Into<Bytes>,
    ) -> Result<Bytes, ClientError> {
        self.request_with(
            group,
            operation,
            body.into(),
            Consistency::Local,
            Some(node),
        )
    }

    fn request_with(
        &mut self,
        group: GroupId,
        operation: u8,
        body: Bytes,
        consistency: Consistency,
        only: Option<NodeId>,
    ) -> Result<Bytes, ClientError> {
        if body.len() > net::limits::CLIENT_BULK_BYTES_MAX {
            return Err(ClientError::Refused(Status::TooLarge));
        }
        let head = self.begin_request(group, operation, consistency);
        self.session(&head).begin();
        let timeout = nanos(self.timeout);
        let deadline = SystemClock.now().plus(timeout);
        self.overdue_at = SystemClock.now().plus(OVERDUE_NS.min(timeout / 2));
        let mut last = ClientError::TimedOut(None);
        let (mut attempts, mut refusals) = (Attempts::default(), BTreeSet::new());
        while SystemClock.now() < deadline {
            self.follow_nodes();
            let nodes = self.layout.nodes.len();
            let is_alone = only.is_some() || nodes == 1;
            let node =
                only.unwrap_or_else(|| self.leaders.next_node(group, &self.layout, &mut attempts));
            let patience = if is_alone {
                u64::MAX
            } else {
                self.attempt_nanos()
            };
            let until = deadline.min(SystemClock.now().plus(patience));
            let mut reply = self.attempt(node, head, &body, until, deadline);
            if let Ok((reply, _)) = &reply
                && self.is_sent_anew(node, &head, reply)?
            {
                continue;
            }
            if let Ok((head, _)) = &mut reply
                && (head.status, head.leader) == (Status::UnknownGroup, 0)
                && only.is_none()
                && self.is_later_group(group.0)
            {
                head.status = Status::Unavailable;
            }
            let outcome = self.outcome_of(node, reply.as_ref().ok());
            let pause = self.leaders.record(group, node, outcome, &mut attempts);
            last = match reply {
                Ok((reply, result)) if !is_passing(reply.status) => {
                    return self.end(node, reply.status, result);
                }
                Ok((reply, _)) => ClientError::Unavailable(reply.status),
                Err(error) => {
                    if matches!(&error, ConnectionError::Session(cause) if cause.is_for_good()) {
                        refusals.insert(node);
                        if is_alone || refusals.len() == nodes {
                            return Err(ClientError::TimedOut(Some(error)));
                        }
                    }
                    ClientError::TimedOut(Some(error))
                }
            };
            thread::park_timeout(pause);
        }
        // The group may no longer exist, because a restore may have undone the split that created it.
        self.is_outdated |= self.is_later_group(group.0);
        Err(last)
    }

    /// Returns the result of a request that a node has answered or finally refused.
    fn end(&mut self, node: NodeId, status: Status, result: Bytes) -> Result<Bytes, ClientError> {
        if status != Status::Ok {
            self.is_outdated |= status == Status::UnknownGroup && self.directory.is_some();
            return Err(ClientError::Refused(status));
        }
        self.search.refresh(&self.layout, node, SystemClock.now());
        Ok(result)
    }

    /// Passes a reply to the client's session. Returns true if the request must be sent to the same node again,
    /// under another request number.
    fn is_sent_anew(
        &mut self,
        node: NodeId,
        head: &RequestHead,
        reply: &ReplyHead,
    ) -> Result<bool, ClientError> {
        match self.session(head).hear(reply) {
            Heard::Status => Ok(false),
            Heard::Again => {
                self.leaders.set_leader(GroupId(head.group), node);
                Ok(true)
            }
            Heard::RefusedInDoubt | Heard::Unknown => {
                Err(ClientError::Unavailable(Status::Unavailable))
            }
        }
    }

    fn session(&mut self, head: &RequestHead) -> &mut Session {
        (self.sessions.entry(GroupId(head.group))).or_insert_with(Session::of_shared_identity)
    }

    fn begin_request(
        &mut self,
        group: GroupId,
        operation: u8,
        consistency: Consistency,
    ) -> RequestHead {
        let now = SystemClock.now();
        self.number += 1;
        RequestHead {
            id: self.number,
            group: group.0,
            operation,
            consistency,
            sent_at: now.0,
            client: self.identity,
            number: self.read_number(group, operation).unwrap_or(self.number),
        }
    }

    /// Returns what a node's reply, or the lack of one, says about the leader.
    fn outcome_of(&mut self, node: NodeId, reply: Option<&(ReplyHead, Bytes)>) -> Outcome {
        let knows = |leader| self.search.knows(&self.layout, leader);
        Outcome::of(node, reply.map(|(head, _)| head), knows)
    }

    fn attempt_nanos(&self) -> u64 {
        nanos((self.timeout / ATTEMPTS).max(ATTEMPT_MIN))
    }

    /// Searches for the cluster's nodes if the current request is overdue, and adopts the addresses that the search has
    /// found.
    fn follow_nodes(&mut self) {
        let now = SystemClock.now();
        if now >= self.overdue_at {
            self.search.begin(now);
        }
        while let Some(index) = self.search.adopt(&mut self.layout) {
            let moved = self.layout.nodes[index].id;
            self.connections.retain(|(node, _), _| node.0 != moved);
        }
    }

    fn attempt(
        &mut self,
        node: NodeId,
        head: RequestHead,
        body: &Bytes,
        deadline: Time,
        latest: Time,
    ) -> Result<(ReplyHead, Bytes), ConnectionError> {
        let core = self.core_of(node, head.group);
        let address = self.layout.address_of(node, core);
        let timeout = left(deadline)?.min(Duration::from_nanos(self.attempt_nanos()));
        let mut connection = self.take_connection(node, core, timeout.min(search::TIMEOUT))?;
        connection.set_timeout(left(deadline)?);
        let session = self.session(&head);
        let head = &session.label(head);
        // A node with a founding id (its cluster's unique id) supports format level 7, and so offers sessions.
        session.sending(connection.welcome().founding.is_some());
        connection.queue_for(
            self.caller_name(),
            head,
            std::slice::from_ref(body),
            crc(body),
        )?;
        connection.flush()?;
        let mut wait = slow_reads::Wait::new(head, deadline, latest);
        let mut reply = loop {
            let left = wait.left(&mut connection)?;
            let frame = match connection.receive(left.min(LOOK)) {
                // If the node has moved, its old machine may never close the connection.
                Err(ConnectionError::TimedOut) => {
                    self.follow_nodes();
                    match self.layout.address_of(node, core) == address {
                        true => continue,
                        false => return Err(ConnectionError::TimedOut),
                    }
                }
                frame => frame?,
            };
            let reply = match frame.kind {
                Kind::REPLY => ReplyHead::decode(&frame.head).ok(),
                _ => None,
            };
            let reply = reply.ok_or(SessionError::WrongKind(frame.kind))?;
            // Replies to requests that timed out may arrive late, on the same connection.
            if reply.id == head.id {
                break (reply, frame.bulk);
            }
            wait.handle_other_reply(&reply, &frame.bulk);
        };
        // A core does not know the groups that splits have added to other cores, so "unknown group"
        // from the wrong core is not final.
        if reply.0.status == Status::UnknownGroup && core != self.core_of(node, head.group) {
            reply.0.status = Status::WrongCore;
        }
        // The connection is reused only after a complete exchange. Every error above drops it.
        self.connections.insert((node, core), connection);
        Ok(reply)
    }

    /// Returns the number of the core that runs a group on a node, as far as the client knows.
    fn core_of(&self, node: NodeId, group: u64) -> u16 {
        let cores = self.cores.get(&node).map(|known| known.count());
        net::placement::core_of(group, cores.unwrap_or(self.layout.cores))
    }

    /// Removes and returns the open connection to a core, or opens one.
    fn take_connection(
        &mut self,
        node: NodeId,
        core: u16,
        timeout: Duration,
    ) -> Result<ClientConnection, ConnectionError> {
        let connection = match self.connections.remove(&(node, core)) {
            Some(connection) => Ok(connection),
            None => self.connect_to(node, core, timeout),
        };
        let known = (self.cores.entry(node)).or_insert(KnownCores::of_layout(self.layout.cores));
        match &connection {
            Ok(open) => known.confirm(open.welcome().cores, SystemClock.now()),
            Err(_) => known.miss(core, SystemClock.now()),
        }
        connection
    }

    fn connect_to(
        &self,
        node: NodeId,
        core: u16,
        timeout: Duration,
    ) -> Result<ClientConnection, ConnectionError> {
        let unavailable = || io::Error::from(ErrorKind::AddrNotAvailable);
        let address = self.layout.address_of(node, core).ok_or_else(unavailable)?;
        let connection = connect(
            address,
            self.layout.cluster,
            &self.search.founding,
            timeout,
            self.search.tls.as_ref(),
        )?;
        // Check which core has answered, because another node may listen on a port that the wanted node
        // has given up.
        if core > 0 && connection.welcome().core != core {
            return Err(unavailable().into());
        }
        Ok(connection)
    }
}

/// Connects to a core or a peering port of a cluster, over TLS if certificates are given.
pub fn connect(
    address: SocketAddr,
    cluster: u64,
    founding: &ExpectedFounding,
    timeout: Duration,
    tls: Option<&Tls>,
) -> Result<ClientConnection, ConnectionError> {
    let options = ClientOptions {
        founding: founding.clone(),
        timeout,
        clock: || SystemClock.now().0,
        ..ClientOptions::new(cluster)
    };
    let Some(tls) = tls else {
        return ClientConnection::connect_with(address, options);
    };
    match ClientConnection::connect_secured(address, options.clone(), tls.credentials()) {
        Err(ConnectionError::Io(error))
            if tls.takes_plain && Fault::of(&error) == Some(Fault::NotTls) =>
        {
            ClientConnection::connect_with(address, options)
        }
        secured => secured,
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn left(deadline: Time) -> Result<Duration, ConnectionError> {
    match deadline.since(SystemClock.now()) {
        0 => Err(ConnectionError::TimedOut),
        nanos => Ok(Duration::from_nanos(nanos)),
    }
}

/// Returns whether a request that was refused with this status may succeed later, or at another node.
pub const fn is_passing(status: Status) -> bool {
    matches!(
        status,
        Status::NotLeader
            | Status::WrongCore
            | Status::Busy
            | Status::Unavailable
            | Status::ShuttingDown
    )
}
