//! `quorate bench` puts a temporary cluster on this machine or an existing one under load, verifies the
//! result and prints a report.

mod clients;
mod drill;
mod exchanges;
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
use bench::options::{BATCH_MAX, batch_for};
use bench::progress::{Bar, Progress};
use bench::{BenchError, Extras, Options};
use clap::Args;
use clap::builder::ArgPredicate;
use cold::location::{Location, LocationError};
use net::tls::name::{Holder, Label};
use signal_hook::consts::{SIGINT, SIGTERM};

use crate::answer::{Answer, Exit, formatted};
use crate::authority::{Authority, AuthorityError};
use crate::catalogue::cold::COLD_ADDRESS;
use crate::catalogue::{internal, usage};
use crate::choices::{Io, Output};
use crate::failure::Failure;
use crate::quantity::{parse_duration, parse_positive_duration, parse_size};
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
  quorate bench --tls
  quorate bench --cold
  quorate bench --rules --accounts 1000000
  quorate bench --roll
  quorate bench --drill
  quorate bench --exchanges
  quorate bench --reads 10000000 --accounts 1000000 --batch 1

Without --rate the load is a closed loop: each client sends its next batch when the previous one \
is answered. That measures throughput, and the latencies are those of a saturated system. With \
--rate the load is an open loop, and latency counts from the time at which a batch was due to be \
sent. If the verification of the result fails, the exit code is 1. docs/benchmarks.md describes \
the files that --world needs.";

/// The flags that select another benchmark than the main one.
const OTHER_BENCHMARKS: [&str; 6] = ["world", "roll", "reads", "drill", "exchanges", "sites"];

