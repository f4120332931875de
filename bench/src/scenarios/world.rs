//! The benchmark of regions that pay each other over long distances, simulated on one machine.
//!
//! Each node is placed at a site from the *atlas*, a table of sites and the round-trip times
//! between them. Relays between the nodes add those delays, and can cut a region off.
//!
//! ```text
//!  customers --> gateway of their region --> nodes at their sites --> relays --> other regions
//! ```
//!
//! - The load is an open loop: payments follow a schedule, and latency counts from the scheduled
//!   time.
//! - Payments to remote regions have their own sessions, so that local payments never wait for
//!   them.
//! - In the end every payment must be complete or absent, and the debts between regions must match.
//!   After the loss of a cluster a payment may also be partial, but the reconciliation must then list
//!   it and book it to a suspense account.

pub mod atlas;
mod bank;
pub mod dark;
pub mod demo;
mod load;
pub mod loss;
pub mod outage;
pub mod page;
pub mod picture;
pub mod planned;
mod proof;

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::options::Io;
use crate::scenarios::world::atlas::Atlas;
use crate::scenarios::world::bank::{Bank, ClusterSites, DECISIONS};
use crate::scenarios::world::dark::{ALL_SITES, DarkReport};
use crate::scenarios::world::load::Payment;
use crate::scenarios::world::loss::{Loss, LossReport};
use crate::scenarios::world::outage::Failure;
use crate::scenarios::world::page::WorldReport;
use crate::scenarios::world::planned::PlannedReport;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// The options of a run.
#[derive(Clone, Debug)]
pub struct WorldOptions {
    /// The path prefix of the two files with the sites and their round-trip times. See [`Atlas`].
    pub atlas: PathBuf,
    /// The regions, each named by the two-letter code of its country.
    pub regions: Vec<String>,
    /// The number of nodes per region. They are placed at sites in its country.
    pub replicas: u32,
    /// The number of nodes of a separate decision cluster, which records whether cross-region payments
    /// commit. With 0, the payer's region records the decisions.
    pub decision_nodes: u32,
    /// The payments per second in each region.
    pub rate: f64,
    /// The percentage of payments that go to another region.
    pub abroad: u32,
    /// The duration of the load.
    pub duration: Duration,
    /// The region that is cut off for a part of the run. With the value `sites`, no region is cut off,
    /// and the nodes of each site are paused in turn.
    pub cut: Option<String>,
    /// True to kill a majority of the decision cluster for a part of the run, after any cut.
    pub kills_deciders: bool,
    /// The I/O driver of the nodes.
    pub io: Io,
    /// The folder in which the run makes its temporary folder. `None` selects the system's.
    pub data_dir: Option<PathBuf>,
    /// The binary that the nodes run. `None` selects the running binary.
    pub program: Option<PathBuf>,
    /// A flag that another thread can set to stop the run.
    pub stopped: Arc<AtomicBool>,
}

impl WorldOptions {
    fn has_dark_sites(&self) -> bool {
        self.cut.as_deref() == Some(ALL_SITES)
    }
}

/// Runs the benchmark.
pub fn run(options: &WorldOptions) -> Result<WorldReport, BenchError> {
    let atlas = Atlas::read(&options.atlas)?;
    Ok(run_with(options, &atlas, bank::choose_sites(options, &atlas)?, None)?.0)
}

/// Runs the benchmark like [`run`], and also reports the latency in each second. Returns `None`
/// unless the options ask for an outage of each site in turn.
pub fn run_with_dark_sites(options: &WorldOptions) -> Option<Result<DarkReport, BenchError>> {
    let run = || {
        let atlas = Atlas::read(&options.atlas)?;
        let (world, _, payments) =
            run_with(options, &atlas, bank::choose_sites(options, &atlas)?, None)?;
        Ok(DarkReport::new(world, payments))
    };
    options.has_dark_sites().then(run)
}

/// Runs the benchmark with the clusters of the placement plan in the file `plan`, instead of those of
/// the options.
pub fn run_planned(options: &WorldOptions, plan: &Path) -> Result<PlannedReport, BenchError> {
    let atlas = Atlas::read(&options.atlas)?;
    let (plan, clusters) = planned::read(plan, &atlas)?;
    let regions = clusters.iter().filter(|cluster| !cluster.decides);
    let options = WorldOptions {
        regions: regions.map(|region| region.name.clone()).collect(),
        decision_nodes: 0,
        ..options.clone()
    };
    Ok(PlannedReport::new(
        run_with(&options, &atlas, clusters, None)?.0,
        &plan,
    ))
}

/// Runs the benchmark with a disaster after the other outages: the cluster `name` loses all its disks.
///
/// That cluster is a region, or the decision cluster `decisions`. It is restored from its backup and
/// reconciled under load.
pub fn run_losing(options: &WorldOptions, name: &str) -> Result<LossReport, BenchError> {
    let decisions = (options.decision_nodes > 0).then_some(DECISIONS);
    let mut names = options.regions.iter().map(String::as_str).chain(decisions);
    let lost = names
        .position(|known| known == name)
        .ok_or_else(|| BenchError::Option {
            option: "--lose",
            given: name.to_owned(),
            wanted: "one of --regions, or \"decisions\" with --decision-nodes",
        })?;
    let atlas = Atlas::read(&options.atlas)?;
    let (world, loss, _) = run_with(
        options,
        &atlas,
        bank::choose_sites(options, &atlas)?,
        Some(lost),
    )?;
    let loss = loss.expect("the loss was planned");
    Ok(LossReport { world, loss })
}

fn run_with(
    options: &WorldOptions,
    atlas: &Atlas,
    clusters: Vec<ClusterSites>,
    lost: Option<usize>,
) -> Result<(WorldReport, Option<Loss>, Vec<Payment>), BenchError> {
    let clock = Clock::start();
    let mut failures = match &options.cut {
        None => Vec::new(),
        Some(_) if options.has_dark_sites() => {
            let sites = |(at, cluster): (usize, &ClusterSites)| {
                let mut sites = cluster.sites.clone();
                sites.dedup();
                sites.into_iter().map(move |site| Failure::Dark(at, site))
            };
            clusters.iter().enumerate().flat_map(sites).collect()
        }
        Some(name) => {
            let index = options.regions.iter().position(|region| region == name);
            vec![Failure::Cut(index.ok_or_else(|| BenchError::Option {
                option: "--cut",
                given: name.clone(),
                wanted: "one of --regions, or \"sites\"",
            })?)]
        }
    };
    if options.kills_deciders && options.decision_nodes == 0 {
        return Err(BenchError::Option {
            option: "--decision-nodes",
            given: "0".to_owned(),
            wanted: "1 or more with --kill-deciders",
        });
    }
    failures.extend(options.kills_deciders.then_some(Failure::Deciders));
    failures.extend(lost.map(Failure::Lost));
    let outages = outage::plan(failures, options.duration);
    let bank = Bank::open(options, atlas, clusters, lost)?;
    let outcome = load::run(options, &bank, &outages, clock).and_then(|(payments, loss)| {
        let faults = proof::check(&bank, &payments, loss.as_ref())?;
        let report = WorldReport::new(options, atlas, &bank, &payments, &outages, faults);
        Ok((report, loss, payments))
    });
    outcome.map_err(|error| error.with_stderr(bank.stderr()))
}
