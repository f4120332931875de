//! A connection that follows the leader of a group, and retries each request until it has a final
//! reply.
//!
//! - A request is sent again with the same number after a "busy" reply, a change of leader, or a lost
//!   connection. The connection never assumes that a request has succeeded, and never abandons one.

use crate::basics::error::ProtocolFault;
use crate::generator::carrier::{Readiness, ThreadState};
use crate::generator::connection::{Connection, Lost};
use crate::generator::wire::Outbox;
use crate::generator::workload::mix;
use mio::Token;
use net::frame::Kind;
use net::request::{ReplyHead, Status};
use std::collections::VecDeque;
use std::ops::Range;

/// Small requests are combined into one write of up to this many bytes.
const WRITE_BYTES: usize = 64 * 1024;
/// The shortest and the longest backoff before a retry, in nanoseconds.
const PAUSE_NS_MIN: u64 = 100_000;
const PAUSE_NS_MAX: u64 = 50_000_000;

/// The source of the requests that a `LeaderConnection` sends. Each request is identified by a number.
pub(crate) trait Requests {
    /// Iterates over the numbers of the unanswered requests, in order.
    fn open(&self) -> impl Iterator<Item = u32>;

    /// Returns whether the request with this number is unanswered.
    fn is_open(&self, number: u32) -> bool;

    /// Appends the frame of a request to `outbox`. The frame is sent at the time `now`.
    fn write(&mut self, number: u32, now: u64, outbox: &mut Outbox, shared: &mut ThreadState);

    /// Handles the final reply to a request: a result, or a refusal that a retry would not change.
    fn answered(
        &mut self,
        number: u32,
        reply: &ReplyHead,
        records: &[u8],
        shared: &mut ThreadState,
    ) -> Result<(), ProtocolFault>;
}

#[derive(Debug)]
pub(crate) struct LeaderConnection {
    token: Token,
    group: u32,
    node: usize,
    connection: Option<Connection>,
    connected_before: bool,
    unsent: VecDeque<u32>,
    failures: u32,
    /// The end of the current backoff. Until then, nothing is sent and no connection is opened.
    paused_until: u64,
    reported_pause: u64,
}

impl LeaderConnection {
    /// Creates a connection that first tries the node with index `node`.
    pub(crate) fn new(token: Token, group: u32, node: usize) -> Self {
        Self {
            token,
            group,
            node,
            connection: None,
            connected_before: false,
            unsent: VecDeque::new(),
            failures: 0,
            paused_until: 0,
            reported_pause: 0,
        }
    }

    /// Returns the index of the node that the connection currently uses.
    pub(crate) fn node(&self) -> usize {
        self.node
    }

    pub(crate) fn is_greeted(&self) -> bool {
        self.connection.as_ref().is_some_and(Connection::is_greeted)
    }

    /// Returns the time at which the current backoff ends. Each backoff is returned only once.
    pub(crate) fn take_pause(&mut self) -> Option<u64> {
        let news = self.paused_until > self.reported_pause;
        self.reported_pause = self.reported_pause.max(self.paused_until);
        news.then_some(self.paused_until)
    }

    /// Returns the end of the current backoff, if there is one.
    pub(crate) fn paused(&self) -> Option<u64> {
        Some(self.paused_until).filter(|&until| until > 0)
    }

    /// Queues the request with this number, which the next call of `pump` sends.
    pub(crate) fn send(&mut self, number: u32) {
        self.unsent.push_back(number);
    }

    /// Connects if necessary and sends the queued requests, unless a backoff is in progress.
    pub(crate) fn pump(
        &mut self,
        now: u64,
        requests: &mut impl Requests,
        shared: &mut ThreadState,
    ) -> Result<(), ProtocolFault> {
        if now < self.paused_until {
            return Ok(());
        }
        self.paused_until = 0;
        let Some(connection) = &self.connection else {
            self.connect(now, shared);
            return Ok(());
        };
        if connection.is_writable() {
            let written = self.write(requests, shared);
            self.settle(written, now, requests, shared)?;
        }
        Ok(())
    }

    /// Handles an event that says that the connection is readable or writable.
    pub(crate) fn ready(
        &mut self,
        readiness: Readiness,
        now: u64,
        requests: &mut impl Requests,
        shared: &mut ThreadState,
    ) -> Result<(), ProtocolFault> {
        let done = self.advance(readiness, requests, shared);
        self.settle(done, now, requests, shared)?;
        self.pump(now, requests, shared)
    }

    fn advance(
        &mut self,
        readiness: Readiness,
        requests: &mut impl Requests,
        shared: &mut ThreadState,
    ) -> Result<(), Lost> {
        if let Some(connection) = &mut self.connection
            && (readiness.writable || connection.is_securing())
        {
            connection.writable(&mut shared.pool)?;
        }
        loop {
            let Some(connection) = &mut self.connection else {
                return Ok(());
            };
            let more = connection.fill(readiness.ended)?;
            while let Some(found) = self
                .connection
                .as_mut()
                .map_or(Ok(None), Connection::take)?
            {
                if found.kind != Kind::REPLY {
                    return Err(Lost::Fault(ProtocolFault::Kind(found.kind)));
                }
                self.failures = 0;
                self.replied(found.head, found.bulk, requests, shared)?;
            }
            if !more {
                return Ok(());
            }
        }
    }