/// Flags of `quorate bench`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, args_conflicts_with_subcommands = true)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    task: Option<reports::Task>,

    /// Number of replicas; each is a process on this machine
    #[arg(long, value_name = "N", default_value_t = 3, default_value_if("exchanges", "true", "1"), value_parser = clap::value_parser!(u32).range(1..=5), help_heading = "Cluster")]
    pub(crate) replicas: u32,

    /// Number of cores of each replica
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256), help_heading = "Cluster")]
    pub(crate) cores: u32,

    /// Number of Raft groups, spread over the cores; at most --clients
    #[arg(long, value_name = "N", default_value_t = 1, default_value_if("drill", "true", "4"), default_value_if("exchanges", "true", "2"), default_value_if("workload", "bank", "2"), value_parser = clap::value_parser!(u32).range(1..=65_536), help_heading = "Cluster")]
    pub(crate) groups: u32,

    /// I/O driver [default: glommio if io_uring works, otherwise threads]
    #[arg(long, value_enum, env = "QUORATE_IO", help_heading = "Cluster")]
    pub(crate) io: Option<Io>,

    /// Encrypt all connections as `quorate start --tls` does, with temporary certificates
    #[arg(long, help_heading = "Cluster")]
    pub(crate) tls: bool,

    /// Encrypt the replicas' disks with the keys of file:PATH or command:PROGRAM, as
    /// `quorate start --keys` does
    #[arg(long, value_name = "PROVIDER", help_heading = "Cluster")]
    pub(crate) keys: Option<String>,

    /// Back up to this object store as `quorate start --cold` does, and report the age of the
    /// backup. The run uses a new folder or prefix in the store, and leaves its objects in a bucket
    /// [without an address: a temporary folder]
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["world", "roll", "reads"], help_heading = "Cluster")]
    pub(crate) cold: Option<Option<String>>,

    /// Scrape the metrics of every replica at this interval, to measure the overhead [default: no
    /// admin ports]
    #[arg(long, value_name = "TIME", value_parser = parse_positive_duration, conflicts_with = "world", help_heading = "Cluster")]
    pub(crate) scrape: Option<Duration>,

    /// Folder in which to create the run's temporary data, which is removed at the end [default:
    /// the system's temporary folder]
    #[arg(
        long,
        value_name = "DIR",
        env = "QUORATE_BENCH_DIR",
        help_heading = "Cluster"
    )]
    pub(crate) data_dir: Option<PathBuf>,

    /// Number of client sessions
    #[arg(long, value_name = "N", default_value_t = 8, default_value_if("drill", "true", "32"), value_parser = clap::value_parser!(u32).range(1..=65_535), help_heading = "Load")]
    pub(crate) clients: u32,

    /// Number of connections, which the sessions share evenly [default: one per session]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=65_535), help_heading = "Load")]
    pub(crate) connections: Option<u32>,

    /// Number of batches in flight per session [default: 1, or 64 with --rate]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_024), help_heading = "Load")]
    pub(crate) window: Option<u32>,

    /// Number of transfers per batch [default: 8189, or a thousandth of --rate]
    #[arg(long, value_name = "N", default_value_if("drill", "true", "200"), value_parser = clap::value_parser!(u32).range(1..=8_189), help_heading = "Load")]
    pub(crate) batch: Option<u32>,

    /// Number of accounts per group
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(2..=100_000_000), help_heading = "Load")]
    pub(crate) accounts: u32,

    /// Choose accounts by a Zipf distribution with this skew; 0.99 is usual for hot accounts
    /// [default: uniform]
    #[arg(long, value_name = "THETA", help_heading = "Load")]
    pub(crate) zipf: Option<f64>,

    /// Give transfers random ids, like version 4 UUIDs [default: increasing ids]
    #[arg(long, help_heading = "Load")]
    pub(crate) random_ids: bool,

    /// Judge every transfer by 64 rules, of which one keeps a daily total for each account
    #[arg(long, conflicts_with_all = ["tls", "world", "roll", "reads", "drill", "exchanges"], help_heading = "Load")]
    pub(crate) rules: bool,

    /// Number of requests per thousand that are cross-group transactions of two linked transfers
    #[arg(long, value_name = "N", default_value_t = 0, default_value_if("drill", "true", "250"), value_parser = clap::value_parser!(u32).range(0..=1_000), help_heading = "Load")]
    pub(crate) across: u32,

    /// Offered load in transfers per second [default: as fast as replies arrive]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000), help_heading = "Load")]
    pub(crate) rate: Option<u64>,

    /// How long to measure
    #[arg(long, value_name = "TIME", default_value = "30s", default_value_if("sweep", ArgPredicate::IsPresent, "10s"), value_parser = parse_positive_duration, help_heading = "Load")]
    pub(crate) duration: Duration,

    /// How long to run the load before measuring
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_duration, help_heading = "Load")]
    pub(crate) warmup: Duration,

    /// Seed of the random load; the same seed generates the same load
    #[arg(long, value_name = "N", default_value_t = 42, help_heading = "Load")]
    pub(crate) seed: u64,

    /// Number of threads that run the sessions [default: one per four processors]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=256), help_heading = "Load")]
    pub(crate) threads: Option<u32>,

    /// Extra flag for `quorate start` on every replica, as in --start-flag=--log-keep=64MiB; can be
    /// repeated
    #[arg(
        long = "start-flag",
        value_name = "FLAG",
        allow_hyphen_values = true,
        help_heading = "Cluster"
    )]
    pub(crate) start_flags: Vec<String>,

    /// Number of transfers per group for which the replicas prefault memory [default: the number
    /// that the run is expected to create]
    #[arg(long, value_name = "N", help_heading = "Cluster")]
    pub(crate) reserve_transfers: Option<u64>,

    /// Size of the log to preallocate for each core [default: the size that the run is expected to
    /// write]
    #[arg(long, value_name = "SIZE", value_parser = parse_size, help_heading = "Cluster")]
    pub(crate) preallocate: Option<u64>,

    /// Run again without prefaulted memory and preallocated logs, and report both results
    #[arg(long, help_heading = "Report")]
    pub(crate) unprepared_too: bool,

    /// Number of runs, each on new replicas; the report shows the median run
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000), help_heading = "Report")]
    pub(crate) repeats: u32,

    /// Write the histograms to this file in HdrHistogram's log format, one line per second and
    /// stage
    #[arg(long, value_name = "FILE", help_heading = "Report")]
    pub(crate) hlog: Option<PathBuf>,

    /// Also write the report with its plots to this HTML file, which needs no other file
    #[arg(long, value_name = "FILE", conflicts_with_all = OTHER_BENCHMARKS, help_heading = "Report")]
    pub(crate) html: Option<PathBuf>,

    /// Find the highest rate whose 99th percentile stays within this time, in up to ten runs of 10 s
    /// or of --duration [without a time: 100ms]
    #[arg(long, value_name = "P99", num_args = 0..=1, default_missing_value = "100ms", value_parser = parse_positive_duration, conflicts_with_all = OTHER_BENCHMARKS, conflicts_with_all = ["rate", "hlog", "unprepared_too", "start_at"], help_heading = "Load")]
    pub(crate) sweep: Option<Duration>,

    #[command(flatten)]
    pub(crate) through_clients: clients::Clients,

    #[command(flatten)]
    pub(crate) world: world::World,

    #[command(flatten)]
    pub(crate) roll: roll::Roll,

    #[command(flatten)]
    pub(crate) reads: reads::Reads,

    #[command(flatten)]
    pub(crate) drill: drill::Drill,

    #[command(flatten)]
    pub(crate) exchanges: exchanges::Exchanges,

    #[command(flatten)]
    pub(crate) sites: sites::Sites,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    if let Some(task) = &arguments.task {
        return reports::run(task, output);
    }
    check(arguments)?;
    world::run(arguments, output).unwrap_or_else(|| measure(arguments, output))
}

