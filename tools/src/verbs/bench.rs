//! `quorate bench` puts a temporary cluster on this machine or an existing one under load, verifies the
//! result and prints a report.

mod clients;
mod drill;
mod exchanges;
mod flags;
mod grow;
mod reads;
mod reports;
mod roll;
mod sites;
mod world;

pub(crate) use self::world::read_atlas;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bench::analysis::SavedReport;
use bench::options::batch_for;
use bench::progress::{Bar, Progress};
use bench::{BenchError, Extras, Options};
use clap::builder::ArgPredicate;
use clap::{Args, Subcommand};
use cold::location::{Location, LocationError};
use net::tls::name::{Holder, Label};
use signal_hook::consts::{SIGINT, SIGTERM};

use self::flags::SharedFlags;
use crate::answer::{Answer, Exit, formatted};
use crate::authority::{Authority, AuthorityError};
use crate::catalogue::cold::COLD_ADDRESS;
use crate::catalogue::{internal, usage};
use crate::choices::{Io, Output};
use crate::failure::Failure;
use crate::quantity::parse_positive_duration;
use crate::refusal;
use crate::verbs::start;

const EXAMPLES: &str = "\
Examples:
  quorate bench
  quorate bench --replicas 1 --duration 30s --warmup 5s
  quorate bench --rate 200000 --clients 8 --batch 512 --output json
  quorate bench --io threads --cores 2 --groups 64 --clients 64
  quorate bench --groups 4 --across 100 --batch 1
  quorate bench --workload bank --html bank.html
  quorate bench --sweep 50ms
  quorate bench --addresses 10.0.0.1:4000 --rate 50000 --write-for-ever
  quorate bench compare before.json after.json
  quorate bench --duration 5s --unprepared-too
  quorate bench --workload bank --with-tls --with-rules --cold --keys file:bank.keys
  quorate bench --with-rules --accounts 1000000
  quorate bench drill

Without --rate the load is a closed loop: each client sends its next batch when the previous one \
is answered. That measures throughput, and the latencies are those of a saturated system. With \
--rate the load is an open loop, and latency counts from the time at which a batch was due to be \
sent. If the verification of the result fails, the exit code is 1.";

const GROUPS: &str = "Number of Raft groups, spread over the cores; at most --clients. Without it, the \
workload bank has one for each core";

/// Flags of `quorate bench`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
#[command(mut_arg("groups", |flag| flag.default_value_if("workload", "bank", None).help(GROUPS)))]
#[command(mut_arg("duration", |flag| flag.default_value_if("sweep", ArgPredicate::IsPresent, "10s")))]
pub(crate) struct Arguments {
    #[command(subcommand)]
    task: Option<Task>,

    #[command(flatten)]
    shared: SharedFlags,

    /// Encrypt all connections as `quorate start --tls` does, with temporary certificates
    #[arg(long = "with-tls", help_heading = "Cluster")]
    tls: bool,

    /// Back up to this object store as `quorate start --cold` does, and report the age of the
    /// backup. The run uses a new folder or prefix in the store, and leaves its objects in a bucket
    /// [without an address: a temporary folder]
    #[arg(long, value_name = "ADDRESS", help_heading = "Cluster")]
    cold: Option<Option<String>>,

    /// Scrape the metrics of every replica at this interval, to measure the overhead [default: no
    /// admin ports]
    #[arg(long, value_name = "TIME", value_parser = parse_positive_duration, help_heading = "Cluster")]
    scrape: Option<Duration>,

    /// Number of connections, which the sessions share evenly [default: one per session]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=65_535), help_heading = "Load")]
    connections: Option<u32>,

    /// Number of batches in flight per session [default: 1, or 64 with --rate]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_024), help_heading = "Load")]
    window: Option<u32>,

    /// Choose accounts by a Zipf distribution with this skew; 0.99 is usual for hot accounts
    /// [default: uniform]
    #[arg(long, value_name = "THETA", help_heading = "Load")]
    zipf: Option<f64>,

    /// Give transfers random ids, like version 4 UUIDs [default: increasing ids]
    #[arg(long, help_heading = "Load")]
    random_ids: bool,

    /// Judge every transfer by 64 rules, of which one keeps a daily total for each account
    #[arg(long = "with-rules", help_heading = "Load")]
    rules: bool,

    /// Run again without prefaulted memory and preallocated logs, and report both results
    #[arg(long, help_heading = "Report")]
    unprepared_too: bool,

    /// Number of runs, each on new replicas; the report shows the median run
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000), help_heading = "Report")]
    repeats: u32,

    /// Write the histograms to this file in HdrHistogram's log format, one line per second and
    /// stage
    #[arg(long, value_name = "FILE", help_heading = "Report")]
    hlog: Option<PathBuf>,

    /// Also write the report with its plots to this HTML file, which needs no other file
    #[arg(long, value_name = "FILE", help_heading = "Report")]
    html: Option<PathBuf>,

    /// Find the highest rate whose 99th percentile stays within this time, in up to ten runs of 10 s
    /// or of --duration [without a time: 100ms]
    #[arg(long, value_name = "P99", num_args = 0..=1, default_missing_value = "100ms", value_parser = parse_positive_duration, conflicts_with_all = ["rate", "hlog", "unprepared_too", "start_at"], help_heading = "Load")]
    sweep: Option<Duration>,

    #[command(flatten)]
    through_clients: clients::Clients,
}

