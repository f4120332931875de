//! Adds a client's consistency or durability option (its `Demand`) to sub-requests, and routes
//! follower reads to the nearest node.
//!
//! Each node is tried once. After that, the node with the shortest round trip is used for as long
//! as it answers.
//!
//! A write fails as soon as a leader reports that the requested copies cannot be made. The write counts as refused only
//! if no earlier try can have been executed.

use std::collections::{BTreeMap, BTreeSet};

use ledger::instruction::operation::CLOSE_TIME;
use machine::ids::Time;
use net::demand::Demand;
use net::request::{ReplyHead, RequestHead, Status};
use net::tigerbeetle::message::Reason;
use shard::shard::orders::CORE;
use shard::shard::reads::{CANCEL, PROBE};

use crate::service::sessions::{REGISTER, SESSION_OF};

/// The time for which a node that has failed is tried only after all others.
const SHUNNED_NS: u64 = 30_000_000_000;

#[derive(Clone, Copy, Debug, Default)]
struct Node {
    round_trip: Option<u64>,
    failed_at: Option<Time>,
}

/// The routing state of a worker that has a consistency or durability option.
#[derive(Debug)]
pub(super) struct Demands {
    demand: Demand,
    /// The measurements of each node, by node index.
    nodes: BTreeMap<usize, Node>,
    /// The node index of each read in flight, by sub-request id.
    reads_in_flight: BTreeMap<u64, usize>,
    /// The clients whose current request has obtained a closed timestamp, after which the groups assign only later
    /// timestamps.
    ///
    /// Such a request reads from the leaders, because it must see everything up to that timestamp.
    closing: BTreeSet<u128>,
    /// The time at which a node last redirected a read of a group to the leader, by group and node
    /// index. Such a node usually has no copy of the group.
    redirected_at: BTreeMap<(u64, usize), Time>,
    /// The id of each group's last redirected read, whose next try goes to the leader.
    redirected: BTreeMap<u64, u64>,
    /// For each write, by sub-request id, the number of its tries that may have been executed.
    open_tries: BTreeMap<u64, u32>,
    /// Set if a leader has reported, since the client was last idle, that a write's requested copies cannot be made.
    impossible: Option<Impossible>,
}

/// A write's requested copies cannot be made. The variants say whether the write may have been executed anyway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Impossible {
    NotExecuted,
    MaybeExecuted,
}

impl Demands {
    pub(super) fn new(demand: Demand, nodes: usize) -> Self {
        Self {
            demand,
            nodes: (0..nodes)
                .map(|node_index| (node_index, Node::default()))
                .collect(),
            reads_in_flight: BTreeMap::new(),
            closing: BTreeSet::new(),
            redirected_at: BTreeMap::new(),
            redirected: BTreeMap::new(),
            open_tries: BTreeMap::new(),
            impossible: None,
        }
    }

    pub(super) const fn only_reads(&self) -> bool {
        matches!(self.demand, Demand::Fresh(_))
    }

    pub(super) fn end_request(&mut self, client: u128) {
        self.closing.remove(&client);
    }

    /// Encodes the option in a sub-request's header, and returns the index of the node to send it
    /// to: `leader`, or the nearest node for a follower read.
    pub(super) fn route(&mut self, head: &mut RequestHead, leader: usize, now: Time) -> usize {
        if matches!(head.group, PROBE | CANCEL) {
            return self
                .reads_in_flight
                .get(&head.number)
                .copied()
                .unwrap_or(leader);
        }
        if head.operation == CLOSE_TIME && self.only_reads() {
            self.closing.insert(head.client);
        }
        if head.group == CORE
            || matches!(head.operation, REGISTER | SESSION_OF)
            || ledger::id_check::is_check(head.operation)
            || self.closing.contains(&head.client)
            || self.redirected.get(&head.group) == Some(&head.id)
        {
            return leader;
        }
        if !self.only_reads() {
            *self.open_tries.entry(head.id).or_default() += 1;
            head.group = self.demand.encode(head.group);
            return leader;
        }
        if let Some(silent) = self.reads_in_flight.remove(&head.id) {
            self.failed(silent, now);
        }
        let nearest = self.nodes.iter().min_by_key(|(index, node)| {
            let redirected_at = self.redirected_at.get(&(head.group, **index)).copied();
            let shunned = node
                .failed_at
                .max(redirected_at)
                .filter(|at| now.since(*at) < SHUNNED_NS);
            (shunned, node.round_trip)
        });
        let (&node_index, _) = nearest.expect("a layout has nodes");
        head.group = self.demand.encode(head.group);
        self.reads_in_flight.insert(head.id, node_index);
        node_index
    }