/// Rejects combinations of flags that contradict each other.
fn check(arguments: &Arguments) -> Result<(), Failure> {
    let refuse = |cause: String, flags| Err(Failure::new(&usage::VALUES_CONTRADICT, cause, flags));
    if arguments.replicas.is_multiple_of(2) {
        let cause = format!(
            "{} replicas tolerate no more failures than one replica fewer; use an odd number",
            arguments.replicas
        );
        return refuse(cause, "--replicas");
    }
    if arguments.warmup > Duration::from_secs(86_400) {
        return refuse("a warm-up may last a day at most".to_owned(), "--warmup");
    }
    if arguments.across > 0 && arguments.groups < 2 {
        let cause = "cross-group transactions need at least two groups, and there is only one";
        return refuse(cause.to_owned(), "--across and --groups");
    }
    if arguments.clients < arguments.groups && !arguments.roll.roll {
        let cause = format!(
            "{} clients leave some of {} groups without load",
            arguments.clients, arguments.groups
        );
        return refuse(cause, "--clients and --groups");
    }
    if let Some(connections) = arguments.connections
        && (!arguments.clients.is_multiple_of(connections) || connections < arguments.groups)
    {
        let cause = format!(
            "{connections} connections must divide the {} clients evenly, and each of the {} groups needs one",
            arguments.clients, arguments.groups
        );
        return refuse(cause, "--clients and --connections");
    }
    Ok(())
}

/// Converts the flags into the benchmark's options, runs it, and formats its report.
fn measure(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let options = Options {
        replicas: arguments.replicas,
        cores: arguments.cores,
        groups: arguments.groups,
        clients: arguments.clients,
        connections: arguments.connections.unwrap_or(0),
        window: arguments.window.unwrap_or(0),
        threads: arguments.threads.unwrap_or(0),
        batch: arguments.batch.unwrap_or(BATCH_MAX),
        accounts: arguments.accounts,
        zipf: arguments.zipf,
        across: arguments.across,
        duration: arguments.duration,
        warmup: arguments.warmup,
        rate: arguments.rate.map(|rate| rate as f64),
        io: driver(arguments.io),
        data_dir: arguments.data_dir.clone(),
        seed: arguments.seed,
        hlog: arguments.hlog.clone(),
        repeats: arguments.repeats,
        reserve: arguments.reserve_transfers,
        start_flags: start_flags(arguments)?,
        preallocate: arguments.preallocate,
        unprepared_too: arguments.unprepared_too,
        argv: (std::env::args_os().map(|word| word.to_string_lossy().into_owned())).collect(),
        commit: option_env!("QUORATE_COMMIT").map(str::to_owned),
        ..Options::default()
    };
    if arguments.roll.roll {
        return roll::measure(&arguments.roll, &options, output);
    }
    if let Some(transfers) = arguments.reads.reads {
        return reads::measure(transfers, &options, output);
    }
    if arguments.exchanges.exchanges {
        return exchanges::measure(&options, output);
    }
    if arguments.sites.sites {
        return sites::measure(&options, output);
    }
    if arguments.drill.drill {
        let place = place(arguments)?;
        return drill::measure(&arguments.drill, &options, place.as_ref(), output);
    }
    let fitting = options
        .rate
        .filter(|_| arguments.batch.is_none())
        .map(batch_for);
    load(
        arguments,
        &Options {
            batch: fitting.unwrap_or(options.batch),
            ..options
        },
        output,
    )
}

