//! Limits the rate of the reports about a core, such as its status or its list of nodes.
//!
//! A report's work and size grow with the number of groups. So each pass of the event loop makes only
//! one, and serves the connections round-robin. A waiting request is copied, so that it pins no receive
//! buffer.

use std::collections::{BTreeMap, VecDeque};

use net::inspect::InspectHead;
use net::request::{RequestHead, Status};
use net::transport::{ConnectionId, Frame, Transport};
use raft::pool::GROUPS_MAX;
use raft::quorum::VOTERS_MAX;

use crate::limits;
use crate::operations::ORDER;
use crate::turn::Turn;

/// An upper bound on the bytes of a valid membership change. The largest is an assignment of groups to
/// nodes, which has one byte for each replica, plus the lists of nodes and their addresses.
const CHANGE_BYTES_MAX: usize = GROUPS_MAX * VOTERS_MAX + 60 * 1024;

const _: () = assert!(CHANGE_BYTES_MAX <= net::limits::CLIENT_BULK_BYTES_MAX);

pub(crate) enum ReportRequest {
    Inspection(InspectHead),
    Request(RequestHead, Vec<u8>),
}

/// The requests for reports that wait on each connection.
#[derive(Default)]
pub(crate) struct ReportQueue {
    waiting: BTreeMap<ConnectionId, VecDeque<ReportRequest>>,
    /// The round-robin cursor. The first waiting connection with at least this id is served next.
    next: u64,
}

impl ReportQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Queues a request. Returns false if its connection has too many waiting.
    fn push(&mut self, connection: ConnectionId, request: ReportRequest) -> bool {
        let waiting = self.waiting.entry(connection).or_default();
        let has_room = waiting.len() < limits::CONNECTION_REPORTS_MAX;
        waiting.extend(has_room.then_some(request));
        has_room
    }

    pub(crate) fn closed(&mut self, connection: ConnectionId) {
        self.waiting.remove(&connection);
    }

    pub(crate) fn pop(&mut self) -> Option<(ConnectionId, ReportRequest)> {
        let later = self.waiting.range(ConnectionId(self.next)..).next();
        let connection = *later.or_else(|| self.waiting.first_key_value())?.0;
        self.next = connection.0.wrapping_add(1);
        let waiting = self.waiting.get_mut(&connection)?;
        let request = waiting.pop_front()?;
        if waiting.is_empty() {
            self.waiting.remove(&connection);
        }
        Some((connection, request))
    }

    /// Queues an inspection. Closes a connection on which too many requests wait. Returns false if
    /// the frame is malformed.
    pub(crate) fn queue_inspection(
        &mut self,
        turn: &mut Turn,
        transport: &mut dyn Transport,
        connection: ConnectionId,
        frame: &Frame,
    ) -> bool {
        let Ok(head) = InspectHead::decode(&frame.head) else {
            return false;
        };
        if !self.push(connection, ReportRequest::Inspection(head)) {
            turn.replies.counts.deaf += 1;
            transport.close(connection);
        }
        true
    }

    /// Queues or refuses a request for a report. Only a membership change has a meaningful body.
    pub(crate) fn queue_request(
        &mut self,
        turn: &mut Turn,
        connection: ConnectionId,
        head: &RequestHead,
        body: &[u8],
    ) {
        let body = if head.operation == ORDER { body } else { &[] };
        if body.len() > CHANGE_BYTES_MAX {
            (turn.replies).refuse(connection, head, Status::Malformed, None);
        } else if !self.push(connection, ReportRequest::Request(*head, body.to_vec())) {
            (turn.replies).refuse(connection, head, Status::Busy, None);
        }
    }
}

#[test]
fn the_largest_assignment_is_within_the_limit_of_a_change() {
    use machine::ids::NodeId;
    use raft::pool::{ADDRESSES_MAX, Assignment, NODES_MAX, Pool};
    use raft::target::{ADDRESS_BYTES_MAX, Target};

    let nodes = |count: usize| Vec::from_iter((1..=count as u32).map(NodeId));
    let address = |node| (node, "a".repeat(ADDRESS_BYTES_MAX));
    let cluster = Target {
        voters: nodes(NODES_MAX),
        resting: nodes(NODES_MAX - 1),
        addresses: nodes(ADDRESSES_MAX).into_iter().map(address).collect(),
        ..Target::default()
    };
    let copies = VOTERS_MAX as u8;
    let assignment = Assignment {
        pool: Pool { cluster, copies }.into(),
        removed: nodes(raft::membership::RETIRED_MAX),
        voters: vec![nodes(VOTERS_MAX); GROUPS_MAX],
    };
    assert!(crate::shard::orders::assignment_body(0, &assignment).len() <= CHANGE_BYTES_MAX);
}
