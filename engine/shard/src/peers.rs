//! The peers of a core. A *peer* is a core of another node that can have a group in common with this core.
//!
//! Each peer has a connection, a liveness state and a queue of outgoing *envelopes*, which are batches
//! of messages.
//!
//! - On a node with as many cores as this node, the only peer is the core with the same number. On any
//!   other node there may be several peers, and each group of this core runs on exactly one of them.
//! - Liveness is tracked per peer, not per group. Every envelope carries a heartbeat, and
//!   an empty envelope is sent when there is nothing else to send.
//! - On one connection, envelopes arrive in order or not at all. Messages that were lost with a
//!   connection are sent again on the next one.

pub(crate) mod balance;
pub(crate) mod catch_up;
pub(crate) mod clock_exchange;
pub(crate) mod cluster;
pub(crate) mod cluster_time;
pub(crate) mod commit_updates;
pub(crate) mod directory;
pub(crate) mod distances;
pub mod encryption;
mod encryption_exchange;
pub(crate) mod frames;
mod long_links;
pub mod packet;
pub(crate) mod peer_fetch;
pub mod placement;
pub(crate) mod relay;
pub(crate) mod request_kinds;
pub(crate) mod round_trip;
pub(crate) mod stalls;
pub(crate) mod standing;

use std::collections::VecDeque;

use machine::ids::{GroupId, NodeId, Time};
use machine::levels::LEVEL_MIN;
use net::envelope::{EnvelopeBuilder, Fitness, Heartbeat};
use net::placement::NodeCore;
use net::transport::{ConnectionId, Outgoing, SendError, Transport};
use raft::liveness::{Grace, Liveness};

use crate::limits;
use crate::metrics::notice::Notice;
use crate::peers::commit_updates::CommitUpdates;
use crate::peers::round_trip::RoundTrip;
use crate::peers::stalls::Stalls;

/// The number of failures within [`FAILURES_NS`] at which a link counts as unstable.
const FAILURES: usize = 3;
const FAILURES_NS: u64 = 15_000_000_000;

/// A core of another node: the connection to it, and what is known about it.
#[derive(Debug)]
pub(crate) struct Peer {
    /// The id of the node.
    pub node: NodeId,
    /// The peer's core. Until its node has connected, this is `None`, and this one peer represents the
    /// whole node.
    pub(crate) core: Option<NodeCore>,
    /// False if this peer is one of several on its node, and runs no member of any of this core's groups. Such a peer
    /// might never connect.
    pub(crate) is_needed: bool,
    /// The failure detector waits this much longer for the peer, because its link has stalled before.
    pub(crate) grace: Grace,
    /// The connection to the peer, if one is open.
    pub connection: Option<ConnectionId>,
    /// The incarnation of the peer's process, which changes with every restart.
    pub incarnation: u64,
    /// The highest format level that the peer's version supports. Until the peer has reported it, this
    /// is the level that every handshake demands.
    pub level: u8,
    round_trip: RoundTrip,
    pub(crate) stalls: Stalls,
    /// The time at which the last envelope from the peer arrived.
    pub heard: Option<Time>,
    /// True if, at the last heartbeat, the peer had sent something within an election timeout.
    pub alive: bool,
    /// The time at which `alive` last changed or the peer reconnected.
    pub alive_since: Time,
    /// The time since which nothing has arrived on the current connection.
    pub quiet_since: Time,
    /// The time at which the last connection to the peer was closed.
    pub(crate) closed_at: Option<Time>,
    /// True if a notice has reported the peer as silent. `was_full` is true if a notice has reported its log as full.
    pub(crate) was_silent: bool,
    pub(crate) was_full: bool,
    /// True if the peer's last heartbeat reported that its log is full.
    pub is_full: bool,
    /// True if this core's log is full. The next envelope reports this to the peer.
    pub are_we_full: bool,
    /// The health that the peer last reported.
    pub fitness: Fitness,
    /// This core's health, which the next envelope reports to the peer.
    pub our_fitness: Fitness,
    /// The times of the link's most recent failures, newest first.
    failures: [Option<Time>; FAILURES],
    /// True if the link has failed and nothing has arrived since.
    is_failing: bool,
    /// The time at which the last envelope was queued for the peer.
    pub sent: Time,
    /// The envelope under construction.
    pub builder: EnvelopeBuilder,
    /// True while `builder` holds an unfinished envelope.
    pub building: bool,
    /// A scratch buffer that is reused to encode each packet.
    pub packet: Vec<u8>,
    pub(crate) commit_updates: CommitUpdates,
    outbox: VecDeque<Outgoing>,
    outbox_bytes: usize,
    sequence: u64,
    echo: u64,
    echo_at: Time,
}

