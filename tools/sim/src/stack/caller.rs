//! A client of one cluster's groups. The thread that makes restore points uses it, and so does a
//! reconciliation. It stands in for `engine::Client`.

use std::collections::BTreeMap;

use bytes::Bytes;
use ledger::instruction::operation::GET_MARKS;
use net::placement;
use net::request::{Consistency, RequestHead, Status};
use transaction::{Ask, address};

use crate::stack::wires::Wires;
use crate::stack::{MILLISECOND, SECOND};
use crate::world::World;

/// The time after which a request is repeated at another node.
const ATTEMPT_NS: u64 = 700 * MILLISECOND;
/// The time after which a request is given up, as in production.
const TIMEOUT_NS: u64 = 5 * SECOND;
/// How many times in a row a follower may answer a read of a group's backup barriers before the next
/// read goes to the leader.
///
/// A backup barrier is an entry up to which the group's log is uploaded. The production client switches to the leader
/// after one read, so the maker of restore points sees more outdated answers in the simulator.
const FOLLOWER_READS_MAX: u32 = 8;

struct Call {
    request: Ask,
    again_at: u64,
    until: u64,
    /// The number of attempts that have timed out. The next node is chosen by this count, because
    /// the leader hints of removed nodes can point at each other.
    timeouts: usize,
}

pub(super) struct Caller {
    wires: Wires,
    members: usize,
    /// The node that gets the next request, by group.
    leaders: BTreeMap<u64, usize>,
    /// The number of consecutive reads of backup barriers that followers have answered, by group.
    follower_reads: BTreeMap<u64, u32>,
    calls: BTreeMap<u64, Call>,
    /// The factor by which both timeouts are multiplied.
    pub(super) timeout_factor: u64,
}

impl Caller {
    /// Creates a client of `cluster` on the machine of `node`.
    pub(super) fn new(world: &World, node: usize, cluster: usize) -> Self {
        let member = world.nodes_of(cluster)[0];
        Self {
            wires: Wires::towards(world, node, member),
            members: member.members.len(),
            leaders: BTreeMap::new(),
            follower_reads: BTreeMap::new(),
            calls: BTreeMap::new(),
            timeout_factor: 1,
        }
    }

    /// Sends a request. `token` identifies the request, and must be unique.
    pub(super) fn submit(&mut self, token: u64, request: Ask, now: u64) {
        let (again_at, until) = (now, now + self.timeout_factor * TIMEOUT_NS);
        let call = Call {
            request,
            again_at,
            until,
            timeouts: 0,
        };
        self.calls.insert(token, call);
        self.send(token, now);
    }

    /// Returns the requests that have ended, each with its answer unless it was given up.
    pub(super) fn drive(&mut self, now: u64) -> Vec<(u64, Option<Bytes>)> {
        let mut ended = Vec::new();
        for (head, body) in self.wires.drive(now).0 {
            let Some(call) = self.calls.get_mut(&head.id) else {
                continue;
            };
            let hint = (head.leader as usize).checked_sub(1);
            match hint.filter(|_| head.status == Status::NotLeader) {
                _ if head.status == Status::Ok => {
                    if let Some(leader) = hint.filter(|_| call.request.operation == GET_MARKS) {
                        self.note_leader(head.group, leader);
                    }
                    self.calls.remove(&head.id);
                    ended.push((head.id, Some(body)));
                }
                _ if head.status == Status::WrongCore => self.send(head.id, now),
                Some(leader) if self.leaders.insert(head.group, leader) != Some(leader) => {
                    self.send(head.id, now);
                }
                _ => call.again_at = call.again_at.min(now + 50 * MILLISECOND),
            }
        }
        let given_up = self.calls.extract_if(.., |_, call| call.until <= now);
        ended.extend(given_up.map(|(token, _)| (token, None)));
        let mut late = Vec::new();
        for (token, call) in &mut self.calls {
            if call.again_at <= now {
                call.timeouts += 1;
                late.push((*token, address::group(call.request.group), call.timeouts));
            }
        }
        for (token, group, timeouts) in late {
            self.leaders.insert(group, timeouts % self.members);
            self.send(token, now);
        }
        ended
    }

    /// Handles the leader hint in the answer to a read of backup barriers.
    fn note_leader(&mut self, group: u64, leader: usize) {
        let asked = self.leaders.entry(group).or_default();
        let reads = self.follower_reads.entry(group).or_default();
        *reads = if *asked == leader { 0 } else { *reads + 1 };
        if *reads >= FOLLOWER_READS_MAX {
            *asked = leader;
        }
    }

    fn send(&mut self, id: u64, now: u64) {
        let call = self.calls.get_mut(&id).expect("the call has not ended");
        call.again_at = now + self.timeout_factor * ATTEMPT_NS;
        let group = address::group(call.request.group);
        let head = RequestHead {
            id,
            group,
            operation: call.request.operation,
            consistency: Consistency::Linearizable,
            ..RequestHead::default()
        };
        let leader = self.leaders.get(&group).copied().unwrap_or(0);
        let core = (leader, placement::core_of(group, self.wires.cores(leader)));
        if !(self.wires).send_request(
            core,
            (head, None),
            Bytes::copy_from_slice(&call.request.body),
            now,
        ) {
            call.again_at = now + 1;
        }
    }
}