    /// Removes the encoded option from a reply of the node at index `node_index`, and records the node's
    /// round trip or failure.
    pub(super) fn answered(&mut self, head: &mut ReplyHead, node_index: usize, now: Time) {
        head.group = Demand::decode(head.group).map_or(head.group, |(_, group)| group);
        self.count_answer(head);
        // Ignore the late refusal of a cancelled read, which may already have been sent to another
        // node.
        if self.reads_in_flight.get(&head.id) != Some(&node_index) && head.status != Status::Ok
            || self.reads_in_flight.remove(&head.id).is_none()
        {
            return;
        }
        let node = self.nodes.entry(node_index).or_default();
        match head.status {
            Status::Ok => {
                let inside = head.replied_at.saturating_sub(head.arrived_at);
                let way = now.since(Time(head.sent_at)).saturating_sub(inside);
                node.round_trip = Some(node.round_trip.map_or(way, |least| least.min(way)));
            }
            // The node has not failed. It names the leader, so it knows the group, and the group merely
            // has another version of the directory of ledgers.
            Status::UnknownGroup if head.leader != 0 => {}
            // The node has not added this split-off group yet, so the next try goes to the leader.
            Status::UnknownGroup => _ = self.redirected.insert(head.group, head.id),
            Status::NotLeader if head.leader != 0 => {
                self.redirected_at.insert((head.group, node_index), now);
                self.redirected.insert(head.group, head.id);
            }
            _ => self.failed(node_index, now),
        }
    }

    /// Counts the answer to one try of a write. If the leader says that the demanded copies cannot be made, the answer
    /// becomes a refusal that the coordinator does not retry.
    fn count_answer(&mut self, head: &mut ReplyHead) {
        let Some(open) = self.open_tries.get_mut(&head.id) else {
            return;
        };
        *open -= u32::from(head.status != Status::Unavailable);
        let is_settled = *open == 0;
        if is_settled || head.status == Status::Ok {
            self.open_tries.remove(&head.id);
        }
        if head.is_impossible() {
            (head.status, head.index) = (Status::UnknownOperation, 0);
            self.impossible = self.impossible.max(Some(match is_settled {
                true => Impossible::NotExecuted,
                false => Impossible::MaybeExecuted,
            }));
        }
    }

    /// Corrects the reason for which the coordinator has ended a request, if the real cause may be that the requested
    /// copies cannot be made.
    ///
    /// `is_untouched` says that the request is known not to have been executed.
    pub(super) fn correct(&self, reason: &mut Reason, is_untouched: &mut bool) {
        match self.impossible {
            Some(Impossible::MaybeExecuted) if *reason == Reason::InvalidOperation => {
                (*reason, *is_untouched) = (Reason::NoSession, false);
            }
            // The dispatcher would otherwise send the request again for ever.
            Some(_) if *is_untouched => *reason = Reason::InvalidOperation,
            _ => {}
        }
    }

    /// Forgets all writes. Call it when no request is in flight.
    pub(super) fn rest(&mut self) {
        self.open_tries.clear();
        self.impossible = None;
    }

    /// Resets the measurements of a node that has joined or moved, so that it is tried again.
    pub(super) fn found(&mut self, node_index: usize) {
        self.nodes.insert(node_index, Node::default());
    }

    /// Handles a lost connection to a node, and returns the ids of the reads to send again.
    pub(super) fn lost(&self, node_index: usize) -> Vec<u64> {
        let there = self
            .reads_in_flight
            .iter()
            .filter(|(_, at)| **at == node_index);
        there.map(|(id, _)| *id).collect()
    }

    fn failed(&mut self, node_index: usize, now: Time) {
        let node = self.nodes.entry(node_index).or_default();
        node.failed_at = Some(now);
        node.round_trip.get_or_insert(u64::MAX);
    }
}