/// All peers of one shard. Peers on the same node are adjacent in the list.
#[derive(Debug)]
pub(crate) struct Peers {
    peers: Vec<Peer>,
    /// True once any node has had more than one peer.
    has_further: bool,
}

impl Peers {
    /// Creates a peer without a connection for each of these nodes.
    #[must_use]
    pub(crate) fn new(nodes: impl Iterator<Item = NodeId>) -> Self {
        let peers = nodes
            .map(|node| Peer {
                node,
                core: None,
                is_needed: true,
                grace: Grace::default(),
                connection: None,
                incarnation: 0,
                level: LEVEL_MIN,
                round_trip: RoundTrip::default(),
                stalls: Stalls::default(),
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
                commit_updates: CommitUpdates::default(),
                outbox: VecDeque::new(),
                outbox_bytes: 0,
                sequence: 0,
                echo: 0,
                echo_at: Time(0),
            })
            .collect();
        Self {
            peers,
            has_further: false,
        }
    }

    /// Adds a node that is not a peer yet.
    pub(crate) fn add(&mut self, node: NodeId) {
        self.peers.append(&mut Self::new([node].into_iter()).peers);
        self.peers.sort_by_key(|peer| peer.node);
    }

    pub(crate) fn remove(&mut self, node: NodeId) {
        self.peers.retain(|peer| peer.node != node);
    }

    /// Returns the peer for a core whose connection has opened. If that node's number of cores has
    /// changed, its list of peers is rebuilt, and only the first peer keeps its earlier link state.
    pub(crate) fn at_core(
        &mut self,
        node: NodeId,
        own: NodeCore,
        core: NodeCore,
    ) -> Option<&mut Peer> {
        let first = self.peers.iter().position(|peer| peer.node == node)?;
        if self.peers[first]
            .core
            .is_none_or(|known| known.cores != core.cores)
        {
            let end = first + self.on(node).count();
            let mut cores = own.peers_among(core.cores);
            self.peers[first].core = cores.next();
            let cores = Vec::from_iter(cores);
            let mut further = Self::new(cores.iter().map(|_| node)).peers;
            (further.iter_mut().zip(cores)).for_each(|(peer, core)| peer.core = Some(core));
            self.has_further |= !further.is_empty();
            self.peers[first].is_needed = true;
            self.peers.splice(first + 1..end, further);
        }
        (self.peers.iter_mut()).find(|peer| peer.node == node && peer.core == Some(core))
    }

    /// Iterates over the peers on one node.
    pub(crate) fn on(&self, node: NodeId) -> impl Iterator<Item = &Peer> + Clone {
        self.peers.iter().filter(move |peer| peer.node == node)
    }

