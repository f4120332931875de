//! Helpers for tests of several nodes: configurations, sample frames, and a simulated network with
//! a clock.

use std::net::SocketAddr;

use bytes::Bytes;
use net::checksum::crc;
use net::config::TransportConfig;
use net::counters::Counters;
use net::envelope::{Envelope, EnvelopeBuilder, Heartbeat};
use net::frame::{Codec, FrameError, Kind};
use net::handshake::Hello;
use net::limits::{FrameLimits, Limits, MIB};
use net::outbound::Outbound;
use net::refusal::Refusal;
use net::request::{ReplyHead, RequestHead, Status};
use net::transport::memory::{MemoryNetwork, MemoryTransport};
use net::transport::{ConnectionId, Event, Frame, Outgoing, Remote, SendError, Transport};
use proptest::prelude::ProptestConfig;

pub(crate) const CLUSTER: u64 = 0xC1;
pub(crate) const MILLISECOND: u64 = 1_000_000;
pub(crate) const SECOND: u64 = 1000 * MILLISECOND;

/// Returns limits that are small enough for a test to reach.
pub(crate) fn limits() -> Limits {
    Limits {
        clients_max: 8,
        handshakes_max: 8,
        client_pool_bytes_max: 4 * MIB,
        peer_pool_bytes_max: 16 * MIB,
        client_queue_bytes_max: MIB,
        peer_queue_bytes_max: 8 * MIB,
        queue_frames_max: 64,
        ..Limits::default()
    }
}

/// Returns the configuration of node `node` in a simulated cluster of `nodes` nodes.
pub(crate) fn config(node: u32, nodes: u32) -> TransportConfig {
    let peers = (1..=nodes).filter(|&peer| peer != node);
    TransportConfig {
        cluster: CLUSTER,
        node,
        core: 0,
        cores: 1,
        incarnation: u64::from(node) * 100,
        layout_digest: 0xD1,
        codec: Codec::None,
        listen: MemoryNetwork::address(node, 0),
        peers: peers
            .map(|peer| (peer, MemoryNetwork::address(peer, 0)))
            .collect(),
        limits: limits(),
    }
}

pub(crate) fn client_address(number: u16) -> SocketAddr {
    SocketAddr::from(([192, 168, 0, 1], 5000 + number))
}

/// Returns an ENVELOPE frame with one message, whose content is derived from `sequence` and `bulk_len`.
pub(crate) fn envelope(sequence: u64, bulk_len: usize) -> Outgoing {
    let mut builder = EnvelopeBuilder::new();
    builder.begin(Heartbeat {
        sequence,
        ..Heartbeat::default()
    });
    let bulk = bulk(sequence, bulk_len);
    let sum = crc(&bulk);
    assert!(builder.push(sequence % 7, &sequence.to_le_bytes(), [(bulk, sum)]));
    builder.finish()
}

pub(crate) fn bulk(sequence: u64, len: usize) -> Bytes {
    let period = Vec::from_iter((0..256).map(|at| (at * 31 + sequence) as u8));
    let mut bytes = period.repeat(len.div_ceil(period.len()));
    bytes.truncate(len);
    bytes.into()
}

/// Checks the content of an envelope made by [`envelope`], and returns its sequence number.
pub(crate) fn check_envelope(frame: &Frame) -> u64 {
    assert_eq!(frame.kind, Kind::ENVELOPE);
    let envelope = Envelope::parse(frame).expect("what was built");
    let sequence = envelope.heartbeat.sequence;
    let group_message = envelope.messages().next().expect("one message");
    assert_eq!(&group_message.message[..], sequence.to_le_bytes());
    assert_eq!(group_message.bulk, bulk(sequence, group_message.bulk.len()));
    sequence
}

/// Returns a request with a default head and this body.
pub(crate) fn request_frame(body: Bytes) -> Outgoing {
    Outgoing {
        bulk_crc: crc(&body),
        bulk: vec![body],
        ..Outgoing::bare(Kind::REQUEST, &RequestHead::default().encode())
    }
}

/// Returns the bytes that a connection of `cluster` sends for this frame.
pub(crate) fn bytes_of(cluster: u64, frame: Outgoing) -> Vec<u8> {
    let mut outbound = Outbound::new(cluster, FrameLimits::PEER, MIB, 1);
    outbound.push(frame).expect("an empty queue takes a frame");
    let mut bytes = Vec::new();
    while !outbound.is_empty() {
        let chunk = outbound.next_chunk();
        bytes.extend_from_slice(chunk);
        outbound.wrote(chunk.len());
    }
    bytes
}

