//! Rations the reports about a core, such as its status or its list of nodes.
//!
//! A report's work and size grow with the number of groups. So a turn makes only one, and the
//! connections take turns. A request waits as a copy, so that it pins no receive buffer.

use std::collections::{BTreeMap, VecDeque};

use net::inspect::InspectHead;
use net::request::{RequestHead, Status};
use net::transport::{ConnectionId, Frame, Transport};
use raft::ids::{GroupId, Time};
use raft::membership::MEMBERS_MAX;
use raft::state_machine::StateMachine;
use raft::target::ADDRESS_BYTES_MAX;
use wal::Device;

use crate::clock::Clock;
use crate::limits;
use crate::operations::ORDER;
use crate::shard::unfinished::UNFINISHED;
use crate::shard::{Shard, inspect};

/// A size in bytes that no valid order reaches. Each node of a target has an address, and far fewer
/// bytes of anything else.
const ORDER_BYTES_MAX: usize = 2 * MEMBERS_MAX * 2 * ADDRESS_BYTES_MAX;

/// A request for a report.
enum Asked {
    Inspection(InspectHead),
    /// A request with its body.
    Request(RequestHead, Vec<u8>),
}

/// The requests for reports that wait on each connection.
#[derive(Default)]
pub(crate) struct ReportQueue {
    waiting: BTreeMap<ConnectionId, VecDeque<Asked>>,
    /// The connection whose turn it is, or one before it.
    next: u64,
}

impl ReportQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Queues a request. Returns false if its connection has too many waiting.
    fn push(&mut self, connection: ConnectionId, asked: Asked) -> bool {
        let waiting = self.waiting.entry(connection).or_default();
        let has_room = waiting.len() < limits::CONNECTION_REPORTS_MAX;
        waiting.extend(has_room.then_some(asked));
        has_room
    }

    /// Drops the requests of a connection that was closed.
    pub(super) fn closed(&mut self, connection: ConnectionId) {
        self.waiting.remove(&connection);
    }

    fn pop(&mut self) -> Option<(ConnectionId, Asked)> {
        let later = self.waiting.range(ConnectionId(self.next)..).next();
        let connection = *later.or_else(|| self.waiting.first_key_value())?.0;
        self.next = connection.0.wrapping_add(1);
        let waiting = self.waiting.get_mut(&connection)?;
        let asked = waiting.pop_front()?;
        if waiting.is_empty() {
            self.waiting.remove(&connection);
        }
        Some((connection, asked))
    }
}

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Queues an inspection. Closes a connection on which too many requests wait.
    pub(super) fn asked_to_inspect(&mut self, connection: ConnectionId, frame: &Frame) {
        let Ok(head) = InspectHead::decode(&frame.head) else {
            return self.malformed(connection);
        };
        if !self.reports.push(connection, Asked::Inspection(head)) {
            self.turn.replies.counts.deaf += 1;
            self.io.transport.close(connection);
        }
    }

    /// Queues or refuses a request for a report. Only an order's body means anything.
    pub(super) fn asked_for_report(
        &mut self,
        connection: ConnectionId,
        head: &RequestHead,
        body: &[u8],
    ) {
        let body = if head.operation == ORDER { body } else { &[] };
        if body.len() > ORDER_BYTES_MAX {
            (self.turn.replies).refuse(connection, head, Status::Malformed, None);
        } else if !self
            .reports
            .push(connection, Asked::Request(*head, body.to_vec()))
        {
            (self.turn.replies).refuse(connection, head, Status::Busy, None);
        }
    }

    /// Makes the next report that a client waits for.
    pub(super) fn report_once(&mut self, now: Time, clock: &impl Clock) {
        self.limit_unsent();
        let Some((connection, asked)) = self.reports.pop() else {
            return;
        };
        self.turn.activity.has_news = true;
        let (head, body) = match asked {
            Asked::Inspection(head) => {
                return inspect::answer(self, connection, &head, (now, clock.wall()));
            }
            Asked::Request(head, body) => (head, body),
        };
        let slot = self.groups.slots.get(&GroupId(head.group)).copied();
        if let Some(slot) = slot.filter(|_| head.operation == UNFINISHED) {
            self.asked_for_unfinished(connection, &head, slot, (now, clock.wall()));
        } else if !self.asked_for_members(connection, &head, &body, now) {
            self.metrics.counts.unknown_group += 1;
            (self.turn.replies).refuse(connection, &head, Status::UnknownGroup, None);
        }
    }
}