    /// Returns one peer for each other node, to represent the link to that node. It is the least
    /// healthy of the peers with `is_needed` set, or the healthiest peer if there are none of those.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Peer> {
        let health = |peer: &&Peer| (peer.connection.is_some(), peer.alive, peer.is_reachable());
        let nodes = self.peers.chunk_by(|one, next| one.node == next.node);
        nodes.filter_map(move |peers| {
            let needed = peers.iter().filter(|peer| peer.is_needed);
            (needed.min_by_key(health)).or_else(|| peers.iter().max_by_key(health))
        })
    }

    /// Sets `Peer::is_needed` for the peers of each node that has more than one.
    pub(crate) fn find_needed(&mut self, is_needed: impl Fn(&Peer) -> bool) {
        let nodes = self.peers.chunk_by_mut(|one, next| one.node == next.node);
        for peer in nodes.filter(|peers| peers.len() > 1).flatten() {
            peer.is_needed = is_needed(peer);
        }
    }

    /// Iterates over the peers that run a group. Each node has one such peer.
    pub(crate) fn running(&self, group: GroupId) -> impl Iterator<Item = &Peer> {
        self.peers.iter().filter(move |peer| peer.runs(group))
    }

    /// Returns the peer that runs a group on a node.
    pub(crate) fn of_group(&self, group: GroupId, node: NodeId) -> Option<&Peer> {
        self.on(node).find(|peer| peer.runs(group))
    }

    /// Updates the failure detector's table, which has one row per node, from the peer that runs this
    /// group on each node.
    #[inline]
    pub(crate) fn show_liveness(&self, group: GroupId, liveness: &mut Liveness) {
        if self.has_further {
            for peer in self.running(group) {
                liveness.replace(peer.node, peer.quiet_since, peer.grace);
            }
        }
    }

    /// Returns the first peer on a node.
    #[must_use]
    pub(crate) fn get(&self, node: NodeId) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.node == node)
    }

    /// Returns the peer to which this connection belongs.
    pub(crate) fn by_connection(&mut self, connection: ConnectionId) -> Option<&mut Peer> {
        self.peers
            .iter_mut()
            .find(|peer| peer.connection == Some(connection))
    }

    /// Returns whether the node could take over a leadership, has a stable link, and has been alive
    /// for at least `steady` nanoseconds.
    #[must_use]
    pub(crate) fn is_steady(&self, node: NodeId, now: Time, steady: u64) -> bool {
        let steady = |peer: &Peer| {
            peer.is_reachable() && now.since(peer.alive_since) >= steady && !peer.is_unsteady(now)
        };
        self.nodes().any(|peer| peer.node == node && steady(peer))
    }

    /// Returns the peer that runs a group on a node, if it is connected.
    pub(crate) fn connected_mut(&mut self, group: GroupId, node: NodeId) -> Option<&mut Peer> {
        let is_it = |peer: &&mut Peer| peer.node == node && peer.runs(group);
        (self.peers.iter_mut().find(is_it)).filter(|peer| peer.connection.is_some())
    }

    /// Iterates over the other nodes to which this core can send the group's messages. A node is included if this core
    /// has a connection to the core that runs the group on that node.
    pub(crate) fn connected(&self, group: GroupId) -> impl Iterator<Item = NodeId> {
        let peers = self.running(group).filter(|peer| peer.connection.is_some());
        peers.map(|peer| peer.node)
    }

    /// Iterates over all peers for modification.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Peer> {
        self.peers.iter_mut()
    }

    /// Iterates over all peers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Peer> {
        self.peers.iter()
    }
}

impl Peer {
    pub(crate) fn runs(&self, group: GroupId) -> bool {
        self.core.is_none_or(|core| core.runs(group.0))
    }

    /// Records a new connection to the peer, and discards everything that was queued for the
    /// previous one.
    pub(crate) fn opened(&mut self, connection: ConnectionId, incarnation: u64) {
        self.connection = Some(connection);
        if self.incarnation != incarnation {
            // The peer has restarted, so it may run another version and have another monotonic
            // clock.
            (self.level, self.echo) = (LEVEL_MIN, 0);
        }
        self.incarnation = incarnation;
        self.discard_unsent();
    }

    /// Returns whether the peer is connected and has sent something within an election timeout.
    pub(crate) const fn is_up(&self) -> bool {
        self.alive && self.connection.is_some()
    }

    /// Returns whether the peer could take over a leadership now. It must be connected and alive,
    /// have space in its log, and not be shutting down.
    #[must_use]
    pub(crate) fn is_reachable(&self) -> bool {
        let is_leaving = self.fitness.unsteady_links == Fitness::LEAVING;
        self.connection.is_some() && self.alive && !self.is_failing && !self.is_full && !is_leaving
    }

    /// Returns whether the link to the peer has failed repeatedly in the last seconds.
    #[must_use]
    pub(crate) fn is_unsteady(&self, now: Time) -> bool {
        self.failures[FAILURES - 1].is_some_and(|at| now.since(at) < FAILURES_NS)
    }

    /// Records that the connection was lost or the peer was silent for too long. Further calls are
    /// ignored until the peer sends again.
    pub(crate) fn failed(&mut self, now: Time) {
        if !std::mem::replace(&mut self.is_failing, true) {
            self.failures.rotate_right(1);
            self.failures[0] = Some(now);
        }
    }

    /// Records that the connection was closed, and discards the queued envelopes.
    pub(crate) fn closed(&mut self) {
        self.connection = None;
        self.discard_unsent();
    }

    fn discard_unsent(&mut self) {
        self.commit_updates = CommitUpdates::default();
        self.outbox.clear();
        self.outbox_bytes = 0;
        self.building = false;
    }

    /// Returns whether no envelope waits to be sent.
    #[must_use]
    pub(crate) fn is_clear(&self) -> bool {
        self.outbox.is_empty()
    }

