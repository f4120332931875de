//! The peers of this core: the same core of the other nodes, with their connections, liveness and waiting messages.
//!
//! - Liveness is per pair of nodes, not per group: one heartbeat in every envelope, or alone if there is nothing else to
//!   send.
//! - Between two `Opened` events of a peer, envelopes arrive in order or not at all; what was lost with a connection is
//!   requested again on the next one.

pub mod balance;
pub mod catch_up;
pub(crate) mod cluster;
pub(crate) mod cluster_time;
pub(crate) mod directory;
pub(crate) mod distances;
pub(crate) mod inquiry;
pub mod packet;
pub(crate) mod peer_fetch;
pub(crate) mod question;
pub(crate) mod relay;
pub(crate) mod round_trip;
pub(crate) mod standing;

use std::collections::VecDeque;

use net::envelope::{EnvelopeBuilder, Fitness, Heartbeat};
use net::transport::{ConnectionId, Outgoing, SendError, Transport};
use raft::ids::{NodeId, Time};

use crate::limits;
use crate::metrics::notice::Notice;
use crate::peers::round_trip::RoundTrip;

/// A link that failed so often within [`FAILURES_NS`] is unsteady.
const FAILURES: usize = 3;
const FAILURES_NS: u64 = 15_000_000_000;

/// One other node.
#[derive(Debug)]
pub struct Peer {
    /// Its id.
    pub node: NodeId,
    /// The connection, while there is one.
    pub connection: Option<ConnectionId>,
    /// Of the process behind the connection.
    pub incarnation: u64,
    /// The highest level that its program knows; 0 until it has said so.
    pub level: u8,
    /// The level that groups may reach without an order, as far as it is concerned.
    pub(crate) level_unasked: u8,
    /// It still has the disk with which the cluster began.
    pub(crate) is_founder: bool,
    round_trip: RoundTrip,
    /// When anything was last received.
    pub heard: Option<Time>,
    /// Whether anything was received within the liveness timeout, as of the last heartbeat.
    pub alive: bool,
    /// Since when it is alive without a break.
    pub alive_since: Time,
    /// Since when nothing was received on the connection.
    pub quiet_since: Time,
    /// When its connection last ended.
    pub(crate) closed_at: Option<Time>,
    /// Whether the peer was reported as silent, and its log as full.
    pub(crate) was_silent: bool,
    pub(crate) was_full: bool,
    /// Whether its log is full, by its last message.
    pub is_full: bool,
    /// Whether this node's log is full, for the next envelope.
    pub are_we_full: bool,
    /// The health that it last reported.
    pub fitness: Fitness,
    /// This core's health, for the next envelope.
    pub our_fitness: Fitness,
    /// When the link last failed, the newest first.
    failures: [Option<Time>; FAILURES],
    /// The connection has failed, and nothing was received since.
    is_failing: bool,
    /// When something was last sent.
    pub sent: Time,
    /// The envelope under construction.
    pub builder: EnvelopeBuilder,
    /// Whether it was begun.
    pub building: bool,
    /// Reused for every packet.
    pub packet: Vec<u8>,
    outbox: VecDeque<Outgoing>,
    outbox_bytes: usize,
    sequence: u64,
    echo: u64,
    echo_at: Time,
}

/// All of them; one per shard.
#[derive(Debug)]
pub struct Peers {
    peers: Vec<Peer>,
}

impl Peers {
    /// For these nodes, none of them connected.
    #[must_use]
    pub fn new(nodes: impl Iterator<Item = NodeId>) -> Self {
        let peers = nodes
            .map(|node| Peer {
                node,
                connection: None,
                incarnation: 0,
                level: 0,
                level_unasked: 0,
                is_founder: false,
                round_trip: RoundTrip::default(),
                heard: None,
                alive: false,
                alive_since: Time(0),
                quiet_since: Time(0),
                closed_at: None,
                was_silent: false,
                was_full: false,
                is_full: false,
                are_we_full: false,
                fitness: Fitness::default(),
                our_fitness: Fitness::default(),
                failures: [None; FAILURES],
                is_failing: false,
                sent: Time(0),
                builder: EnvelopeBuilder::default(),
                building: false,
                packet: Vec::new(),
                outbox: VecDeque::new(),
                outbox_bytes: 0,
                sequence: 0,
                echo: 0,
                echo_at: Time(0),
            })
            .collect();
        Self { peers }
    }

