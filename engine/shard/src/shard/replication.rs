//! Sends the groups' Raft messages. If a follower needs entries that are no longer in memory, reads them from the log.

use machine::ids::{EntryId, NodeId, Time};
use net::transport::Transport;
use raft::effects::Role;
use raft::message::{Body, Message};
use wal::{Device, OwnedRecord, Wal};

use crate::clock::Clock;
use crate::group::entry::Entry;
use crate::io::Io;
use crate::limits;
use crate::peers::catch_up::{Behind, CatchUp, Waiting};
use crate::peers::commit_updates::{COMMITTED_BYTES_MAX, is_commit_update};
use crate::peers::packet;
use crate::shard::background::Background;
use crate::shard::shared_state::SharedState;
use crate::shard::sites::{Sites, relay};
use crate::turn::replicate::{Packed, entry_of, fits, pack_append, pack_message};
use crate::turn::{apply, decide};

/// The sending side of one shard's replication.
#[derive(Default)]
pub(crate) struct Replication {
    pub(super) catch_up: CatchUp,
}

impl Replication {
    /// Dispatches the finished log reads to the services that started them, and sends the groups'
    /// messages.
    pub(super) fn send(
        &mut self,
        shared: &mut SharedState,
        io: &mut Io<impl Device, impl Transport>,
        background: &mut Background,
        sites: &mut Sites,
        now: Time,
    ) {
        let (snapshots, archived_log) = (&mut background.snapshots, &mut background.archived_log);
        let (log_space, mut read) = (&mut background.log_space, false);
        while let Some((token, records)) = io.wal.next_read() {
            let Some((token, records)) = archived_log.sealing.have_read(token, records) else {
                continue;
            };
            let Some((token, records)) = archived_log.offloading.have_read(token, records) else {
                continue;
            };
            let Some((token, records)) = archived_log.reads.have_read(token, records) else {
                continue;
            };
            let Some((token, records)) = snapshots.serves.have_read_log(token, records) else {
                continue;
            };
            let context = &mut shared.context(io);
            let Some((token, records)) = log_space.gap_read(context, token, records, now) else {
                continue;
            };
            read = true;
            let Some((waiting, behind)) = self.catch_up.finish(token) else {
                continue;
            };
            match records {
                Ok(records) => self.caught_up(shared, sites, &waiting, behind, &records, now),
                Err(_) => self.give_back(shared, waiting.to, waiting.slot, &waiting.message, now),
            }
        }
        if read {
            self.retry_appends(shared, now);
        }
        self.send_outbound(shared, io, sites, now);
    }

    fn send_outbound(
        &mut self,
        shared: &mut SharedState,
        io: &mut Io<impl Device, impl Transport>,
        sites: &mut Sites,
        now: Time,
    ) {
        let mut outbound = std::mem::take(&mut shared.turn.outbound);
        outbound.retain(|(to, slot, message)| !sites.withholds(shared, *to, *slot, message, now));
        relay::pack_relayed(shared, &mut outbound, now);
        for (to, slot, message) in outbound.drain(..) {
            let replica = &shared.groups[slot];
            let Some(peer) = shared.cluster.peers.connected_mut(replica.group, to) else {
                continue;
            };
            if matches!(message.body, Body::AppendReply(_)) && apply::lags(replica) {
                shared.turn.outbound.push((to, slot, message));
                continue;
            }
            let Some(message) = self.catch_up.line_up(to, slot, message) else {
                continue;
            };
            if is_commit_update(&message) && !apply::backlog_exceeds(replica, COMMITTED_BYTES_MAX) {
                peer.commit_updates.delay(replica.group, message, now);
                continue;
            }
            if let Some(update) = peer.commit_updates.take_before(replica.group, &message) {
                shared.metrics.counts.messages_out += 1;
                pack_append(peer, replica.group, &[], &update, &[], now);
            }
            shared.metrics.counts.messages_out += 1;
            match pack_message(peer, replica, &[], &message, now) {
                Packed::Done => {}
                Packed::NotInMemory => self.catch_up(shared, &mut io.wal, to, slot, message, now),
            }
        }
        outbound.append(&mut shared.turn.outbound);
        shared.turn.outbound = outbound;
        send_envelopes(shared, &mut io.transport, now);
    }

    /// Starts a log read for the entries of an append, or returns the message to Raft if no read
    /// can be started.
    fn catch_up(
        &mut self,
        shared: &mut SharedState,
        wal: &mut Wal<impl Device>,
        to: NodeId,
        slot: u32,
        message: Message,
        now: Time,
    ) {
        let group = shared.groups[slot].group;
        let entries = match &message.body {
            Body::Append(append) => append.entries(),
            _ => None,
        };
        let Some(entries) = entries.filter(|_| self.catch_up.has_room()) else {
            self.give_back(shared, to, slot, &message, now);
            return;
        };
        let token = self.catch_up.wait(Waiting { to, slot, message });
        let (first, last) = (entries.start().0, entries.end().0);
        let read = wal.read(group.0, first, last, limits::CATCH_UP_BYTES, token);
        if read.is_err()
            && let Some(waiting) = self.catch_up.done(token)
        {
            self.give_back(shared, waiting.to, waiting.slot, &waiting.message, now);
        }
    }

