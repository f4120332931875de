//! Runs the main benchmark from start to end: it starts a cluster, loads it, verifies it, and
//! removes it.

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::host;
use crate::basics::options::Options;
use crate::basics::progress::{Phase, Progress};
use crate::basics::worker::check_cancelled;
use crate::generator::load::Plan;
use crate::generator::proof::{Case, prove};
use crate::generator::ruled;
use crate::generator::setup::{Observers, Watch, await_memory, create_accounts, wait_for_leaders};
use crate::generator::supervisor::Supervisor;
use crate::generator::workload::{LEDGER, Workload};
use crate::measurement::hlog::{self, Window};
use crate::measurement::honesty::with_repeats;
use crate::measurement::report::{Prepared, Report};
use crate::measurement::stages::{encode_all, sum_encoded};
use crate::nodes::access::Certify;
use crate::nodes::target::Target;
use crate::testbed::scrape::Scraper;
use crate::testbed::store::Store;
use crate::testbed::unique_cluster;
use crate::throughput::assemble::{Measured, assemble};
use crate::throughput::backup_age::Watcher;
use crate::throughput::clients::{self, ClientLoad};
use crate::throughput::cluster::Cluster;
use crate::throughput::details::{DetailedReport, Details};
use crate::throughput::settings;
use cold::location::Location;
use ledger::limits::ROWS_MAX;
use std::time::Duration;

/// If no rate is given, the replicas' limit of transfers is sized for this many transfers per second.
const RATE_MAX: f64 = 16e6;
/// The bytes of memory that a transfer takes in a replica, including its indexes and rounded up.
const TRANSFER_BYTES: u64 = 192;
/// The lowest limit of transfers that the replicas get.
const TRANSFERS_MIN: u64 = 1_000_000;
/// At most `1 / WAITING_SHARE` of the available memory is prefaulted.
///
/// `quorate start` keeps that share for transfers that are not yet written to chapter files, and reuses
/// the memory once they have been written.
const WAITING_SHARE: u64 = 8;

/// Optional features of a run, in addition to its [`Options`]. The default enables none of them.
#[derive(Clone, Copy, Default)]
#[non_exhaustive]
pub struct Extras<'a> {
    /// A function that makes the certificates of each run. If it is given, all connections use TLS.
    pub certify: Option<Certify<'a>>,
    /// The interval at which the metrics of every replica are scraped during the run.
    pub scrape: Option<Duration>,
    /// True to give transfers random ids instead of increasing ones.
    pub random_ids: bool,
    /// True to check every transfer against 64 ledger rules, of which one tracks a daily total for each
    /// account.
    pub rules: bool,
    /// Makes the replicas write a backup, and measures its age. Each run uses a new folder or prefix in
    /// this object store. `Some(None)` selects a temporary folder.
    pub backup: Option<Option<&'a Location>>,
    /// Sends the load as applications do, instead of straight to the groups' leaders. This excludes
    /// `scrape`. With `certify`, the load must use the ledger client.
    pub clients: Option<&'a ClientLoad>,
}

impl Extras<'_> {
    /// Returns the names of the features that are on, apart from the workload and the protocol.
    pub(crate) fn features(&self, options: &Options) -> Vec<String> {
        let all = [
            ("TLS", self.certify.is_some()),
            (
                "keys",
                options
                    .start_flags
                    .iter()
                    .any(|flag| flag.starts_with("--keys")),
            ),
            ("rules", self.rules),
            ("backup", self.backup.is_some()),
            ("random ids", self.random_ids),
            (
                "attachments",
                self.clients.is_some_and(|load| load.attachment_bytes > 0),
            ),
        ];
        Vec::from_iter(all.iter().filter(|one| one.1).map(|one| one.0.to_owned()))
    }
}

impl std::fmt::Debug for Extras<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Extras")
            .field("scrape", &self.scrape)
            .field("random_ids", &self.random_ids)
            .field("rules", &self.rules)
            .field("clients", &self.clients)
            .finish_non_exhaustive()
    }
}

