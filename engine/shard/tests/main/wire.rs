//! A simulated network that delivers frames between the nodes and the test client in virtual time.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;

use bytes::Bytes;
use net::counters::Counters;
use net::tls::name::Holder;
use net::transport::{ConnectionId, Event, Frame, Outgoing, Remote, SendError, Transport};

/// The one-way latency of the network, in nanoseconds.
pub(crate) const DELAY_NS: u64 = 100_000;

#[derive(Default)]
pub(crate) struct Net {
    pub(crate) now: u64,
    /// An additional one-way latency for every frame, in nanoseconds.
    pub(crate) distance: u64,
    /// A further one-way latency for the frames from and to single nodes.
    pub(crate) remoteness: BTreeMap<u32, u64>,
    queues: BTreeMap<u32, VecDeque<(u64, Event)>>,
    /// For each connection, its owner, the node at the other end, and that node's id for the
    /// connection.
    ends: BTreeMap<ConnectionId, (u32, u32, ConnectionId)>,
    next: u64,
    /// The pairs of sender and receiver whose frames are dropped.
    cut: BTreeSet<(u32, u32)>,
    /// The nodes that do not read, so that sending to them fails with "busy".
    pub(crate) deaf: BTreeSet<u32>,
    /// The "frame sent" events that are held back, each with its node, to simulate full client sockets. With `None`,
    /// these events are delivered at once.
    pub(crate) unsent: Option<Vec<(u32, Event)>>,
    /// The certificate holder at the other end of each of the nodes' connections.
    pub(crate) holders: BTreeMap<ConnectionId, Holder>,
    /// The heads and the bodies of the frames that were sent, if they are recorded.
    pub(crate) buffers: Option<Vec<Bytes>>,
    /// The network counters that every node's transport reports.
    pub(crate) counters: Counters,
}

/// A handle to the simulated network, which all nodes share.
#[derive(Clone, Default)]
pub(crate) struct Wire(pub(crate) Rc<RefCell<Net>>);

/// One node's transport on the simulated network.
pub(crate) struct WireEnd {
    pub(crate) wire: Wire,
    pub(crate) node: u32,
}

impl Wire {
    pub(crate) fn end(&self, node: u32) -> WireEnd {
        let wire = self.clone();
        WireEnd { wire, node }
    }

    /// Opens a connection between two nodes, and informs each of the other's identity.
    pub(crate) fn connect(
        &self,
        a: (u32, Remote),
        b: (u32, Remote),
    ) -> (ConnectionId, ConnectionId) {
        let mut net = self.0.borrow_mut();
        let (left, right) = (ConnectionId(net.next + 1), ConnectionId(net.next + 2));
        net.next += 2;
        net.ends.insert(left, (a.0, b.0, right));
        net.ends.insert(right, (b.0, a.0, left));
        let now = net.now;
        net.queue(a.0, now, Event::Opened(left, b.1));
        net.queue(b.0, now, Event::Opened(right, a.1));
        (left, right)
    }

    /// Breaks all connections of the node, and drops the events that wait for it.
    pub(crate) fn isolate(&self, node: u32) {
        let mut net = self.0.borrow_mut();
        let gone: Vec<_> = net
            .ends
            .iter()
            .filter(|(_, (owner, other, _))| *owner == node || *other == node)
            .map(|(connection, (owner, _, _))| (*connection, *owner))
            .collect();
        let now = net.now;
        for (connection, owner) in gone {
            net.ends.remove(&connection);
            if owner != node {
                net.queue(owner, now, Event::Closed(connection));
            }
        }
        net.queues.remove(&node);
    }

    pub(crate) fn are_connected(&self, a: u32, b: u32) -> bool {
        let net = self.0.borrow();
        (net.ends.values()).any(|(owner, other, _)| (*owner, *other) == (a, b))
    }

