//! What arrives at a shard, and where it goes: frames of clients and peers, connections that come and
//! go, and the passing of time.

use net::envelope::Envelope;
use net::fetch::{FetchHead, PartHead, PartStatus};
use net::frame::Kind;
use net::transport::{ConnectionId, Event, Frame, Remote, Transport};
use raft::ids::{GroupId, NodeId, Time};
use raft::state_machine::StateMachine;
use wal::Device;

use crate::clock::Clock;
use crate::history;
use crate::limits;
use crate::metrics::health::is_unwell_beside;
use crate::metrics::notice::Notice;
use crate::mutants::{Mutant, is_planted};
use crate::peers::Peer;
use crate::peers::balance::Standing;
use crate::peers::cluster_time::AgreedClock;
use crate::peers::packet;
use crate::peers::question::{CLOCK, POSITION};
use crate::shard::Shard;
use crate::shard::inspect;
use crate::shard::unfinished::UNFINISHED;
use crate::turn::decide;
use crate::turn::persist::Persisted;
use crate::turn::receive::{self, Received};
use crate::turn::reply::Status;

/// A peer that is silent for longer than so many heartbeats has lost its link for that time.
const SILENT_HEARTBEATS: u64 = 4;

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    pub(crate) fn event(&mut self, event: Event, now: Time, clock: &AgreedClock<'_, impl Clock>) {
        // An envelope may be no more than a heartbeat, and a reply that left is only counted.
        self.turn.activity.has_news |= match &event {
            Event::Received(_, frame) => frame.kind != Kind::ENVELOPE,
            Event::Opened(..) | Event::Closed(_) => true,
            Event::Sent(..) => false,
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
                Kind::INSPECT => inspect::answer(self, connection, &frame, (now, clock.wall())),
                _ => self.malformed(connection),
            },
            Event::Sent(_, token, at) => {
                self.turn
                    .replies
                    .left(token, Time(at), &mut self.metrics.watch)
            }
            Event::Closed(connection) => match self.cluster.peers.by_connection(connection) {
                Some(peer) => {
                    peer.closed();
                    self.turn.notices.tell(Notice::PeerDisconnected(peer.node));
                    peer.failed(now);
                }
                None => {
                    self.turn.replies.closed(connection);
                    self.history.reads.closed(connection);
                }
            },
        }
    }

    /// The other end sent an invalid frame: its later ones cannot be trusted either.
    fn malformed(&mut self, connection: ConnectionId) {
        self.metrics.counts.malformed += 1;
        self.turn.activity.has_news = true;
        self.io.transport.close(connection);
    }

    fn request(&mut self, connection: ConnectionId, frame: Frame, now: Time) {
        self.metrics.counts.requests += 1;
        let Some(head) = receive::parse(&frame) else {
            self.malformed(connection);
            return;
        };
        let open = self.turn.replies.open.entry(connection).or_insert(0);
        *open += 1;
        if *open > limits::CONNECTION_REQUESTS_MAX {
            self.turn
                .replies
                .refuse(connection, &head, Status::Busy, None);
            return;
        }
        let group = GroupId(head.group);
        let wrong =
            is_planted(Mutant::WrongGroup) && self.metrics.counts.requests.is_multiple_of(29);
        let neighbour = group.0 + u64::from(self.setup.cores);
        let group = if wrong && self.groups.slots.contains_key(&GroupId(neighbour)) {
            GroupId(neighbour)
        } else {
            group
        };
        let Some(slot) = self.groups.slots.get(&group).copied() else {
            if self.asked_for_members(connection, &head, &frame.bulk, now) {
                return;
            }
            if group.0 < self.setup.groups {
                self.metrics.counts.wrong_core += 1;
                self.turn
                    .replies
                    .redirect(connection, &head, self.setup.core_of(group));
            } else {
                self.metrics.counts.unknown_group += 1;
                self.turn
                    .replies
                    .refuse(connection, &head, Status::UnknownGroup, None);
            }
            return;
        };
        if head.operation == history::ENTRIES {
            let (mut context, _, history, _) = self.lend();
            history.asked_for_entries(&mut context, connection, &head, &frame, slot, now);
            return;
        }
        if head.operation == UNFINISHED {
            self.asked_for_unfinished(connection, &head, slot, now);
            return;
        }
        let replica = &mut self.groups.replicas[slot as usize];
        let received = receive::receive(
            replica,
            &mut self.turn.replies,
            &mut self.turn.waiting,
            connection,
            head,
            frame,
            now,
        );
        if received != Received::Done && !replica.is_asking {
            replica.is_asking = true;
            self.turn.asking.push(slot);
        }
    }

    /// Handles a question of a peer. False if the frame is none.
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
            _ => self.snapshots.asked_for(connection, node, head),
        }
        true
    }

    /// Passes a peer's answer to the service that asked. False if the frame is none.
    fn answer(&mut self, frame: &Frame, now: Time) -> bool {
        let Ok(head) = PartHead::decode(&frame.head) else {
            return false;
        };
        let (head, bulk) = (&head, &frame.bulk);
        let wall = (head.status == PartStatus::Ok).then_some(head.total);
        if self.cluster.time.answered(head.id, wall, now) {
            return true;
        }
        let (mut context, snapshots, history, log_space) = self.lend();
        if log_space.lone_came(&mut context, head, bulk, now)
            || snapshots.chapter_part_came(&mut context, head, bulk, now)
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
        for letter in envelope.messages() {
            let Some(slot) = self.groups.slots.get(&GroupId(letter.group)).copied() else {
                self.metrics.counts.unknown_group += 1;
                continue;
            };
            let Ok(message) = packet::decode(&letter.message, &letter.bulk, &mut self.turn.stash)
            else {
                self.malformed(connection);
                return;
            };
            self.metrics.counts.messages_in += 1;
            let replica = &mut self.groups.replicas[slot as usize];
            replica
                .raft
                .step(from, &message, now, &self.cluster.liveness);
            decide::carry(replica, slot, &mut self.turn, now);
        }
    }

    /// Whatever was under way on an earlier connection is lost: every group starts over with that node.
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
        if !peer.alive {
            peer.alive = true;
            peer.alive_since = now;
        }
        self.cluster.liveness.heard(node, incarnation, now);
        self.snapshots.fetches.peer_reset(node, now);
        self.tell_position(node);
        self.ask_clock(node, now);
        for slot in 0..self.groups.replicas.len() as u32 {
            let replica = &mut self.groups.replicas[slot as usize];
            replica.raft.peer_reset(node, now);
            decide::carry(replica, slot, &mut self.turn, now);
        }
    }

    /// Deadlines of groups, and the heartbeat of the node.
    pub(crate) fn time_passed(&mut self, now: Time, clock: &AgreedClock<'_, impl Clock>) {
        while let Some(slot) = self.turn.timers.expired(now) {
            self.tick(slot, now);
        }
        if now >= self.turn.next_heartbeat {
            let late = now.since(self.turn.next_heartbeat);
            self.turn.next_heartbeat = now.plus(self.setup.heartbeat_interval);
            self.examine(late, now);
            self.compare_clocks(now, clock.own_wall());
            self.heartbeat(now);
        }
    }

    fn tick(&mut self, slot: u32, now: Time) {
        let replica = &mut self.groups.replicas[slot as usize];
        replica.raft.tick(now, &self.cluster.liveness);
        decide::carry(replica, slot, &mut self.turn, now);
    }

    /// Measures the health of this core and its links at a heartbeat that came so late.
    fn examine(&mut self, late: u64, now: Time) {
        let interval = self.setup.heartbeat_interval;
        let mut unsteady = 0;
        for peer in self.cluster.peers.iter_mut() {
            // If this core is late itself, it may not have read what arrived.
            let silent = SILENT_HEARTBEATS * interval + late;
            let is_silent = peer.heard.is_some_and(|heard| now.since(heard) > silent);
            if is_silent {
                peer.failed(now);
            }
            unsteady += usize::from(peer.is_unsteady(now));
        }
        let is_writing = self.io.wal.stats().writes_in_flight > 0;
        self.metrics
            .health
            .heartbeat(late, is_writing, unsteady, now);
    }

    /// Sends a heartbeat to every peer, and checks which peers are alive. Groups are informed only of changes. An idle log
    /// gets an end marker, so that corruption in its last records is not mistaken for an incomplete write.
    fn heartbeat(&mut self, now: Time) {
        self.io.wal.write_end_marker();
        self.tend_members(now);
        self.exchange_positions(now);
        let (mut context, _, _, log_space) = self.lend();
        log_space.repair_gaps(&mut context, now);
        self.ask_again(now);
        self.tidy_up(now);
        let (mut context, _, history, _) = self.lend();
        history.look_for_gaps(&mut context, now);
        let timeout = self.setup.election_timeout;
        let mut changed = false;
        let is_full = self.turn.storage == Persisted::Full && !self.expects_space(now);
        self.look_at_condition(is_full, now);
        let fitness = self.metrics.health.fitness();
        for peer in self.cluster.peers.iter_mut() {
            peer.are_we_full = is_full;
            peer.our_fitness = fitness;
            let alive = peer.heard.is_some_and(|heard| now.since(heard) < timeout);
            if alive != peer.alive {
                changed = true;
                peer.alive = alive;
                peer.alive_since = now;
            }
            if peer.connection.is_some()
                && now.since(peer.sent) >= self.setup.heartbeat_interval / 2
            {
                peer.ensure_begun(now);
            }
        }
        if changed {
            for slot in 0..self.groups.replicas.len() as u32 {
                self.tick(slot, now);
            }
        }
        if self.leaving.is_none() {
            self.rebalance(is_full, now);
        }
    }

    /// Hands over what others should lead.
    fn rebalance(&mut self, is_full: bool, now: Time) {
        let fitness = self.metrics.health.measured();
        let others = self.cluster.peers.iter().count();
        let reachable = self.cluster.peers.iter().filter(|peer| peer.is_reachable());
        let is_better = |peer: &Peer| is_unwell_beside(fitness, peer.fitness, others);
        let is_worse = reachable.map(is_better).reduce(|one, other| one || other);
        let standing = Standing {
            is_full,
            is_unwell: self.metrics.health.is_unwell(is_worse),
            fitness,
        };
        let wanted = self.cluster.balance.wanted(
            &self.groups.replicas,
            &self.cluster.peers,
            &self.setup,
            standing,
            now,
        );
        if standing.is_unwell && !wanted.is_empty() {
            self.metrics.health.gave_up(fitness, now);
        }
        for (slot, to) in wanted {
            let replica = &mut self.groups.replicas[slot as usize];
            let target = replica.raft.membership().target();
            let may_lead = is_full || target.is_none_or(|target| target.lets_lead(to));
            if may_lead && replica.raft.transfer(to, now).is_ok() {
                self.metrics.counts.transfers += 1;
            }
            decide::carry(replica, slot, &mut self.turn, now);
        }
    }
}
