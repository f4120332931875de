//! The benchmark of a ledger rule that requires large payments to be replicated at three sites, of
//! which one is far away.
//!
//! Two clients pay at the same time. One makes small payments, which the two near sites commit. The
//! other makes large ones, which must also wait for the far site.

use std::fmt;
use std::sync::atomic::AtomicBool;

use engine::LedgerClient;
use ledger::account::Account;
use ledger::transfer::Transfer;
use serde::Serialize;

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::options::Options;
use crate::basics::text::{duration, grouped};
use crate::basics::worker::{check_stopped, in_parallel};
use crate::driver::Driver;
use crate::driver::session::{Session, TIMEOUT, failed};
use crate::generator::ruled;
use crate::measurement::report::{SCHEMA_VERSION, Summary};
use crate::testbed::{Cluster, unique_cluster};

/// The site of each node, and its round-trip time to the first node in milliseconds.
const SITES: [(&str, f64); 5] = [
    ("first", 0.0),
    ("first", 0.0),
    ("near", 2.0),
    ("near", 2.0),
    ("far", 50.0),
];

const RULE: &str = "[[rule]]\nname = 'large'\nwhen = { amount_above = 1 }\nsites = 3\n";

/// For each client, the amount of a payment and the number of payments per second.
const CLIENTS: [(u128, f64); 2] = [(1, 100.0), (2, 10.0)];

/// The result of the benchmark.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct SitesReport {
    /// The version of the JSON format.
    pub schema_version: u32,
    /// The latency of the payments that no rule matches.
    pub small: Summary,
    /// The latency of the payments that need three sites.
    pub large: Summary,
    /// The lowest latency of a large payment.
    pub large_min_ns: u64,
}

impl fmt::Display for SitesReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "five nodes at three sites, which are 2 and 50 ms from the first"
        )?;
        for (name, of) in [("small", &self.small), ("large", &self.large)] {
            let (count, [p50, p99]) = (grouped(of.count), [of.p50_ns, of.p99_ns].map(duration));
            writeln!(f, "{count} {name} payments: p50 {p50}, p99 {p99}")?;
        }
        writeln!(
            f,
            "the quickest large payment took {}",
            duration(self.large_min_ns)
        )
    }
}

/// Runs the benchmark. It stops early if `stopped` becomes true.
pub fn run(options: &Options, stopped: &AtomicBool) -> Result<SitesReport, BenchError> {
    let clock = Clock::start();
    let options = Options {
        replicas: SITES.len() as u32,
        ..options.clone()
    };
    let mut nodes = Cluster::new(&options, unique_cluster(clock))?;
    nodes.link(|from, to| (SITES[from].1 - SITES[to].1).abs())?;
    nodes.format_all(&[])?;
    for (node, (site, _)) in SITES.iter().enumerate() {
        nodes.start(node, &["--location", site])?;
    }
    let report = measure(&nodes, &options, clock, stopped);
    let report = report.map_err(|error| error.with_stderr(nodes.stderr()))?;
    nodes.close().map(|()| report)
}

fn measure(
    nodes: &Cluster,
    options: &Options,
    clock: Clock,
    stopped: &AtomicBool,
) -> Result<SitesReport, BenchError> {
    ruled::put((&nodes.target).into(), RULE, clock, TIMEOUT)?;
    let latencies = in_parallel(CLIENTS, |(amount, rate)| {
        let client = LedgerClient::connect(nodes.target.cluster, &nodes.addresses());
        let session = Session::from(client.map_err(failed)?);
        let (payer, mut id) = (2 * amount, amount << 64);
        session.create(&[payer, payer + 1].map(|id| Account::new(id, 1, 1)))?;
        let mut pay = |time| {
            let driver = Driver::steady(clock, rate).lasting(time);
            driver.latencies(&session, |_| {
                id += 1;
                let payment = Transfer::new(id, 1, 1).between(payer, payer + 1);
                check_stopped(stopped).map(|()| vec![payment.with_amount(amount)])
            })
        };
        pay(options.warmup).and_then(|_| pay(options.duration))
    })?;
    let (small, large) = (&latencies[0], &latencies[1]);
    Ok(SitesReport {
        schema_version: SCHEMA_VERSION,
        small: Summary::of(small),
        large: Summary::of(large),
        large_min_ns: large.min(),
    })
}
