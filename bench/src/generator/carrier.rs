//! A carrier is one connection of the load, with the client sessions that share it.
//!
//! - Each session has a bounded number of requests in flight, which is its window.
//! - The status `exists` counts as success, because a request may have been sent twice.
//! - Only the key of a request is stored. The request's transfers are regenerated from the key for each attempt.

use crate::basics::clock::Clock;
use crate::basics::error::ProtocolFault;
use crate::generator::acks::StreamLog;
use crate::generator::connection::Pool;
use crate::generator::line::{LeaderConnection, Requests};
use crate::generator::wire::Outbox;
use crate::generator::workload::{BatchKey, RECORD_SIZE, Workload};
use crate::measurement::tally::{Departure, Tally};
use crate::nodes::access::Access;
use ledger::instruction::operation::CREATE_TRANSFERS;
use mio::{Registry, Token};
use net::request::{Consistency, ReplyHead, RequestHead, Status};
use std::collections::VecDeque;

/// The state that all connections of one load thread share.
#[derive(Debug)]
pub(crate) struct ThreadState<'a> {
    pub(crate) target: Access<'a>,
    pub(crate) workload: &'a Workload,
    pub(crate) clock: Clock,
    pub(crate) registry: Registry,
    pub(crate) pool: Pool,
    pub(crate) tally: Tally,
    /// The outcomes of the batches, with one log per stream.
    pub(crate) logs: Vec<StreamLog>,
    pub(crate) acknowledged: u64,
}

/// The events that epoll has reported for a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Readiness {
    /// True if the socket can accept more bytes.
    pub(crate) writable: bool,
    /// True if the peer has closed its side.
    pub(crate) ended: bool,
}

/// A request in flight.
#[derive(Clone, Copy, Debug)]
struct Flight {
    sequence: u32,
    /// The number of the session that sent the request.
    client: u32,
    departure: Departure,
    left: u64,
    tries: u32,
}

/// The sessions that share a connection. It holds the first session's number, the count of sessions,
/// and the limit of requests in flight per session.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Party {
    pub(crate) first: u32,
    pub(crate) count: u32,
    pub(crate) window: u32,
}

/// A connection and its sessions.
#[derive(Debug)]
pub(crate) struct Carrier {
    line: LeaderConnection,
    sessions: Sessions,
}

/// The requests in flight of all sessions on one connection.
#[derive(Debug)]
struct Sessions {
    group: u32,
    /// The index of this connection's stream in `ThreadState::logs`.
    stream: usize,
    /// The requests in flight, ordered by sequence number.
    flights: VecDeque<Flight>,
    /// The free slots in the sessions' windows. Each entry is the number of a session.
    free: Vec<u32>,
}

impl Carrier {
    /// Creates a carrier for the sessions of `party`. It first connects to the node with index
    /// `node`.
    pub(crate) fn new(token: Token, stream: usize, group: u32, node: usize, party: Party) -> Self {
        let sessions = party.first..party.first + party.count;
        let free: Vec<u32> = (0..party.window).flat_map(|_| sessions.clone()).collect();
        Self {
            line: LeaderConnection::new(token, group, node),
            sessions: Sessions {
                group,
                stream,
                flights: VecDeque::with_capacity(free.len()),
                free,
            },
        }
    }

    /// Returns the number of further requests that the sessions' windows allow.
    pub(crate) fn free(&self) -> usize {
        self.sessions.free.len()
    }

    /// Returns whether every request has been answered.
    pub(crate) fn is_settled(&self) -> bool {
        self.sessions.flights.is_empty()
    }

    pub(crate) fn is_greeted(&self) -> bool {
        self.line.is_greeted()
    }

    /// Returns the time at which the current backoff ends. Each backoff is returned only once.
    pub(crate) fn take_pause(&mut self) -> Option<u64> {
        self.line.take_pause()
    }

    /// Returns the index of the node that the carrier currently uses.
    pub(crate) fn node(&self) -> usize {
        self.line.node()
    }