/// Runs the main benchmark.
fn load(arguments: &Arguments, options: &Options, output: Output) -> Result<Answer, Failure> {
    let (clients, place) = (
        arguments.through_clients.load(arguments.random_ids)?,
        place(arguments)?,
    );
    let page = reports::Page::new(arguments.html.as_deref())?;
    let (mut bar, is_stopped) = (Bar::default(), stopped_by_signals()?);
    bar.stopped_by(Arc::clone(&is_stopped));
    let mut extras = Extras::default();
    extras.certify = arguments.tls.then_some(&certify);
    extras.scrape = arguments.scrape;
    extras.random_ids = arguments.random_ids;
    extras.rules = arguments.rules;
    extras.backup = arguments.cold.as_ref().map(|_| place.as_ref());
    extras.clients = clients.as_ref();
    let run = match arguments.sweep {
        None => bench::run_in_detail(options, extras, &mut bar).map(|run| (run, None)),
        Some(goal) => {
            bench::sweep::run(options, extras, (goal, arguments.batch.is_none()), &mut bar)
                .map(|sweep| (sweep.report.clone(), Some(sweep)))
        }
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
    let exit = if run.report.passed() {
        Exit::Done
    } else {
        Exit::Failed
    };
    Ok(Answer { text, exit })
}

/// Returns the store that `--cold` names.
fn place(arguments: &Arguments) -> Result<Option<Location>, Failure> {
    let wrong = |error: LocationError| Failure::new(&COLD_ADDRESS, error.to_string(), "--cold");
    let address = arguments.cold.as_ref().and_then(Option::as_deref);
    address.map(str::parse).transpose().map_err(wrong)
}

/// Returns the extra flags with which every replica is started.
fn start_flags(arguments: &Arguments) -> Result<Vec<String>, Failure> {
    let mut flags = arguments.start_flags.clone();
    if let Some(keys) = &arguments.keys {
        crate::keys::provider(keys)?;
        flags.extend(["--keys".to_owned(), keys.clone()]);
    }
    Ok(flags)
}

/// Translates the error of a run, and reports an interruption by a signal as such.
fn failure(error: &BenchError, is_stopped: &AtomicBool) -> Failure {
    // A signal from a terminal also reaches the replicas, so their exit may be noticed first.
    if is_stopped.load(Ordering::Relaxed) {
        let cause = "it was stopped; its replicas have ended and its folder is removed";
        return Failure::new(&internal::RUN_INTERRUPTED, cause, "quorate bench");
    }
    refusal::of_bench(error)
}

/// Returns the I/O driver for the nodes that a benchmark or the demo starts.
pub(super) fn driver(asked: Option<Io>) -> bench::options::Io {
    match start::driver(asked) {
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
    struct Line {
        #[command(flatten)]
        arguments: Arguments,
    }

    fn arguments(line: &[&str]) -> Result<Arguments, clap::Error> {
        Line::try_parse_from([&["bench"], line].concat()).map(|line| line.arguments)
    }

    #[test]
    fn without_flags_it_is_the_canonical_run() {
        let canonical = arguments(&[]).expect("every flag has a default");
        assert_eq!(
            (canonical.replicas, canonical.batch, canonical.rate),
            (3, None, None)
        );
        assert!(check(&canonical).is_ok());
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
        let world = ["--world", "small", "--regions", "ea,we"];
        let known = ["--rate", "40", "--replicas", "1", "--duration", "6s"];
        assert!(arguments(&[&world[..], &known].concat()).is_ok());
        for other in [&["--tls"][..], &["--across", "1"], &["--groups", "2"]] {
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
                check(&arguments(&line).expect("each is possible")).is_err(),
                "{line:?}"
            );
        }
    }
}
