//! The disaster recovery drills, which restore real clusters from their backups.
//!
//! | drill | the cluster under load | restored |
//! |---|---|---|
//! | `erase` | loses all nodes and all disks at once | the newest restore point, timed |
//! | `travel` | has nodes killed and its store taken away | random times, beside the running cluster |
//!
//! - The clusters are restored with the command that an operator would type.
//! - Each restored cluster must have exactly the transfers up to the time to which it was restored (see
//!   `proof`).

mod load;
pub mod page;
mod proof;

use crate::basics::clock::{Clock, nanos};
use crate::basics::error::BenchError;
use crate::basics::options::Options;
use crate::basics::random::SeededRandom;
use crate::driver::history::Record;
use crate::driver::script::Script;
use crate::scenarios::drill::load::Load;
use crate::scenarios::drill::page::{DrillReport, Restored, Targets};
use crate::scenarios::fleet::Fleet;
use crate::testbed::store::Store;
use crate::testbed::{Cluster, unique_cluster};
use crate::throughput::backup_age::Watcher;
use cold::location::Location;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// The transfers per second that a drill offers unless the options name a rate.
const RATE: f64 = 50_000.0;
/// The number of outages during the load of `travel`. The run is divided into this many equal parts,
/// and the second half of each part is an outage.
const DISTURBANCES: u32 = 6;

/// Erases a cluster under load, restores it, and compares the data loss and the recovery time with the
/// objectives in `targets`. The backup goes to a new folder or prefix in `location`, or else to a
/// temporary folder. The drill ends early if `stopped` becomes true.
pub fn erase(
    options: &Options,
    location: Option<&Location>,
    targets: Targets,
    stopped: &AtomicBool,
) -> Result<DrillReport, BenchError> {
    let drill = Drill::new(options, location, false, stopped)?;
    let mut fleet = drill.found()?;
    let (mut report, load) = explained(&mut fleet, |fleet| {
        let load = drill.begin(fleet)?;
        fleet.wait(options.duration)?;
        let all: Vec<usize> = fleet.nodes.running().collect();
        let report = drill.report(&load);
        fleet.nodes.kill(&all)?;
        Ok((report, load))
    })?;
    let (killed, sent) = (drill.clock.unix_ns(drill.clock.now()), load.abandon()?);
    fleet.nodes.close()?;

    let cluster = drill.cluster + 1;
    let next_store = Store::new(location, options.data_dir.as_deref(), cluster)?;
    let cold = [format!("--cold={}", next_store.address())];
    let restored = drill.restore(options, cluster, None, &cold, &sent)?;
    let timestamps = sent.iter().filter_map(|one| one.outcome.timestamp());
    let oldest_lost = timestamps.filter(|first| *first > restored.time).min();
    let lost_ns = oldest_lost.map_or(0, |first| killed.saturating_sub(first));
    report.count(&drill.script, &sent);
    report.judge(Duration::from_nanos(lost_ns), &restored, targets);
    report.restores.push(restored);
    Ok(report)
}

/// Loads a cluster while its nodes are killed and its object store fails, and then makes `restores`
/// point-in-time restores to random times of that run. The other arguments are those of [`erase`].
pub fn travel(
    options: &Options,
    location: Option<&Location>,
    restores: u32,
    stopped: &AtomicBool,
) -> Result<DrillReport, BenchError> {
    let drill = Drill::new(options, location, true, stopped)?;
    let mut random = SeededRandom::new(options.seed, "drill");
    let mut fleet = drill.found()?;
    let (mut report, sent) = explained(&mut fleet, |fleet| {
        let load = drill.begin(fleet)?;
        let disturb = |nth| drill.disturb(fleet, nth, &mut random);
        let events = (0..DISTURBANCES).map(disturb).collect::<Result<_, _>>()?;
        let mut report = drill.report(&load);
        let mut sent = load.finish(fleet)?;
        report.events = events;
        report.count(&drill.script, &sent);
        report.faults = proof::settle_doubts(fleet, &drill.script, &mut sent)?;
        let last = sent
            .iter()
            .filter_map(|one| one.outcome.timestamp())
            .max()
            .unwrap_or(0);
        drill.await_backup(fleet, last.saturating_sub(drill.clock.unix_ns(0)))?;
        Ok((report, sent))
    })?;
    for nth in 0..restores {
        let Some(time) = choose_time(&drill.script, &sent, nth, &mut random) else {
            report.faults.push("too few requests succeeded".to_owned());
            break;
        };
        let shape = Options {
            replicas: random.one_of(&[1, options.replicas]),
            cores: random.one_of(&[1, 2]),
            ..options.clone()
        };
        let cluster = drill.cluster + 1 + u64::from(nth);
        let restored = drill.restore(&shape, cluster, Some(time), &[], &sent)?;
        report.restores.push(restored);
    }
    Ok(report)
}

