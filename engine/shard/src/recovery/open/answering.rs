//! Answers clients and buffers the messages of peers while a shard is being opened.
//!
//! - Reading the snapshots and the log may take long, and a node that answered nothing meanwhile
//!   would seem dead. So status requests get the reply that the core is starting.
//! - Other requests are refused, so that clients try another node immediately.
//! - Messages from peers are kept in order for the shard, as many as fit into the receive buffers
//!   for peers.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use bytes::Bytes;
use net::frame::Kind;
use net::inspect::{InspectHead, ReportHead, Topic};
use net::request::Status;
use net::transport::{ConnectionId, Event, Frame, Outgoing, Remote, Transport};
use serde_json::json;

use crate::clock::Clock;
use crate::setup::Setup;
use crate::shard::status::inspect;

/// The number of bytes that are read between two polls of the network. Replaying that many bytes of
/// packed transfers takes a few milliseconds.
const LOOK_BYTES: u64 = 32 << 10;

/// The parts of a core that are needed to answer requests while its shard is opened.
#[derive(Clone, Copy)]
pub struct Meanwhile<'a> {
    /// The clock, which is used to report when the core began to start.
    pub clock: &'a dyn Clock,
    /// The address of each node's core 0, in the order of the layout.
    pub addresses: &'a [SocketAddr],
}

/// Serves the network while one shard is being opened.
pub(super) struct Answering<'a, T> {
    transport: &'a mut T,
    setup: &'a Setup,
    meanwhile: Option<Meanwhile<'a>>,
    began: u64,
    /// The number of bytes read so far. `looked_at` is its value at the last poll of the network.
    read: u64,
    looked_at: u64,
    peers: BTreeSet<(ConnectionId, u32)>,
    answer: Vec<Event>,
    kept: Vec<Event>,
}

impl<'a, T: Transport> Answering<'a, T> {
    /// Creates the responder. If `meanwhile` is `None`, it never polls the transport and answers no
    /// request.
    pub(super) fn new(
        transport: &'a mut T,
        setup: &'a Setup,
        meanwhile: Option<Meanwhile<'a>>,
    ) -> Self {
        Self {
            transport,
            setup,
            meanwhile,
            began: meanwhile.map_or(0, |meanwhile| meanwhile.clock.wall()),
            read: 0,
            looked_at: 0,
            peers: BTreeSet::new(),
            answer: Vec::new(),
            kept: Vec::new(),
        }
    }

    /// Records that `bytes` more of the snapshots or the log were read, and polls the network after
    /// every `LOOK_BYTES`.
    pub(super) fn has_read(&mut self, bytes: u64) {
        self.read += bytes;
        let Some(meanwhile) = self.meanwhile else {
            return;
        };
        if self.read - self.looked_at < LOOK_BYTES {
            return;
        }
        self.looked_at = self.read;
        let mut answer = std::mem::take(&mut self.answer);
        self.transport.poll(&mut answer);
        for event in answer.drain(..) {
            self.take(event, meanwhile);
        }
        self.answer = answer;
        self.transport.flush();
    }

    /// Returns the buffered events of peers, which the shard must handle first.
    pub(super) fn into_kept(self) -> Vec<Event> {
        self.kept
    }

    fn take(&mut self, event: Event, meanwhile: Meanwhile<'_>) {
        match &event {
            Event::Opened(connection, Remote::Peer { node, .. }) => {
                self.peers.insert((*connection, *node));
            }
            Event::Closed(connection) if self.is_peer(*connection) => {
                self.peers.retain(|(known, _)| known != connection);
            }
            Event::Received(connection, frame) if !self.is_peer(*connection) => {
                return self.answer(*connection, frame, meanwhile);
            }
            Event::Received(..) => {}
            // The shard has no state about clients yet, so it does not need these events.
            Event::Opened(_, Remote::Client) | Event::Closed(_) | Event::Sent(..) => return,
        }
        self.kept.push(event);
    }

    fn is_peer(&self, connection: ConnectionId) -> bool {
        self.peers.iter().any(|(known, _)| *known == connection)
    }

    fn answer(&mut self, connection: ConnectionId, frame: &Frame, meanwhile: Meanwhile<'_>) {
        let outgoing = match frame.kind {
            Kind::INSPECT => InspectHead::decode(&frame.head)
                .ok()
                .map(|head| self.report(&head, meanwhile)),
            Kind::REQUEST => crate::turn::receive::parse(frame).map(|head| {
                let mut reply = head.reply(Status::Unavailable);
                reply.core = self.setup.core;
                Outgoing::bare(Kind::REPLY, &reply.encode())
            }),
            _ => None,
        };
        // Disconnect a client that sends invalid frames or does not read its replies.
        let is_sent =
            outgoing.is_some_and(|outgoing| self.transport.send(connection, outgoing).is_ok());
        if !is_sent {
            self.transport.close(connection);
        }
    }

    fn report(&self, head: &InspectHead, meanwhile: Meanwhile<'_>) -> Outgoing {
        let (status, body) = match head.topic {
            Topic::Status => (Status::Ok, self.status(meanwhile.clock.wall())),
            Topic::Layout => (Status::Ok, inspect::layout(self.setup, meanwhile.addresses)),
            Topic::Histograms | Topic::Digests | Topic::Busiest => {
                (Status::Unavailable, Vec::new())
            }
        };
        let report = ReportHead {
            id: head.id,
            status,
        };
        Outgoing {
            bulk_crc: crc32fast::hash(&body),
            bulk: (!body.is_empty())
                .then(|| Bytes::from(body))
                .into_iter()
                .collect(),
            ..Outgoing::bare(Kind::REPORT, &report.encode())
        }
    }