/// The other benchmarks, and the subcommands for saved reports.
#[derive(Clone, Debug, Subcommand)]
enum Task {
    /// Measure payments between regions, over links with realistic delays
    World(world::World),
    /// Replace or upgrade the nodes one at a time under load, while leaders are killed
    Roll(roll::Roll),
    /// Grow a cluster to six nodes and eight groups under a bank's load, and shrink it again
    Grow(grow::Grow),
    /// Compare the latency of payments with and without the worst reads beside them
    Reads(reads::Reads),
    /// Erase all nodes under load, restore the cluster, and prove what has survived
    Drill(drill::Drill),
    /// Compare the rates of currency exchanges and of plain transfers
    Exchanges(exchanges::Exchanges),
    /// Compare small payments with large ones, for which a rule demands copies at three sites
    Sites(sites::Sites),
    #[command(flatten)]
    Reports(reports::Task),
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    match &arguments.task {
        None => load(arguments, &options(arguments)?, output),
        Some(Task::World(world)) => world::run(world, output),
        Some(Task::Roll(roll)) => roll::run(roll, output),
        Some(Task::Grow(grow)) => grow::run(grow, output),
        Some(Task::Reads(reads)) => reads::run(reads, output),
        Some(Task::Drill(drill)) => drill::run(drill, output),
        Some(Task::Exchanges(exchanges)) => exchanges::run(exchanges, output),
        Some(Task::Sites(sites)) => sites::run(sites, output),
        Some(Task::Reports(task)) => reports::run(task, output),
    }
}

/// Converts the flags into the options of the main benchmark.
fn options(arguments: &Arguments) -> Result<Options, Failure> {
    let options = arguments.shared.options(true)?;
    let (clients, groups) = (options.clients, options.groups);
    if let Some(connections) = arguments.connections
        && (!clients.is_multiple_of(connections) || connections < groups)
    {
        let cause = format!(
            "{connections} connections must divide the {clients} clients evenly, and each of the {groups} groups needs one"
        );
        return Err(Failure::new(
            &usage::VALUES_CONTRADICT,
            cause,
            "--clients and --connections",
        ));
    }
    let fitting = options.rate.filter(|_| arguments.shared.batch.is_none());
    Ok(Options {
        batch: fitting.map_or(options.batch, batch_for),
        connections: arguments.connections.unwrap_or(0),
        window: arguments.window.unwrap_or(0),
        zipf: arguments.zipf,
        hlog: arguments.hlog.clone(),
        repeats: arguments.repeats,
        unprepared_too: arguments.unprepared_too,
        ..options
    })
}

/// Runs the main benchmark.
fn load(arguments: &Arguments, options: &Options, output: Output) -> Result<Answer, Failure> {
    let (clients, store_location) = (
        arguments
            .through_clients
            .load(arguments.random_ids, arguments.tls)?,
        store(arguments.cold.clone().flatten())?,
    );
    let page = reports::Page::new(arguments.html.as_deref())?;
    let (mut bar, is_stopped) = (Bar::default(), stopped_by_signals()?);
    bar.stopped_by(Arc::clone(&is_stopped));
    let mut extras = Extras::default();
    extras.certify = arguments.tls.then_some(&certify);
    extras.scrape = arguments.scrape;
    extras.random_ids = arguments.random_ids;
    extras.rules = arguments.rules;
    extras.backup = arguments.cold.as_ref().map(|_| store_location.as_ref());
    extras.clients = clients.as_ref();
    let run = match arguments.sweep {
        None => bench::run_in_detail(options, extras, &mut bar).map(|run| (run, None)),
        Some(goal) => bench::sweep::run(
            options,
            extras,
            (goal, arguments.shared.batch.is_none()),
            &mut bar,
        )
        .map(|sweep| (sweep.report.clone(), Some(sweep))),
    };
    bar.finish();
    let (mut run, sweep) = run.map_err(|error| match is_stopped.load(Ordering::Relaxed) {
        true if arguments.through_clients.is_existing() => {
            let cause = "it was stopped; the transfers so far stay in the cluster";
            Failure::new(&internal::RUN_INTERRUPTED, cause, "quorate bench")
        }
        _ => failure(&error, &is_stopped),
    })?;
    run.report
        .files
        .extend(arguments.html.iter().map(|path| path.display().to_string()));
    let (text, whole, name) = match &sweep {
        None => (
            formatted(output, &run, ToString::to_string),
            run.to_string(),
            "this run",
        ),
        Some(sweep) => (
            formatted(output, sweep, ToString::to_string),
            format!("{sweep}\n{run}"),
            "the run shown below",
        ),
    };
    page.write(
        &whole,
        &[(name.to_owned(), SavedReport::of(&run))],
        sweep.as_ref(),
    )?;
    Ok(verified(text, run.report.passed()))
}

