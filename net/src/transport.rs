//! The network interface of a core, through which it submits frames and polls for events.
//!
//! - A connection's id is never reused. Its first event is `Opened`, and its last is `Closed`.
//! - A frame is queued completely or not at all. The frames of one connection arrive in the order
//!   in which they were queued.
//! - No method of the trait blocks. A transport that can wait for events offers that as a separate
//!   method.

#[cfg(feature = "testing")]
pub mod memory;
pub mod tcp;

use std::net::{IpAddr, SocketAddr};

use bytes::Bytes;

use crate::counters::Counters;
use crate::ended::Ended;
use crate::placement::NodeCore;
use crate::tls::name::Holder;

/// The id of one connection of a core, to a peer or a client. The core never reuses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

/// The other side of a connection, as the handshake identified it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Remote {
    /// A core of another node of this cluster.
    Peer {
        /// The peer's node id.
        node: u32,
        /// A random number that the peer chooses at every start, which distinguishes a restart from
        /// a reconnection.
        incarnation: u64,
    },
    /// A client.
    Client,
}

/// A complete received frame with verified checksums.
#[derive(Clone, Debug)]
pub struct Frame {
    /// The frame's type; see `frame::Kind`.
    pub kind: u8,
    /// The small part of the frame, which holds the fields of its messages.
    pub head: Bytes,
    /// The payload, such as a client's records or log entries. It shares the receive buffer's
    /// memory.
    pub bulk: Bytes,
    /// The verified CRC-32 (IEEE) of `bulk`.
    pub bulk_crc: u32,
    /// The time at which the frame's first byte arrived in the socket, in nanoseconds on this node's
    /// monotonic clock.
    pub began_at: u64,
    /// The time at which the frame's last byte was read, in nanoseconds on this node's monotonic
    /// clock.
    pub arrived_at: u64,
}

/// A frame to send. Large pieces of `bulk` are shared, not copied.
#[derive(Clone, Debug, Default)]
pub struct Outgoing {
    /// The frame's type; see `frame::Kind`.
    pub kind: u8,
    /// The small part of the frame, which holds the fields of its messages.
    pub head: Vec<u8>,
    /// The payload, as pieces that are sent one after another.
    pub bulk: Vec<Bytes>,
    /// The CRC-32 (IEEE) of the concatenated pieces of `bulk`.
    pub bulk_crc: u32,
    /// A value that identifies the frame in the `Event::Sent` that follows once its last byte was handed to the kernel.
    /// If the value is 0, no such event is emitted.
    pub token: u64,
}

impl Outgoing {
    /// Returns a frame without a payload.
    pub fn bare(kind: u8, head: &[u8]) -> Outgoing {
        Outgoing {
            kind,
            head: head.to_vec(),
            ..Outgoing::default()
        }
    }
}

/// A network event that `Transport::poll` reports.
#[derive(Debug)]
pub enum Event {
    /// A connection finished its handshake.
    Opened(ConnectionId, Remote),
    /// A frame arrived.
    Received(ConnectionId, Frame),
    /// The frame with this token was handed to the kernel. The last field is the time of the write, in nanoseconds on
    /// the monotonic clock.
    Sent(ConnectionId, u64, u64),
    /// The connection is gone; frames not yet sent are lost.
    Closed(ConnectionId),
}

/// The reason why a frame was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendError {
    /// The connection is gone.
    Closed,
    /// The connection's send queue is full, because the other side does not read fast enough.
    /// Nothing was queued.
    Busy,
}

