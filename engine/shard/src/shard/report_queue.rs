//! Rations the reports about a core, such as its status or its list of nodes.
//!
//! A report's work and size grow with the number of groups. So a turn makes only one, and the
//! connections take turns.

use std::collections::{BTreeMap, VecDeque};

use net::frame::Kind;
use net::request::Status;
use net::transport::{ConnectionId, Frame, Transport};
use raft::ids::{GroupId, Time};
use raft::state_machine::StateMachine;
use wal::Device;

use crate::clock::Clock;
use crate::limits;
use crate::shard::unfinished::UNFINISHED;
use crate::shard::{Shard, inspect};
use crate::turn::receive;

/// The requests for reports that wait on each connection.
#[derive(Default)]
pub(crate) struct ReportQueue {
    waiting: BTreeMap<ConnectionId, VecDeque<Frame>>,
    /// The connection whose turn it is, or one before it.
    next: u64,
}

impl ReportQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Queues a request. Returns false if its connection has too many waiting.
    pub(super) fn push(&mut self, connection: ConnectionId, frame: Frame) -> bool {
        let waiting = self.waiting.entry(connection).or_default();
        let has_room = waiting.len() < limits::CONNECTION_REPORTS_MAX;
        waiting.extend(has_room.then_some(frame));
        has_room
    }

    /// Drops the requests of a connection that was closed.
    pub(super) fn closed(&mut self, connection: ConnectionId) {
        self.waiting.remove(&connection);
    }

    fn pop(&mut self) -> Option<(ConnectionId, Frame)> {
        let later = self.waiting.range(ConnectionId(self.next)..).next();
        let connection = *later.or_else(|| self.waiting.first_key_value())?.0;
        self.next = connection.0.wrapping_add(1);
        let waiting = self.waiting.get_mut(&connection)?;
        let frame = waiting.pop_front()?;
        if waiting.is_empty() {
            self.waiting.remove(&connection);
        }
        Some((connection, frame))
    }
}

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Makes the next report that a client waits for.
    pub(super) fn report_once(&mut self, now: Time, clock: &impl Clock) {
        let Some((connection, frame)) = self.reports.pop() else {
            return;
        };
        self.turn.activity.has_news = true;
        if frame.kind == Kind::INSPECT {
            return inspect::answer(self, connection, &frame, (now, clock.wall()));
        }
        let head = receive::parse(&frame).expect("it was parsed before it was queued");
        let slot = self.groups.slots.get(&GroupId(head.group)).copied();
        if let Some(slot) = slot.filter(|_| head.operation == UNFINISHED) {
            self.asked_for_unfinished(connection, &head, slot, (now, clock.wall()));
        } else if !self.asked_for_members(connection, &head, &frame.bulk, now) {
            self.metrics.counts.unknown_group += 1;
            (self.turn.replies).refuse(connection, &head, Status::UnknownGroup, None);
        }
    }
}
