//! The requests that a node's own services send: pipelined small requests, and queries of one
//! particular node.

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Duration;

use bytes::Bytes;
use machine::Ask;
use machine::ids::{GroupId, NodeId};
use net::checksum::crc;
use net::client::ClientConnection;
use net::inspect::{InspectHead, Topic};
use net::request::{Consistency, ReplyHead, RequestHead, Status};
use serde_json::Value;

use super::discovery::ClusterAnswer;
use super::leaders::{Attempts, Outcome};
use super::members::{Placed, Placement, placed_progress};
use super::search::{OVERDUE_NS, TIMEOUT};
use super::{ATTEMPT_MIN, Client, ClientError, left, nanos};
use crate::config::clock::SystemClock;

/// The time to wait for a reply after the deadline has passed. It lets the client collect replies
/// that arrived while it was waiting on another connection.
const LATE_WAIT: Duration = Duration::from_millis(1);

impl Client {
    /// Sends idempotent requests to their groups' leaders in a pipeline, and returns the replies in the same order. A
    /// request that fails or times out gets `None`.
    pub fn request_all(&mut self, requests: &[Ask]) -> Vec<Option<Bytes>> {
        let (mut results, began) = (vec![None; requests.len()], SystemClock.now());
        let mut open =
            Vec::from_iter((0..requests.len()).map(|index| (index, Attempts::default())));
        self.overdue_at = began.plus(OVERDUE_NS);
        loop {
            self.follow_nodes();
            let sent = Vec::from_iter(open.iter_mut().map(|(index, attempts)| {
                let (request, group) = (&requests[*index], GroupId(requests[*index].group));
                (
                    self.leaders.next_node(group, &self.layout, attempts),
                    request,
                )
            }));
            // A slow group gets more time with each attempt.
            let timeout = ATTEMPT_MIN + Duration::from_nanos(SystemClock.now().since(began));
            let replies = self.exchange(&sent, Consistency::Linearizable, timeout);
            let (mut ended, mut pause) = (sent.into_iter().zip(replies), Duration::ZERO);
            open.retain_mut(|(index, attempts)| {
                let ((node, request), reply) = ended.next().expect("one for each open request");
                let (group, outcome) = (
                    GroupId(request.group),
                    self.outcome_of(node, reply.as_ref()),
                );
                let is_open = matches!(outcome, Outcome::Elsewhere(_) | Outcome::Failed(_));
                pause = pause.max(self.leaders.record(group, node, outcome, attempts));
                // Followers serve linearizable reads too, but only the leader knows which backup
                // barriers and snapshots it is going to upload. The next request therefore goes to the
                // leader.
                if let Some((head, _)) = reply.as_ref().filter(|it| it.0.status == Status::Ok)
                    && ![0, node.0].contains(&head.leader)
                    && self.search.knows(&self.layout, NodeId(head.leader))
                {
                    let leader = Outcome::Elsewhere(Some(NodeId(head.leader)));
                    self.leaders.record(group, node, leader, attempts);
                }
                results[*index] =
                    reply.and_then(|(head, body)| (head.status == Status::Ok).then_some(body));
                is_open
            });
            if open.is_empty() || SystemClock.now().since(began) >= nanos(self.timeout) {
                return results;
            }
            thread::park_timeout(pause);
        }
    }

    /// Reads from the replica on one node, or from the leader if that node has no replica. Returns the reply, and the
    /// group's leader as the answering node knows it.
    pub fn read_with_leader(
        &mut self,
        node: NodeId,
        request: &Ask,
    ) -> Option<(Bytes, Option<NodeId>)> {
        let (mut head, mut body) = self.read_at(node, request)?;
        if head.status == Status::UnknownGroup
            && head.leader != 0
            && self.search.knows(&self.layout, NodeId(head.leader))
        {
            (head, body) = self.read_at(NodeId(head.leader), request)?;
        }
        let leader = Some(NodeId(head.leader)).filter(|leader| leader.0 != 0);
        (head.status == Status::Ok).then_some((body, leader))
    }

    /// Returns whether a node answers a read by saying that the group lives on other nodes.
    pub fn lacks_copy(&mut self, node: NodeId, request: &Ask) -> bool {
        self.read_at(node, request)
            .is_some_and(|(head, _)| head.status == Status::UnknownGroup)
    }

    fn read_at(&mut self, node: NodeId, request: &Ask) -> Option<(ReplyHead, Bytes)> {
        self.learn_cores(node);
        self.exchange(&[(node, request)], Consistency::Local, ATTEMPT_MIN)
            .pop()?
    }

    /// Sends a read without a body to each node in turn, and returns the reply of the group's
    /// leader, or `None` if no leader answers. An ordinary read might be served by another replica.
    pub fn read_at_leader(&mut self, group: u64, operation: u8) -> Option<Bytes> {
        let request = Ask {
            group,
            operation,
            body: Vec::new(),
        };
        let nodes = Vec::from_iter(self.layout().nodes.iter().map(|node| NodeId(node.id)));
        nodes.into_iter().find_map(|node| {
            let (reply, leader) = self.read_with_leader(node, &request)?;
            (leader == Some(node)).then_some(reply)
        })
    }

    /// Returns two values from the status of a group's leader: the section `backup`, and the number of the first lost
    /// file among the group's files of old transfers.
    pub fn losses_at_leader(&mut self, group: u64) -> Option<(serde_json::Value, Option<u64>)> {
        let nodes = Vec::from_iter(self.layout().nodes.iter().map(|node| NodeId(node.id)));
        nodes.into_iter().find_map(|node| {
            self.learn_cores(node);
            let page = self.status_page((node, self.core_of(node, group)), group)?;
            let is_led =
                |one: &&serde_json::Value| one["group"] == group && one["role"] == "leader";
            let lost_file = page["groups"].as_array()?.iter().find(is_led)?["lost_file"].as_u64();
            Some((self.status_of(node)?["beside"]["backup"].take(), lost_file))
        })
    }

