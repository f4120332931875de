//! Dispatches the network events of a shard: frames from clients and peers, and connections that
//! open or close.

use machine::ids::{GroupId, NodeId, Time};
use net::fetch::{FetchHead, PartHead, PartStatus};
use net::frame::Kind;
use net::transport::{ConnectionId, Event, Frame, Remote, Transport};
use wal::Device;

use crate::clock::Clock;
use crate::metrics::notice::Notice;
use crate::operations::{NODES, ORDER, UNFINISHED};
use crate::peers::cluster_time::AgreedClock;
use crate::peers::request_kinds::{
    ANNOUNCEMENTS, CLOCK, COMPLETE_COPY, DIGESTS, DISTANCES, ENCRYPTION, FOUNDING, GROUPS, LOG_END,
    ORIGIN, POSITION, SITE, STANDINGS, STORE,
};
use crate::shard::copies::{announcements, vacating};
use crate::shard::disk_loss::{founders, peer_positions};
use crate::shard::membership::orders::{self, CORE};
use crate::shard::reads::demands;
use crate::shard::shared_state::SharedState;
use crate::shard::sites::succession;
use crate::shard::status::report_queue::ReportRequest;
use crate::shard::status::{ShardView, inspect, unfinished};
use crate::shard::{Shard, envelopes, measuring};
use crate::turn::decide;
use crate::turn::reply::Status;

impl<D: Device, T: Transport> Shard<D, T> {
    /// Handles the events that have arrived. Returns the time after polling, and whether there were any.
    pub(super) fn receive(
        &mut self,
        began: Time,
        clock: &AgreedClock<'_, impl Clock>,
    ) -> (Time, bool) {
        let mut events = std::mem::take(&mut self.shared.turn.events);
        self.io.transport.poll(&mut events);
        let busy = !events.is_empty();
        // Read the clock again, or two stages would both count the time until the events arrived.
        let now = if busy { clock.now() } else { began };
        let earliest = self.shared.turn.replies.origins.date(&mut events, began);
        self.shared.metrics.slow.has_polled(began, earliest);
        for event in events.drain(..) {
            self.event(event, now, clock);
        }
        self.shared.turn.events = events;
        (now, busy)
    }

    fn event(&mut self, mut event: Event, now: Time, clock: &AgreedClock<'_, impl Clock>) {
        // A peer's envelope or the report of a sent reply does not by itself need a full turn of the
        // event loop. The envelope may hold only a heartbeat, and the sent reply is only measured.
        self.shared.turn.activity.has_news |= match &event {
            Event::Received(_, frame) => frame.kind != Kind::ENVELOPE,
            Event::Opened(..) | Event::Closed(_) => true,
            Event::Sent(..) => false,
        };
        let (shared, io, clients) = (&mut self.shared, &mut self.io, &mut self.clients);
        measuring::received(shared, &io.transport, &mut event, now);
        let Some(event) = (clients.access).confine(shared, &io.transport, event, now, clock) else {
            return;
        };
        let (turn, background) = (&mut shared.turn, &mut self.background);
        match event {
            Event::Opened(connection, Remote::Peer { node, incarnation }) => {
                self.peer_opened(connection, NodeId(node), incarnation, now);
            }
            Event::Opened(_, Remote::Client) => {}
            // Only peers can send these frame kinds, so this frame came from a peer whose connection has since been
            // closed. The frame is not malformed, but its sender may no longer be trusted.
            Event::Received(connection, frame)
                if matches!(frame.kind, Kind::ENVELOPE | Kind::FETCH | Kind::PART)
                    && shared.cluster.peers.by_connection(connection).is_none() => {}
            Event::Received(connection, frame) => {
                let is_valid = match frame.kind {
                    Kind::REQUEST => {
                        clients.request(shared, io, background, connection, frame, now)
                    }
                    Kind::ENVELOPE => {
                        let comparisons = &mut self.disk_loss.comparisons;
                        envelopes::receive(shared, comparisons, &io.wal, connection, &frame, now)
                    }
                    Kind::FETCH => self.peer_request(connection, &frame, clock),
                    Kind::PART => self.peer_reply(&frame, now),
                    Kind::INSPECT => {
                        let reports = &mut clients.reports;
                        reports.queue_inspection(turn, &mut io.transport, connection, &frame)
                    }
                    _ => false,
                };
                if !is_valid {
                    self.shared.malformed(&mut self.io.transport, connection);
                }
            }
            Event::Sent(connection, token, at) => {
                clients.reads.sent(connection, token, now);
                measuring::sent(shared, &io.transport, connection, token, Time(at));
            }
            Event::Closed(connection) => match shared.cluster.peers.by_connection(connection) {
                Some(peer) => {
                    peer.closed();
                    peer.closed_at = Some(now);
                    self.copies.announcer.forget(connection);
                    self.splits.forget(connection);
                    turn.notices.tell(Notice::PeerDisconnected(peer.node));
                    peer.failed(now);
                    let (node, core) = (peer.node, peer.core);
                    succession::lose_leader(shared, node, core, now);
                }
                None => clients.closed(turn, &mut background.archived_log, connection),
            },
        }
    }

