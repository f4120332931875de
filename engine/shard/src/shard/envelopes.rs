//! Passes the messages in a peer's envelope (a batch of messages) to the groups' Raft instances.

use machine::ids::{GroupId, NodeId, Time};
use net::envelope::{Envelope, GroupMessage};
use net::transport::{ConnectionId, Frame};
use raft::message::{Body, Message};

use crate::group::era;
use crate::group::splitting;
use crate::io::DynWal;
use crate::peers::packet::{self, PacketError};
use crate::peers::relay::Label;
use crate::shard::disk_loss::comparison::Comparisons;
use crate::shard::shared_state::SharedState;
use crate::shard::sites::relay;
use crate::turn::decide;

/// Handles an envelope. Returns false if it is malformed or did not come from a peer.
pub(super) fn receive(
    shared: &mut SharedState,
    comparisons: &mut Comparisons,
    wal: &dyn DynWal,
    connection: ConnectionId,
    frame: &Frame,
    now: Time,
) -> bool {
    let Some(peer) = shared.cluster.peers.by_connection(connection) else {
        return false;
    };
    let from = peer.node;
    let Ok(envelope) = Envelope::parse(frame) else {
        return false;
    };
    peer.hear(envelope.heartbeat, now);
    let incarnation = peer.incarnation;
    shared.cluster.liveness.heard(from, incarnation, now);
    shared.metrics.counts.envelopes_in += 1;
    shared.turn.activity.has_news |= envelope.count > 0;
    for received in envelope.messages() {
        let Some(slot) = shared.groups.slots.get(&GroupId(received.group)).copied() else {
            shared.metrics.counts.unknown_group += 1;
            continue;
        };
        if receive_packet(shared, comparisons, wal, from, slot, &received, now).is_err() {
            shared.turn.stash.clear();
            return false;
        }
        let (raft, arrived) = (&shared.groups[slot].raft, Time(frame.began_at));
        let metrics = &mut shared.metrics;
        metrics.counts.messages_in += 1;
        let acknowledged = metrics.acknowledgements.heard(slot, raft, from, arrived);
        if let Some(acknowledgement) = acknowledged {
            metrics.watch.acknowledged(from, acknowledgement.waits);
            metrics
                .slow
                .acknowledged(received.group, acknowledgement, now);
        }
    }
    true
}

fn receive_packet(
    shared: &mut SharedState,
    comparisons: &mut Comparisons,
    wal: &dyn DynWal,
    from: NodeId,
    slot: u32,
    received: &GroupMessage,
    now: Time,
) -> Result<(), PacketError> {
    let Some((label, relayed)) = Label::parse(&received.message) else {
        let message = packet::decode(&received.message, &received.bulk, &mut shared.turn.stash)?;
        step(shared, comparisons, wal, from, slot, &message, now);
        return Ok(());
    };
    let message = packet::decode(relayed, &received.bulk, &mut shared.turn.stash)?;
    relay::forward(shared, from, slot, received, &label, now);
    let replica = &shared.groups[slot];
    if label.receivers.contains(&shared.setup.node)
        && matches!(message.body, Body::Append(_))
        && replica.raft.follows(label.leader, message.term)
    {
        step(shared, comparisons, wal, label.leader, slot, &message, now);
    }
    shared.turn.stash.clear();
    Ok(())
}

/// Passes a message, whose entries are in `turn.stash`, to a group's Raft instance. A follower
/// that is short of memory drops an append with entries, and its leader sends them again.
fn step(
    shared: &mut SharedState,
    comparisons: &mut Comparisons,
    wal: &dyn DynWal,
    from: NodeId,
    slot: u32,
    message: &Message,
    now: Time,
) {
    if shared.groups[slot].is_rebuilding {
        return shared.turn.stash.clear();
    }
    let last_term = shared.groups[slot].raft.last_id().term;
    let must_compare = era::is_later(message.term, last_term)
        && !comparisons.may_follow(shared, wal, from, slot, message);
    let replica = &mut shared.groups[slot];
    // Until a group's configuration has a pool (the nodes over which the groups are spread), every node is a member and
    // the leader sends no announcements. A vacant replica (one that has given up its data) therefore rejoins as soon as
    // that leader sends it data.
    if replica.is_vacant()
        && replica.announced.is_none()
        && matches!(message.body, Body::Append(_) | Body::Snapshot { .. })
    {
        replica.rejoin();
    }
    let is_dropped = !shared.turn.stash.is_empty()
        && shared.turn.write_queue.snapshot_bytes > 0
        && replica.is_overrun()
        && replica.raft.follows(from, message.term);
    if !is_dropped && !must_compare && !replica.is_outside() {
        splitting::expect_splits(&mut replica.raft, &shared.turn.stash);
        replica.raft.step(
            from,
            message,
            now,
            shared.cluster.liveness_of(replica.group),
        );
    }
    decide::carry(replica, slot, &mut shared.turn, now);
}
