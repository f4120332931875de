//! Handles requests with a consistency option ([`net::demand`]): reads that bypass the leader, and
//! writes that wait for more copies.
//!
//! A read that no quorum confirms falls back to a linearizable read through the leader.
//! That satisfies every option.

use bytes::Bytes;
use machine::ids::{GroupId, Index, NodeId, Time};
use net::demand::{Demand, Durability, Freshness};
use net::fetch::{FetchHead, PartHead, PartStatus};
use net::request::{Consistency, ReplyHead, RequestHead, Status};
use net::transport::{ConnectionId, Frame, Transport};
use raft::effects::Role;
use raft::membership::Membership;
use raft::quorum_read::ReadAnswer;

use crate::peers::frames;
use crate::peers::request_kinds::LOG_END;
use crate::shard::reads::queues::Reads;
use crate::shard::shared_state::SharedState;
use crate::turn::receive::{self, Received};
use crate::turn::{Turn, decide, held_replies};

impl Reads {
    /// Handles a request whose group field encodes a consistency option. Refuses the request if the field has no valid
    /// option, or names no group of the cluster.
    ///
    /// If a replica has accepted the request for further processing, returns that replica's slot.
    pub(crate) fn demanded(
        &mut self,
        shared: &mut SharedState,
        transport: &impl Transport,
        connection: ConnectionId,
        mut head: RequestHead,
        frame: Frame,
        now: Time,
    ) -> Option<u32> {
        let decoded = Demand::decode(head.group);
        let Some((demand, group)) = decoded.filter(|(_, group)| *group < shared.setup.groups)
        else {
            shared.metrics.counts.unknown_group += 1;
            (shared.turn.replies).refuse(connection, &head, Status::UnknownGroup, None);
            return None;
        };
        let (group, turn) = (GroupId(group), &mut shared.turn);
        let Some(&slot) = shared.groups.slots.get(&group) else {
            turn.replies
                .redirect(connection, &head, shared.setup.core_of(group));
            return None;
        };
        let replica = &mut shared.groups[slot];
        match demand {
            Demand::Fresh(_) => head.consistency = Consistency::Linearizable,
            Demand::Durable(durability) => {
                // If the demanded copies cannot be made now, refuse the write rather than execute it and never reply.
                let raft = &replica.raft;
                let live = raft
                    .peers()
                    .filter(|peer| peer.live)
                    .map(|peer| peer.node.0);
                if raft.role() == Role::Leader && !durability.is_met_by(live) {
                    let cause = match is_possible(durability, raft.membership()) {
                        true => 0,
                        false => ReplyHead::IMPOSSIBLE,
                    };
                    (turn.replies).refuse_as_busy(connection, &head, raft.leader(), cause);
                    return None;
                }
                if held_replies::lacks_sites(
                    replica,
                    &shared.cluster.placements,
                    &head,
                    &frame.bulk,
                ) {
                    turn.replies.defer(connection, &head, raft.leader());
                    return None;
                }
            }
        }
        let received = receive::accept(replica, turn, connection, head, frame, now);
        match (received, demand) {
            (Received::Confirm, Demand::Fresh(freshness)) => {
                self.read_fresh(shared, transport, slot, freshness, now)
            }
            (Received::Done, _) => {}
            _ => return Some(slot),
        }
        None
    }

    /// Releases the read that was just received if a recent confirmation is fresh enough, and
    /// otherwise queues it for a quorum read.
    fn read_fresh(
        &mut self,
        shared: &mut SharedState,
        transport: &impl Transport,
        slot: u32,
        freshness: Freshness,
        now: Time,
    ) {
        let replica = &mut shared.groups[slot];
        let read = replica.waiting_reads.pop().expect("it was just received");
        let fresh = shared.turn.fresh_reads.entry(slot).or_default();
        let replies = &mut shared.turn.replies;
        if let Freshness::WithinMs(age) = freshness
            && fresh.is_within(replica, u64::from(age) * 1_000_000, now)
        {
            self.queue(shared, transport, slot, read, now);
        } else if fresh.has_room() {
            fresh.push(read);
        } else {
            replies.refuse(read.connection, &read.head, Status::Busy, None);
        }
    }

