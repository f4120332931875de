//! Reads the counters of the replicas and the machine, at both ends of the measured window.

use crate::basics::error::BenchError;
use crate::basics::host::{self, Disk, ProcessorTicks};
use crate::generator::setup::{Observers, Sight};
use crate::measurement::stages::TURN;
use crate::nodes::control::Control;
use crate::nodes::status::Status;
use crate::nodes::target::{Node, Target};
use engine::monitor::histograms::Histograms;
use hdrhistogram::Histogram;
use std::collections::BTreeMap;

/// A turn of a core's event loop counts as a stall if it takes this many nanoseconds or more.
pub(crate) const STALL_NS: u64 = 10_000_000;

/// The names under which a server may count the durable writes that it has started.
const FSYNCS_ISSUED: [&str; 2] = ["fsyncs_issued", "writes_issued"];
/// The names under which a server may count the durable writes that it has completed.
const FSYNCS: [&str; 3] = ["fsyncs", "fsyncs_completed", "writes_completed"];
/// The names under which a server may count the bytes that it has written to its log.
const BYTES: [&str; 3] = ["bytes_written", "log_bytes", "bytes"];

/// The values of all counters at one time. A node's counters are summed over its cores.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    /// The time of the snapshot, on the run's clock.
    pub(crate) at: u64,
    /// The number of transfers that had been acknowledged to the load by that time.
    pub(crate) acknowledged: u64,
    /// The CPU time of the benchmark's own process.
    pub(crate) client_cpu_ns: Option<u64>,
    /// The counters of each node, in the order of `Target::nodes`.
    pub(crate) nodes: Vec<NodeSnapshot>,
    pub(crate) ticks: Option<ProcessorTicks>,
    /// The number of flushes that the disk has completed.
    pub(crate) flushes: Option<u64>,
    pub(crate) load_average: Option<f64>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeSnapshot {
    pub(crate) cpu_ns: Option<u64>,
    pub(crate) threads: BTreeMap<u32, (String, u64)>,
    /// For each core, the number of stalls of each length, if the core times the turns of its event
    /// loop.
    pub(crate) long_turns: Vec<Option<BTreeMap<u64, u64>>>,
    pub(crate) resident: Option<u64>,
    pub(crate) fsyncs_issued: Option<u64>,
    pub(crate) fsyncs: Option<u64>,
    pub(crate) bytes: Option<u64>,
    pub(crate) durability: Option<String>,
    /// The number of groups that the node leads.
    pub(crate) leads: Option<u32>,
    /// The Raft term of each of the node's groups, and whether the node leads that group.
    terms: BTreeMap<u32, (u64, bool)>,
    /// The latency histograms by stage. It is `None` if the node has not answered.
    pub(crate) stages: Option<Histograms>,
}

impl Snapshot {
    /// Reads the host first, because that is fast, then queries every core of every node.
    pub(crate) fn take(
        target: &Target,
        observers: &mut Observers,
        disk: Option<&Disk>,
        at: u64,
        acknowledged: u64,
    ) -> Result<Self, BenchError> {
        let of_host = |node: &Node| NodeSnapshot {
            cpu_ns: node.pid.and_then(host::process_cpu_ns),
            threads: node.pid.map(host::threads).unwrap_or_default(),
            resident: node.pid.and_then(host::process_resident),
            ..NodeSnapshot::default()
        };
        let mut snapshot = Self {
            at,
            acknowledged,
            client_cpu_ns: host::process_cpu_ns(std::process::id()),
            nodes: target.nodes.iter().map(of_host).collect(),
            ticks: host::processor_ticks(),
            flushes: disk.and_then(Disk::flushes),
            load_average: host::load_average(),
        };
        for (position, node) in snapshot.nodes.iter_mut().enumerate() {
            if observers.sight == Sight::None || observers.silent.contains(&position) {
                continue;
            }
            match node.query(observers, position) {
                Err(_) if observers.sight == Sight::Optional => observers.silent.push(position),
                result => result?,
            }
        }
        Ok(snapshot)
    }

