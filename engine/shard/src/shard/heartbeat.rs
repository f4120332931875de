//! The timed work of a shard: the groups' Raft timers, and the tasks that run at every heartbeat.

use net::transport::Transport;
use raft::ids::Time;
use raft::state_machine::StateMachine;
use wal::Device;

use crate::clock::Clock;
use crate::metrics::health::is_unwell_beside;
use crate::metrics::outages::Links;
use crate::mutants::{Mutant, is_planted};
use crate::peers::Peer;
use crate::peers::balance::Standing;
use crate::peers::cluster_time::AgreedClock;
use crate::shard::Shard;
use crate::turn::persist::Persisted;
use crate::turn::{apply, decide};

/// The number of heartbeat intervals without a message after which the link to a peer counts as
/// failed.
const SILENT_HEARTBEATS: u64 = 4;
/// The number of heartbeat intervals without a message after which a peer counts towards an outage.
const OUTAGE_HEARTBEATS: u64 = 3;

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Returns the time of the next timed event, which is a Raft timer, the heartbeat, or a
    /// proposal that a state machine has scheduled.
    pub(super) fn next_deadline(&mut self, clock: &impl Clock) -> Time {
        let wake = self
            .turn
            .timers
            .earliest()
            .map_or(self.turn.next_heartbeat, |at| {
                at.min(self.turn.next_heartbeat)
            });
        self.turn
            .next_pulse(clock)
            .map_or(wake, |pulse| pulse.min(wake))
    }

    /// Fires the Raft timers that have expired, and runs the heartbeat's tasks if it is due.
    pub(crate) fn time_passed(&mut self, now: Time, clock: &AgreedClock<'_, impl Clock>) {
        while let Some(slot) = self.turn.timers.expired(now) {
            self.tick(slot, now);
        }
        if now >= self.turn.next_heartbeat {
            let late = now.since(self.turn.next_heartbeat);
            self.turn.next_heartbeat = now.plus(self.setup.heartbeat_interval);
            self.examine(late, now);
            self.measure_links(now);
            self.compare_clocks(now, clock.own_wall());
            self.heartbeat(now);
            self.compare_logs(now, clock.wall());
        }
    }

    fn tick(&mut self, slot: u32, now: Time) {
        self.rank_as_successor(slot as usize);
        let replica = &mut self.groups.replicas[slot as usize];
        replica.raft.tick(now, &self.cluster.liveness);
        decide::carry(replica, slot, &mut self.turn, now);
    }

    /// Measures the health of this core and its links at a heartbeat that came `late` nanoseconds
    /// after it was due.
    fn examine(&mut self, late: u64, now: Time) {
        let interval = self.setup.heartbeat_interval;
        let (mut peers, mut silent) = (0, 0);
        for peer in self.cluster.peers.iter_mut() {
            // Allow for this core's own delay, because it may not have read what has already
            // arrived.
            let silence = peer
                .heard
                .map(|heard| now.since(heard).saturating_sub(late));
            if silence > Some(SILENT_HEARTBEATS * interval) {
                peer.failed(now);
            }
            let is_heard = silence.is_some_and(|silence| silence <= OUTAGE_HEARTBEATS * interval);
            peers += 1;
            silent += usize::from(!is_heard || peer.connection.is_none());
            let grace = peer.stalls.grace(self.setup.election_timeout, now);
            if !is_planted(Mutant::JitterIgnored) {
                self.cluster.liveness.set_grace(peer.node, grace);
            }
        }
        let mut links = self.metrics.health.outages.heartbeat(silent, peers, now);
        if is_planted(Mutant::JitterIgnored) {
            let unsteady = self
                .cluster
                .peers
                .iter()
                .filter(|peer| peer.is_unsteady(now));
            links = [Links::Steady, Links::Lacking][usize::from(2 * unsteady.count() > peers)];
        }
        if self.lacks_sites() {
            links = links.max(Links::Lacking);
        }
        let is_writing = self.io.wal.stats().writes_in_flight > 0;
        (self.metrics.health).heartbeat(late, is_writing, (links, peers), now);
    }

    /// Runs the periodic tasks, sends heartbeats to the peers, and checks which peers are alive.
    /// The groups are informed only when that changes.
    ///
    /// An idle log also gets an end marker, so that corruption in its last records is not mistaken
    /// for a torn write.
    fn heartbeat(&mut self, now: Time) {
        self.io.wal.write_end_marker();
        self.free_receive_buffers();
        self.tend_members(now);
        self.exchange_positions(now);
        self.tend_encryption(now);
        self.tend_residency(now);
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

    /// Evicts applied and durable entries from memory if the transport has run out of receive
    /// buffers.
    ///
    /// An entry in a window pins the entire buffer in which it arrived, which may be many times its
    /// size. With no buffer free, no newer entry could arrive to evict it.
    fn free_receive_buffers(&mut self) {
        let starved = self.io.transport.counters().starved;
        if std::mem::replace(&mut self.turn.starved, starved) < starved {
            for replica in &mut self.groups.replicas {
                apply::trim(replica, 0);
            }
        }
    }

    /// Starts leadership transfers for the groups that another node should lead.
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
            let is_permitted = self.cluster.permits_peer(&replica.machine, to);
            if may_lead && is_permitted && replica.raft.transfer(to, now).is_ok() {
                self.metrics.counts.transfers += 1;
            }
            decide::carry(replica, slot, &mut self.turn, now);
        }
    }
}
