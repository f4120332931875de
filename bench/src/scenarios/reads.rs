//! The benchmark that shows how much the most expensive reads slow down concurrent payments.
//!
//! It fills the ledger of one group, and then offers payments at a fixed rate. For half of the time
//! twelve clients repeat the most expensive reads, each on its own connection to the leader. The other
//! half has no reads. It is split into one part before the reads and one after them, because a
//! machine's speed drifts.

mod books;
mod queries;

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde::Serialize;

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::host::bytes_below;
use crate::basics::options::Options;
use crate::basics::progress::Phase;
use crate::basics::text::{duration, grouped};
use crate::basics::worker::check_stopped;
use crate::measurement::report::Summary;
use crate::scenarios::reads::books::Books;
pub use crate::scenarios::reads::queries::QueryReport;
use crate::testbed::{poll, unique_cluster};
use crate::throughput::cluster::Cluster;

/// The measurement begins once no node has worked on its files for this long.
const QUIET: Duration = Duration::from_secs(1);
/// The time that the nodes get to start, and later to write their transfers to chapter files.
const TIMEOUT: Duration = Duration::from_secs(600);
/// The default load, in batches per second. The next constant caps that load, in transfers per second.
const BATCHES_PER_SECOND: f64 = 1_000.0;
const RATE_MAX: f64 = 100_000.0;

/// The result of the benchmark.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ReadsReport {
    /// The number of replicas.
    pub replicas: u32,
    /// The number of transfers in the ledger before the measurement.
    pub transfers: u64,
    /// The number of accounts.
    pub accounts: u32,
    /// The number of transfers in each batch of payments.
    pub batch: u32,
    /// The offered load, in transfers per second.
    pub rate: f64,
    /// The latency of a batch of payments while no reads run. It counts from the time at which the batch was due.
    pub alone: Summary,
    /// The latency of a batch while the reads run.
    pub beside_reads: Summary,
    /// The 99th percentile latency while the reads run, divided by the 99th percentile without reads.
    pub p99_ratio: f64,
    /// The number of elections during the measurement.
    pub elections: u64,
    /// The results of each kind of read.
    pub queries: Vec<QueryReport>,
}

impl ReadsReport {
    /// Returns whether every read that ended had the expected number of results. A payment that
    /// fails ends the benchmark with an error.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.queries.iter().all(|query| query.wrong == 0)
    }
}

impl fmt::Display for ReadsReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (transfers, accounts) = (grouped(self.transfers), grouped(self.accounts.into()));
        writeln!(
            f,
            "p99 of payments beside the worst reads: {:.2} times that without them; {} elections",
            self.p99_ratio, self.elections
        )?;
        writeln!(
            f,
            "({transfers} transfers, {accounts} accounts, {} replicas, {:.0} tx/s in batches of {})\n",
            self.replicas, self.rate, self.batch
        )?;
        let row = |f: &mut fmt::Formatter<'_>, name: &str, cells: [&str; 4]| {
            let [first, second, third, fourth] = cells;
            writeln!(
                f,
                "{name:<40}{first:>10}{second:>10}{third:>10}{fourth:>10}"
            )
        };
        row(f, "payments", ["batches", "p50", "p99", "max"])?;
        for (name, of) in [("alone", &self.alone), ("beside reads", &self.beside_reads)] {
            let [p50, p99, max] = [of.p50_ns, of.p99_ns, of.max_ns].map(duration);
            row(f, name, [&grouped(of.count), &p50, &p99, &max])?;
        }
        writeln!(f)?;
        row(f, "reads", ["answered", "mean", "refused", "wrong"])?;
        self.queries.iter().try_for_each(|query| {
            let [answered, refused, wrong] =
                [query.answered, query.refused, query.wrong].map(grouped);
            let mean = query.mean_ns.map_or("-".to_owned(), duration);
            row(f, query.name, [&answered, &mean, &refused, &wrong])
        })
    }
}

