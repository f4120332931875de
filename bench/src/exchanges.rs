//! The benchmark of currency exchanges, each a chain of two transfers in the ledgers of two groups.
//!
//! It first runs the main benchmark, and then sends exchanges through the gateway of a new cluster
//! with the same options. Both directions are mixed in every request, every account has a balance
//! limit, and all exchanges use the same two liquidity accounts.

mod books;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use engine::clock::SystemClock;
use ledger::status::CreateTransferStatus;
use net::tigerbeetle::client::{self, Client};
use net::tigerbeetle::operation::CREATE_TRANSFERS;
use serde::Serialize;

use crate::clock::{Clock, nanos};
use crate::cluster::Cluster;
use crate::error::BenchError;
use crate::exchanges::books::{ACCOUNTS, exchange};
use crate::launcher::unique_cluster;
use crate::options::Options;
use crate::ports::free_addresses;
use crate::progress::Progress;
use crate::report::SCHEMA_VERSION;
use crate::run::with_limits;
use crate::text::grouped;

/// The number of exchanges in a request, unless `--batch` allows fewer.
const EXCHANGES_MAX: u32 = 2_000;

/// The result of the benchmark.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ExchangesReport {
    /// The version of the JSON format.
    pub schema_version: u32,
    /// The number of exchanges in a request.
    pub batch: u32,
    /// The exchanges that were acknowledged per second in the measured window.
    pub exchanges_per_s: f64,
    /// The plain transfers that were acknowledged per second in the main benchmark.
    pub plain_tx_per_s: f64,
    /// The first line of the main benchmark's report, which names the conditions.
    pub plain_headline: String,
    /// The rate of plain transfers divided by that of exchanges. The target is at most 15.
    pub ratio: f64,
    /// The number of exchanges that were looked up, including those of the warm-up.
    pub verified: u64,
    /// The errors that the verification has found.
    pub faults: Vec<String>,
}

impl fmt::Display for ExchangesReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (rate, batch) = (grouped(self.exchanges_per_s as u64), self.batch);
        writeln!(f, "{rate} exchanges a second ({batch} in a request)")?;
        writeln!(f, "plain transfers: {}", self.plain_headline)?;
        let ratio = self.ratio;
        writeln!(
            f,
            "exchanges reach 1/{ratio:.1} of that rate; the target is 1/15"
        )?;
        let verified = grouped(self.verified);
        match self.faults.is_empty() {
            true => writeln!(
                f,
                "proven: {verified} exchanges are whole, and balances agree"
            ),
            false => writeln!(f, "NOT PROVEN: {}", self.faults.join("; ")),
        }
    }
}

/// The numbers of exchanges of one session.
#[derive(Default)]
struct Counts {
    sent: u64,
    measured: u64,
    refused: u64,
}

/// Runs the benchmark. `progress` shows the plain transfers, and `stopped` ends the exchanges early.
pub fn run(
    options: &Options,
    progress: &mut dyn Progress,
    stopped: &Arc<AtomicBool>,
) -> Result<ExchangesReport, BenchError> {
    if options.groups < 2 {
        return Err(BenchError::Option {
            option: "--groups",
            given: options.groups.to_string(),
            wanted: "at least 2 with --exchanges",
        });
    }
    let plain = crate::run::run(options, progress)?;
    let options = with_limits(&Options {
        accounts_max: Some(4 * ACCOUNTS),
        ..options.clone()
    });
    let (clock, gateways) = (Clock::start(), free_addresses(options.replicas as usize)?);
    let flags = Vec::from_iter(gateways.iter().map(|one| format!("--tigerbeetle={one}")));
    let id = unique_cluster(clock);
    let mut cluster = Cluster::start_with(&options, id, None, &flags)?;
    let register = |session: u32| -> Result<Client, BenchError> {
        let client = u128::from(session) + 1;
        let mut options = client::Options::new(id.into(), client, || SystemClock.now().0);
        (options.attempts_max, options.stopped) = (40, Arc::clone(stopped));
        Ok(Client::connect(&gateways, options)?)
    };
    let batch = (options.batch / 2).clamp(1, EXCHANGES_MAX);
    let measure = || -> Result<(Vec<Counts>, Vec<String>), BenchError> {
        let sessions = (0..options.clients).map(register);
        let mut sessions = sessions.collect::<Result<Vec<_>, _>>()?;
        let mut faults = books::open(&mut sessions[0])?;
        let counts = load(&mut sessions, &options, batch, clock)?;
        let sent = Vec::from_iter(counts.iter().map(|one| one.sent));
        faults.extend(books::check(&mut sessions[0], options.seed, &sent)?);
        Ok((counts, faults))
    };
    let (counts, mut faults) = measure().map_err(|error| error.with_stderr(cluster.stderr()))?;
    let sum = |count: fn(&Counts) -> u64| counts.iter().map(count).sum::<u64>();
    let checks = [
        (plain.passed(), "the plain transfers failed their proof"),
        (sum(|one| one.refused) == 0, "exchanges were refused"),
        (cluster.split().1.have_ended_all_chains(), "a chain is open"),
    ];
    let failed = checks.into_iter().filter(|(holds, _)| !holds);
    faults.extend(failed.map(|(_, fault)| fault.to_owned()));
    cluster.stop()?;
    let exchanges_per_s = sum(|one| one.measured) as f64 / options.duration.as_secs_f64();
    Ok(ExchangesReport {
        schema_version: SCHEMA_VERSION,
        batch,
        exchanges_per_s,
        plain_tx_per_s: plain.claim.tx_per_s,
        ratio: plain.claim.tx_per_s / exchanges_per_s,
        plain_headline: plain.headline,
        verified: sum(|one| one.sent),
        faults,
    })
}

/// Runs a closed loop in every session, each on its own thread.
fn load(
    sessions: &mut [Client],
    options: &Options,
    batch: u32,
    clock: Clock,
) -> Result<Vec<Counts>, BenchError> {
    let start = clock.now() + nanos(options.warmup);
    let window = &(start..start + nanos(options.duration));
    let send = |session: usize, client: &mut Client| -> Result<Counts, BenchError> {
        let (mut counts, created) = (Counts::default(), CreateTransferStatus::Created.number());
        while counts.sent == 0 || clock.now() < window.end {
            let numbers = counts.sent..counts.sent + u64::from(batch);
            let events = Vec::from_iter(numbers.flat_map(|at| exchange(options.seed, session, at)));
            let statuses = client.create(CREATE_TRANSFERS, &events)?;
            let chains = statuses.chunks(2);
            let whole = chains.filter(|chain| **chain == [created; 2]).count() as u64;
            counts.sent += u64::from(batch);
            counts.refused += u64::from(batch) - whole;
            counts.measured += whole * u64::from(window.contains(&clock.now()));
        }
        Ok(counts)
    };
    std::thread::scope(|scope| {
        let (send, mut threads) = (&send, Vec::new());
        for (session, client) in sessions.iter_mut().enumerate() {
            threads.push(scope.spawn(move || send(session, client)));
        }
        let died = |_| BenchError::Thread { thread: "customer" };
        let ends = threads.into_iter().map(|one| one.join().map_err(died)?);
        ends.collect()
    })
}