pub(crate) fn client_hello() -> Vec<u8> {
    bytes_of(CLUSTER, Hello::from_client(CLUSTER, Codec::None).encode())
}

pub(crate) fn malformed(error: FrameError) -> Refusal {
    Refusal::Malformed(error.number().into())
}

/// Answers a request by echoing its payload.
pub(crate) fn echo(
    transport: &mut impl Transport,
    to: ConnectionId,
    frame: &Frame,
) -> Result<(), SendError> {
    let request = RequestHead::decode(&frame.head).expect("a client's request");
    let reply = ReplyHead {
        arrived_at: frame.arrived_at,
        ..request.reply(Status::Ok)
    };
    let outgoing = Outgoing {
        kind: Kind::REPLY,
        head: reply.encode().to_vec(),
        bulk: vec![frame.bulk.clone()],
        bulk_crc: frame.bulk_crc,
        token: request.id,
    };
    transport.send(to, outgoing)
}

/// The nodes of a simulated network, with a log of all their events.
pub(crate) struct World {
    pub(crate) network: MemoryNetwork,
    pub(crate) nodes: Vec<Option<MemoryTransport>>,
    pub(crate) log: Vec<(u32, Event)>,
}

impl World {
    pub(crate) fn new(seed: u64, nodes: u32) -> World {
        let mut world = World {
            network: MemoryNetwork::new(seed),
            nodes: Vec::new(),
            log: Vec::new(),
        };
        (1..=nodes).for_each(|node| world.add(config(node, nodes)));
        world
    }

    /// Starts a process, which takes the next position in `nodes`.
    pub(crate) fn add(&mut self, config: TransportConfig) {
        let transport = self.network.join(config).expect("a good configuration");
        self.nodes.push(Some(transport));
    }

    pub(crate) fn restart(&mut self, config: TransportConfig) {
        let at = config.node as usize - 1;
        self.nodes[at] = Some(self.network.join(config).expect("a good configuration"));
    }

    /// Queues a frame on the open connection between two nodes.
    pub(crate) fn send(&mut self, from: u32, to: u32, frame: Outgoing) {
        let connection = self.node(from).endpoint().peer(to).expect("it is open");
        self.node(from).send(connection, frame).expect("room");
    }

    pub(crate) fn node(&mut self, node: u32) -> &mut MemoryTransport {
        self.nodes[node as usize - 1]
            .as_mut()
            .expect("the node runs")
    }

    pub(crate) fn counters(&mut self, node: u32) -> &Counters {
        self.node(node).endpoint().counters()
    }

    /// Polls every node once, and then advances the time by `step`.
    pub(crate) fn step(&mut self, step: u64) {
        for (node, transport) in (1..).zip(&mut self.nodes) {
            let Some(transport) = transport else { continue };
            let mut events = Vec::new();
            transport.poll(&mut events);
            self.log
                .extend(events.into_iter().map(|event| (node, event)));
        }
        self.network.advance(self.network.now() + step);
    }

    pub(crate) fn run(&mut self, span: u64) {
        for _ in 0..span / MILLISECOND {
            self.step(MILLISECOND);
        }
    }

    /// Removes a node's events from the log, and returns them as short texts.
    pub(crate) fn story(&mut self, node: u32) -> Vec<String> {
        let (mine, others) = std::mem::take(&mut self.log)
            .into_iter()
            .partition(|(at, _)| *at == node);
        self.log = others;
        let describe = |(_, event): (u32, Event)| match event {
            Event::Opened(_, Remote::Peer { node, incarnation }) => {
                format!("opened {node} of {incarnation}")
            }
            Event::Opened(_, Remote::Client) => "opened a client".into(),
            Event::Received(_, frame) => format!("received {}", check_envelope(&frame)),
            Event::Sent(_, token, _) => format!("sent {token}"),
            Event::Closed(_) => "closed".into(),
        };
        Vec::<(u32, Event)>::into_iter(mine).map(describe).collect()
    }
}

/// Returns the settings for a property test with this many cases, which writes no failure files.
pub(crate) fn cases(cases: u32) -> ProptestConfig {
    ProptestConfig {
        cases,
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}
