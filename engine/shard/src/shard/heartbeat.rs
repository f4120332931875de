//! The timed work of a shard: the groups' Raft timers, and the tasks that run at every heartbeat.

use machine::ids::Time;
use net::transport::Transport;
use wal::Device;

use crate::clock::Clock;
use crate::group::Groups;
use crate::metrics::health::is_unwell_beside;
use crate::metrics::outages::Links;
use crate::mutants::{Mutant, is_planted};
use crate::peers::Peer;
use crate::peers::balance::Standing;
use crate::peers::cluster_time::AgreedClock;
use crate::shard::Shard;
use crate::shard::copies::Copies;
use crate::shard::shared_state::SharedState;
use crate::shard::sites::{residency, succession};
use crate::shard::status::condition;
use crate::turn::persist::Persisted;
use crate::turn::{Turn, apply, decide};

/// The number of heartbeat intervals without a message after which the link to a peer counts as
/// failed.
const SILENT_HEARTBEATS: u64 = 4;
/// The number of heartbeat intervals without a message after which a peer counts as silent for the detection of
/// outages.
const OUTAGE_HEARTBEATS: u64 = 3;

impl<D: Device, T: Transport> Shard<D, T> {
    /// Fires the Raft timers that have expired, and runs the heartbeat's tasks if it is due.
    pub(super) fn time_passed(&mut self, now: Time, clock: &AgreedClock<'_, impl Clock>) {
        let shared = &mut self.shared;
        while let Some(slot) = shared.turn.timers.expired(now) {
            tick(shared, slot, now);
        }
        if shared.cluster.time.has_news {
            (shared.cluster).compare_new_clocks(&shared.groups, now, clock.own_wall());
        }
        if now >= shared.turn.next_heartbeat {
            self.heartbeat(now, clock);
        }
    }

    fn heartbeat(&mut self, now: Time, clock: &AgreedClock<'_, impl Clock>) {
        let (shared, io, background) = (&mut self.shared, &mut self.io, &mut self.background);
        let late = now.since(shared.turn.next_heartbeat);
        shared.turn.next_heartbeat = now.plus(shared.setup.heartbeat_interval);
        examine(shared, late, io.wal.stats().writes_in_flight > 0, now);
        let (setup, groups, cluster) = (&shared.setup, &mut shared.groups, &mut shared.cluster);
        cluster.measure_links(setup, &mut io.transport, now);
        let wall = clock.own_wall();
        if let Some(notice) = cluster.compare_clocks(setup, groups, &mut io.transport, now, wall) {
            shared.turn.notices.tell(notice);
        }
        // An idle log gets an end marker, so that corruption in its last records is not mistaken
        // for a torn write.
        io.wal.write_end_marker();
        free_receive_buffers(groups, &mut shared.turn, &io.transport);

        let (members, disk_loss) = (&mut self.members, &mut self.disk_loss);
        let (positions, is_leaving) = (&mut disk_loss.positions, self.shutdown.has_begun());
        let (archived_log, old) = (&background.archived_log, &mut background.snapshots.old);
        let dyn_io = &mut io.as_dyn();
        members.tend(shared, positions, archived_log, dyn_io, is_leaving, now);
        positions.exchange(shared, dyn_io, old, now);
        (shared.cluster).tend_encryption(&mut shared.metrics, &mut io.transport, now);
        self.sites.tend(shared, &mut io.transport, now);
        if shared.cluster.groups_held.is_some() {
            (self.copies.announcer).tend(shared, &disk_loss.comparisons, &mut io.transport, now);
        }
        (self.digest_exchange).tend(shared, &mut io.transport, clock);
        let Copies {
            vacating,
            make_machine,
            ..
        } = &mut self.copies;
        self.digest_exchange.outvoted.retain(|&slot| {
            let is_kept = (disk_loss.comparisons).set_aside(&shared.groups, slot, now);
            if is_kept {
                vacating.rebuild(&mut shared.context(io), background, slot, now);
            }
            !is_kept
        });
        vacating.tend(&mut shared.context(io), background, make_machine, now);
        (background.log_space).repair_gaps(&mut shared.context(io), now);
        self.replication.retry_appends(shared, now);
        background.tidy_up(&mut shared.context(io), now);

        let is_full = shared.turn.storage == Persisted::Full
            && !background
                .archived_log
                .expects_space(&shared.metrics.space, now);
        condition::check_storage(shared, io, background, is_full, now);
        disk_loss.check(shared, &mut io.transport, now);
        condition::check_stalls(shared, now);
        shared.metrics.health.is_impaired = condition::is_impaired(shared, background, now);
        let cannot_write = is_full || condition::cannot_write(shared, now);
        send_heartbeats(shared, cannot_write, now);
        if !is_leaving {
            rebalance(shared, cannot_write, now);
        }
        (disk_loss.comparisons).advance(shared, background, &mut io.as_dyn(), now, clock.wall());
        let (snapshots, context) = (&mut background.snapshots, &mut shared.context(io));
        if let Some(make) = &mut self.copies.make_machine
            && self.splits.tend(context, snapshots, make, now)
        {
            let last = shared.groups.replicas.len() - 1;
            shared.setup.include(shared.groups.replicas[last].group);
            self.members.look_soon();
        }
    }
}

