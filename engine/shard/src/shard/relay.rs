//! Relays entries so that they cross a high-latency link only once per site, where one node
//! forwards them to the others.
//!
//! - Only the stream of new entries is relayed. Probes and replies travel directly, so a leader
//!   counts each node's own acknowledgement. An append that a relay loses is sent again like any
//!   lost append.
//! - A site gets a relay only while the group can commit without that site.
//! - A relayed append never makes a node follow its sender, because it may arrive after that leader
//!   has stepped down.

use net::envelope::GroupMessage;
use net::transport::Transport;
use raft::ids::{GroupId, Index, NodeId, Time};
use raft::message::{Body, Message};
use raft::progress::Flow;
use raft::state_machine::StateMachine;
use wal::Device;

use crate::peers::Peer;
use crate::peers::packet::{self, PacketError};
use crate::peers::relay::Label;
use crate::shard::Shard;
use crate::turn::replicate::{pack_message, push_packet};

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Removes the appends that go through relays from `outbound`, and sends identical ones to
    /// their relay as a single packet.
    pub(super) fn pack_relayed(&mut self, outbound: &mut Vec<(NodeId, u32, Message)>, now: Time) {
        if self.cluster.balance.distances.relays.is_empty() {
            return;
        }
        let mut relayed = Vec::new();
        outbound.retain(|(to, slot, message)| {
            let way = self.relay_for(*to, *slot, message);
            relayed.extend(way.map(|(relay, first)| ((relay, *slot, first), message.clone(), *to)));
            way.is_none()
        });
        relayed.sort_by_key(|(order, ..)| *order);
        for equal in relayed.chunk_by(|one, next| (one.0, &one.1) == (next.0, &next.1)) {
            let ((relay, slot, _), message, _) = &equal[0];
            let label = Label {
                leader: self.setup.node,
                receivers: equal.iter().map(|(.., to)| *to).collect(),
            };
            let peer = self.cluster.peers.get_mut(*relay).expect("it is reachable");
            let replica = &self.groups.replicas[*slot as usize];
            self.metrics.counts.messages_out += 1;
            pack_message(peer, replica, &label.encode(), message, now);
        }
    }

    /// Returns the relay for a message and the index of the message's first entry, or `None` if the
    /// message must be sent directly.
    fn relay_for(&self, to: NodeId, slot: u32, message: &Message) -> Option<(NodeId, Index)> {
        let relays = &self.cluster.balance.distances.relays;
        let (relay, replica) = (relays.get(&to)?, &self.groups.replicas[slot as usize]);
        let Body::Append(append) = &message.body else {
            return None;
        };
        let first = replica.window.get(*append.entries()?.start())?.index;
        let member = replica.raft.peers().find(|member| member.node == to)?;
        let is_up = |node| self.cluster.peers.get(node).is_some_and(Peer::is_reachable);
        let is_elsewhere =
            |node| node == self.setup.node || is_up(node) && relays.get(&node) != Some(relay);
        let is_relayed = member.flow == Flow::Replicate
            && !member.damaged
            && !append.repaired
            && is_up(*relay)
            && self.cluster.permits_peer(&replica.machine, *relay)
            && replica.raft.membership().is_commit_quorum(is_elsewhere);
        is_relayed.then_some((*relay, first))
    }

    /// Handles a relayed packet. Forwards it to its receivers if it came directly from the leader,
    /// and processes it if this node is a receiver.
    pub(super) fn relayed(
        &mut self,
        (from, slot): (NodeId, u32),
        received: &GroupMessage,
        (label, packet): (Label, &[u8]),
        now: Time,
    ) -> Result<(), PacketError> {
        let message = packet::decode(packet, &received.bulk, &mut self.turn.stash)?;
        let (entries, machine) = (
            self.turn.stash.make_contiguous(),
            &self.groups.replicas[slot as usize].machine,
        );
        let mut receivers = label.receivers.clone();
        receivers.retain(|node| self.cluster.permits_peer(machine, *node));
        for peer in self.cluster.peers.iter_mut() {
            if from == label.leader && receivers.contains(&peer.node) && peer.connection.is_some() {
                push_packet(
                    peer,
                    GroupId(received.group),
                    &received.message,
                    entries,
                    now,
                );
            }
        }
        let replica = &self.groups.replicas[slot as usize];
        if label.receivers.contains(&self.setup.node)
            && matches!(message.body, Body::Append(_))
            && replica.raft.follows(label.leader, message.term)
        {
            self.step(label.leader, slot, &message, now);
        }
        self.turn.stash.clear();
        Ok(())
    }
}
