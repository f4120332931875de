//! The protocol state of one connection, without its socket: first the handshake, then frames.
//!
//! - Until the handshake is complete, only HELLO, WELCOME and GOODBYE frames are accepted, under
//!   the tightest size limits.
//! - A peer may then send ENVELOPE, FETCH and PART frames, and a client may send REQUEST and
//!   INSPECT frames. Any other kind of frame ends the connection.
//! - Before a side closes the connection, it sends the reason, if its send queue is not full.
//! - A connection is closed if it stalls in the middle of a frame or stops draining its send queue.
//!   An idle connection stays open.

use crate::founding;
use crate::frame::{FrameError, Kind, VERSION_MAX, VERSION_MIN};
use crate::handshake::{Demands, Hello, Identity, Role, WHICH_CLUSTER, Welcome};
use crate::inbound::Inbound;
use crate::limits::{FrameLimits, HOARD_IDLE_NS, HOARD_NS, Limits};
use crate::outbound::Outbound;
use crate::placement::NodeCore;
use crate::pool::Pool;
use crate::refusal::Refusal;
use crate::tls::fault::Fault;
use crate::tls::name::Holder;
use crate::tls::pass::Pass;
use crate::transport::{Frame, Outgoing, Remote, SendError};

/// The identity, limits and buffer pools that all connections of a core share.
#[derive(Clone, Debug)]
pub struct EndpointContext {
    /// The identity of this core.
    pub identity: Identity,
    /// The limits on connections, buffers and timeouts.
    pub limits: Limits,
    /// Receive buffers for peers.
    pub peer_pool: Pool,
    /// Receive buffers for clients and handshakes.
    pub client_pool: Pool,
}

/// An event that results from parsing received bytes.
#[derive(Debug)]
pub(crate) enum Arrival {
    /// The handshake is done.
    Opened(Remote),
    /// A frame for the shard, which is the code that runs this core's groups.
    Frame(Frame),
}

/// The reason why a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// This side refuses or closes the connection for this reason.
    Refused(Refusal),
    /// The received bytes are not valid frames, so this end closes the connection.
    Damaged(FrameError),
    /// The other end closed with this reason.
    Told(Refusal),
    /// The TLS handshake or the encrypted stream failed.
    Insecure(Fault),
}

#[derive(Clone, Copy, Debug)]
enum ConnectionStage {
    AwaitHello,
    AwaitWelcome(Hello),
    /// The peer has sent this HELLO, and must still send its founding id, which distinguishes clusters with the
    /// same number.
    AwaitFounding(Hello),
    Open(Remote),
    Parting,
}

/// The protocol state of one connection to a peer or a client.
#[derive(Debug)]
pub(crate) struct Connection {
    /// The receiving half, which parses bytes into frames.
    pub inbound: Inbound,
    /// The sending half, which queues frames as bytes to write.
    pub outbound: Outbound,
    stage: ConnectionStage,
    /// The rights that the other side's certificate grants. Without TLS this is `None`, and
    /// everything is allowed.
    pass: Option<Pass>,
    /// The highest format level that both sides support. The level determines which formats a cluster may use.
    pub(crate) level: u16,
    /// The number of the core that was dialled, if the connection is outgoing.
    pub(crate) dialled_core: u16,
    /// The core at the other end, once the handshake has shown it to be a peer.
    pub(crate) peer_core: Option<NodeCore>,
    /// True if the other end is a client that only asks for the number of the cluster.
    pub(crate) asks_for_cluster: bool,
    began_at: u64,
    /// The time at which the send queue was last empty or last made progress.
    moved_at: u64,
}

impl EndpointContext {
    /// Returns the reason to send to the other side when its bytes caused `error`.
    fn refusal(&self, error: FrameError) -> Refusal {
        match error {
            FrameError::UnknownVersion(_) => Refusal::UnknownVersion {
                min: VERSION_MIN,
                max: VERSION_MAX,
            },
            FrameError::WrongCluster(_) => Refusal::WrongCluster(self.identity.cluster),
            other => Refusal::Malformed(other.number().into()),
        }
    }
}

impl Connection {
    /// Creates an incoming connection, which waits for a HELLO.
    pub(crate) fn accepted(context: &EndpointContext, now: u64) -> Connection {
        Connection::new(context, ConnectionStage::AwaitHello, now)
    }

    /// Creates an outgoing connection and queues its HELLO. The remote node must support at least format level `level`.
    pub(crate) fn dialled(context: &EndpointContext, node: u32, level: u8, now: u64) -> Connection {
        let mut hello = Hello::from_peer(&context.identity, node);
        hello.version_min = level.into();
        let mut connection = Connection::new(context, ConnectionStage::AwaitWelcome(hello), now);
        connection
            .outbound
            .push(hello.encode())
            .expect("an empty queue takes a frame");
        connection
    }