    fn connect(&mut self, now: u64, shared: &mut ThreadState) {
        let core = shared.target.core_of(self.group);
        let address = shared.target.address(self.node, core);
        match Connection::open(address, shared.target, &shared.registry, self.token) {
            Ok(connection) => {
                self.connection = Some(connection);
                shared.tally.reconnects += u64::from(self.connected_before);
                self.connected_before = true;
            }
            Err(_) => self.pause(now),
        }
    }

    /// Sends the queued requests until the socket is full. Small requests share a write.
    fn write(
        &mut self,
        requests: &mut impl Requests,
        shared: &mut ThreadState,
    ) -> Result<(), Lost> {
        while !self.unsent.is_empty() {
            let Some(connection) = &mut self.connection else {
                return Ok(());
            };
            if !connection.is_writable() {
                return Ok(());
            }
            let now = shared.clock.now();
            let mut outbox = shared.pool.take();
            while let Some(number) = self.unsent.pop_front() {
                let before = outbox.as_bytes().len();
                requests.write(number, now, &mut outbox, shared);
                let bytes = outbox.as_bytes().len();
                // Stop if one more request of this size would exceed the limit.
                if bytes + (bytes - before) > WRITE_BYTES {
                    break;
                }
            }
            connection.send(outbox, &mut shared.pool)?;
        }
        Ok(())
    }

    /// Handles a reply, whose head and body are given as ranges of the receive buffer.
    fn replied(
        &mut self,
        head: Range<usize>,
        bulk: Range<usize>,
        requests: &mut impl Requests,
        shared: &mut ThreadState,
    ) -> Result<(), Lost> {
        let connection = self.connection.as_ref().expect("the reply lies in it");
        let head = &connection.bytes()[head];
        let reply = ReplyHead::decode(head).map_err(|_| Lost::Fault(ProtocolFault::Head))?;
        let number = u32::try_from(reply.id).ok();
        let Some(number) = number.filter(|&number| requests.is_open(number)) else {
            return Err(Lost::Fault(ProtocolFault::UnknownReply(reply.id)));
        };
        match reply.status {
            Status::Busy | Status::Unavailable => {
                shared.tally.busy += 1;
                self.unsent.push_back(number);
                self.pause(shared.clock.now());
            }
            Status::NotLeader | Status::ShuttingDown => {
                shared.tally.not_leader += 1;
                self.turn_to(reply.leader, shared.clock.now(), requests, shared);
            }
            _ => {
                let records = &connection.bytes()[bulk];
                let taken = requests.answered(number, &reply, records, shared);
                taken.map_err(Lost::Fault)?;
            }
        }
        Ok(())
    }

    /// Switches to the node that a reply has named as leader. If the reply named none, switches to the next node.
    fn turn_to(
        &mut self,
        leader: u32,
        now: u64,
        requests: &impl Requests,
        shared: &mut ThreadState,
    ) {
        let named = shared
            .target
            .position(leader)
            .filter(|&node| node != self.node);
        self.disconnect(requests, shared);
        match named {
            Some(node) => self.node = node,
            None => {
                self.node = shared.target.next_node(self.node);
                self.pause(now);
            }
        }
    }

    /// Closes the connection, and queues all unanswered requests to be sent again.
    fn disconnect(&mut self, requests: &impl Requests, shared: &mut ThreadState) {
        if let Some(connection) = self.connection.take() {
            connection.close(&shared.registry, &mut shared.pool);
        }
        self.unsent.clear();
        self.unsent.extend(requests.open());
    }

    fn settle(
        &mut self,
        done: Result<(), Lost>,
        now: u64,
        requests: &impl Requests,
        shared: &mut ThreadState,
    ) -> Result<(), ProtocolFault> {
        match done {
            Ok(()) => Ok(()),
            Err(Lost::Fault(fault)) => Err(fault),
            Err(Lost::Closed) => {
                self.disconnect(requests, shared);
                // After the first failure the same node is tried again, because it may only have
                // dropped the connection.
                if self.failures > 0 {
                    self.node = shared.target.next_node(self.node);
                }
                self.pause(now);
                Ok(())
            }
        }
    }

    /// Starts an exponential backoff, with jitter so that clients do not retry at the same time.
    fn pause(&mut self, now: u64) {
        let longest = (PAUSE_NS_MIN << self.failures.min(16)).min(PAUSE_NS_MAX);
        let spread = mix(now ^ self.token.0 as u64) % (longest / 2 + 1);
        self.paused_until = now + longest / 2 + spread;
        self.failures += 1;
    }
}