/// Chooses a random time during the load to restore to. A uniformly chosen time would hardly ever fall
/// inside a request, so three in four choices are derived from a request's timestamp.
fn choose_time(
    script: &Script,
    sent: &[Record],
    nth: u32,
    random: &mut SeededRandom,
) -> Option<u64> {
    let mut draw = |is_chain: bool| {
        let of_kind = sent
            .iter()
            .filter(|one| script.is_chain(one.number) == is_chain);
        let times: Vec<u64> = of_kind.filter_map(|one| one.outcome.timestamp()).collect();
        (!times.is_empty()).then(|| random.one_of(&times))
    };
    match nth % 4 {
        // At this time the chain is committed, but its second group has only prepared its part.
        0 => draw(true),
        // At this time the chain is prepared, but not yet committed.
        1 => Some(draw(true)? - 1),
        // This time lies inside a batch: all its transfers but the first have later timestamps.
        2 => draw(false),
        _ => {
            let (one, other) = (draw(false)?, draw(false)?);
            Some(one.min(other) + random.within(0..one.abs_diff(other) as usize + 1) as u64)
        }
    }
}

/// Runs `work` on a cluster, and adds the nodes' stderr to any error.
fn explained<'a, T>(
    fleet: &mut Fleet<'a>,
    work: impl FnOnce(&mut Fleet<'a>) -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    work(fleet).map_err(|error| error.with_stderr(fleet.stderr()))
}

struct Drill<'a> {
    options: &'a Options,
    script: Script,
    /// The transfers that are offered per second.
    rate: f64,
    /// The id of the cluster under load. The restored clusters get the following ids.
    cluster: u64,
    watcher: Watcher,
    store: Store,
    clock: Clock,
    stopped: &'a AtomicBool,
}

impl<'a> Drill<'a> {
    fn new(
        options: &'a Options,
        location: Option<&Location>,
        has_outages: bool,
        stopped: &'a AtomicBool,
    ) -> Result<Self, BenchError> {
        options.check()?;
        if !(1..1000).contains(&options.across) {
            return Err(BenchError::Option {
                option: "--across",
                given: options.across.to_string(),
                wanted: "1 to 999 for `bench drill`, which needs both chains and batches",
            });
        }
        let clock = Clock::start();
        let cluster = unique_cluster(clock);
        let mut store = Store::new(location, options.data_dir.as_deref(), cluster)?;
        if has_outages {
            store.allow_outages()?;
        }
        Ok(Self {
            options,
            script: Script::new(options, options.across),
            rate: options.rate.unwrap_or(RATE),
            cluster,
            watcher: Watcher::start(&store, clock)?,
            store,
            clock,
            stopped,
        })
    }