    /// Handles a peer's `FETCH` request. Returns false if the frame is malformed or did not come
    /// from a peer.
    fn peer_request(
        &mut self,
        connection: ConnectionId,
        frame: &Frame,
        clock: &AgreedClock<'_, impl Clock>,
    ) -> bool {
        let peer = self.shared.cluster.peers.by_connection(connection);
        let Some((node, core)) = peer.and_then(|peer| Some((peer.node, peer.core?))) else {
            return false;
        };
        let Ok(head) = FetchHead::decode(&frame.head) else {
            return false;
        };
        let (shared, io, disk_loss) =
            (&mut self.shared, &mut self.io.as_dyn(), &mut self.disk_loss);
        let (setup, cluster, bulk) = (&shared.setup, &mut shared.cluster, &frame.bulk);
        let (offloading, now) = (&mut self.background.archived_log.offloading, clock.now());
        match head.kind {
            POSITION => {
                if let Some(peer) = cluster.peers.by_connection(connection) {
                    peer.level = peer_positions::reported_level(&head);
                }
                let positions = &mut disk_loss.positions;
                let reply = positions.record_report(shared, io.wal, node, core, &head);
                // If the reply cannot be sent, the peer repeats its request.
                let _ = io.transport.send(connection, reply);
            }
            FOUNDING => disk_loss.hear_founding(shared, io.transport, connection, &head, now),
            DIGESTS => {
                let exchange = &mut self.digest_exchange;
                return exchange.receive(shared, io.transport, connection, &head, bulk, now);
            }
            CLOCK => (self.splits).reply_with_clock(shared, io.transport, connection, head, clock),
            DISTANCES => cluster.reply_with_distances(setup, io.transport, connection, &head, now),
            ENCRYPTION => {
                let (groups, metrics) = (&shared.groups, &mut shared.metrics);
                return cluster.receive_encryption(setup, groups, metrics, connection, &head, bulk);
            }
            SITE => return self.sites.receive_site(shared, node, bulk, now),
            ORIGIN => offloading.receive_origin(io.transport, connection, head.number),
            STORE => offloading.receive_store(io.transport, connection, &head, now),
            ANNOUNCEMENTS => match announcements::receive(shared, node, bulk, now) {
                Some(true) => self.members.look_soon(),
                has_news => return has_news.is_some(),
            },
            COMPLETE_COPY => {
                vacating::confirm_copy(shared, &self.background.archived_log, io, connection, &head)
            }
            GROUPS => {
                self.copies.announcer.forget(connection);
                self.splits
                    .receive(shared, node, connection, &head, bulk, now);
            }
            LOG_END => demands::reply_with_log_end(shared, io.transport, connection, &head, now),
            // Ignore the request until the peer has been told of all splits. The peer will repeat it.
            STANDINGS
                if shared.turn.awaits_other_cores || !self.splits.has_reported_to(connection) => {}
            STANDINGS => {
                let comparisons = &mut disk_loss.comparisons;
                return comparisons.reply_with_standings(shared, io, connection, &head, bulk, now);
            }
            _ => {
                let replica = shared.groups.replica(GroupId(head.group));
                let is_permitted =
                    replica.is_none_or(|one| cluster.permits_peer(&one.machine, node));
                (self.background.snapshots).queue_request(connection, node, is_permitted, head);
            }
        }
        true
    }

    /// Passes a peer's reply to the service that sent the request. Returns false if the frame is
    /// malformed.
    fn peer_reply(&mut self, frame: &Frame, now: Time) -> bool {
        let Ok(head) = PartHead::decode(&frame.head) else {
            return false;
        };
        let (head, bulk) = (&head, &frame.bulk);
        let wall = (head.status == PartStatus::Ok).then_some(head.total);
        let (shared, io) = (&mut self.shared, &mut self.io);
        if shared.cluster.time.answered(head.id, wall, now) {
            (shared.cluster.time).observe(wall.map_or(0, |_| head.number));
            return true;
        }
        let (disk_loss, background) = (&mut self.disk_loss, &mut self.background);
        let (positions, comparisons) = (&mut disk_loss.positions, &mut disk_loss.comparisons);
        let (snapshots, log_space) = (&mut background.snapshots, &mut background.log_space);
        if demands::log_end_came(&mut shared.turn, head, bulk)
            || shared.cluster.distances_came(head, bulk)
            || self.copies.vacating.reply_came(head)
            || comparisons.standings_came(&shared.groups, head, bulk)
            || log_space.repair_entry_came(&mut shared.context(io), head, bulk, now)
            || snapshots.chapter_part_came(&mut shared.context(io), head, bulk, now)
            || snapshots.old.part_came(head, bulk)
            || background.archived_log.backfilled(head, bulk, now)
        {
            return true;
        }
        if !positions.record_reply(shared, comparisons, &mut io.wal, head, bulk, now)
            && !log_space.gap_entry_came(&mut shared.context(io), head, bulk, now)
        {
            snapshots.part_came(&mut shared.context(io), head, bulk, now);
        }
        true
    }