/// A change of the nodes that a core dials and accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerChange {
    /// Adds the node with this id and address as a peer. The new peer might not know the local node, so the peer is
    /// dialled regardless of which id is lower.
    Meet(u32, SocketAddr),
    /// Stops dialling the node with this id.
    Forget(u32),
    /// Disconnects the node with this id and refuses it from then on, because it was removed from
    /// the cluster.
    Refuse(u32),
    /// Disconnects and refuses all nodes whose version does not support this format level (the version of the cluster's
    /// formats).
    Require(u8),
    /// Protects a peer's connection from being replaced by another process with the same node id,
    /// until the peer has been silent for this many nanoseconds. Without this setting, the newer
    /// connection always wins.
    KeepIncumbents(u64),
    /// The core dials the address that the cluster's layout lists for it, to find out which process answers there.
    CheckOwnAddress {
        /// The address at which the other nodes expect this core.
        address: SocketAddr,
        /// If this is true, the core dials no peer until it has reached itself at this address.
        is_required: bool,
    },
    /// Accepts the node with this id again after [`Self::Refuse`].
    Readmit(u32),
    /// Presents this [founding id](crate::founding), which identifies the cluster, in later handshakes.
    Founded(u64),
}

/// The result of [`PeerChange::CheckOwnAddress`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OwnAddress {
    /// The address leads to this process, or the check is not required.
    #[default]
    Accepted,
    /// The address has not led to this process yet, so no peer is dialled.
    Unverified,
    /// Another process with this node's id has answered at the address. For the rest of its life, this
    /// process neither dials nor accepts peers.
    Taken,
}

/// The network of one core. Peers are dialled and redialled by the transport itself.
pub trait Transport {
    /// Appends what happened since the last call to `events`. Never blocks.
    fn poll(&mut self, events: &mut Vec<Event>);

    /// Queues a frame, completely or not at all. A frame that is refused stays unchanged. A queued
    /// frame is written no later than the next `flush`, as far as the socket accepts it.
    fn offer(&mut self, to: ConnectionId, frame: &mut Outgoing) -> Result<(), SendError>;

    /// Acts as [`Transport::offer`], for a frame that the caller does not need back.
    fn send(&mut self, to: ConnectionId, mut frame: Outgoing) -> Result<(), SendError> {
        self.offer(to, &mut frame)
    }

    /// Writes as many queued bytes as the kernel accepts.
    fn flush(&mut self);

    /// Closes a connection; `Event::Closed` follows.
    fn close(&mut self, connection: ConnectionId);

    /// Returns the identity in the verified certificate of a connection's other side, or `None` without TLS.
    ///
    /// The identity is available for every event of the last `poll`, even if the connection has ended since.
    fn holder(&self, _connection: ConnectionId) -> Option<Holder> {
        None
    }

    /// Returns the core at the other end of a peer's connection. It is known for every event of the
    /// last `poll`. `None` means that the peer has the same core number and the same count of cores as
    /// this side.
    fn peer_core(&self, _connection: ConnectionId) -> Option<NodeCore> {
        None
    }

    /// Returns the address from which an incoming connection has come, if it is known.
    fn remote_address(&self, _connection: ConnectionId) -> Option<IpAddr> {
        None
    }

    /// Sets the address at which a node is dialled from the next attempt on.
    fn moved(&mut self, _node: u32, _address: SocketAddr) {}

    /// Applies a change to the set of peers, or to the conditions under which they are accepted.
    fn change_peers(&mut self, _change: PeerChange) {}

    /// Returns the result of [`PeerChange::CheckOwnAddress`] so far.
    fn own_address(&self) -> OwnAddress {
        OwnAddress::Accepted
    }

    /// Marks a connection as a long-distance link, or clears the mark. On such a link, payloads are compressed as long
    /// as compression saves enough, even if the handshake agreed on no codec.
    fn compress(&mut self, _connection: ConnectionId, _is_long: bool) {}

    /// Returns an empty frame, which reuses the memory of a sent one if possible.
    fn spare(&mut self) -> Outgoing {
        Outgoing::default()
    }

    /// Removes and returns the next record of a connection that was refused or closed with an
    /// error, for the log.
    fn next_ended(&mut self) -> Option<Ended> {
        None
    }

    /// Returns a copy of the core's network counters.
    fn counters(&self) -> Counters;
}