    /// Returns a status document with the fields of a running core's status, as far as they are
    /// known.
    fn status(&self, wall: u64) -> Vec<u8> {
        let Setup {
            node,
            core,
            cores,
            groups,
            ..
        } = self.setup;
        let others = self.setup.nodes.iter().filter(|other| *other != node);
        let peers = others.map(|other| {
            let is_connected = self.peers.iter().any(|(_, peer)| *peer == other.0);
            json!({ "node": other.0, "connected": is_connected, "alive": false })
        });
        let text = format!(
            "core {core} is starting and has read {} MiB of its state and log",
            self.read >> 20
        );
        let trouble = json!({
            "what": "starting", "is_failure": true, "since_ns": self.began, "text": text,
            "what_to_do": "wait until the start has finished; other nodes, if there are any, serve its groups meanwhile",
        });
        let status = json!({
            "schema_version": 1, "version": env!("CARGO_PKG_VERSION"), "wall_ns": wall,
            "node": node.0, "core": core, "cores": cores, "groups_total": groups,
            "storage": "starting", "peers": peers.collect::<Vec<_>>(),
            "troubles": [trouble], "troubles_total": 1, "counters": {}, "groups": [], "next": null,
        });
        serde_json::to_vec(&status).expect("numbers and strings always serialize")
    }
}

#[cfg(test)]
mod tests {
    use machine::ids::{NodeId, Time};
    use net::counters::Counters;
    use net::request::ReplyHead;
    use net::request::RequestHead;
    use net::transport::SendError;
    use serde_json::Value;

    use super::*;
    use crate::setup::RetentionOptions;

    const PEER: ConnectionId = ConnectionId(1);
    const CLIENT: ConnectionId = ConnectionId(2);

    /// A fake transport that delivers `events` at the next poll, and records what was sent and
    /// closed.
    #[derive(Default)]
    struct Recorder {
        events: Vec<Event>,
        sent: Vec<(ConnectionId, Outgoing)>,
        closed: Vec<ConnectionId>,
    }

    impl Transport for Recorder {
        fn poll(&mut self, events: &mut Vec<Event>) {
            events.append(&mut self.events);
        }
        fn offer(&mut self, to: ConnectionId, frame: &mut Outgoing) -> Result<(), SendError> {
            self.sent.push((to, std::mem::take(frame)));
            Ok(())
        }
        fn flush(&mut self) {}
        fn close(&mut self, connection: ConnectionId) {
            self.closed.push(connection);
        }
        fn counters(&self) -> Counters {
            Counters::default()
        }
    }

    struct Still;

    impl Clock for Still {
        fn now(&self) -> Time {
            Time(5)
        }
        fn wall(&self) -> u64 {
            1_700_000_000_000_000_000
        }
    }

    fn frame(kind: u8, head: &[u8]) -> Frame {
        Frame {
            kind,
            head: Bytes::copy_from_slice(head),
            bulk: Bytes::new(),
            bulk_crc: 0,
            began_at: 0,
            arrived_at: 0,
        }
    }

    fn setup() -> Setup {
        Setup {
            node: NodeId(2),
            core: 0,
            cores: 1,
            nodes: vec![NodeId(1), NodeId(2)],
            founders: 2,
            groups: 3,
            election_timeout: 1,
            heartbeat_interval: 1,
            stopwatch: false,
            window_bytes: 1,
            is_rejoining: false,
            retention: RetentionOptions::default(),
            seed: 0,
        }
    }

    #[test]
    fn who_asks_is_answered_and_what_peers_say_waits_for_the_shard() {
        let query = |topic| {
            let (id, argument) = (9, 0);
            let head = InspectHead {
                id,
                topic,
                argument,
            };
            Event::Received(CLIENT, frame(Kind::INSPECT, &head.encode()))
        };
        let request = RequestHead {
            id: 8,
            ..RequestHead::default()
        };
        let peer = Remote::Peer {
            node: 1,
            incarnation: 7,
        };
        let events = vec![
            Event::Opened(PEER, peer),
            Event::Opened(CLIENT, Remote::Client),
            Event::Received(PEER, frame(Kind::ENVELOPE, b"beat")),
            query(Topic::Status),
            query(Topic::Layout),
            Event::Received(CLIENT, frame(Kind::REQUEST, &request.encode())),
            Event::Received(CLIENT, frame(Kind::REQUEST, b"nonsense")),
            Event::Closed(CLIENT),
        ];
        let mut transport = Recorder {
            events,
            ..Recorder::default()
        };
        let setup = setup();
        let meanwhile = Meanwhile {
            clock: &Still,
            addresses: &[],
        };
        let mut answering = Answering::new(&mut transport, &setup, Some(meanwhile));
        answering.has_read(LOOK_BYTES - 1);
        assert!(answering.transport.sent.is_empty(), "not at every byte");
        answering.has_read(1);
        let kept = answering.into_kept();
        assert!(
            matches!(kept[..], [Event::Opened(PEER, _), Event::Received(PEER, _)]),
            "{kept:?}"
        );
        let reply = |nth: usize| -> Value {
            let (to, report) = &transport.sent[nth];
            assert_eq!((*to, report.kind), (CLIENT, Kind::REPORT));
            serde_json::from_slice(&report.bulk[0]).expect("a document")
        };
        let status = reply(0);
        assert_eq!(status["storage"], "starting");
        assert_eq!(status["peers"][0]["connected"], true);
        assert_eq!(status["troubles"][0]["what"], "starting");
        assert_eq!(reply(1)["groups_total"], 3);
        let refused = ReplyHead::decode(&transport.sent[2].1.head).expect("a reply");
        assert_eq!((refused.id, refused.status), (8, Status::Unavailable));
        assert_eq!(
            (transport.sent.len(), &transport.closed[..]),
            (3, &[CLIENT][..])
        );
    }
}