    /// Handles a new connection to a peer. Messages on an earlier connection may be lost, so the
    /// groups that the peer runs restart their replication with its node.
    fn peer_opened(&mut self, connection: ConnectionId, node: NodeId, incarnation: u64, now: Time) {
        let (shared, io, disk_loss) =
            (&mut self.shared, &mut self.io.as_dyn(), &mut self.disk_loss);
        let (members, snapshots) = (&mut self.members, &mut self.background.snapshots);
        members.add_peer(shared, &mut disk_loss.positions, node);
        let own = shared.setup.node_core();
        let core = io.transport.peer_core(connection).unwrap_or(own);
        let Some(peer) = shared.cluster.peers.at_core(node, own, core) else {
            return shared.malformed(io.transport, connection);
        };
        if let Some(older) = peer.connection.filter(|older| *older != connection) {
            io.transport.close(older);
            self.copies.announcer.forget(older);
            self.splits.forget(older);
            peer.failed(now);
        }
        peer.opened(connection, incarnation);
        peer.quiet_since = now;
        shared.turn.notices.tell(Notice::PeerConnected(node));
        // Restart the peer's uptime, so that it gets no leadership back immediately even after a
        // short break.
        (peer.alive, peer.alive_since) = (true, now);
        shared.cluster.liveness.heard(node, incarnation, now);
        founders::greet(shared, &disk_loss.positions, io.transport, connection);
        snapshots.fetches.peer_reset(node, now);
        disk_loss.comparisons.forget_answers_of(node);
        (self.sites).locate_peer(&mut shared.cluster, io.transport, connection, node);
        shared.cluster.announce_encryption(io.transport, node);
        let positions = &mut disk_loss.positions;
        let index = positions.index_of(node, core);
        positions.send_report(shared, io, &snapshots.old, index);
        shared.cluster.request_clock(io.transport, node, now);
        for (slot, replica) in (0..).zip(&mut shared.groups.replicas) {
            if core.runs(replica.group.0) {
                replica.raft.peer_reset(node, now);
                decide::carry(replica, slot, &mut shared.turn, now);
            }
        }
    }

    /// Answers the next queued request for a report, such as the status.
    pub(super) fn report_once(&mut self, now: Time, clock: &impl Clock) {
        let (turn, archived_log) = (&mut self.shared.turn, &mut self.background.archived_log);
        (self.clients).limit_unsent(turn, &mut self.io.transport, archived_log);
        let Some((connection, request)) = self.clients.reports.pop() else {
            return;
        };
        turn.activity.has_news = true;
        let (head, body) = match request {
            ReportRequest::Inspection(head) => {
                let report = inspect::answer(&ShardView::of(self), &head, now, clock.wall());
                self.shared.turn.replies.other(connection, report);
                return self.shared.turn.replies.count_last();
            }
            ReportRequest::Request(head, body) => (head, body),
        };
        let slot = self.shared.groups.slots.get(&GroupId(head.group)).copied();
        if let Some(slot) = slot.filter(|_| head.operation == UNFINISHED) {
            let SharedState { groups, turn, .. } = &mut self.shared;
            return unfinished::answer(groups, turn, connection, &head, slot, now, clock.wall());
        }
        let answer = match (head.group, head.operation) {
            // A node that may be a copy must not reveal the other nodes' addresses, which both
            // replies contain.
            (CORE, NODES) if self.is_withheld() => Err(Status::Unavailable),
            (CORE, ORDER)
                if self.is_withheld()
                    && !(body.is_empty() && self.disk_loss.is_of_survivor(&self.shared.groups)) =>
            {
                Err(Status::Unavailable)
            }
            // This node has diverged from its group, so its list of members must not become the basis
            // of a change.
            (CORE, ORDER) if self.disk_loss.comparisons.is_overruled() => Err(Status::Unavailable),
            (CORE, NODES) => Ok(serde_json::to_vec(&orders::listing(&self.shared))),
            (CORE, ORDER) => {
                let (members, shared, wal) = (&mut self.members, &mut self.shared, &self.io.wal);
                let (positions, archived_log) =
                    (&self.disk_loss.positions, &self.background.archived_log);
                let progress =
                    members.handle_change(shared, positions, archived_log, wal, &body, now);
                (progress.as_ref().map(serde_json::to_vec)).ok_or(Status::Malformed)
            }
            _ => {
                self.shared.metrics.counts.unknown_group += 1;
                Err(Status::UnknownGroup)
            }
        };
        let replies = &mut self.shared.turn.replies;
        match answer {
            Ok(body) => {
                let body = body.expect("numbers and strings always serialize");
                replies.answer_without_group(connection, &head, body, now);
                replies.count_last();
            }
            Err(status) => replies.refuse(connection, &head, status, None),
        }
    }
}
