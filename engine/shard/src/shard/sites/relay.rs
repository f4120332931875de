//! Relays entries, so that they cross a high-latency link only once per site. One node of the site receives them and
//! forwards them to the site's other nodes.
//!
//! - Only the stream of new entries is relayed. Probes and replies travel directly, so a leader
//!   counts each node's own acknowledgement. An append that a relay loses is sent again like any
//!   lost append.
//! - A site gets a relay only while the group can commit without that site.
//! - A relayed append never makes a node follow its sender, because it may arrive after that leader
//!   has stepped down.

use machine::ids::{GroupId, Index, NodeId, Time};
use net::envelope::GroupMessage;
use raft::message::{Body, Message};
use raft::progress::Flow;

use crate::peers::Peer;
use crate::peers::relay::Label;
use crate::shard::shared_state::SharedState;
use crate::turn::replicate::{pack_message, push_packet};

/// Removes from `outbound` the appends that go through relays. Identical appends for the same relay are sent to it as a
/// single packet.
pub(crate) fn pack_relayed(
    shared: &mut SharedState,
    outbound: &mut Vec<(NodeId, u32, Message)>,
    now: Time,
) {
    if shared.cluster.balance.distances.relays.is_empty() {
        return;
    }
    let mut relayed = Vec::new();
    outbound.retain(|(to, slot, message)| {
        let way = relay_for(shared, *to, *slot, message);
        relayed.extend(way.map(|(relay, first)| ((relay, *slot, first), message.clone(), *to)));
        way.is_none()
    });
    relayed.sort_by_key(|(key, ..)| *key);
    for equal in relayed.chunk_by(|one, next| (one.0, &one.1) == (next.0, &next.1)) {
        let ((relay, slot, _), message, _) = &equal[0];
        let label = Label {
            leader: shared.setup.node,
            receivers: equal.iter().map(|(.., to)| *to).collect(),
        };
        let replica = &shared.groups[*slot];
        let peer =
            (shared.cluster.peers.connected_mut(replica.group, *relay)).expect("it is reachable");
        shared.metrics.counts.messages_out += 1;
        pack_message(peer, replica, &label.encode(), message, now);
    }
}

/// Returns the relay for a message and the index of the message's first entry, or `None` if the
/// message must be sent directly.
fn relay_for(
    shared: &SharedState,
    to: NodeId,
    slot: u32,
    message: &Message,
) -> Option<(NodeId, Index)> {
    let (setup, cluster) = (&shared.setup, &shared.cluster);
    let relays = &cluster.balance.distances.relays;
    let (relay, replica) = (relays.get(&to)?, &shared.groups[slot]);
    let Body::Append(append) = &message.body else {
        return None;
    };
    let first = replica.window.get(*append.entries()?.start())?.index;
    let member = replica.raft.peers().find(|member| member.node == to)?;
    let is_up = |node| {
        cluster
            .peers
            .of_group(replica.group, node)
            .is_some_and(Peer::is_reachable)
    };
    let is_elsewhere = |node| node == setup.node || is_up(node) && relays.get(&node) != Some(relay);
    let is_relayed = member.flow == Flow::Replicate
        && !member.damaged
        && !append.repaired
        && is_up(*relay)
        && cluster.permits_peer(&replica.machine, *relay)
        && replica.raft.membership().is_commit_quorum(is_elsewhere);
    is_relayed.then_some((*relay, first))
}

/// Forwards a relayed packet to its receivers if it came directly from the leader. The packet's entries are in
/// `turn.stash`.
pub(crate) fn forward(
    shared: &mut SharedState,
    from: NodeId,
    slot: u32,
    received: &GroupMessage,
    label: &Label,
    now: Time,
) {
    let entries = shared.turn.stash.make_contiguous();
    let (group, machine) = (GroupId(received.group), &shared.groups[slot].machine);
    let mut receivers = label.receivers.clone();
    receivers.retain(|node| shared.cluster.permits_peer(machine, *node));
    for peer in shared.cluster.peers.iter_mut() {
        let is_receiver = receivers.contains(&peer.node) && peer.runs(group);
        if from == label.leader && is_receiver && peer.connection.is_some() {
            push_packet(peer, group, &received.message, entries, now);
        }
    }
}