    /// Drops all frames between the two nodes, in both directions, until `heal` is called.
    pub(crate) fn cut(&self, a: u32, b: u32) {
        let mut net = self.0.borrow_mut();
        net.cut.insert((a, b));
        net.cut.insert((b, a));
    }

    /// Lets frames between the two nodes pass again.
    pub(crate) fn heal(&self, a: u32, b: u32) {
        let mut net = self.0.borrow_mut();
        net.cut.remove(&(a, b));
        net.cut.remove(&(b, a));
    }

    /// Delivers the "frame sent" events that were held back, and stops holding back further ones.
    pub(crate) fn report_sent(&self) {
        let mut net = self.0.borrow_mut();
        let now = net.now;
        for (node, sent) in net.unsent.take().unwrap_or_default() {
            net.queue(node, now, sent);
        }
    }

    /// Returns the time at which the next network event of a node is due.
    pub(crate) fn next_event_of(&self, node: u32) -> Option<u64> {
        let net = self.0.borrow();
        let front = net.queues.get(&node).and_then(VecDeque::front);
        front.map(|(at, _)| *at)
    }
}

impl Net {
    fn queue(&mut self, node: u32, at: u64, event: Event) {
        self.queues.entry(node).or_default().push_back((at, event));
    }
}

impl Transport for WireEnd {
    fn counters(&self) -> Counters {
        self.wire.0.borrow().counters.clone()
    }

    fn poll(&mut self, events: &mut Vec<Event>) {
        let mut net = self.wire.0.borrow_mut();
        let now = net.now;
        let Some(queue) = net.queues.get_mut(&self.node) else {
            return;
        };
        while queue.front().is_some_and(|(at, _)| *at <= now) {
            events.extend(queue.pop_front().map(|(_, event)| event));
        }
    }

    fn offer(&mut self, to: ConnectionId, frame: &mut Outgoing) -> Result<(), SendError> {
        let mut net = self.wire.0.borrow_mut();
        let Some((owner, other, remote)) = net.ends.get(&to).copied() else {
            return Err(SendError::Closed);
        };
        assert_eq!(owner, self.node, "a node sends on its own connections");
        if net.deaf.contains(&other) {
            return Err(SendError::Busy);
        }
        let frame = std::mem::take(frame);
        let remoteness = [owner, other].map(|node| net.remoteness.get(&node).copied().unwrap_or(0));
        let at = net.now + DELAY_NS + net.distance + remoteness[0] + remoteness[1];
        let bulk = Bytes::from(frame.bulk.concat());
        assert_eq!(
            crc32fast::hash(&bulk),
            frame.bulk_crc,
            "the sender knows its bulk's checksum"
        );
        if frame.token != 0 {
            let now = net.now;
            let sent = Event::Sent(to, frame.token, now);
            match &mut net.unsent {
                Some(unsent) => unsent.push((owner, sent)),
                None => net.queue(owner, now, sent),
            }
        }
        if !net.cut.contains(&(owner, other)) {
            let frame = Frame {
                kind: frame.kind,
                head: Bytes::from(frame.head),
                bulk,
                bulk_crc: frame.bulk_crc,
                began_at: at,
                arrived_at: at,
            };
            if let Some(buffers) = &mut net.buffers {
                buffers.extend([frame.head.clone(), frame.bulk.clone()]);
            }
            net.queue(other, at, Event::Received(remote, frame));
        }
        Ok(())
    }

    fn flush(&mut self) {}

    fn holder(&self, connection: ConnectionId) -> Option<Holder> {
        self.wire.0.borrow().holders.get(&connection).copied()
    }

    fn close(&mut self, connection: ConnectionId) {
        let mut net = self.wire.0.borrow_mut();
        let now = net.now;
        if let Some((owner, other, remote)) = net.ends.remove(&connection) {
            net.ends.remove(&remote);
            net.queue(owner, now, Event::Closed(connection));
            net.queue(other, now + DELAY_NS, Event::Closed(remote));
        }
    }
}