/// Runs the benchmark on a ledger with this many transfers. It stops early if `stopped` becomes
/// true.
pub fn run(
    options: &Options,
    transfers: u64,
    stopped: &AtomicBool,
) -> Result<ReadsReport, BenchError> {
    let clock = Clock::start();
    let rate = RATE_MAX.min(BATCHES_PER_SECOND * f64::from(options.batch));
    let options = Options {
        groups: 1,
        cores: 1,
        rate: options.rate.or(Some(rate)),
        accounts_max: Some(2 * u64::from(options.accounts) + 2),
        ..options.clone()
    };
    let mut cluster = Cluster::start(&options, unique_cluster(clock))?;
    let report = measure(&mut cluster, &options, transfers, clock, stopped);
    let report = report.map_err(|error| error.with_stderr(cluster.stderr()))?;
    cluster.stop().map(|()| report)
}

fn measure(
    cluster: &mut Cluster,
    options: &Options,
    transfers: u64,
    clock: Clock,
    stopped: &AtomicBool,
) -> Result<ReadsReport, BenchError> {
    settle(cluster, stopped)?;
    let mut books = Books::fill(cluster.target(), options, transfers, clock, stopped)?;
    let (leader, term) = settle(cluster, stopped)?;
    books.pay(options.warmup)?;
    let mut alone = books.pay(options.duration / 2)?;
    let (target, is_over) = (cluster.target(), &AtomicBool::new(false));
    let (paid, queries) = std::thread::scope(|scope| {
        let all = queries::all(options.accounts.into(), transfers).into_iter();
        let spawn = |query: queries::Query| {
            scope.spawn(move || query.repeat(target, leader, clock, is_over))
        };
        let readers: Vec<_> = all.map(spawn).collect();
        let paid = books.pay(options.duration);
        is_over.store(true, Ordering::Relaxed);
        let panicked = |_| BenchError::Thread { thread: "reader" };
        let ended = readers.into_iter().map(|one| one.join().map_err(panicked)?);
        (paid, ended.collect::<Result<Vec<_>, _>>())
    });
    let beside = paid?;
    alone += books.pay(options.duration / 2)?;
    let (alone, beside_reads) = (Summary::of(&alone), Summary::of(&beside));
    Ok(ReadsReport {
        replicas: options.replicas,
        transfers,
        accounts: options.accounts,
        batch: options.batch,
        rate: options.rate.unwrap_or_default(),
        p99_ratio: beside_reads.p99_ns as f64 / alone.p99_ns.max(1) as f64,
        alone,
        beside_reads,
        queries: queries?,
        elections: settle(cluster, stopped)?.1 - term,
    })
}

/// Waits until the group has a leader, and the nodes have stopped applying entries, writing chapters,
/// merging indexes and deleting the log. Such work would slow only the first part of the run.
/// Returns the leader's index and its term.
fn settle(cluster: &mut Cluster, stopped: &AtomicBool) -> Result<(usize, u64), BenchError> {
    let (nodes, mut before) = (cluster.split().1, None);
    poll(TIMEOUT, QUIET, || {
        nodes.check(Phase::Load)?;
        check_stopped(stopped)?;
        let groups = (0..nodes.count()).map(|node| nodes.groups(node)?.pop());
        let groups = groups.collect::<Option<Vec<_>>>().unwrap_or_default();
        let fields = ["term", "applied", "chapters"];
        let numbers = groups
            .iter()
            .map(|one| fields.map(|field| one[field].as_u64()));
        let now = Some((numbers.collect::<Vec<_>>(), bytes_below(nodes.folder())));
        let leader = groups.iter().position(|one| one["role"] == "leader");
        let leader = leader.filter(|_| now == before);
        before = now;
        let found = leader.map(|leader| (leader, groups[leader]["term"].as_u64().unwrap_or(0)));
        let missing = "a leader, and replicas that have written their chapters";
        Ok(found.ok_or_else(|| missing.to_owned()))
    })
}
