//! The benchmark of currency exchanges. An exchange is a chain of two linked transfers, whose ledgers
//! are in different groups.
//!
//! It first runs the main benchmark, and then sends exchanges through the gateway of a new cluster with
//! the same options. Every request has exchanges in both directions, every account has a balance limit,
//! and all exchanges use the same two liquidity accounts.

mod books;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use engine::clock::SystemClock;
use net::tigerbeetle::client::{self, Client};
use serde::Serialize;

use crate::basics::clock::{Clock, nanos};
use crate::basics::error::BenchError;
use crate::basics::options::Options;
use crate::basics::progress::Progress;
use crate::basics::text::grouped;
use crate::basics::worker::in_parallel;
use crate::driver::audit::{Audit, Sent};
use crate::driver::session::Session;
use crate::driver::{Driver, fill};
use crate::measurement::report::SCHEMA_VERSION;
use crate::scenarios::exchanges::books::ACCOUNTS;
use crate::testbed::{free_addresses, unique_cluster};
use crate::throughput::cluster::Cluster;
use crate::throughput::run::with_limits;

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

/// The request counts, summed over all sessions, and the faults that the audit has found.
#[derive(Default)]
struct Counts {
    sent: u64,
    measured: u64,
    refused: u64,
    faults: Vec<String>,
}

/// Runs the benchmark. `progress` observes the run with plain transfers, and `stopped` ends the run
/// with exchanges early.
pub fn run(
    options: &Options,
    progress: &mut dyn Progress,
    stopped: &Arc<AtomicBool>,
) -> Result<ExchangesReport, BenchError> {
    if options.groups < 2 {
        return Err(BenchError::Option {
            option: "--groups",
            given: options.groups.to_string(),
            wanted: "at least 2 for `bench exchanges`",
        });
    }
    let plain = crate::throughput::run::run(options, progress)?;
    let options = with_limits(&Options {
        accounts_max: Some(4 * ACCOUNTS),
        ..options.clone()
    });
    let (clock, gateways) = (Clock::start(), free_addresses(options.replicas as usize)?);
    let flags = Vec::from_iter(gateways.iter().map(|one| format!("--tigerbeetle={one}")));
    let id = unique_cluster(clock);
    let mut cluster = Cluster::start_with(&options, id, None, &flags)?;
    let register = |session: u32| -> Result<Session, BenchError> {
        let client = u128::from(session) + 1;
        let mut options = client::Options::new(id.into(), client, || SystemClock.now().0);
        (options.attempts_max, options.stopped) = (40, Arc::clone(stopped));
        Ok(Client::connect(&gateways, options)?.into())
    };
    let batch = (options.batch / 2).clamp(1, EXCHANGES_MAX);
    let sessions: Result<Vec<_>, _> = (0..options.clients).map(register).collect();
    let counts = sessions.and_then(|sessions| measure(&sessions, &options, batch.into(), clock));
    let counts = counts.map_err(|error| error.with_stderr(cluster.stderr()))?;
    let mut faults = counts.faults;
    let checks = [
        (plain.passed(), "the plain transfers failed their proof"),
        (counts.refused == 0, "exchanges were refused"),
        (cluster.split().1.have_ended_all_chains(), "a chain is open"),
    ];
    let failed = checks.into_iter().filter(|(holds, _)| !holds);
    faults.extend(failed.map(|(_, fault)| fault.to_owned()));
    cluster.stop()?;
    let exchanges_per_s =
        counts.measured as f64 * f64::from(batch) / options.duration.as_secs_f64();
    Ok(ExchangesReport {
        schema_version: SCHEMA_VERSION,
        batch,
        exchanges_per_s,
        plain_tx_per_s: plain.claim.tx_per_s,
        ratio: plain.claim.tx_per_s / exchanges_per_s,
        plain_headline: plain.headline,
        verified: counts.sent * u64::from(batch),
        faults,
    })
}

/// Opens the accounts, runs a closed loop in every session, and audits the ledgers.
fn measure(
    sessions: &[Session],
    options: &Options,
    batch: u64,
    clock: Clock,
) -> Result<Counts, BenchError> {
    let (first, go_on) = (&sessions[0], || Ok(()));
    fill(first, books::accounts(), go_on)?;
    fill(first, books::deposits(), go_on)?;
    let start = clock.now() + nanos(options.warmup);
    let window = start..start + nanos(options.duration);
    let request = |session, number| books::request(options.seed, session, batch, number);
    let histories = in_parallel(0..sessions.len(), |session| {
        let mut driver = Driver::new(clock, None);
        driver.period.end = window.end;
        driver.record_requests(&sessions[session], || true, |nth| request(session, nth))
    })?;
    let audit = Audit::new(books::accounts().map(|account| account.id.get()));
    let deposits = Sent::created(0, books::deposits().collect());
    audit.check_requests(first, [deposits], go_on, |_, _| ())?;
    let mut counts = Counts::default();
    for (session, records) in histories.iter().enumerate() {
        let sent = records.iter().map(|one| {
            let is_created = one.outcome.is_created();
            counts.sent += 1;
            counts.refused += u64::from(!is_created);
            counts.measured += u64::from(is_created && window.contains(&one.ended));
            Sent::of(one, request(session, one.number))
        });
        audit.check_requests(first, sent, go_on, |_, _| ())?;
    }
    audit.check_balances(first)?;
    counts.faults = audit.faults();
    Ok(counts)
}