    /// Notifies the groups whose appends were returned to Raft that they may retry, as far as log
    /// reads are available. The groups whose appends are being read must not retry, or a slow disk
    /// would read everything twice.
    pub(super) fn retry_appends(&mut self, shared: &mut SharedState, now: Time) {
        for (to, slot) in self.catch_up.loading() {
            shared.groups[slot].raft.payload_loading(to);
        }
        for (to, slot) in self.catch_up.may_ask_again() {
            let replica = &mut shared.groups[slot];
            replica.raft.payload_ready(to);
            decide::carry(replica, slot, &mut shared.turn, now);
        }
    }

    /// Informs Raft that an append was not sent because its entries could not be read.
    fn give_back(
        &mut self,
        shared: &mut SharedState,
        to: NodeId,
        slot: u32,
        message: &Message,
        now: Time,
    ) {
        let Body::Append(append) = &message.body else {
            return;
        };
        let replica = &mut shared.groups[slot];
        replica.raft.payload_missing(to, append.first());
        self.catch_up.gave_back(to, slot);
        decide::carry(replica, slot, &mut shared.turn, now);
    }

    /// Sends the part of a waiting append whose entries were read from the log. Queues the rest of that append,
    /// followed by the later appends that waited behind it.
    fn caught_up(
        &mut self,
        shared: &mut SharedState,
        sites: &mut Sites,
        waiting: &Waiting,
        behind: Behind,
        records: &[OwnedRecord],
        now: Time,
    ) {
        let Body::Append(append) = &waiting.message.body else {
            return;
        };
        if sites.withholds(shared, waiting.to, waiting.slot, &waiting.message, now) {
            return;
        }
        let entries: Option<Vec<Entry>> = records.iter().map(entry_of).collect();
        let Some(entries) = entries.filter(|entries| fits(append, entries)) else {
            self.give_back(shared, waiting.to, waiting.slot, &waiting.message, now);
            return;
        };
        let replica = &shared.groups[waiting.slot];
        let Some(peer) = shared
            .cluster
            .peers
            .connected_mut(replica.group, waiting.to)
        else {
            return;
        };
        let (group, term) = (replica.group, waiting.message.term);
        if replica.raft.role() != Role::Leader || replica.raft.term() != term {
            // Drop the message, because this node no longer leads in the message's term. A peer that
            // knows that this node has stepped down must not receive it.
            return;
        }
        let last = entries.last().map(|entry| EntryId {
            term: entry.term,
            index: entry.index,
        });
        let Some(last) = last else { return };
        let (front, back) = packet::split(append, last);
        let body = Body::Append(front);
        pack_append(peer, group, &[], &Message { term, body }, &entries, now);
        let rest = (back.count() > 0 && !behind.is_anew).then_some(Message {
            term,
            body: Body::Append(back),
        });
        let next = rest.into_iter().chain(behind.messages);
        let next = next.map(|message| (waiting.to, waiting.slot, message));
        shared.turn.outbound.splice(..0, next);
    }
}

/// Sends the delayed commit updates whose deadline has passed before an envelope could carry them.
pub(super) fn send_due_commit_updates(
    shared: &mut SharedState,
    transport: &mut impl Transport,
    clock: &impl Clock,
) {
    let now = shared.turn.commit_updates_due.map(|_| clock.now());
    let Some(now) = now.filter(|now| shared.turn.has_due_commit_updates(*now)) else {
        return;
    };
    for peer in shared.cluster.peers.iter_mut() {
        if peer.commit_updates.due().is_some_and(|due| due <= now) {
            peer.ensure_begun(now);
        }
    }
    send_envelopes(shared, transport, now);
    transport.flush();
}

/// Adds the delayed commit updates to the envelopes under construction, and sends these.
fn send_envelopes(shared: &mut SharedState, transport: &mut impl Transport, now: Time) {
    let counts = &mut shared.metrics.counts;
    for peer in shared.cluster.peers.iter_mut() {
        while peer.building
            && let Some((group, update)) = peer.commit_updates.pop()
        {
            counts.messages_out += 1;
            pack_append(peer, group, &[], &update, &[], now);
        }
        counts.envelopes_out += u64::from(peer.building);
        peer.close_envelope(now);
        if !peer.send(transport) {
            counts.deaf_peers += 1;
            if let Some(connection) = peer.connection {
                transport.close(connection);
            }
        }
    }
    let peers = shared.cluster.peers.iter();
    shared.turn.commit_updates_due = peers.filter_map(|peer| peer.commit_updates.due()).min();
}