/// Formats and starts replicas as processes, loads them, verifies the result, and removes them.
///
/// # Errors
/// Fails if the run could not be completed. A completed run with a wrong result is not an error; it
/// returns a report that has not passed.
pub fn run(options: &Options, progress: &mut dyn Progress) -> Result<Report, BenchError> {
    Ok(run_in_detail(options, Extras::default(), progress)?.report)
}

/// Runs the benchmark with any combination of the optional features, and returns the report with its
/// details.
///
/// # Errors
/// Fails as `run` does, if an optional feature fails, or if the backup does not catch up after the load.
pub fn run_in_detail(
    options: &Options,
    extras: Extras,
    progress: &mut dyn Progress,
) -> Result<DetailedReport, BenchError> {
    options.check()?;
    let options = &extras
        .clients
        .map_or_else(|| Ok(options.clone()), |load| load.fit(options))?;
    if let Some(load) = extras.clients.filter(|load| load.existing.is_some()) {
        let one = |progress: &mut dyn Progress| clients::measure_existing(load, options, progress);
        return repeat(options, extras, progress, one);
    }
    let prepared = with_limits(options);
    let one = |progress: &mut dyn Progress| whole(&prepared, extras, progress);
    let mut all = repeat(options, extras, progress, one)?;
    let mut without = None;
    if options.unprepared_too && all.report.passed() {
        let cold = Options {
            reserve: Some(0),
            preallocate: Some(0),
            hlog: None,
            repeats: 1,
            ..prepared.clone()
        };
        let one = |progress: &mut dyn Progress| whole(&cold, extras, progress);
        let other = repeat(&cold, extras, progress, one)?;
        if !other.report.passed() {
            // A failed verification must be reported, even if it comes from this additional run.
            return Ok(other);
        }
        without = Some(other.report.claim.tx_per_s);
    }
    all.report.prepared = Some(Prepared {
        reserve_transfers: prepared.reserve.unwrap_or(0),
        preallocate_bytes: prepared.preallocate.unwrap_or(0),
        tx_per_s_without: without,
    });
    Ok(all)
}

/// Makes one run on a new cluster.
fn whole(
    options: &Options,
    extras: Extras,
    progress: &mut dyn Progress,
) -> Result<Measured, BenchError> {
    progress.begin(Phase::Format, 0);
    let clock = Clock::start();
    let id = unique_cluster(clock);
    let scraper = extras
        .scrape
        .map(|every| Scraper::start(options.replicas, every))
        .transpose()?;
    let (mut ports, mut port_flags) = (Vec::new(), Vec::new());
    if let Some(load) = extras.clients {
        ports = load.ports(options)?;
        port_flags.extend(ports.iter().map(|address| load.port_flag(address)));
    }
    let flags = scraper
        .as_ref()
        .map_or(&port_flags, |scraper| &scraper.flags);
    let new_store = |location| Store::new(location, options.data_dir.as_deref(), id);
    let store = extras.backup.map(new_store).transpose()?;
    let watcher = store.as_ref().map(|store| Watcher::start(store, clock));
    let watcher = watcher.transpose()?;
    let mut started = options.clone();
    let cold = store
        .as_ref()
        .map(|store| format!("--cold={}", store.address()));
    started.start_flags.extend(cold);
    let mut cluster = Cluster::start_with(&started, id, extras.certify, flags)?;
    let disk = cluster.disk().clone();
    let (access, nodes) = cluster.split();
    let mut watch = |during| nodes.check(during);
    let supervisor = Supervisor {
        options,
        target: access,
        disk: Some(&disk),
        clock,
        not_before: 0,
    };
    let measured = match extras.clients {
        Some(load) => {
            clients::measure_own(load, supervisor, &ports, extras.rules, progress, &mut watch)
        }
        None => measure(supervisor, extras, progress, &mut watch),
    };
    let measured = measured.and_then(|mut measured| {
        if let Some(watcher) = watcher {
            // The backup must catch up with the load. A backup that uploads nothing would cost nothing,
            // and make the rate look too high.
            let (timeline, during) = (measured.loaded.timeline, Phase::Settle);
            let check = || check_cancelled(progress, during).and_then(|()| watch(during));
            let last_second = timeline.close.saturating_sub(1_000_000_000);
            watcher.await_restore_point(last_second, options.settle_limit, check)?;
            measured.backup = Some(watcher.ages(timeline.open..timeline.close));
        }
        Ok(measured)
    });
    let measured = measured.map_err(|error| with_replicas_messages(error, &cluster))?;
    scraper.map(Scraper::finish).transpose()?;
    cluster.stop()?;
    Ok(measured)
}

