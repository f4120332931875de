//! The flags that several benchmarks share. Each flag is defined once, and each benchmark lists the flags that it
//! accepts.

use std::ffi::OsStr;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::time::Duration;

use bench::Options;
use bench::options::BATCH_MAX;
use clap::{Arg, ArgMatches, Args, Command, CommandFactory, FromArgMatches, Parser};

use super::driver;
use crate::catalogue::usage;
use crate::choices::Io;
use crate::failure::Failure;
use crate::quantity::{parse_duration, parse_positive_duration, parse_size};

#[derive(Clone, Debug, Parser)]
pub(super) struct SharedFlags {
    /// Number of replicas; each is a process on this machine
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=5), help_heading = "Cluster")]
    replicas: u32,

    /// Number of cores of each replica
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256), help_heading = "Cluster")]
    cores: u32,

    /// Number of Raft groups, spread over the cores; at most --clients
    #[arg(long, value_name = "N", default_value = "1", value_parser = clap::value_parser!(u32).range(1..=65_536), help_heading = "Cluster")]
    groups: Option<u32>,

    /// I/O driver [default: glommio if io_uring works, otherwise threads]
    #[arg(long, value_enum, env = "QUORATE_IO", help_heading = "Cluster")]
    io: Option<Io>,

    /// Encrypt the replicas' disks with the keys of file:PATH or command:PROGRAM, as
    /// `quorate start --keys` does
    #[arg(long, value_name = "PROVIDER", help_heading = "Cluster")]
    keys: Option<String>,

    /// Folder in which to create the run's temporary data, which is removed at the end [default:
    /// the system's temporary folder]
    #[arg(
        long,
        value_name = "DIR",
        env = "QUORATE_BENCH_DIR",
        help_heading = "Cluster"
    )]
    data_dir: Option<PathBuf>,

    /// Extra flag for `quorate start` on every replica, as in --start-flag=--log-keep=64MiB; can be
    /// repeated
    #[arg(
        long = "start-flag",
        value_name = "FLAG",
        allow_hyphen_values = true,
        help_heading = "Cluster"
    )]
    start_flags: Vec<String>,

    /// Number of transfers per group for which the replicas prefault memory [default: the number
    /// that the run is expected to create]
    #[arg(long, value_name = "N", help_heading = "Cluster")]
    reserve_transfers: Option<u64>,

    /// Size of the log to preallocate for each core [default: the size that the run is expected to
    /// write]
    #[arg(long, value_name = "SIZE", value_parser = parse_size, help_heading = "Cluster")]
    preallocate: Option<u64>,

    /// Number of client sessions
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=65_535), help_heading = "Load")]
    clients: u32,

    /// Number of transfers per batch [default: 8189, or a thousandth of --rate]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=8_189), help_heading = "Load")]
    pub(super) batch: Option<u32>,

    /// Number of accounts per group
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(2..=100_000_000), help_heading = "Load")]
    accounts: u32,

    /// Number of requests per thousand that are cross-group transactions of two linked transfers
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u32).range(0..=1_000), help_heading = "Load")]
    across: u32,

    /// Offered load in transfers per second [default: as fast as replies arrive]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_000_000_000), help_heading = "Load")]
    rate: Option<u64>,

    /// How long to measure
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration, help_heading = "Load")]
    duration: Duration,

    /// How long to run the load before measuring
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_duration, help_heading = "Load")]
    warmup: Duration,

    /// Seed of the random load; the same seed generates the same load
    #[arg(long, value_name = "N", default_value_t = 42, help_heading = "Load")]
    seed: u64,

    /// Number of threads that run the sessions [default: one per four processors]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=256), help_heading = "Load")]
    threads: Option<u32>,
}

/// The flags of a subcommand of `quorate bench`.
pub(super) trait Benchmark {
    /// The names of the shared flags that the benchmark accepts, separated by spaces.
    const TAKES: &'static str;
}

