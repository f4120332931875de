//! Compares this node's wall clock with those of the other nodes.
//!
//! - A node whose clock differs from the majority's writes the majority's time into entries,
//!   reports the problem, and hands over its leaderships.
//! - If the clocks were once ahead, only the groups that were written to then have future
//!   timestamps. The other groups adopt that time, so that the cluster has one time. It is
//!   reported as a trouble until the clocks have caught up with it.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use net::fetch::{FetchHead, PartHead, PartStatus};
use net::frame::Kind;
use net::transport::{ConnectionId, Outgoing, Transport};
use raft::ids::{NodeId, Time};
use raft::state_machine::StateMachine;
use wal::Device;

use crate::group::replica::Replica;
use crate::metrics::notice::Notice;
use crate::mutants::{Mutant, is_planted};
use crate::peers::question::CLOCK;
use crate::shard::Shard;

/// The nanoseconds by which a group's time may be ahead of the wall clock before the other groups
/// adopt it. The ledger's requests compensate for a smaller difference themselves.
pub(super) const APART_NS: u64 = 1_000_000_000;

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Sets the variable through which the cores of a node share the latest timestamp of any group.
    /// Pass the same `newest` to all of them.
    pub fn share_time(&mut self, newest: Arc<AtomicU64>) {
        self.cluster.time.newest = newest;
    }

    /// Compares this node's wall clock with the others', and periodically requests new readings
    /// from them. Call it at every heartbeat.
    pub(crate) fn compare_clocks(&mut self, now: Time, wall: u64) {
        if is_planted(Mutant::OwnClockBelieved) {
            return;
        }
        let replicas = &mut self.groups.replicas;
        let written = |one: &Replica<M>| one.time.written(one.machine.time());
        let newest = || replicas.iter().map(written).max().unwrap_or(0);
        if self.cluster.time.look(now, wall, newest) {
            let away = self.cluster.time.away();
            self.metrics.health.is_clock_wrong = away.is_some();
            self.turn
                .notices
                .tell(away.map_or(Notice::ClockRight, |(_, by)| Notice::ClockWrong(by)));
        }
        if self.cluster.time.is_due(now) {
            let newest = self.cluster.time.heard_of(newest());
            if newest > wall.saturating_add(APART_NS) {
                for replica in replicas {
                    replica.time.adopt(newest, now);
                }
            }
            self.cluster.time.measure_lead(newest, now, wall);
            for at in 0..self.setup.nodes.len() {
                let node = self.setup.nodes[at];
                if self.cluster.time.may_ask(node, now) {
                    self.ask_clock(node, now);
                }
            }
        }
    }

    /// Returns the nanoseconds by which this node's clock is ahead of the majority's, which is
    /// negative if it is behind. Returns `None` if the clocks agree.
    #[must_use]
    pub fn clock_error(&self) -> Option<i64> {
        self.cluster.time.away().map(|(_, by)| by)
    }

    /// Requests the reading of a peer's wall clock.
    pub(crate) fn ask_clock(&mut self, node: NodeId, now: Time) {
        let peer = self.cluster.peers.get_mut(node);
        let Some(connection) = peer.and_then(|peer| peer.connection) else {
            return;
        };
        let head = FetchHead {
            id: self.cluster.peer_fetch.next_id(),
            // The request names no valid group, so an older version replies that it has no such
            // file.
            group: u64::MAX,
            number: 0,
            offset: 0,
            bytes: 0,
            kind: CLOCK,
        };
        let question = Outgoing::bare(Kind::FETCH, &head.encode());
        if self.io.transport.send(connection, question).is_ok() {
            self.cluster.time.asked(node, head.id, now);
        }
    }

    /// Replies to a peer with the reading of this node's own wall clock, and with the latest
    /// timestamp of any group.
    pub(crate) fn tell_clock(&mut self, connection: ConnectionId, head: &FetchHead, wall: u64) {
        let answer = PartHead {
            id: head.id,
            group: head.group,
            number: self.cluster.time.heard_of(0),
            total: wall,
            status: PartStatus::Ok,
        };
        // If the reply cannot be sent, the peer repeats its request.
        let _ = (self.io.transport).send(connection, Outgoing::bare(Kind::PART, &answer.encode()));
    }
}