    /// Adds a node that is no peer yet.
    pub(crate) fn add(&mut self, node: NodeId) {
        self.peers.append(&mut Self::new([node].into_iter()).peers);
        self.peers.sort_by_key(|peer| peer.node);
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        self.peers.retain(|peer| peer.node != node);
    }

    /// The peer with this id.
    pub fn get_mut(&mut self, node: NodeId) -> Option<&mut Peer> {
        self.peers.iter_mut().find(|peer| peer.node == node)
    }

    /// The node with this id.
    #[must_use]
    pub fn get(&self, node: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.node == node)
    }

    /// The peer behind this connection.
    pub fn by_connection(&mut self, connection: ConnectionId) -> Option<&mut Peer> {
        self.peers
            .iter_mut()
            .find(|peer| peer.connection == Some(connection))
    }

    /// The node is connected, has been alive for `steady` nanoseconds, and has room in its log.
    #[must_use]
    pub fn is_steady(&self, node: NodeId, now: Time, steady: u64) -> bool {
        let steady = |peer: &Peer| {
            peer.is_reachable() && now.since(peer.alive_since) >= steady && !peer.is_unsteady(now)
        };
        self.get(node).is_some_and(steady)
    }

    /// All of them.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.peers.iter_mut()
    }

    /// All of them.
    pub fn iter(&self) -> impl Iterator<Item = &Peer> {
        self.peers.iter()
    }
}

impl Peer {
    /// A connection opened: everything queued for the previous one is discarded.
    pub fn opened(&mut self, connection: ConnectionId, incarnation: u64) {
        self.connection = Some(connection);
        if self.incarnation != incarnation {
            // It may be another program, and its clock another one.
            (self.level, self.level_unasked, self.echo) = (0, 0, 0);
        }
        self.incarnation = incarnation;
        self.outbox.clear();
        self.outbox_bytes = 0;
        self.building = false;
    }

    /// Returns whether the peer is connected and was heard within an election timeout.
    pub(crate) const fn is_up(&self) -> bool {
        self.alive && self.connection.is_some()
    }

    /// It could take over a leadership now: it is connected and alive, has space in its log, and is not stopping.
    #[must_use]
    pub fn is_reachable(&self) -> bool {
        let is_leaving = self.fitness.unsteady_links == Fitness::LEAVING;
        self.connection.is_some() && self.alive && !self.is_failing && !self.is_full && !is_leaving
    }

    /// The link fails again and again.
    #[must_use]
    pub fn is_unsteady(&self, now: Time) -> bool {
        self.failures[FAILURES - 1].is_some_and(|at| now.since(at) < FAILURES_NS)
    }

    /// The connection is lost, or the peer silent for too long. Counts once until it sends again.
    pub fn failed(&mut self, now: Time) {
        if !std::mem::replace(&mut self.is_failing, true) {
            self.failures.rotate_right(1);
            self.failures[0] = Some(now);
        }
    }

    /// The connection is gone.
    pub fn closed(&mut self) {
        self.connection = None;
        self.outbox.clear();
        self.outbox_bytes = 0;
        self.building = false;
    }

    /// No envelope waits to be sent.
    #[must_use]
    pub fn is_clear(&self) -> bool {
        self.outbox.is_empty()
    }

    /// Bytes of the envelopes that wait to be sent.
    #[must_use]
    pub fn outbox_bytes(&self) -> usize {
        self.outbox_bytes
    }

    /// The shortest round trip of the last seconds, in nanoseconds: the way itself, without the time in queues.
    #[must_use]
    pub const fn round_trip(&self) -> Option<u64> {
        self.round_trip.shortest()
    }

