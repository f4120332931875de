//! Dispatches the network events of a shard: frames from clients and peers, and connections that
//! open or close.

use net::envelope::{Envelope, GroupMessage};
use net::fetch::{FetchHead, PartHead, PartStatus};
use net::frame::Kind;
use net::transport::{ConnectionId, Event, Frame, Remote, Transport};
use raft::ids::{GroupId, NodeId, Time};
use raft::message::Message;
use raft::state_machine::StateMachine;
use wal::Device;

use crate::clock::Clock;
use crate::group::era;
use crate::history;
use crate::limits;
use crate::metrics::notice::Notice;
use crate::mutants::{Mutant, is_planted};
use crate::peers::cluster_time::AgreedClock;
use crate::peers::packet::{self, PacketError};
use crate::peers::question::{CLOCK, DISTANCES, ENCRYPTION, LOG_END, POSITION, SITE, STANDINGS};
use crate::peers::relay::Label;
use crate::shard::Shard;
use crate::shard::orders::CORE;
use crate::shard::reads::{CANCEL, CLAIM, PROBE};
use crate::shard::unfinished::UNFINISHED;
use crate::turn::decide;
use crate::turn::receive::{self, Received};
use crate::turn::reply::Status;

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    pub(crate) fn event(&mut self, event: Event, now: Time, clock: &AgreedClock<'_, impl Clock>) {
        // Envelopes and sent replies alone do not need a full turn. An envelope may be only a
        // heartbeat, and a sent reply is only measured.
        self.turn.activity.has_news |= match &event {
            Event::Received(_, frame) => frame.kind != Kind::ENVELOPE,
            Event::Opened(..) | Event::Closed(_) => true,
            Event::Sent(..) => false,
        };
        let Some(event) = self.confine(event, now, clock) else {
            return;
        };
        match event {
            Event::Opened(connection, Remote::Peer { node, incarnation }) => {
                self.peer_opened(connection, NodeId(node), incarnation, now);
            }
            Event::Opened(_, Remote::Client) => {}
            Event::Received(connection, frame) => match frame.kind {
                Kind::REQUEST => self.request(connection, frame, now),
                Kind::ENVELOPE => self.envelope(connection, &frame, now),
                Kind::FETCH => {
                    if !self.question(connection, &frame, clock) {
                        self.malformed(connection);
                    }
                }
                Kind::PART => {
                    if !self.answer(&frame, now) {
                        self.malformed(connection);
                    }
                }
                Kind::INSPECT => self.asked_to_inspect(connection, &frame),
                _ => self.malformed(connection),
            },
            Event::Sent(connection, token, at) => {
                self.reads.sent(connection, token, now);
                let (at, metrics) = (Time(at), &mut self.metrics);
                if let Some(answered) = self.turn.replies.measure(token, at, &mut metrics.watch) {
                    metrics.slow.offer(answered, at);
                }
            }
            Event::Closed(connection) => match self.cluster.peers.by_connection(connection) {
                Some(peer) => {
                    peer.closed();
                    peer.closed_at = Some(now);
                    self.turn.notices.tell(Notice::PeerDisconnected(peer.node));
                    peer.failed(now);
                    let node = peer.node;
                    self.lose_leader(node, now);
                }
                None => self.client_closed(connection),
            },
        }
    }

    /// Closes a connection that sent an invalid frame, because its later frames cannot be trusted
    /// either.
    pub(super) fn malformed(&mut self, connection: ConnectionId) {
        self.metrics.counts.malformed += 1;
        self.turn.activity.has_news = true;
        self.io.transport.close(connection);
    }

    fn request(&mut self, connection: ConnectionId, mut frame: Frame, now: Time) {
        self.metrics.counts.requests += 1;
        let Some(mut head) = receive::parse(&frame) else {
            self.malformed(connection);
            return;
        };
        let open = self.turn.replies.open.entry(connection).or_insert(0);
        *open += 1;
        let admitted = match *open > limits::CONNECTION_REQUESTS_MAX {
            true => Err(Status::Busy),
            false => self.name_caller(connection, &mut head, &mut frame),
        };
        if let Err(status) = admitted {
            return self.turn.replies.refuse(connection, &head, status, None);
        }
        let group = GroupId(head.group);
        let wrong =
            is_planted(Mutant::WrongGroup) && self.metrics.counts.requests.is_multiple_of(29);
        let neighbour = group.0.wrapping_add(self.setup.cores.into());
        let group = if wrong && self.groups.slots.contains_key(&GroupId(neighbour)) {
            GroupId(neighbour)
        } else {
            group
        };
        let Some(slot) = self.groups.slots.get(&group).copied() else {
            if group.0 == CORE {
                self.asked_for_report(connection, &head, &frame.bulk);
            } else if matches!(group.0, PROBE | CANCEL) {
                self.asked_about_read(connection, &head, now);
            } else if group.0 == CLAIM {
                self.asked_about_claim(connection, &head, &frame.bulk, now);
            } else if group.0 < self.setup.groups {
                self.metrics.counts.wrong_core += 1;
                self.turn
                    .replies
                    .redirect(connection, &head, self.setup.core_of(group));
            } else if !self.demanded(connection, head, frame, now) {
                self.metrics.counts.unknown_group += 1;
                self.turn
                    .replies
                    .refuse(connection, &head, Status::UnknownGroup, None);
            }
            return;
        };
        if head.operation == history::ENTRIES {
            self.limit_unsent();
            let (mut context, _, history, _) = self.lend();
            history.asked_for_entries(&mut context, connection, &head, &frame, slot, now);
            return;
        }
        if head.operation == UNFINISHED {
            return self.asked_for_report(connection, &head, &frame.bulk);
        }
        let replica = &mut self.groups.replicas[slot as usize];
        let received = receive::accept(
            replica,
            &mut self.turn.replies,
            &mut self.turn.waiting,
            connection,
            head,
            frame,
            now,
        );
        if received != Received::Done {
            self.accepted(slot, now);
        }
    }

    /// Passes the request that a replica has just accepted to its next stage.
    #[inline]
    pub(super) fn accepted(&mut self, slot: u32, now: Time) {
        let replica = &mut self.groups.replicas[slot as usize];
        if let Some(read) = receive::take_local(replica) {
            self.queue_read(slot, read, now);
            return;
        }
        if !replica.recalls.is_empty() {
            self.turn.recalling.insert(slot);
            self.snapshots.old.due.insert(slot);
        }
        if !replica.is_asking {
            replica.is_asking = true;
            self.turn.asking.push(slot);
        }
    }

    /// Handles a peer's `FETCH` request. Returns false if the frame is malformed or did not come
    /// from a peer.
    fn question(
        &mut self,
        connection: ConnectionId,
        frame: &Frame,
        clock: &AgreedClock<'_, impl Clock>,
    ) -> bool {
        let peer = self.cluster.peers.by_connection(connection);
        let Some(node) = peer.map(|peer| peer.node) else {
            return false;
        };
        let Ok(head) = FetchHead::decode(&frame.head) else {
            return false;
        };
        match head.kind {
            POSITION => self.peer_told_position(connection, &head),
            CLOCK => self.tell_clock(connection, &head, clock.own_wall()),
            DISTANCES => self.tell_distances(connection, &head, clock.now()),
            ENCRYPTION => return self.heard_encryption(node, &head, &frame.bulk),
            SITE => return self.heard_site(node, &frame.bulk, clock.now()),
            LOG_END => self.tell_log_end(connection, &head),
            STANDINGS => return self.tell_standings(node, &head, &frame.bulk, clock.now()),
            _ => {
                let replica = self.replica(GroupId(head.group));
                let is_permitted =
                    replica.is_none_or(|one| self.cluster.permits_peer(&one.machine, node));
                self.snapshots
                    .asked_for(connection, (node, is_permitted), head);
            }
        }
        true
    }

    /// Passes a peer's reply to the service that sent the request. Returns false if the frame is
    /// malformed.
    fn answer(&mut self, frame: &Frame, now: Time) -> bool {
        let Ok(head) = PartHead::decode(&frame.head) else {
            return false;
        };
        let (head, bulk) = (&head, &frame.bulk);
        let wall = (head.status == PartStatus::Ok).then_some(head.total);
        if self.cluster.time.answered(head.id, wall, now) {
            self.cluster.time.heard_of(wall.map_or(0, |_| head.number));
            return true;
        }
        if self.log_end_came(head, bulk)
            || self.distances_came(head, bulk)
            || self.standings_came(head, bulk)
        {
            return true;
        }
        let (mut context, snapshots, history, log_space) = self.lend();
        if log_space.lone_came(&mut context, head, bulk, now)
            || snapshots.chapter_part_came(&mut context, head, bulk, now)
            || snapshots.old.part_came(head, bulk)
            || history.backfilled(head, bulk, now)
            || self.position_answered(head, now)
        {
            return true;
        }
        let (mut context, snapshots, _, log_space) = self.lend();
        if !log_space.gap_entry_came(&mut context, head, bulk, now) {
            snapshots.part_came(&mut context, head, bulk, now);
        }
        true
    }

    fn envelope(&mut self, connection: ConnectionId, frame: &Frame, now: Time) {
        let Some(peer) = self.cluster.peers.by_connection(connection) else {
            self.malformed(connection);
            return;
        };
        let from = peer.node;
        let Ok(envelope) = Envelope::parse(frame) else {
            self.malformed(connection);
            return;
        };
        peer.hear(envelope.heartbeat, now);
        let incarnation = peer.incarnation;
        self.cluster.liveness.heard(from, incarnation, now);
        self.cluster
            .liveness
            .acknowledged(from, Time(envelope.heartbeat.echo));
        self.metrics.counts.envelopes_in += 1;
        self.turn.activity.has_news |= envelope.count > 0;
        for received in envelope.messages() {
            let Some(slot) = self.groups.slots.get(&GroupId(received.group)).copied() else {
                self.metrics.counts.unknown_group += 1;
                continue;
            };
            if self.packet(from, slot, &received, now).is_err() {
                self.turn.stash.clear();
                self.malformed(connection);
                return;
            }
            self.metrics.counts.messages_in += 1;
        }
    }

    fn packet(
        &mut self,
        from: NodeId,
        slot: u32,
        received: &GroupMessage,
        now: Time,
    ) -> Result<(), PacketError> {
        if let Some(labelled) = Label::parse(&received.message) {
            return self.relayed((from, slot), received, labelled, now);
        }
        let message = packet::decode(&received.message, &received.bulk, &mut self.turn.stash)?;
        self.step(from, slot, &message, now);
        Ok(())
    }

    /// Passes a message, whose entries are in `turn.stash`, to a group's Raft instance. A follower
    /// that is short of memory drops an append with entries, and its leader sends them again.
    pub(super) fn step(&mut self, from: NodeId, slot: u32, message: &Message, now: Time) {
        let last_term = self.groups.replicas[slot as usize].raft.last_id().term;
        let must_compare =
            era::is_later(message.term, last_term) && !self.may_follow(from, slot, message);
        let replica = &mut self.groups.replicas[slot as usize];
        let is_dropped = !self.turn.stash.is_empty()
            && self.turn.write_queue.snapshot_bytes > 0
            && replica.is_overrun()
            && replica.raft.follows(from, message.term);
        if !is_dropped && !must_compare {
            replica
                .raft
                .step(from, message, now, &self.cluster.liveness);
        }
        decide::carry(replica, slot, &mut self.turn, now);
    }

    /// Handles a new connection to a peer. Messages on an earlier connection may be lost, so every
    /// group restarts its replication with that node.
    fn peer_opened(&mut self, connection: ConnectionId, node: NodeId, incarnation: u64, now: Time) {
        self.add_peer(node);
        let Some(peer) = self.cluster.peers.get_mut(node) else {
            self.malformed(connection);
            return;
        };
        if let Some(older) = peer.connection.filter(|older| *older != connection) {
            self.io.transport.close(older);
            peer.failed(now);
        }
        peer.opened(connection, incarnation);
        peer.quiet_since = now;
        self.turn.notices.tell(Notice::PeerConnected(node));
        // Restart the peer's uptime, so that it gets no leadership back immediately even after a
        // short break.
        (peer.alive, peer.alive_since) = (true, now);
        self.cluster.liveness.heard(node, incarnation, now);
        self.snapshots.fetches.peer_reset(node, now);
        self.comparisons.forget_answers_of(node);
        self.locate_peer(connection, node);
        self.announce_encryption(node);
        self.tell_position(node);
        self.ask_clock(node, now);
        for slot in 0..self.groups.replicas.len() as u32 {
            let replica = &mut self.groups.replicas[slot as usize];
            replica.raft.peer_reset(node, now);
            decide::carry(replica, slot, &mut self.turn, now);
        }
    }
}