/// Sends heartbeats to the peers, and checks which peers are alive. The groups are informed only
/// when that changes.
fn send_heartbeats(shared: &mut SharedState, is_full: bool, now: Time) {
    let (timeout, mut changed) = (shared.setup.election_timeout, false);
    let fitness = shared.metrics.health.fitness();
    for peer in shared.cluster.peers.iter_mut() {
        if let Some(notice) = peer.change(timeout, now) {
            shared.turn.notices.tell(notice);
        }
        peer.are_we_full = is_full;
        peer.our_fitness = fitness;
        let alive = peer
            .heard
            .is_some_and(|received_at| now.since(received_at) < timeout);
        if alive != peer.alive {
            changed = true;
            peer.alive = alive;
            peer.alive_since = now;
        }
        if peer.connection.is_some() && now.since(peer.sent) >= shared.setup.heartbeat_interval / 2
        {
            peer.ensure_begun(now);
        }
    }
    if changed {
        for slot in 0..shared.groups.replicas.len() as u32 {
            tick(shared, slot, now);
        }
    }
}

fn tick(shared: &mut SharedState, slot: u32, now: Time) {
    succession::rank_as_successor(shared, slot as usize);
    let replica = &mut shared.groups[slot];
    replica
        .raft
        .tick(now, shared.cluster.liveness_of(replica.group));
    decide::carry(replica, slot, &mut shared.turn, now);
}

/// Measures the health of this core and its links at a heartbeat that came `late` nanoseconds
/// after it was due.
fn examine(shared: &mut SharedState, late: u64, is_writing: bool, now: Time) {
    let interval = shared.setup.heartbeat_interval;
    let replicas = &shared.groups.replicas;
    shared.cluster.peers.find_needed(|peer| {
        let mut shared = replicas.iter().filter(|one| peer.runs(one.group));
        shared.any(|one| {
            !one.is_outside()
                && one.raft.membership().member(peer.node).is_some()
                && one.raft.membership().member(one.raft.id()).is_some()
        })
    });
    // Allow for this core's own delay, because it may not have read what has already arrived.
    let silence =
        |peer: &Peer| (peer.heard).map(|received_at| now.since(received_at).saturating_sub(late));
    for peer in shared.cluster.peers.iter_mut() {
        if silence(peer) > Some(SILENT_HEARTBEATS * interval) {
            peer.failed(now);
        }
        let grace = peer.stalls.grace(shared.setup.election_timeout, now);
        if !is_planted(Mutant::JitterIgnored) {
            peer.grace = grace;
            shared.cluster.liveness.set_grace(peer.node, grace);
        }
    }
    let is_reachable = |peer: &Peer| {
        peer.connection.is_some()
            && silence(peer).is_some_and(|silence| silence <= OUTAGE_HEARTBEATS * interval)
    };
    let nodes = || shared.cluster.peers.nodes();
    let silent = nodes().filter(|peer| !is_reachable(peer));
    let (peers, silent) = (nodes().count(), silent.count());
    let mut links = shared.metrics.health.outages.heartbeat(silent, peers, now);
    if is_planted(Mutant::JitterIgnored) {
        let unsteady = (shared.cluster.peers.iter()).filter(|peer| peer.is_unsteady(now));
        links = [Links::Steady, Links::Lacking][usize::from(2 * unsteady.count() > peers)];
    }
    if residency::lacks_sites(shared) {
        links = links.max(Links::Lacking);
    }
    (shared.metrics.health).heartbeat(late, is_writing, links, peers, now);
}

/// Evicts applied and durable entries from memory if the transport has run out of receive
/// buffers.
///
/// An entry that is kept in memory pins the entire buffer in which it arrived, which may be many times its size. With
/// no buffer free, no newer entry could arrive to evict the old one.
fn free_receive_buffers(groups: &mut Groups, turn: &mut Turn, transport: &dyn Transport) {
    let starved = transport.counters().starved;
    if std::mem::replace(&mut turn.starved, starved) < starved {
        for replica in &mut groups.replicas {
            apply::trim(replica, 0);
        }
    }
}

/// Starts leadership transfers for the groups that another node should lead.
fn rebalance(shared: &mut SharedState, is_full: bool, now: Time) {
    let (cluster, metrics) = (&mut shared.cluster, &mut shared.metrics);
    let fitness = metrics.health.measured();
    let others = cluster.peers.nodes().count();
    let reachable = cluster.peers.iter().filter(|peer| peer.is_reachable());
    let is_better = |peer: &Peer| is_unwell_beside(fitness, peer.fitness, others);
    let is_worse = reachable.map(is_better).reduce(|one, other| one || other);
    let standing = Standing {
        is_full,
        is_unwell: metrics.health.is_unwell(is_worse),
        fitness,
    };
    let wanted = cluster.balance.wanted(
        &shared.groups.replicas,
        &cluster.peers,
        &shared.setup,
        standing,
        now,
    );
    if standing.is_unwell && !wanted.is_empty() {
        metrics.health.gave_up(fitness, now);
    }
    for (slot, to) in wanted {
        let replica = &mut shared.groups[slot];
        let target = replica.raft.membership().target();
        let may_lead = is_full || target.is_none_or(|target| target.lets_lead(to));
        let is_permitted = cluster.permits_peer(&replica.machine, to);
        if may_lead && is_permitted && replica.raft.transfer(to, now).is_ok() {
            metrics.counts.transfers += 1;
        }
        decide::carry(replica, slot, &mut shared.turn, now);
    }
}