    /// Takes the peer's heartbeat.
    pub fn hear(&mut self, heartbeat: Heartbeat, now: Time) {
        self.heard = Some(now);
        self.quiet_since = now;
        self.is_full = heartbeat.is_full;
        self.fitness = heartbeat.fitness;
        self.is_failing = false;
        self.round_trip.hear(&heartbeat, now);
        self.echo = heartbeat.sent_at;
        self.echo_at = now;
    }

    /// The heartbeat for the next envelope.
    pub fn heartbeat(&mut self, now: Time) -> Heartbeat {
        self.sequence += 1;
        Heartbeat {
            sequence: self.sequence,
            sent_at: now.0,
            echo: self.echo,
            echo_delay: now.since(self.echo_at),
            is_full: self.are_we_full,
            fitness: self.our_fitness,
        }
    }

    /// Begins an envelope unless one is under construction.
    pub fn ensure_begun(&mut self, now: Time) {
        if !self.building {
            let heartbeat = self.heartbeat(now);
            self.builder.begin(heartbeat);
            self.building = true;
        }
    }

    /// Puts the envelope under construction into the outbox.
    pub fn close_envelope(&mut self, now: Time) {
        if self.building {
            self.building = false;
            self.sent = now;
            let outgoing = self.builder.finish();
            self.outbox_bytes += outgoing.bulk.iter().map(bytes::Bytes::len).sum::<usize>();
            self.outbox.push_back(outgoing);
        }
    }

    /// Offers the outbox to the transport. Returns false when more waits than may wait: the caller
    /// closes the connection.
    pub fn send<T: Transport>(&mut self, transport: &mut T) -> bool {
        let Some(connection) = self.connection else {
            self.closed();
            return true;
        };
        while let Some(outgoing) = self.outbox.front_mut() {
            let bytes = outgoing.bulk.iter().map(bytes::Bytes::len).sum::<usize>();
            match transport.offer(connection, outgoing) {
                Ok(()) => {
                    self.outbox_bytes -= bytes;
                    self.outbox.pop_front();
                    if self.builder.is_bare() {
                        self.builder.reuse(transport.spare());
                    }
                }
                Err(SendError::Busy) => break,
                Err(SendError::Closed) => {
                    self.closed();
                    break;
                }
            }
        }
        self.outbox_bytes <= limits::OUTBOX_BYTES_MAX
    }
}

impl Peer {
    /// The next change to report, one at a time.
    pub(crate) fn change(&mut self, timeout: u64, now: Time) -> Option<Notice> {
        let is_silent = self.connection.is_some() && now.since(self.quiet_since) >= timeout;
        if is_silent != self.was_silent {
            self.was_silent = is_silent;
            let is_heard = self.connection.is_some();
            return match is_silent {
                true => Some(Notice::PeerSilent(self.node)),
                // The loss of its connection was already reported.
                false => is_heard.then_some(Notice::PeerHeard(self.node)),
            };
        }
        if self.is_full != self.was_full {
            self.was_full = self.is_full;
            return Some(match self.is_full {
                true => Notice::PeerFull(self.node),
                false => Notice::PeerHasRoom(self.node),
            });
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_silent_from_its_connection_on_and_not_without_one() {
        let mut peers = Peers::new([NodeId(2)].into_iter());
        let peer = peers.get_mut(NodeId(2)).expect("it is there");
        assert_eq!(peer.change(10, Time(100)), None);
        peer.opened(ConnectionId(1), 7);
        peer.quiet_since = Time(100);
        assert_eq!(peer.change(10, Time(105)), None);
        let silent = peer.change(10, Time(110));
        assert_eq!(silent, Some(Notice::PeerSilent(NodeId(2))));
        peer.quiet_since = Time(111);
        let heard = peer.change(10, Time(112));
        assert_eq!(heard, Some(Notice::PeerHeard(NodeId(2))));
    }
}