    fn new(context: &EndpointContext, stage: ConnectionStage, now: u64) -> Connection {
        let Limits {
            client_queue_bytes_max,
            queue_frames_max,
            ..
        } = context.limits;
        let cluster = context.identity.cluster;
        let limits = FrameLimits::HANDSHAKE;
        Connection {
            inbound: Inbound::new(context.client_pool.clone(), limits, cluster),
            outbound: Outbound::new(cluster, limits, client_queue_bytes_max, queue_frames_max),
            stage,
            pass: None,
            level: 0,
            dialled_core: context.identity.core,
            peer_core: None,
            asks_for_cluster: false,
            began_at: now,
            moved_at: now,
        }
    }

    /// Returns the peer or client at the other end, or `None` during the handshake and while the
    /// connection is closing.
    pub(crate) fn remote(&self) -> Option<Remote> {
        match self.stage {
            ConnectionStage::Open(remote) => Some(remote),
            _ => None,
        }
    }

    /// Records the rights of the other side's verified certificate. Call it before the first frame
    /// is read.
    pub(crate) fn set_pass(&mut self, pass: Pass) {
        self.pass = Some(pass);
    }

    /// Returns the identity in the other side's verified certificate.
    pub(crate) fn holder(&self) -> Option<Holder> {
        self.pass.as_ref().map(|pass| pass.holder)
    }

    /// Returns whether the handshake is in progress.
    pub(crate) fn is_greeting(&self) -> bool {
        !matches!(
            self.stage,
            ConnectionStage::Open(_) | ConnectionStage::Parting
        )
    }

    /// Returns whether the connection is closing, so that only the reason remains to be sent.
    pub(crate) fn is_parting(&self) -> bool {
        matches!(self.stage, ConnectionStage::Parting)
    }

    /// Parses the received bytes and returns the next event, if one is complete.
    ///
    /// A peer must meet the conditions in `demands`, and a new client is refused if `is_full` returns true. After an
    /// error, call [`Connection::part`].
    pub(crate) fn next_arrival(
        &mut self,
        context: &EndpointContext,
        demands: &Demands,
        is_full: &dyn Fn() -> bool,
    ) -> Result<Option<Arrival>, End> {
        let Some(frame) = self.inbound.next_frame().map_err(End::Damaged)? else {
            return Ok(None);
        };
        let malformed = End::Refused(Refusal::Malformed(0));
        if frame.kind == Kind::GOODBYE {
            return Err(Refusal::decode(&frame.head).map_or(malformed, End::Told));
        }
        match (self.stage, frame.kind) {
            (ConnectionStage::AwaitHello, Kind::HELLO) => {
                let hello = Hello::decode(&frame.head).map_err(|_| malformed)?;
                let greeted = self.greet(context, demands, hello, is_full);
                greeted.map_err(End::Refused)?;
                match self.remote() {
                    Some(remote) => Ok(Some(Arrival::Opened(remote))),
                    None => self.next_arrival(context, demands, is_full),
                }
            }
            (ConnectionStage::AwaitWelcome(hello), Kind::WELCOME) => {
                let welcome = Welcome::decode(&frame.head).map_err(|_| malformed)?;
                let welcomed = self.welcomed(context, demands, hello, welcome);
                Ok(Some(Arrival::Opened(welcomed.map_err(End::Refused)?)))
            }
            (ConnectionStage::AwaitFounding(hello), Kind::WELCOME) => {
                let shown = Welcome::decode(&frame.head).ok().and_then(|it| it.founding);
                founding::compare(context.identity.founding, shown.ok_or(malformed)?)
                    .and_then(|()| demands.refuse_rival(&hello))
                    .map_err(End::Refused)?;
                Ok(Some(Arrival::Opened(self.open(context, hello.remote()))))
            }
            (
                ConnectionStage::Open(Remote::Peer { .. }),
                Kind::ENVELOPE | Kind::FETCH | Kind::PART,
            ) => Ok(Some(Arrival::Frame(frame))),
            (ConnectionStage::Open(Remote::Client), Kind::REQUEST | Kind::INSPECT) => {
                let pass = self.pass.as_ref();
                let checked = pass.map_or(Ok(()), |pass| pass.check_frame(&frame));
                checked.map_err(End::Refused)?;
                Ok(Some(Arrival::Frame(frame)))
            }
            _ => Err(malformed),
        }
    }

    /// Answers a HELLO. The connection is then open, unless a peer must still send its
    /// [founding id](crate::founding).
    fn greet(
        &mut self,
        context: &EndpointContext,
        demands: &Demands,
        hello: Hello,
        is_full: &dyn Fn() -> bool,
    ) -> Result<(), Refusal> {
        self.pass.map_or(Ok(()), |pass| pass.check_hello(&hello))?;
        self.asks_for_cluster = hello.role == Role::Client && hello.cluster == WHICH_CLUSTER;
        // An unknown node may have joined the cluster while the local node was offline.
        let is_member = |node| node > 0 && !demands.removed.contains(&node);
        let welcome = hello.answer_demanding(&context.identity, is_member, demands.level)?;
        self.level = welcome.version;
        let Limits {
            clients_max,
            client_queue_bytes_max,
            peer_queue_bytes_max,
            ..
        } = context.limits;
        let (limits, queue_bytes_max) = match hello.role {
            Role::Client if is_full() => {
                return Err(Refusal::TooManyConnections(clients_max as u64));
            }
            Role::Client => (FrameLimits::CLIENT, client_queue_bytes_max),
            Role::Peer => {
                demands.refuse_rival(&hello)?;
                self.peer_core = Some(hello.node_core());
                (FrameLimits::PEER, peer_queue_bytes_max)
            }
        };
        self.outbound
            .push(welcome.encode())
            .expect("an empty queue takes a frame");
        self.outbound.agree(
            welcome.version.min(VERSION_MAX),
            welcome.codec,
            limits,
            queue_bytes_max,
        );
        match (hello.role, welcome.founding) {
            (Role::Peer, Some(_)) => self.stage = ConnectionStage::AwaitFounding(hello),
            _ => _ = self.open(context, hello.remote()),
        }
        Ok(())
    }