#[test]
fn reads_go_to_the_nearest_node_that_answers() {
    let mut demands = Demands::new(Demand::Fresh(net::demand::Freshness::Quorum), 3);
    let mut read = |now: u64, status| {
        let mut head = RequestHead {
            id: now,
            sent_at: now,
            ..RequestHead::default()
        };
        let node_index = demands.route(&mut head, 0, Time(now));
        demands.answered(
            &mut head.reply(status),
            node_index,
            Time(now + [90, 10, 40][node_index]),
        );
        (node_index, head.group != 0)
    };
    assert_eq!(
        [1, 2, 3, 4].map(|now| read(now, Status::Ok).0),
        [0, 1, 2, 1]
    );
    assert_eq!(read(5, Status::Unavailable), (1, true));
    assert_eq!(read(6, Status::Ok), (2, true));
    assert_eq!(read(2 * SHUNNED_NS, Status::Ok), (1, true));
}

#[test]
fn a_node_without_one_group_still_serves_the_others() {
    let mut demands = Demands::new(Demand::Fresh(net::demand::Freshness::Quorum), 3);
    let head = |id, group| RequestHead {
        id,
        group,
        ..RequestHead::default()
    };
    assert_eq!(demands.route(&mut head(1, 7), 2, Time(1)), 0);
    demands.answered(
        &mut ReplyHead {
            leader: 3,
            ..head(1, 7).reply(Status::NotLeader)
        },
        0,
        Time(2),
    );
    let nodes =
        [(1, 7), (2, 7), (3, 8)].map(|(id, group)| demands.route(&mut head(id, group), 2, Time(3)));
    assert_eq!(nodes, [2, 1, 0]);
}

#[test]
fn only_the_reads_of_the_request_that_has_closed_a_time_go_to_the_leader() {
    let mut demands = Demands::new(Demand::Fresh(net::demand::Freshness::WithinMs(100)), 3);
    let mut close = RequestHead {
        operation: CLOSE_TIME,
        number: 7,
        ..RequestHead::default()
    };
    let mut read = RequestHead {
        number: machine::ownership::read_number(0),
        ..RequestHead::default()
    };
    assert_eq!(demands.route(&mut close, 2, Time(1)), 2);
    assert_eq!(demands.route(&mut read, 2, Time(2)), 2);
    demands.end_request(read.client);
    assert_eq!(demands.route(&mut read, 2, Time(3)), 0);
}

#[test]
fn a_node_that_has_not_added_a_group_yet_still_gets_the_option() {
    let mut demands = Demands::new(Demand::Fresh(net::demand::Freshness::Quorum), 3);
    let [mut first, mut second] = [1, 2].map(|id| RequestHead {
        id,
        group: 8,
        ..RequestHead::default()
    });
    assert_eq!(demands.route(&mut first, 2, Time(1)), 0);
    demands.answered(&mut first.reply(Status::UnknownGroup), 0, Time(2));
    assert_eq!(demands.route(&mut second, 2, Time(3)), 0);
    assert!(Demand::decode(second.group).is_some());
}

#[test]
fn a_write_that_has_closed_a_time_keeps_its_option() {
    let mut demands = Demands::new(Demand::Durable(net::demand::Durability::Copies(3)), 3);
    let [mut close, mut write] = [CLOSE_TIME, ledger::instruction::operation::CREATE_TRANSFERS]
        .map(|operation| RequestHead {
            operation,
            ..RequestHead::default()
        });
    demands.route(&mut close, 2, Time(1));
    demands.route(&mut write, 2, Time(2));
    assert!(Demand::decode(write.group).is_some());
}

#[test]
fn a_write_with_impossible_copies_counts_as_refused_only_if_no_try_may_have_been_executed() {
    let reason_after = |earlier: Option<Status>| {
        let mut demands = Demands::new(Demand::Durable(net::demand::Durability::Copies(3)), 3);
        let [mut first, mut second] = [RequestHead::default(); 2];
        demands.route(&mut first, 0, Time(1));
        if let Some(status) = earlier {
            demands.answered(&mut first.reply(status), 0, Time(2));
        }
        demands.route(&mut second, 0, Time(3));
        let mut reply = ReplyHead {
            index: ReplyHead::IMPOSSIBLE,
            ..second.reply(Status::Busy)
        };
        demands.answered(&mut reply, 0, Time(4));
        assert_eq!(reply.status, Status::UnknownOperation);
        let mut reason = Reason::InvalidOperation;
        demands.correct(&mut reason, &mut false);
        reason
    };
    assert_eq!(
        [Some(Status::Busy), Some(Status::Unavailable), None].map(reason_after),
        [
            Reason::InvalidOperation,
            Reason::NoSession,
            Reason::NoSession
        ]
    );
}