    /// Returns the servers' latencies since an earlier snapshot, for each node that has answered both times.
    pub(crate) fn stages_by_node<'a>(
        &'a self,
        earlier: &'a Self,
    ) -> impl Iterator<Item = Histograms> + 'a {
        let both = self.nodes.iter().zip(&earlier.nodes);
        both.filter_map(|(after, before)| after.stages.as_ref()?.since(before.stages.as_ref()?))
    }

    /// Returns the sum of [`Self::stages_by_node`].
    pub(crate) fn stages_since(&self, earlier: &Self) -> Histograms {
        let mut all = Histograms::default();
        self.stages_by_node(earlier).for_each(|one| all.merge(&one));
        all
    }

    /// Returns the number of new Raft terms since an earlier snapshot of a cluster with this many groups.
    ///
    /// Returns `None` if no new term was seen but some group's leader did not answer, because an
    /// election may then have been missed.
    pub(crate) fn elections_since(&self, earlier: &Self, groups: u32) -> Option<u64> {
        let newest = |snapshot: &Self, group: u32| {
            let all = snapshot.nodes.iter();
            all.filter_map(|node| node.terms.get(&group).copied()).max()
        };
        let of_group = |group| {
            let ((before, _), (after, has_leader)) =
                (newest(earlier, group)?, newest(self, group)?);
            (has_leader || after > before).then(|| after.saturating_sub(before))
        };
        // The groups that were split off during the run count too.
        let known = earlier.nodes.iter().flat_map(|node| node.terms.keys());
        let groups = groups.max(known.max()? + 1);
        let each = Vec::from_iter((0..groups).map(of_group));
        let seen = each.iter().flatten().sum::<u64>();
        (seen > 0 || !each.contains(&None)).then_some(seen)
    }
}

/// Counts the event loop turns that took at least [`STALL_NS`], by their duration.
fn long_turns(turns: &Histogram<u64>) -> BTreeMap<u64, u64> {
    let buckets = turns
        .iter_recorded()
        .map(|bucket| (bucket.value_iterated_to(), bucket.count_at_value()));
    buckets.filter(|(nanos, _)| *nanos >= STALL_NS).collect()
}

impl NodeSnapshot {
    /// Queries the counters and histograms of all cores of the node with this index. If any core fails
    /// to answer, nothing is recorded.
    fn query(&mut self, observers: &mut Observers, position: usize) -> Result<(), BenchError> {
        let statuses = observers.statuses(position)?;
        let (mut all, mut turns) = (Histograms::default(), Vec::new());
        for core in 0..observers.cores(position)? {
            let stages = observers.with_connection(position, core, Control::stages)?;
            turns.push(stages.get(TURN).map(long_turns));
            all.merge(&stages);
        }
        self.note(&statuses);
        (self.stages, self.long_turns) = (Some(all), turns);
        Ok(())
    }

    fn note(&mut self, statuses: &[Status]) {
        let sum = |names: &[&str]| statuses.iter().map(|status| status.counter(names)).sum();
        let groups = || statuses.iter().flat_map(|status| status.groups.values());
        (self.fsyncs_issued, self.fsyncs, self.bytes) =
            (sum(&FSYNCS_ISSUED), sum(&FSYNCS), sum(&BYTES));
        self.durability = statuses.iter().find_map(|status| status.durability.clone());
        self.leads = Some(groups().map(|group| u32::from(group.leads)).sum());
        let all = statuses.iter().flat_map(|status| &status.groups);
        self.terms = all
            .map(|(id, group)| (*id, (group.term, group.leads)))
            .collect();
    }
}

/// Returns the increase of a counter, or `None` if either value is unknown or the counter was reset.
pub(crate) fn grown(before: Option<u64>, after: Option<u64>) -> Option<u64> {
    after?.checked_sub(before?)
}

#[test]
fn no_election_is_reported_only_if_every_leader_has_answered() {
    // Each tuple has a node's term in group 0, and whether the node leads. Term 0 means no answer.
    let snapshot = |nodes: [(u64, bool); 3]| Snapshot {
        at: 0,
        acknowledged: 0,
        client_cpu_ns: None,
        nodes: Vec::from_iter(nodes.map(|node| NodeSnapshot {
            terms: BTreeMap::from_iter((node.0 > 0).then_some((0, node))),
            ..NodeSnapshot::default()
        })),
        ticks: None,
        flushes: None,
        load_average: None,
    };
    let (silent, before) = ((0, false), snapshot([(4, true), (4, false), (4, false)]));
    for (after, elections) in [
        ([(4, true), silent, (4, false)], Some(0)),
        ([silent, (6, true), (6, false)], Some(2)),
        ([silent, (4, false), (4, false)], None),
        ([silent; 3], None),
    ] {
        assert_eq!(snapshot(after).elections_since(&before, 1), elections);
    }
}