/// The shared flags. The command line accepts only the flags that the benchmark `B` lists, and the others keep their
/// defaults.
#[derive(Clone, Debug)]
pub(super) struct Taken<B>(SharedFlags, PhantomData<B>);

impl SharedFlags {
    /// Converts the flags into a benchmark's options. `has_clients` says whether it uses
    /// `--clients`.
    pub(super) fn options(&self, has_clients: bool) -> Result<Options, Failure> {
        self.check(has_clients)?;
        let mut start_flags = self.start_flags.clone();
        if let Some(keys) = &self.keys {
            crate::keys::provider(keys)?;
            start_flags.extend(["--keys".to_owned(), keys.clone()]);
        }
        Ok(Options {
            replicas: self.replicas,
            cores: self.cores,
            groups: self.groups(),
            clients: self.clients,
            threads: self.threads.unwrap_or(0),
            batch: self.batch.unwrap_or(BATCH_MAX),
            accounts: self.accounts,
            across: self.across,
            duration: self.duration,
            warmup: self.warmup,
            rate: self.rate.map(|rate| rate as f64),
            io: driver(self.io),
            data_dir: self.data_dir.clone(),
            seed: self.seed,
            reserve: self.reserve_transfers,
            start_flags,
            preallocate: self.preallocate,
            argv: (std::env::args_os().map(|word| word.to_string_lossy().into_owned())).collect(),
            commit: option_env!("QUORATE_COMMIT").map(str::to_owned),
            ..Options::default()
        })
    }

    /// Returns the number of groups. The flag has a default for every workload except `bank`, which gets one group for
    /// each core, but no more groups than clients.
    fn groups(&self) -> u32 {
        self.groups.unwrap_or(self.cores.min(self.clients))
    }

    /// Rejects combinations of flags that contradict each other.
    fn check(&self, has_clients: bool) -> Result<(), Failure> {
        let refuse =
            |cause: String, flags| Err(Failure::new(&usage::VALUES_CONTRADICT, cause, flags));
        let (replicas, groups, clients) = (self.replicas, self.groups(), self.clients);
        if replicas.is_multiple_of(2) {
            let cause = format!(
                "{replicas} replicas tolerate no more failures than one replica fewer; use an odd number"
            );
            return refuse(cause, "--replicas");
        }
        if self.warmup > Duration::from_secs(86_400) {
            return refuse("a warm-up may last a day at most".to_owned(), "--warmup");
        }
        if self.across > 0 && groups < 2 {
            let cause = "cross-group transactions need at least two groups, and there is only one";
            return refuse(cause.to_owned(), "--across and --groups");
        }
        if has_clients && clients < groups {
            let cause = format!("{clients} clients leave some of {groups} groups without load");
            return refuse(cause, "--clients and --groups");
        }
        Ok(())
    }
}

impl<B: Benchmark> Taken<B> {
    pub(super) fn options(&self) -> Result<Options, Failure> {
        self.0.options(Self::takes("clients"))
    }

    fn takes(long: &str) -> bool {
        B::TAKES.split_whitespace().any(|name| name == long)
    }

    fn flags() -> Vec<Arg> {
        let all = SharedFlags::command();
        let taken = all
            .get_arguments()
            .filter(|flag| flag.get_long().is_some_and(Self::takes));
        taken.cloned().collect()
    }
}

impl<B: Benchmark> Args for Taken<B> {
    fn augment_args(command: Command) -> Command {
        command.args(Self::flags())
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<B: Benchmark> FromArgMatches for Taken<B> {
    /// Parses the values again with the definitions of all shared flags, so that the flags which `B` does not accept
    /// get their defaults.
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut words = vec!["bench".into()];
        for flag in Self::flags() {
            let name = format!("--{}=", flag.get_long().unwrap_or_default());
            let values = matches
                .get_raw(flag.get_id().as_str())
                .into_iter()
                .flatten();
            words.extend(values.map(|value| [OsStr::new(&name), value].join(OsStr::new(""))));
        }
        Ok(Self(SharedFlags::try_parse_from(words)?, PhantomData))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|taken| *self = taken)
    }
}
