//! Reads the counters of the replicas and the machine, at both ends of the measured window.

use crate::basics::error::BenchError;
use crate::basics::host::{self, Disk, ProcessorTicks};
use crate::generator::setup::{Observers, Sight};
use crate::measurement::stages::{Stages, TURN};
use crate::nodes::control::Control;
use crate::nodes::status::Status;
use crate::nodes::target::{Node, Target};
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
    /// The latency histograms by stage, merged over all nodes.
    pub(crate) stages: Stages,
    pub(crate) ticks: Option<ProcessorTicks>,
    /// The number of flushes that the disk has completed.
    pub(crate) flushes: Option<u64>,
    pub(crate) load_average: Option<f64>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct NodeSnapshot {
    pub(crate) cpu_ns: Option<u64>,
    /// The name and the CPU time of each thread, by its id.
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
    /// The sum of the Raft terms of the node's groups, which increases with each election.
    pub(crate) terms: u64,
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
            stages: Stages::default(),
            ticks: host::processor_ticks(),
            flushes: disk.and_then(Disk::flushes),
            load_average: host::load_average(),
        };
        if observers.sight == Sight::None {
            return Ok(snapshot);
        }
        let without_servers = snapshot.clone();
        match snapshot.query_servers(observers) {
            Err(_) if observers.sight == Sight::Optional => {
                observers.sight = Sight::None;
                Ok(without_servers)
            }
            result => result.map(|()| snapshot),
        }
    }

    fn query_servers(&mut self, observers: &mut Observers) -> Result<(), BenchError> {
        for (position, node) in self.nodes.iter_mut().enumerate() {
            node.note(&observers.statuses(position)?);
            for core in 0..observers.cores(position)? {
                let stages = observers.with_connection(position, core, Control::stages)?;
                node.long_turns.push(stages.get(TURN).map(long_turns));
                self.stages.merge(&stages);
            }
        }
        Ok(())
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
    fn note(&mut self, statuses: &[Status]) {
        let sum = |names: &[&str]| statuses.iter().map(|status| status.counter(names)).sum();
        let groups = || statuses.iter().flat_map(|status| status.groups.values());
        (self.fsyncs_issued, self.fsyncs, self.bytes) =
            (sum(&FSYNCS_ISSUED), sum(&FSYNCS), sum(&BYTES));
        self.durability = statuses.iter().find_map(|status| status.durability.clone());
        self.leads = Some(groups().map(|group| u32::from(group.leads)).sum());
        self.terms = groups().map(|group| group.term).sum();
    }
}

/// Returns the increase of a counter, or `None` if either value is unknown.
pub(crate) fn grown(before: Option<u64>, after: Option<u64>) -> Option<u64> {
    Some(after?.saturating_sub(before?))
}