/// Adds the replicas' stderr to an error, because it often shows the cause.
fn with_replicas_messages(error: BenchError, cluster: &Cluster) -> BenchError {
    match error {
        BenchError::Late { .. } | BenchError::Connection { .. } | BenchError::Protocol { .. } => {
            error.with_stderr(cluster.stderr())
        }
        other => other,
    }
}

/// Runs the benchmark on replicas that are already running, and leaves them running. The replicas must
/// have no transfers other than those of this run.
///
/// # Errors
/// Fails as `run` does.
pub fn run_against(
    target: &Target,
    options: &Options,
    progress: &mut dyn Progress,
) -> Result<Report, BenchError> {
    let replicas = u32::try_from(target.nodes.len()).unwrap_or(u32::MAX);
    let options = Options {
        replicas,
        cores: target.cores,
        groups: target.groups,
        repeats: 1,
        ..options.clone()
    };
    options.check()?;
    let one = |progress: &mut dyn Progress| {
        let supervisor = Supervisor {
            options: &options,
            target: target.into(),
            disk: None,
            clock: Clock::start(),
            not_before: 0,
        };
        measure(supervisor, Extras::default(), progress, &mut |_| Ok(()))
    };
    Ok(repeat(&options, Extras::default(), progress, one)?.report)
}

fn measure(
    supervisor: Supervisor,
    extras: Extras,
    progress: &mut dyn Progress,
    watch: Watch,
) -> Result<Measured, BenchError> {
    let Supervisor {
        options,
        target,
        disk,
        clock,
        ..
    } = supervisor;
    let workload =
        Workload::new(options, clock.started_unix_ms()).with_random_ids(extras.random_ids);
    let mut observers = Observers::new(target);
    let limit = options.start_limit;
    let mut leaders = wait_for_leaders(&mut observers, clock, limit, progress, watch)?;
    create_accounts(
        &mut observers,
        &workload,
        &mut leaders,
        clock,
        limit,
        progress,
        watch,
    )?;
    if extras.rules {
        ruled::put(
            target,
            &ruled::many(&target, LEDGER..LEDGER + 1),
            clock,
            limit,
        )?;
    }
    await_memory(&target, progress, watch)?;
    let plan = Plan {
        supervisor,
        workload: &workload,
        leaders: &leaders,
    };
    let loaded = plan.run(&mut observers, progress, watch)?;
    let case = Case {
        target,
        workload: &workload,
        logs: &loaded.logs,
        clock,
        limit: options.settle_limit,
    };
    let (correctness, chains) = prove(&case, &loaded.chains, &mut observers, progress)?;
    let disk = disk.cloned();
    Ok(Measured {
        loaded,
        correctness,
        chains,
        clock,
        disk,
        target: target.target.clone(),
        is_secured: target.keys.is_some(),
        is_existing: false,
        // This load goes straight to the groups, so no gateway checks its ids in the other groups.
        skips_id_check: target.groups > 1,
        uses_clients: false,
        run_id: workload.run(),
        backup: None,
    })
}

