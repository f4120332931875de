//! The options of `quorate bench`.

use crate::basics::error::BenchError;
use std::path::PathBuf;
use std::time::Duration;

/// The largest number of transfers in a request, which is what fits into 1 MiB beside the header.
pub const BATCH_MAX: u32 = 8189;
/// The largest number of sessions. A transfer's id has 16 bits for the number of its stream (sequence
/// of batches), and each session may need its own stream.
pub(crate) const CLIENTS_MAX: u32 = 65_535;
/// The largest number of requests in flight per session.
pub(crate) const WINDOW_MAX: u32 = 1024;

/// The I/O driver of the replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Io {
    /// The driver that uses io_uring through glommio.
    #[default]
    Glommio,
    /// The driver that uses plain threads, pread, pwrite and epoll.
    Threads,
}

impl Io {
    /// Returns the name of the driver on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Io::Glommio => "glommio",
            Io::Threads => "threads",
        }
    }
}

/// The arrival process of requests in an open loop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Arrival {
    /// Requests arrive independently, so the gaps between them are exponentially distributed.
    #[default]
    Poisson,
    /// Requests arrive at equal intervals.
    Uniform,
}

impl Arrival {
    /// Returns the name of the arrival process on the command line.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Arrival::Poisson => "poisson",
            Arrival::Uniform => "uniform",
        }
    }
}

/// The parameters of a run. The default is a closed loop of full batches against three replicas.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of replicas, which is 1, 3 or 5. Each is a process.
    pub replicas: u32,
    /// The number of cores per replica.
    pub cores: u32,
    /// The number of Raft groups, which are spread over the cores.
    pub groups: u32,
    /// The number of client sessions. Each sends its requests to the leader of one group.
    pub clients: u32,
    /// The number of connections, which the sessions share evenly. 0 gives each session its own.
    pub connections: u32,
    /// The number of requests in flight per session. 0 means one in a closed loop and 64 in an open
    /// loop.
    pub window: u32,
    /// The number of load threads. 0 means one for every four processors.
    pub threads: u32,
    /// The processors to which the load threads are pinned, round-robin. If it is empty, they are
    /// not pinned.
    pub pin: Vec<usize>,
    /// The number of transfers in a request.
    pub batch: u32,
    /// The number of accounts per group.
    pub accounts: u32,
    /// The Zipf exponent for choosing accounts (YCSB uses 0.99). `None` chooses them uniformly.
    pub zipf: Option<f64>,
    /// The number of requests per thousand that are chains of two linked transfers in two groups.
    pub across: u32,
    /// The length of the measured window.
    pub duration: Duration,
    /// The length of the load before the measured window. Its transfers are verified but not
    /// measured.
    pub warmup: Duration,
    /// The transfers per second that an open loop offers. `None` selects a closed loop.
    pub rate: Option<f64>,
    /// The arrival process of an open loop.
    pub arrival: Arrival,
    /// The I/O driver of the replicas.
    pub io: Io,
    /// The folder in which the run makes its temporary folder. `None` selects the system's.
    pub data_dir: Option<PathBuf>,
    /// The seed of all random choices of the workload.
    pub seed: u64,
    /// The binary that the replicas run. `None` selects the running binary.
    pub program: Option<PathBuf>,
    /// The path of an HdrHistogram interval log to write.
    pub hlog: Option<PathBuf>,
    /// The number of runs, each on new replicas. The report describes the run with the median rate.
    pub repeats: u32,
    /// The limit of accounts per group. `None` selects the number that the run creates.
    pub accounts_max: Option<u64>,
    /// The limit of transfers per group. `None` selects a limit that the run will not reach.
    pub transfers_max: Option<u64>,
    /// Further flags for the `quorate start` of every replica.
    pub start_flags: Vec<String>,
    /// The bytes of log to preallocate per core. `None` selects what the run is expected to write.
    pub preallocate: Option<u64>,
    /// The number of transfers per group for which the replicas prefault memory. `None` selects the
    /// number that the run is expected to make, limited to an eighth of the available memory.
    pub reserve: Option<u64>,
    /// True to add one run without preallocated logs and prefaulted memory, so that the report can show
    /// their effect.
    pub unprepared_too: bool,
    /// The timeout for the replicas to start and elect their leaders.
    pub start_limit: Duration,
    /// The timeout for the last replies, and for all replicas to catch up after the load.
    pub settle_limit: Duration,
    /// The command line, for the report.
    pub argv: Vec<String>,
    /// The commit that is measured, for the report.
    pub commit: Option<String>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            replicas: 3,
            cores: 1,
            groups: 1,
            clients: 8,
            connections: 0,
            window: 0,
            threads: 0,
            pin: Vec::new(),
            batch: BATCH_MAX,
            accounts: 10_000,
            zipf: None,
            across: 0,
            duration: Duration::from_secs(30),
            warmup: Duration::from_secs(2),
            rate: None,
            arrival: Arrival::Poisson,
            io: Io::Glommio,
            data_dir: None,
            seed: 42,
            program: None,
            hlog: None,
            repeats: 1,
            accounts_max: None,
            transfers_max: None,
            start_flags: Vec::new(),
            preallocate: None,
            reserve: None,
            unprepared_too: false,
            start_limit: Duration::from_secs(30),
            settle_limit: Duration::from_secs(30),
            argv: Vec::new(),
            commit: None,
        }
    }
}

