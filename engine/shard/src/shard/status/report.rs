//! Refreshes a core's metrics report. The driver calls this between two turns of the event loop.
//!
//! A report changes nothing in the shard, and its cost is bounded however many groups there are.

use machine::ids::{NodeId, Term, Time};
use raft::config::Damage;
use raft::effects::Role;

use crate::group::era;
use crate::group::replica::Replica;
use crate::limits;
use crate::metrics::condition::SpaceLeft;
use crate::metrics::load::Observed;
use crate::metrics::places::Places;
use crate::metrics::report::{CoreReport, GroupReport, PeerReport, TABLES_MAX};
use crate::metrics::stopwatch::Stage;
use crate::shard::status::{ShardView, condition, troubles};

/// The maximum number of groups that one refresh of the report covers.
const SHARE: usize = 256;

impl ShardView<'_> {
    /// Refreshes a report that this shard has filled before, or fills an empty one.
    pub(crate) fn refresh(&self, report: &mut CoreReport, now: Time, wall: u64) {
        let (replies, network) = (self.turn.replies.counts, self.transport.counters());

        report.heartbeats += 1;
        report.heartbeat_ns = self.setup.heartbeat_interval;
        report.counts = self.metrics.counts;
        report.maintenance = self.metrics.maintenance;
        report.replies = [replies.answered, replies.busy, replies.refused];
        report.waiting = self.turn.waiting.requests as u64;
        report.stages = *self.metrics.watch.buckets();
        report.log = self.log_stats;
        report.log_bytes = self.log_bytes;
        report.connections =
            (network.peers_opened + network.clients_opened).saturating_sub(network.closed);
        report.connections_refused = network.refused.iter().sum::<u64>() + network.insecure;
        // A lack of resources, such as file descriptors, is reported as a separate problem, so it does
        // not set `files_fail`.
        let shortage = self.snapshots.maintenance.shortages.lasting;
        report.files_fail = self.metrics.space.has_failed && shortage.is_none();
        report.fetching = self.snapshots.fetches.len() as u64;
        if let Some(store) = self.archived_log.offloading.store() {
            let did = store.counts();
            report.store = [
                did.requests,
                did.failed,
                did.uploaded_bytes,
                did.downloaded_bytes,
            ];
        }
        report.ahead_ns = self.cluster.time.lead;
        report.peers.clear();
        report.peers.extend(self.cluster.peers.nodes().map(|peer| {
            let rank = self.setup.nodes.iter().position(|node| *node == peer.node);
            PeerReport {
                node: peer.node.0,
                address: rank.and_then(|rank| self.cluster.addresses.get(rank).copied()),
                is_up: peer.is_up(),
                distance: self.cluster.time.distance(peer.node, now, wall),
                waiting_bytes: self
                    .cluster
                    .peers
                    .on(peer.node)
                    .map(|peer| peer.outbox_bytes() as u64)
                    .sum(),
            }
        }));
        self.report_share(report, now, wall);
    }

    /// Refreshes the reports and troubles of the next batch of groups, and the troubles of the core
    /// itself.
    fn report_share(&self, report: &mut CoreReport, now: Time, wall: u64) {
        let replicas = &self.groups.replicas;
        let from = if report.cursor < replicas.len() {
            report.cursor
        } else {
            0
        };
        if from == 0 {
            report.history = Places::of(replicas);
        }
        report.cursor = replicas.len().min(from + SHARE);
        report.groups_total = replicas.len();
        report
            .groups
            .reserve_exact(replicas.len().saturating_sub(report.groups.len()));
        let known = report.groups.len().clamp(report.cursor, replicas.len());
        report.groups.resize(known, GroupReport::default());
        let share = &replicas[from..report.cursor];
        for (replica, row) in share.iter().zip(&mut report.groups[from..]) {
            let mut new = self.report_group(replica, row, now);
            if new.is_elsewhere {
                show_announcement(replica, row, &mut new);
            }
            // The report's source can switch between this node's replica and the leader's announcement,
            // and either may be behind. Keep the earlier values then, so that the reported count of
            // transfers never falls.
            if replica.announced.is_some()
                && new.applied < row.applied
                && !era::is_later(Term(new.term), Term(row.term))
            {
                (new.applied, new.tables) = (row.applied, row.tables);
            }
            // A replica that is fetching a snapshot may not know its leader's commit index, so it
            // cannot count as caught up yet.
            new.has_caught_up &= row.has_caught_up || report.fetching == 0;
            report.leader_changes += u64::from(row.term != 0 && row.term != new.term);
            *row = new;
        }
        self.measure_load(report, from, now);
        let is_kept = |group| {
            share
                .binary_search_by_key(&group, |replica| replica.group.0)
                .is_err()
        };
        report
            .troubles
            .retain(|trouble| trouble.group.is_some_and(is_kept));
        report
            .troubles
            .append(&mut troubles::troubles(self, share, now, wall).0);
        report
            .troubles
            .sort_by_key(|trouble| (trouble.group.is_some(), !trouble.is_failure, trouble.group));
        report.troubles.truncate(limits::TROUBLES_MAX);
    }

    /// Measures the load of the batch of groups that begins at the slot `from`.
    fn measure_load(&self, report: &mut CoreReport, from: usize, now: Time) {
        let (replicas, meter) = (&self.groups.replicas, &mut report.load_meter);
        let share = &replicas[from..report.cursor];
        for (slot, replica) in (from..).zip(share) {
            let observed = Observed {
                group: replica.group.0,
                is_leader: replica.raft.role() == Role::Leader,
                restores: (!replica.is_void).then_some(replica.restores),
                apply_ns: replica.apply_ns,
                request_ns: replica.request_ns,
                rows: replica.machine.hooks().placement.transfer_rows(),
            };
            meter.observe(slot, &observed, share.len());
        }
        let busy_ns = report.stages[Stage::Turn as usize].sum_ns;
        if report.cursor == replicas.len()
            && let Some(load) = meter.finish(now, busy_ns, self.setup.cores)
        {
            report.load = Some(load);
        }
    }

    fn report_group(&self, replica: &Replica, before: &GroupReport, now: Time) -> GroupReport {
        let (raft, own) = (&replica.raft, self.setup.node);
        let is_elsewhere = replica.is_absent();
        let is_damaged = raft.damage() != Damage::None && !is_elsewhere;
        let live_peer = |node: NodeId| {
            self.cluster
                .peers
                .of_group(replica.group, node)
                .filter(|peer| peer.is_up())
        };
        let writes = |node| match node == own {
            true => !is_damaged && self.metrics.condition.room == SpaceLeft::Enough,
            false => live_peer(node).is_some_and(|peer| !peer.is_full),
        };
        let membership = replica
            .announcement()
            .map_or(raft.membership(), |one| &one.membership);
        let (members, quorum) = (membership.members(), membership.quorum());
        let voters = members
            .iter()
            .filter(|member| member.votes_incoming() && writes(member.node));
        let leader = replica
            .known_leader()
            .filter(|node| *node == own || live_peer(*node).is_some());
        let mut tables = [None; TABLES_MAX];
        let mut entries = tables.iter_mut();
        replica.machine.hooks().health.tables(&mut |table| {
            if let Some(entry) = entries.next() {
                *entry = Some(table);
            }
        });
        // Under load the commit index is always ahead of the applied index, so compare with the
        // commit index of the previous report.
        let is_current = before.leader.is_some() && replica.applied.0 >= before.commit;
        GroupReport {
            group: replica.group.0,
            leader: leader.map(|node| node.0),
            term: leader.map_or(before.term, |_| raft.term().0),
            commit: raft.known_commit().0,
            applied: replica.applied.0,
            spare_voters: voters.count() as i32 - quorum.election().max(quorum.commit()) as i32,
            is_damaged,
            is_elsewhere,
            is_stalled: condition::stalled_since(self.setup, replica, now).is_some(),
            has_caught_up: before.has_caught_up || (is_current && !is_damaged && !replica.is_void),
            log_bytes: self.wal.group_bytes(replica.group.0),
            files: replica
                .machine
                .old_history()
                .map_or(replica.files.chapters.len() as u64, |old| {
                    old.report().chapters_mapped
                })
                + replica.files.sealed.files().len() as u64,
            tables,
        }
    }
}

/// Fills the report with what the group's leader has announced, for a replica that is not a voter of
/// the group.
fn show_announcement(replica: &Replica, before: &GroupReport, report: &mut GroupReport) {
    report.has_caught_up = before.has_caught_up || report.leader.is_some();
    let Some(announced) = replica.announcement() else {
        return;
    };
    report.is_stalled = announced.is_stalled || announced.leader.is_none();
    report.term = announced.term.0;
    (report.commit, report.applied) = (announced.commit.0, announced.commit.0);
    for (table, [rows, rows_max]) in report.tables.iter_mut().flatten().zip(announced.tables) {
        (table.rows, table.rows_max) = (rows, rows_max);
    }
}