/// Makes `options.repeats` runs. Returns the report of the first run that failed its verification. If
/// all passed, returns the report of the run with the median rate.
fn repeat(
    options: &Options,
    extras: Extras,
    progress: &mut dyn Progress,
    mut one: impl FnMut(&mut dyn Progress) -> Result<Measured, BenchError>,
) -> Result<DetailedReport, BenchError> {
    let way = extras
        .clients
        .map_or(("plain", "direct"), ClientLoad::names);
    let (mut runs, mut windows) = (Vec::new(), Vec::new());
    for _ in 0..options.repeats {
        let measured = one(progress).inspect_err(|_| progress.finish())?;
        let report = assemble(options, &measured);
        runs.push(DetailedReport {
            details: Details::of(&measured, &report, way),
            report,
            backup: measured.backup,
        });
        windows.push(Window {
            clock: measured.clock,
            timeline: measured.loaded.timeline,
            seconds: measured.loaded.seconds,
        });
    }
    progress.finish();
    let figures = Vec::from_iter(runs.iter().map(|run| run.details.runs[0]));
    let histograms = Vec::from_iter(runs.iter().map(|run| run.details.histograms.clone()));
    let rates = Vec::from_iter(figures.iter().map(|run| run.tx_per_s));
    let wrong = runs.iter().position(|run| !run.report.passed());
    let mut run = runs.swap_remove(wrong.unwrap_or_else(|| median_position(&rates)));
    (run.report, run.details.runs) = (with_repeats(run.report, rates), figures);
    run.details.histograms = encode_all(&sum_encoded(&histograms));
    run.details.run_histograms = histograms;
    run.details.features = extras.features(options);
    run.details.settings = settings::table(options, extras, &run.report);
    // The headline names TLS already.
    for feature in run
        .details
        .features
        .iter()
        .rev()
        .filter(|name| *name != "TLS")
    {
        run.report.headline = run
            .report
            .headline
            .replacen('(', &format!("({feature}, "), 1);
    }
    if extras.clients.is_some() {
        let conditions = format!("({} workload, {} clients, ", way.0, way.1);
        run.report.headline = run.report.headline.replacen('(', &conditions, 1);
    }
    if let Some(path) = &options.hlog {
        hlog::save(path, &windows)?;
        run.report.files.push(path.display().to_string());
    }
    Ok(run)
}

/// Returns the index of the median rate. Of two middle values it chooses the lower one.
fn median_position(rates: &[f64]) -> usize {
    let mut order: Vec<usize> = (0..rates.len()).collect();
    order.sort_by(|&one, &other| rates[one].total_cmp(&rates[other]));
    order[(order.len() - 1) / 2]
}

/// The highest rate of transfers per second that is expected on one machine.
const RATE_EXPECTED_MAX: f64 = 1_600_000.0;
/// The highest rate of batches per second that is expected on one machine.
const BATCHES_EXPECTED: f64 = 120_000.0;
/// The bytes that a packed transfer takes in the log. The next constant is the overhead of each batch.
const LOG_BYTES_PER_TRANSFER: u64 = 32;
const LOG_BYTES_PER_BATCH: u64 = 500;
/// The largest amount of log that is preallocated per replica, in bytes.
const LOG_BYTES_MAX: u64 = 4 << 30;

/// Fills in the options that the user has not set. It chooses limits that the run will not reach, and
/// how much memory to prefault and log to preallocate.
pub(crate) fn with_limits(options: &Options) -> Options {
    let seconds = (options.duration + options.warmup).as_secs_f64() + 1.0;
    let wanted = (options.rate.unwrap_or(RATE_MAX) * seconds * 1.2) as u64;
    let total = wanted.max(TRANSFERS_MIN);
    let per_group = total.div_ceil(u64::from(options.groups));
    let per_group = per_group.min(ROWS_MAX as u64);
    let memory = host::memory_available().unwrap_or(u64::MAX) / WAITING_SHARE;
    let waiting = memory / u64::from(options.replicas) / TRANSFER_BYTES;
    // Memory is prefaulted and the log is preallocated for the number of transfers that is
    // expected.
    let rate = options
        .rate
        .unwrap_or(RATE_EXPECTED_MAX.min(f64::from(options.batch) * BATCHES_EXPECTED));
    let expected = (rate * seconds) as u64;
    let log = expected
        .saturating_mul(LOG_BYTES_PER_TRANSFER + LOG_BYTES_PER_BATCH / u64::from(options.batch));
    Options {
        accounts_max: options.accounts_max.or(Some(options.accounts.into())),
        transfers_max: options.transfers_max.or(Some(per_group)),
        reserve: options.reserve.or(Some(
            expected.min(waiting).div_ceil(u64::from(options.groups)),
        )),
        preallocate: options
            .preallocate
            .or(Some(log.min(LOG_BYTES_MAX) / u64::from(options.cores))),
        ..options.clone()
    }
}