impl Options {
    /// Returns an error if an option is out of range or contradicts another one.
    pub fn check(&self) -> Result<(), BenchError> {
        in_range("--replicas", self.replicas, 1, 5, "1, 3 or 5")?;
        if self.replicas.is_multiple_of(2) {
            return Err(outside("--replicas", self.replicas, "1, 3 or 5"));
        }
        in_range("--cores", self.cores, 1, 256, "1 to 256")?;
        in_range("--groups", self.groups, 1, 65_536, "1 to 65,536")?;
        in_range("--clients", self.clients, 1, CLIENTS_MAX, "1 to 65,535")?;
        in_range("--window", self.window, 0, WINDOW_MAX, "0 to 1,024")?;
        in_range("--threads", self.threads, 0, 256, "0 to 256")?;
        in_range("--batch", self.batch, 1, BATCH_MAX, "1 to 8,189")?;
        in_range(
            "--accounts",
            self.accounts,
            2,
            100_000_000,
            "2 to 100,000,000",
        )?;
        in_range("--repeats", self.repeats, 1, 1000, "1 to 1,000")?;
        in_range(
            "--across",
            self.across,
            0,
            1000,
            "0 to 1,000 (requests per thousand)",
        )?;
        if self.across > 0 && self.groups < 2 {
            let wanted = "at least 2 with --across";
            return Err(outside("--groups", self.groups, wanted));
        }
        if self.clients < self.groups {
            return Err(outside("--clients", self.clients, "at least one per group"));
        }
        let connections = self.connections_resolved();
        if !self.clients.is_multiple_of(connections) || connections < self.groups {
            let wanted = "at least --groups, and a divisor of --clients";
            return Err(outside("--connections", connections, wanted));
        }
        if self.duration < Duration::from_millis(100) || self.duration > Duration::from_secs(86_400)
        {
            let given = format!("{:?}", self.duration);
            return Err(BenchError::Option {
                option: "--duration",
                given,
                wanted: "100 ms to 1 day",
            });
        }
        if let Some(theta) = self.zipf
            && !(theta > 0.0 && theta < 5.0)
        {
            return Err(outside("--zipf", theta, "between 0 and 5"));
        }
        if let Some(rate) = self.rate
            && !(1.0..=1e9).contains(&rate)
        {
            return Err(outside("--rate", rate, "1 to 1e9 transfers per second"));
        }
        Ok(())
    }

    /// Returns the number of requests in flight per session, with 0 replaced by its default.
    pub(crate) fn window_resolved(&self) -> u32 {
        match (self.window, self.rate) {
            (0, None) => 1,
            (0, Some(_)) => 64,
            (window, _) => window,
        }
    }

    /// Returns the number of connections, with 0 replaced by its default.
    pub(crate) fn connections_resolved(&self) -> u32 {
        match self.connections {
            0 => self.clients,
            connections => connections,
        }
    }

    /// Returns the number of load threads for a machine with this many processors. It is never more
    /// than the number of connections.
    pub(crate) fn threads_resolved(&self, processors: usize) -> u32 {
        let by_processors = u32::try_from(processors / 4).unwrap_or(u32::MAX).max(1);
        let wanted = if self.threads == 0 {
            by_processors
        } else {
            self.threads
        };
        wanted.min(self.connections_resolved())
    }
}

/// Returns the batch size that turns `rate` transfers per second into about a thousand requests per second.
///
/// Larger batches would give too few samples, and would model clients that delay payments to fill a batch.
pub fn batch_for(rate: f64) -> u32 {
    ((rate / 1_000.0) as u32).clamp(1, BATCH_MAX)
}

pub(crate) fn in_range(
    option: &'static str,
    given: u32,
    min: u32,
    max: u32,
    wanted: &'static str,
) -> Result<(), BenchError> {
    if (min..=max).contains(&given) {
        Ok(())
    } else {
        Err(outside(option, given, wanted))
    }
}

fn outside(option: &'static str, given: impl ToString, wanted: &'static str) -> BenchError {
    BenchError::Option {
        option,
        given: given.to_string(),
        wanted,
    }
}