    /// Queues a new request, which the next call of `pump` sends.
    pub(crate) fn begin(&mut self, departure: Departure, logs: &mut [StreamLog]) {
        let client = self.take_slot();
        let BatchKey { sequence, .. } = logs[self.sessions.stream].begin();
        self.sessions.flights.push_back(Flight {
            sequence,
            client,
            departure,
            left: 0,
            tries: 0,
        });
        self.line.send(sequence);
    }

    /// Reserves a window slot for a cross-group transaction, which uses other connections. Returns
    /// the slot's session, which must later be passed to `give_back`.
    pub(crate) fn take_slot(&mut self) -> u32 {
        self.sessions.free.pop().expect("the caller asked before")
    }

    /// Frees a window slot that `take_slot` has reserved.
    pub(crate) fn give_back(&mut self, client: u32) {
        self.sessions.free.push(client);
    }

    /// Connects if necessary and sends the queued requests, without blocking.
    pub(crate) fn pump(&mut self, now: u64, shared: &mut ThreadState) -> Result<(), ProtocolFault> {
        self.line.pump(now, &mut self.sessions, shared)
    }

    /// Handles an event that says that the connection is readable or writable.
    pub(crate) fn ready(
        &mut self,
        readiness: Readiness,
        now: u64,
        shared: &mut ThreadState,
    ) -> Result<(), ProtocolFault> {
        self.line.ready(readiness, now, &mut self.sessions, shared)
    }
}

impl Requests for Sessions {
    fn open(&self) -> impl Iterator<Item = u32> {
        self.flights.iter().map(|flight| flight.sequence)
    }

    fn is_open(&self, sequence: u32) -> bool {
        self.find(sequence).is_some()
    }

    fn write(&mut self, sequence: u32, now: u64, outbox: &mut Outbox, shared: &mut ThreadState) {
        let index = self.find(sequence).expect("only flights wait to be sent");
        let flight = &mut self.flights[index];
        if flight.tries == 0 {
            shared.tally.departs(flight.departure, now);
        }
        flight.left = now;
        flight.tries += 1;
        let head = RequestHead {
            id: sequence.into(),
            group: self.group.into(),
            operation: CREATE_TRANSFERS,
            consistency: Consistency::Linearizable,
            sent_at: now,
            // Client ids begin at 1, because 0 means that a request has no client.
            client: u128::from(flight.client) + 1,
            number: sequence.into(),
        };
        let key = shared.logs[self.stream].key(sequence);
        let bulk = shared.workload.batch() as usize * RECORD_SIZE;
        outbox.push_request(shared.target.cluster, &head, bulk, |records| {
            shared.workload.fill(self.group, key, records);
        });
    }

    fn answered(
        &mut self,
        sequence: u32,
        reply: &ReplyHead,
        results: &[u8],
        shared: &mut ThreadState,
    ) -> Result<(), ProtocolFault> {
        let index = self.find(sequence).expect("it is open");
        let (now, batch) = (shared.clock.now(), shared.workload.batch());
        let is_done = reply.status == Status::Ok;
        if is_done {
            let tally = &mut shared.tally;
            let refused = |status| tally.refuses(status, now);
            let log = &mut shared.logs[self.stream];
            let acknowledged = log.answered(sequence, results, batch, refused)?;
            shared.acknowledged += acknowledged;
            shared.tally.accepts(acknowledged, now);
        } else {
            // The server did not execute this attempt. It may have executed an earlier one whose
            // reply was lost, so only a first attempt counts as refused.
            if self.flights[index].tries == 1 {
                shared.logs[self.stream].refused(sequence);
            }
            let status = reply.status as u8;
            shared.tally.refuses_request(status, batch.into(), now);
        }
        let flight = self.flights.remove(index).expect("found above");
        self.free.push(flight.client);
        if is_done {
            let server_ns = reply.replied_at.saturating_sub(reply.arrived_at);
            shared
                .tally
                .answered(flight.departure, flight.left, now, server_ns);
        }
        Ok(())
    }
}

impl Sessions {
    /// Returns the index in `flights` of the request with this sequence number.
    fn find(&self, sequence: u32) -> Option<usize> {
        self.flights
            .binary_search_by_key(&sequence, |flight| flight.sequence)
            .ok()
    }
}