    /// Formats and starts the cluster that gets the load.
    fn found(&self) -> Result<Fleet<'a>, BenchError> {
        let mut nodes = Cluster::new(self.options, self.cluster)?;
        nodes.flags.clone_from(&self.options.start_flags);
        nodes.flags.push(format!("--cold={}", self.store.address()));
        nodes.format_all(&[])?;
        nodes.start_all(&[])?;
        Ok(Fleet::of(nodes, self.clock, self.stopped))
    }

    /// Creates the accounts, waits until the backup has them, and starts the load.
    fn begin(&self, fleet: &mut Fleet) -> Result<Load, BenchError> {
        fleet.await_all()?;
        let created = load::open_accounts(fleet, &self.script)?;
        self.await_backup(fleet, created.saturating_sub(self.clock.unix_ns(0)))?;
        Load::start(
            fleet,
            self.script,
            self.rate,
            self.options.clients,
            self.clock,
        )
    }

    fn await_backup(&self, fleet: &mut Fleet, time: u64) -> Result<(), BenchError> {
        (self.watcher).await_restore_point(time, self.options.settle_limit, || fleet.check())
    }

    /// Creates the report with the figures that are known when the load ends.
    fn report(&self, load: &Load) -> DrillReport {
        let period = load.driver.period.start..self.clock.now();
        let seconds = (period.end - period.start) as f64 / 1e9;
        DrillReport::new(self.rate, seconds, self.watcher.ages(period))
    }

    /// Waits for one period, and then causes an outage of the same length: it kills a leader, makes
    /// the object store unavailable, or does both.
    fn disturb(
        &self,
        fleet: &mut Fleet,
        nth: u32,
        random: &mut SeededRandom,
    ) -> Result<String, BenchError> {
        let period = self.options.duration / (2 * DISTURBANCES);
        let (kills, is_away) = [(true, false), (false, true), (true, true)][nth as usize % 3];
        // The first outage kills the leader of group 0, because that node writes the backup's restore
        // points.
        let group = random.within(0..self.options.groups as usize) as u64 * u64::from(nth > 0);
        fleet.wait(period)?;
        let victim = kills.then(|| fleet.leader_of(group)).transpose()?;
        let (began, mut what) = (self.clock.now(), Vec::new());
        if let Some(id) = victim {
            fleet.nodes.kill(&[id as usize - 1])?;
            what.push(format!("node {id}, the leader of group {group}, is dead"));
        }
        what.extend(is_away.then(|| "the store is away".to_owned()));
        self.store.set_away(is_away)?;
        fleet.wait(period)?;
        self.store.set_away(false)?;
        if let Some(id) = victim {
            fleet.nodes.start(id as usize - 1, &[])?;
            fleet.await_answers()?;
        }
        let [from, to] = [began, began + nanos(period)].map(|at| at as f64 / 1e9);
        Ok(format!(
            "from {from:.1} to {to:.1} s {}",
            what.join(" and ")
        ))
    }

    /// Restores the backup to `time`, or else to its newest restore point, in a new cluster with the
    /// options `shape`. It starts the nodes with the additional `flags`, waits until they serve, and
    /// verifies their transfers.
    fn restore(
        &self,
        shape: &Options,
        cluster: u64,
        time: Option<u64>,
        flags: &[String],
        sent: &[Record],
    ) -> Result<Restored, BenchError> {
        let began = self.clock.now();
        let seconds = || (self.clock.now() - began) as f64 / 1e9;
        let mut nodes = Cluster::new(shape, cluster)?;
        let times = nodes.restore(&self.store.address(), time, &[])?;
        let restore_s = seconds();
        nodes.flags = [&self.options.start_flags, flags].concat();
        nodes.start_all(&[])?;
        let mut fleet = Fleet::of(nodes, self.clock, self.stopped);
        explained(&mut fleet, |fleet| {
            load::pay_in_every_group(fleet, &self.script)?;
            let (serves_s, time) = (seconds(), time.unwrap_or(times[0]));
            let mut tally = proof::check(fleet, &self.script, sent, time)?;
            if times.iter().any(|restored| *restored != time) {
                let fault = format!("the nodes have restored the times {times:?}");
                tally.faults.push(fault);
            }
            Ok(Restored {
                time,
                nodes: shape.replicas,
                cores: shape.cores,
                restore_s,
                serves_s,
                transfers: tally.transfers,
                chains: tally.chains,
                transfers_after: tally.transfers_after,
                faults: tally.faults,
            })
        })
    }
}