    /// Returns the payload bytes of the envelopes that wait to be sent.
    #[must_use]
    pub(crate) fn outbox_bytes(&self) -> usize {
        self.outbox_bytes
    }

    /// Returns the shortest round-trip time of the last seconds, in nanoseconds. The minimum
    /// approximates the link's latency without queueing delays.
    #[must_use]
    pub(crate) const fn round_trip(&self) -> Option<u64> {
        self.round_trip.shortest()
    }

    /// Processes a heartbeat that arrived from the peer.
    pub(crate) fn hear(&mut self, heartbeat: Heartbeat, now: Time) {
        self.stalls.record(now.since(self.quiet_since));
        self.heard = Some(now);
        self.quiet_since = now;
        self.is_full = heartbeat.is_full;
        self.fitness = heartbeat.fitness;
        self.is_failing = false;
        self.round_trip.hear(&heartbeat, now);
        self.echo = heartbeat.sent_at;
        self.echo_at = now;
    }

    /// Returns the heartbeat for the next envelope to the peer.
    pub(crate) fn heartbeat(&mut self, now: Time) -> Heartbeat {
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
    pub(crate) fn ensure_begun(&mut self, now: Time) {
        if !self.building {
            let heartbeat = self.heartbeat(now);
            self.builder.begin(heartbeat);
            self.building = true;
        }
    }

    /// Finishes the envelope under construction and queues it for sending.
    pub(crate) fn close_envelope(&mut self, now: Time) {
        if self.building {
            self.building = false;
            self.sent = now;
            let outgoing = self.builder.finish();
            self.outbox_bytes += outgoing.bulk.iter().map(bytes::Bytes::len).sum::<usize>();
            self.outbox.push_back(outgoing);
        }
    }

    /// Passes queued envelopes to the transport until the transport is busy. Returns false if the remaining ones exceed
    /// `OUTBOX_BYTES_MAX`, and the caller must then close the connection.
    pub(crate) fn send<T: Transport>(&mut self, transport: &mut T) -> bool {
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
    /// Returns a notice if the peer has gone silent, is sending again, or its log has become full
    /// or free. Each call reports at most one change.
    pub(crate) fn change(&mut self, timeout: u64, now: Time) -> Option<Notice> {
        let is_silent = self.connection.is_some() && now.since(self.quiet_since) >= timeout;
        if is_silent != self.was_silent {
            self.was_silent = is_silent;
            let is_connected = self.connection.is_some();
            return match is_silent {
                true => Some(Notice::PeerSilent(self.node)),
                // A peer without a connection needs no notice, because the disconnection was
                // already reported.
                false => is_connected.then_some(Notice::PeerHeard(self.node)),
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
    fn each_group_has_one_peer_on_a_node_whatever_its_cores() {
        let (own, node) = (NodeCore { core: 1, cores: 2 }, NodeId(3));
        let mut peers = Peers::new([2, 3, 4].map(NodeId).into_iter());
        for (cores, count) in [(2, 1), (3, 3), (1, 1), (8, 4), (2, 1)] {
            let last = own.peers_among(cores).last().expect("every node has one");
            assert!(peers.at_core(node, own, last).is_some());
            assert_eq!((peers.on(node).count(), peers.nodes().count()), (count, 3));
            for group in (1..48).step_by(2) {
                assert_eq!(peers.running(GroupId(group)).count(), 3);
                let core = peers
                    .of_group(GroupId(group), node)
                    .and_then(|peer| peer.core);
                assert_eq!(
                    core.map(|core| u64::from(core.core)),
                    Some(group % u64::from(cores))
                );
            }
        }
    }

    #[test]
    fn a_peer_is_silent_from_its_connection_on_and_not_without_one() {
        let mut peers = Peers::new([NodeId(2)].into_iter());
        let peer = &mut peers.peers[0];
        assert_eq!(peer.change(10, Time(100)), None);
        peer.opened(ConnectionId(1), 7);
        peer.quiet_since = Time(100);
        assert_eq!(peer.change(10, Time(105)), None);
        let silent = peer.change(10, Time(110));
        assert_eq!(silent, Some(Notice::PeerSilent(NodeId(2))));
        peer.quiet_since = Time(111);
        let change = peer.change(10, Time(112));
        assert_eq!(change, Some(Notice::PeerHeard(NodeId(2))));
    }
}