/// Returns the output of a benchmark, with an exit code that says whether its verification passed.
const fn verified(text: String, has_passed: bool) -> Answer {
    let exit = if has_passed { Exit::Done } else { Exit::Failed };
    Answer { text, exit }
}

/// Returns the output of a benchmark whose report implements `Display`.
fn reported<R: serde::Serialize + std::fmt::Display>(
    output: Output,
    report: &R,
    has_passed: bool,
) -> Answer {
    verified(formatted(output, report, ToString::to_string), has_passed)
}

/// Returns the store that `--cold` names.
fn store(address: Option<String>) -> Result<Option<Location>, Failure> {
    let wrong = |error: LocationError| Failure::new(&COLD_ADDRESS, error.to_string(), "--cold");
    address
        .map(|address| address.parse())
        .transpose()
        .map_err(wrong)
}

/// Translates the error of a run, and reports an interruption by a signal as such.
fn failure(error: &BenchError, is_stopped: &AtomicBool) -> Failure {
    // A signal from a terminal also reaches the replicas, so the run may first fail because a replica has exited.
    if is_stopped.load(Ordering::Relaxed) {
        let cause = "it was stopped; its replicas have ended and its folder is removed";
        return Failure::new(&internal::RUN_INTERRUPTED, cause, "quorate bench");
    }
    refusal::of_bench(error)
}

/// Returns the I/O driver for the nodes that a benchmark or the demo starts.
pub(super) fn driver(requested: Option<Io>) -> bench::options::Io {
    match start::driver(requested) {
        engine::config::Io::Glommio => bench::options::Io::Glommio,
        engine::config::Io::Threads => bench::options::Io::Threads,
    }
}

/// Creates the certificates of the replicas and of the load generator.
fn certify(folder: &Path, cluster: u64, nodes: u32) -> io::Result<()> {
    let make = || {
        let authority = Authority::create(&folder.join("authority"), "bench.example", cluster)?;
        for node in 1..=nodes {
            authority.sign(Holder::Node(node), 1, &folder.join(format!("node-{node}")))?;
        }
        let load = Holder::Client(Label::new("bench").expect("five letters"));
        authority.sign(load, 1, &folder.join("client-bench"))
    };
    let made: Result<_, AuthorityError> = make();
    made.map(drop).map_err(io::Error::other)
}

/// Returns a flag that the first SIGINT or SIGTERM sets. A second signal ends the process at once.
fn stopped_by_signals() -> Result<Arc<AtomicBool>, Failure> {
    let flag = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        // The handler that exits is registered first, so that the first signal finds the flag still
        // unset.
        signal_hook::flag::register_conditional_default(signal, Arc::clone(&flag))
            .and_then(|_| signal_hook::flag::register(signal, Arc::clone(&flag)))
            .map_err(|error| {
                Failure::new(&internal::RUN_FAILED, error.to_string(), "quorate bench")
            })?;
    }
    Ok(flag)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn arguments(line: &[&str]) -> Result<Arguments, clap::Error> {
        CommandLine::try_parse_from([&["bench"], line].concat()).map(|line| line.arguments)
    }

    #[test]
    fn without_flags_it_is_the_canonical_run() {
        let canonical = arguments(&[]).expect("every flag has a default");
        let options = options(&canonical).expect("the defaults agree");
        assert_eq!(
            (options.replicas, options.batch, options.rate),
            (3, 8_189, None)
        );
    }

    #[test]
    fn values_out_of_range_are_refused() {
        for line in [
            ["--batch", "8190"],
            ["--replicas", "0"],
            ["--duration", "0"],
            ["--accounts", "1"],
        ] {
            assert!(arguments(&line).is_err(), "{line:?}");
        }
    }

    #[test]
    fn flags_without_effect_in_a_world_are_refused() {
        let world = ["world", "--regions", "ea,we"];
        let known = ["--rate", "40", "--replicas", "1", "--duration", "6s"];
        assert!(arguments(&[&world[..], &known].concat()).is_ok());
        for other in [&["--with-tls"][..], &["--across", "1"], &["--groups", "2"]] {
            let line = [&world[..], other].concat();
            assert!(arguments(&line).is_err(), "{line:?}");
        }
    }

    #[test]
    fn values_that_contradict_each_other_are_refused() {
        for line in [
            ["--groups", "9", "--clients", "8"],
            ["--connections", "3", "--clients", "8"],
            ["--connections", "16", "--clients", "8"],
            ["--replicas", "2", "--clients", "8"],
            ["--across", "100", "--groups", "1"],
        ] {
            assert!(
                options(&arguments(&line).expect("each is possible")).is_err(),
                "{line:?}"
            );
        }
    }
}