    /// Validates the WELCOME of a peer that was dialled, and opens the connection.
    fn welcomed(
        &mut self,
        context: &EndpointContext,
        demands: &Demands,
        mut hello: Hello,
        welcome: Welcome,
    ) -> Result<Remote, Refusal> {
        // The required format level may have risen since the HELLO was sent.
        hello.version_min = hello.version_min.max(demands.level.into());
        welcome.check(&hello)?;
        if welcome.core != self.dialled_core {
            let (core, cores) = (hello.core, hello.cores);
            return Err(Refusal::WrongCore { core, cores });
        }
        (self.level, self.peer_core) = (welcome.version, Some(welcome.node_core()));
        (self.pass).map_or(Ok(()), |pass| pass.check_node(welcome.node))?;
        if let Some(shown) = welcome.founding {
            founding::compare(context.identity.founding, shown)?;
            let own = context.identity.welcome(welcome.version, welcome.codec);
            self.outbound
                .push(own.encode())
                .expect("a queue takes the two frames of a handshake");
        }
        self.outbound.agree(
            welcome.version.min(VERSION_MAX),
            welcome.codec,
            FrameLimits::PEER,
            context.limits.peer_queue_bytes_max,
        );
        let (node, incarnation) = (welcome.node, welcome.incarnation);
        Ok(self.open(context, Remote::Peer { node, incarnation }))
    }

    fn open(&mut self, context: &EndpointContext, remote: Remote) -> Remote {
        let (limits, pool) = match remote {
            Remote::Peer { .. } => (FrameLimits::PEER, &context.peer_pool),
            Remote::Client => (FrameLimits::CLIENT, &context.client_pool),
        };
        self.inbound.set_limits(limits, pool.clone());
        self.stage = ConnectionStage::Open(remote);
        remote
    }

    /// Queues a frame to be sent, completely or not at all. A frame that is refused stays
    /// unchanged.
    pub(crate) fn offer(&mut self, frame: &mut Outgoing, now: u64) -> Result<(), SendError> {
        if self.remote().is_none() {
            return Err(SendError::Closed);
        }
        if self.outbound.is_empty() {
            self.moved_at = now;
        }
        self.outbound.offer(frame)
    }

    /// Records that `count` queued bytes were written to the socket.
    pub(crate) fn wrote(&mut self, count: usize, now: u64) {
        self.outbound.wrote(count);
        if count > 0 {
            self.moved_at = now;
        }
    }

    /// Begins to close the connection. If this side is the one that closes, it queues a GOODBYE with the reason, unless
    /// the queue is full.
    pub(crate) fn part(&mut self, context: &EndpointContext, end: End, now: u64) {
        self.stage = ConnectionStage::Parting;
        self.began_at = now;
        self.inbound.abandon();
        let refusal = match end {
            End::Refused(refusal) => refusal,
            End::Damaged(error) => context.refusal(error),
            End::Told(_) | End::Insecure(_) => return,
        };
        // A full queue means that the other side is not reading, so the reason is dropped.
        let _ = self.outbound.push(refusal.encode());
    }

    /// Returns whether the handshake, the closing, an incomplete frame or the send queue has
    /// exceeded its timeout.
    pub(crate) fn is_late(&self, limits: &Limits, now: u64) -> bool {
        let since = |from: u64, most: u64| now.saturating_sub(from) >= most;
        if !matches!(self.stage, ConnectionStage::Open(_)) {
            return since(self.began_at, limits.handshake_timeout_ns);
        }
        let stalled = !self.outbound.is_empty() && since(self.moved_at, limits.stall_timeout_ns);
        let half = self.inbound.unfinished_since();
        stalled || half.is_some_and(|from| since(from, limits.frame_timeout_ns))
    }

    /// Returns whether the connection holds a receive buffer for a frame that arrives too slowly.
    /// Such connections are closed while buffers are scarce.
    pub(crate) fn is_hoarding(&self, now: u64) -> bool {
        let since = |from: Option<u64>, most| from.is_some_and(|at| now.saturating_sub(at) >= most);
        let idle = self.inbound.idle_since();
        since(idle, HOARD_IDLE_NS)
            || idle.is_some() && since(self.inbound.unfinished_since(), HOARD_NS)
    }
}
