//! Compares this node's wall clock with those of the other nodes.
//!
//! - A node whose clock differs from the majority's writes the majority's time into entries,
//!   reports the problem, and hands over its leaderships.
//! - If the clocks were ahead for a while, only the groups that took writes in that period have future
//!   timestamps. The other groups adopt that time, so that the cluster has one time. The difference is
//!   reported as a problem until the clocks have caught up.

use machine::ids::{NodeId, Time};
use net::fetch::{FetchHead, PartHead, PartStatus};
use net::frame::Kind;
use net::transport::{ConnectionId, Outgoing, Transport};

use crate::group::Groups;
use crate::group::replica::Replica;
use crate::metrics::notice::Notice;
use crate::mutants::{Mutant, is_planted};
use crate::peers::cluster::Cluster;
use crate::peers::request_kinds::CLOCK;
use crate::setup::Setup;

/// The nanoseconds by which a group's time may be ahead of the wall clock before the other groups adopt that time.
///
/// A smaller difference needs no adoption, because ledger requests pass the latest timestamp that they have seen from
/// one group to the next.
pub(crate) const APART_NS: u64 = 1_000_000_000;

fn newest_written(replicas: &[Replica]) -> u64 {
    let written = |one: &Replica| one.time.written(one.machine.hooks().schedule.time());
    replicas.iter().map(written).max().unwrap_or(0)
}

impl Cluster {
    /// Compares this node's wall clock with the others', and periodically requests new readings
    /// from them. Returns a notice if the clock has become wrong or right. Call it at every heartbeat.
    pub(crate) fn compare_clocks(
        &mut self,
        setup: &Setup,
        groups: &mut Groups,
        transport: &mut dyn Transport,
        now: Time,
        wall: u64,
    ) -> Option<Notice> {
        if is_planted(Mutant::OwnClockBelieved) {
            return None;
        }
        let replicas = &mut groups.replicas;
        let newest = || newest_written(replicas);
        let notice = self.time.look(now, wall, newest).then(|| {
            let away = self.time.away();
            away.map_or(Notice::ClockRight, |(_, by)| Notice::ClockWrong(by))
        });
        if self.time.is_due(now) {
            let newest = self.time.observe(newest());
            self.time.measure_lead(newest, now, wall);
            // Entries get the agreed time, which may be behind `newest` even if this node's clock is not. Check the
            // node's own clock too, because it is the first to show that all clocks were set back.
            if self.time.lead > APART_NS || newest > wall.saturating_add(APART_NS) {
                for replica in replicas {
                    replica.time.adopt(newest, now);
                }
            }
            for &node in setup.nodes.iter() {
                if self.time.may_request(node, now) {
                    self.request_clock(transport, node, now);
                }
            }
        }
        notice
    }

    /// Compares the clocks between two heartbeats, because writes may be waiting for a peer's clock
    /// reading that has just arrived.
    pub(crate) fn compare_new_clocks(&mut self, groups: &Groups, now: Time, wall: u64) {
        if !is_planted(Mutant::OwnClockBelieved) && !is_planted(Mutant::ClockUncheckedAtStart) {
            (self.time).compare(now, wall, || newest_written(&groups.replicas));
        }
    }

    /// Requests the reading of a peer's wall clock.
    pub(crate) fn request_clock(&mut self, transport: &mut dyn Transport, node: NodeId, now: Time) {
        let Some(connection) = self.peers.on(node).find_map(|peer| peer.connection) else {
            return;
        };
        let head = FetchHead {
            id: self.peer_fetch.next_id(),
            group: u64::MAX,
            number: 0,
            offset: 0,
            bytes: 0,
            kind: CLOCK,
        };
        let request = Outgoing::bare(Kind::FETCH, &head.encode());
        if transport.send(connection, request).is_ok() {
            self.time.requested(node, head.id, now);
        }
    }

    /// Replies to a peer with the reading of this node's own wall clock, and with the latest
    /// timestamp of any group.
    pub(crate) fn reply_with_clock(
        &self,
        transport: &mut dyn Transport,
        connection: ConnectionId,
        head: &FetchHead,
        wall: u64,
    ) {
        let answer = PartHead {
            id: head.id,
            group: head.group,
            number: self.time.observe(0),
            total: wall,
            status: PartStatus::Ok,
        };
        // If the reply cannot be sent, the peer repeats its request.
        let _ = transport.send(connection, Outgoing::bare(Kind::PART, &answer.encode()));
    }
}