    /// Learns a node's number of cores by connecting to its core 0, so that a request which is sent
    /// only once goes to the right core.
    fn learn_cores(&mut self, node: NodeId) {
        if let Ok(connection) = self.take_connection(node, 0, ATTEMPT_MIN) {
            self.connections.insert((node, 0), connection);
        }
    }

    /// Returns whether any node encrypts its disk.
    ///
    /// # Errors
    /// Fails if no node answers.
    pub fn is_encrypted(&self) -> Result<bool, ClientError> {
        let mut known = Err(ClientError::TimedOut(None));
        // If some nodes have answered before, ask only those, so that a node that is down causes no delay.
        let mut nodes = BTreeSet::from_iter(self.connections.keys().map(|(node, _)| *node));
        if nodes.is_empty() {
            nodes.extend(self.layout.nodes.iter().map(|node| NodeId(node.id)));
        }
        for node in nodes {
            let connection = self.connect_to(node, 0, TIMEOUT);
            match connection.and_then(|mut core| ClusterAnswer::fetch(&mut core, TIMEOUT)) {
                Ok(answer) if answer.encrypted => return Ok(true),
                Ok(_) => known = Ok(false),
                Err(error) => known = known.map_err(|_| ClientError::TimedOut(Some(error))),
            }
        }
        known
    }

    /// Returns the node's site, address, keys and object store, as its core 0 reports them.
    pub fn placement_of(&mut self, node: NodeId) -> Option<Placement> {
        Some(self.report_of(node)?.placement)
    }

    /// Returns the cluster's members, as the node's core 0 knows them.
    pub fn members_at(&mut self, node: NodeId) -> Option<Vec<NodeId>> {
        let members = self.report_of(node)?.progress.nodes.nodes;
        Some(members.iter().map(|member| NodeId(member.id)).collect())
    }

    fn report_of(&mut self, node: NodeId) -> Option<Placed> {
        let mut connection = self.take_connection(node, 0, ATTEMPT_MIN).ok()?;
        let reported = placed_progress(&mut connection, None, ATTEMPT_MIN).ok()??;
        self.connections.insert((node, 0), connection);
        Some(reported)
    }

    /// Returns the status of a node's core 0, without its groups.
    pub fn status_of(&mut self, node: NodeId) -> Option<Value> {
        self.status_page((node, 0), u64::MAX)
    }

    /// Returns the status of a core, with a page of its groups from the number `from` on.
    pub fn status_page(&mut self, core: (NodeId, u16), from: u64) -> Option<Value> {
        serde_json::from_slice(&self.inspect(core, from)?).ok()
    }

    /// Returns a core's answer to a request for its status with this argument.
    pub fn inspect(&mut self, core: (NodeId, u16), argument: u64) -> Option<Bytes> {
        self.follow_nodes();
        let head = InspectHead {
            id: 0,
            topic: Topic::Status,
            argument,
        };
        let connection = self.take_connection(core.0, core.1, ATTEMPT_MIN);
        let status = connection.ok().and_then(|mut connection| {
            connection.ask(&head).ok()?;
            let report = connection.receive(ATTEMPT_MIN).ok()?;
            self.connections.insert(core, connection);
            Some(report.bulk)
        });
        // A node that cannot be reached may be new, or may have moved.
        self.overdue_at = SystemClock
            .now()
            .plus(status.as_ref().map_or(0, |_| u64::MAX / 2));
        status
    }

    /// Sends each request to its node, and returns the replies that arrive in time.
    fn exchange(
        &mut self,
        requests: &[(NodeId, &Ask)],
        consistency: Consistency,
        timeout: Duration,
    ) -> Vec<Option<(ReplyHead, Bytes)>> {
        let first = self.number + 1;
        let mut by_core: BTreeMap<(NodeId, u16), Vec<(RequestHead, &Ask)>> = BTreeMap::new();
        for (node, request) in requests {
            let group = GroupId(request.group);
            let head = self.begin_request(group, request.operation, consistency);
            let core = (*node, self.core_of(*node, group.0));
            by_core.entry(core).or_default().push((head, *request));
        }
        let (mut waiting, mut unreachable) = (Vec::new(), None);
        for (core, requests) in by_core {
            if unreachable != Some(core.0) {
                match self.send_all(core.0, core.1, &requests) {
                    Some(connection) => waiting.push((core, connection, requests.len())),
                    None => unreachable = Some(core.0),
                }
            }
        }
        let (mut replies, deadline) = (
            vec![None; requests.len()],
            SystemClock.now().plus(nanos(timeout)),
        );
        for (core, mut connection, count) in waiting {
            let is_complete = (0..count).try_for_each(|_| {
                let frame = connection
                    .receive(left(deadline).unwrap_or(LATE_WAIT))
                    .ok()?;
                let head = ReplyHead::decode(&frame.head).ok()?;
                *replies.get_mut(head.id.checked_sub(first)? as usize)? = Some((head, frame.bulk));
                Some(())
            });
            if is_complete.is_some() {
                self.connections.insert(core, connection);
            }
        }
        replies
    }

    fn send_all(
        &mut self,
        node: NodeId,
        core: u16,
        requests: &[(RequestHead, &Ask)],
    ) -> Option<ClientConnection> {
        let mut connection = self.take_connection(node, core, ATTEMPT_MIN).ok()?;
        for (head, request) in requests {
            let (caller, body) = (self.caller_name(), [request.body.clone().into()]);
            (connection.queue_for(caller, head, &body, crc(&request.body))).ok()?;
        }
        connection.flush().ok().map(|()| connection)
    }
}