    /// Releases the reads and writes whose consistency option is now satisfied, and starts the
    /// quorum reads that are due. Call it after entries were applied.
    pub(crate) fn meet_demands(
        &mut self,
        shared: &mut SharedState,
        transport: &mut impl Transport,
        now: Time,
    ) {
        let timeout = shared.setup.patience();
        if !shared.turn.replies.held.is_empty() {
            let (replies, placements) = (&mut shared.turn.replies, &shared.cluster.placements);
            held_replies::release(replies, &shared.groups, placements, timeout, now);
        }
        if shared.turn.fresh_reads.is_empty() {
            return;
        }
        let mut all = std::mem::take(&mut shared.turn.fresh_reads);
        all.retain(|&slot, fresh| {
            if fresh.is_due(now) {
                let id = shared.cluster.peer_fetch.next_id();
                fresh.begin(id, 1 + query_voters(shared, transport, slot, id), now);
                fresh.answered(id, || shared.groups[slot].raft.read_answer());
            }
            let replica = &shared.groups[slot];
            let (ready, mut failed) = fresh.settle(replica, timeout / 2, now);
            for read in ready {
                self.queue(shared, transport, slot, read, now);
            }
            if !failed.is_empty() {
                let replica = &mut shared.groups[slot];
                replica.waiting_reads.append(&mut failed);
                decide::confirm_reads(replica, slot, &mut shared.turn, now);
            }
            !fresh.is_idle()
        });
        shared.turn.fresh_reads = all;
    }
}

/// Returns whether the demanded copies can be made by a group's present members, or by the members to which the group
/// is changing.
fn is_possible(durability: Durability, membership: &Membership) -> bool {
    let wanted = membership
        .target()
        .map_or(&[][..], |target| &target.voters[..]);
    durability.is_met_by(membership.members().iter().map(|member| member.node.0))
        || durability.is_met_by(wanted.iter().map(|node| node.0))
}

/// Requests the last log index from the other live voters of a group. Returns the number of
/// requests that were sent.
fn query_voters(shared: &SharedState, transport: &mut dyn Transport, slot: u32, id: u64) -> usize {
    let replica = &shared.groups[slot];
    let peers = shared.cluster.peers.running(replica.group);
    let voters = peers.filter(|peer| peer.alive && replica.raft.membership().is_voter(peer.node));
    let mut sent = 0;
    for connection in voters.filter_map(|peer| peer.connection) {
        let request = frames::request(LOG_END, id, replica.group.0);
        sent += usize::from(transport.send(connection, request).is_ok());
    }
    sent
}

/// Replies to a peer's quorum read with the group's last log index and membership on this node. The read then waits for
/// the commit of that index, so a leader sends that commit update without delay.
pub(crate) fn reply_with_log_end(
    shared: &mut SharedState,
    transport: &mut dyn Transport,
    connection: ConnectionId,
    head: &FetchHead,
    now: Time,
) {
    let replica = shared.groups.replica(GroupId(head.number));
    if let Some(leader) = replica.filter(|replica| replica.raft.role() == Role::Leader)
        && let Some(peer) = shared.cluster.peers.by_connection(connection)
    {
        let (commit, last) = (leader.raft.commit(), leader.raft.last_index());
        peer.commit_updates.hurry(leader.group, commit, last, now);
    }
    let answer = replica.and_then(|replica| replica.raft.read_answer());
    let content = answer.map(|answer| {
        let mut members = Vec::new();
        answer.membership.encode(&mut members);
        (answer.last.0, members)
    });
    // If the reply cannot be sent, the peer's quorum read continues without it.
    let _ = transport.send(connection, frames::answer(head, shared.setup.node, content));
}

/// Records a voter's reply to a quorum read. Returns false if no quorum read has the reply's
/// id.
pub(crate) fn log_end_came(turn: &mut Turn, head: &PartHead, bulk: &Bytes) -> bool {
    let answer = || {
        let membership = Membership::decode(bulk).ok();
        Some(ReadAnswer {
            node: NodeId(u32::try_from(head.number).ok()?),
            last: Index(head.total),
            membership: membership.filter(|_| head.status == PartStatus::Ok)?,
        })
    };
    let mut all = turn.fresh_reads.values_mut();
    all.any(|fresh| fresh.answered(head.id, answer))
}
