//! The benchmark of a rule that demands copies at three sites, of which one is far away.
//!
//! Two clients pay at the same time. One makes small payments, which the two near sites commit. The
//! other makes large ones, which must also wait for the far site.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};

use engine::LedgerClient;
use hdrhistogram::Histogram;
use ledger::account::Account;
use ledger::transfer::Transfer;
use serde::Serialize;

use crate::clock::{Clock, nanos};
use crate::error::BenchError;
use crate::launcher::{Nodes, unique_cluster};
use crate::options::Options;
use crate::payments::{self, TIMEOUT, failed};
use crate::progress::Phase;
use crate::report::{SCHEMA_VERSION, Summary};
use crate::ruled;
use crate::text::{duration, grouped};

/// The site of each node, and its distance from the first as a round trip in milliseconds.
const SITES: [(&str, f64); 5] = [
    ("first", 0.0),
    ("first", 0.0),
    ("near", 2.0),
    ("near", 2.0),
    ("far", 50.0),
];

const RULE: &str = "[[rule]]\nname = 'large'\nwhen = { amount_above = 1 }\nsites = 3\n";

/// The amount of each client's payments, and the nanoseconds between two of them.
const CLIENTS: [(u128, u64); 2] = [(1, 10_000_000), (2, 100_000_000)];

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
    let mut nodes = Nodes::new(&options, unique_cluster(clock))?;
    nodes.link(|from, to| (SITES[from].1 - SITES[to].1).abs())?;
    (0..nodes.count()).try_for_each(|node| nodes.format(node, &[]))?;
    for (node, (site, _)) in SITES.iter().enumerate() {
        nodes.start(node, &["--location", site])?;
    }
    let report = measure(&nodes, &options, clock, stopped);
    let report = report.map_err(|error| error.with_stderr(nodes.stderr()))?;
    nodes.close().map(|()| report)
}

fn measure(
    nodes: &Nodes,
    options: &Options,
    clock: Clock,
    stopped: &AtomicBool,
) -> Result<SitesReport, BenchError> {
    let target = &nodes.target;
    let addresses = Vec::from_iter(target.nodes.iter().map(|node| node.base));
    let go_on = || match stopped.load(Ordering::Relaxed) {
        true => Err(BenchError::Cancelled {
            during: Phase::Load,
        }),
        false => Ok(()),
    };
    ruled::put(target, RULE, clock, TIMEOUT)?;
    let pay = |(amount, every): (u128, u64)| {
        let client = LedgerClient::connect(target.cluster, &addresses).map_err(failed)?;
        let (payer, mut id) = (2 * amount, amount << 64);
        let account = |nth: u64| Account::new(payer + u128::from(nth), 1, 1);
        payments::create(0..2, account, |all| client.create_accounts(all), go_on)?;
        let mut latencies = Histogram::<u64>::new(3).expect("three digits are allowed");
        for time in [options.warmup, options.duration] {
            let batch = |elapsed| {
                id += 1;
                let payment = Transfer::new(id, 1, 1).between(payer, payer + 1);
                go_on().map(|()| (elapsed < nanos(time)).then(|| vec![payment.with_amount(amount)]))
            };
            latencies.clear();
            payments::offer((&client, clock), every, batch, &mut latencies)?;
        }
        Ok(latencies)
    };
    let [small, large]: [Result<_, BenchError>; 2] = std::thread::scope(|scope| {
        let panicked = |_| BenchError::Thread { thread: "payer" };
        let payers = CLIENTS.map(|client| scope.spawn(move || pay(client)));
        payers.map(|payer| payer.join().map_err(panicked)?)
    });
    let (small, large) = (small?, large?);
    Ok(SitesReport {
        schema_version: SCHEMA_VERSION,
        small: Summary::of(&small),
        large: Summary::of(&large),
        large_min_ns: large.min(),
    })
}
