//! The benchmark of growth, which enlarges a cluster and shrinks it again under the writes of the
//! workload `bank`.
//!
//! ```text
//! 3 nodes, 1 core, 1 group --> 2 cores --> 8 groups --> 6 nodes with 3 copies --> 3 nodes
//! ```
//!
//! The changes are made with an operator's commands. One client runs throughout, and is not informed of
//! any change.

use std::fmt;
use std::sync::atomic::AtomicBool;

use engine::LedgerClient;
use ledger::transfer::Transfer;
use serde::Serialize;
use serde_json::Value;

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::options::Options;
use crate::basics::worker::check_stopped;
use crate::driver::audit::{Audit, Sent};
use crate::driver::history::{Record, Request};
use crate::driver::session::{Session, failed};
use crate::driver::{Driver, fill};
use crate::scenarios::fleet::{CLUSTER, Fleet};
use crate::scenarios::roll::page::{Event, RollReport};
use crate::testbed::report_of;
use crate::throughput::clients::ClientLoad;
use crate::throughput::clients::mix::{Mix, Stream};

const LEDGERS: u32 = 8;
const FOUNDERS: u32 = 3;
const CORES: u32 = 2;

/// The transfers per second unless a rate is given. Twelve cores and the client share one machine.
pub const RATE: f64 = 5_000.0;

/// The result of a run.
#[derive(Debug, Serialize)]
pub struct GrowthReport {
    #[serde(flatten)]
    changes: RollReport,
    longest_ms: u64,
    transfers_by_second: Vec<u64>,
    shares: Shares,
}

/// The largest share of the work and of the data that any of the six nodes has. A node with a replica
/// of every group would have the share 1.
#[derive(Debug, Serialize)]
struct Shares {
    applying: f64,
    log_bytes: f64,

    accounts: f64,
}

/// Runs the benchmark. It stops early if `stopped` becomes true.
pub fn run(options: &Options, stopped: &AtomicBool) -> Result<GrowthReport, BenchError> {
    let options = &Options {
        replicas: FOUNDERS,
        cores: 1,
        groups: 1,
        clients: LEDGERS,
        ..options.clone()
    };
    let load = ClientLoad {
        is_bank: true,
        first_ledger: Some(1),
        ..ClientLoad::default()
    };
    let (mix, clock) = (&Mix::new(&load, options, LEDGERS, 1)?, Clock::start());
    let fleet = Fleet::found(options, None, clock, stopped)?;
    let mut operator = Operator {
        fleet,
        options,
        mix,
        clock,
        events: Vec::new(),
    };
    operator
        .measure()
        .map_err(|error| error.with_stderr(operator.fleet.stderr()))
}

/// Returns the function that makes the requests, which must be called in the order of their numbers.
fn requests(mix: &Mix) -> impl FnMut(u64) -> Vec<Transfer> {
    let mut streams = Vec::from_iter((0..LEDGERS as usize).map(|ledger| Stream::new(mix, ledger)));
    move |number| {
        let mut transfers = Vec::new();
        streams[number as usize % LEDGERS as usize].fill(number, &mut transfers);
        transfers
    }
}

struct Operator<'a> {
    fleet: Fleet<'a>,
    options: &'a Options,
    mix: &'a Mix,
    clock: Clock,
    events: Vec<Event>,
}

impl Operator<'_> {
    fn measure(&mut self) -> Result<GrowthReport, BenchError> {
        self.fleet.await_all()?;
        // Formatting writes many zeros to the disk that all nodes share, so it comes before the load.
        let joining =
            (FOUNDERS + 1..=2 * FOUNDERS).map(|id| Ok(format!("{id}={}", self.fleet.join()?)));
        let joining = joining.collect::<Result<Vec<_>, BenchError>>()?.join(",");
        let session =
            Session::from(LedgerClient::connect(CLUSTER, &self.fleet.addresses()).map_err(failed)?);
        let (mix, stopped, batch) = (self.mix, self.fleet.stopped, self.options.batch);
        let go_on = || check_stopped(stopped);
        fill(&session, mix.accounts(), go_on)?;
        fill(&session, mix.deposits(), go_on)?;
        self.clock = Clock::start();
        let (rate, mut records) = (self.options.rate.unwrap_or(RATE), Vec::new());
        let mut driver = Driver::steady(self.clock, rate / f64::from(batch));
        // Only as many requests are in flight as there are ledgers. A request posts the pending
        // transfers of the previous request to its ledger, so that request must have been answered.
        (driver.window, driver.tolerates_doubt) = (LEDGERS as usize, true);
        let shares = std::thread::scope(|scope| {
            let offered = scope.spawn(|| {
                let mut make = requests(mix);
                driver.run(
                    || true,
                    |due: &[Request]| Ok(session.send(&make(due[0].number))),
                    |record| records.push(record),
                )
            });
            let changed = self.change(&joining);
            driver.finish();
            offered
                .join()
                .expect("the load does not panic")
                .and(changed)
        })?;
        let (audit, mut make) = (
            Audit::new(mix.accounts().map(|one| one.id.get())),
            requests(mix),
        );
        let deposits = mix.deposits().map(|one| Sent::created(0, vec![one]));
        audit.check_requests(
            &session,
            deposits.chain(records.iter().map(|one| Sent::of(one, make(one.number)))),
            go_on,
            |_, _| (),
        )?;
        audit.check_balances(&session)?;
        let faults = [audit.faults(), self.fleet.differences()?].concat();
        let (transfers, events) = (audit.findings().verified, std::mem::take(&mut self.events));
        let changes = RollReport::new(None, rate, transfers, &records, events, faults);
        let longest_ms = changes
            .worst_by_second_ms
            .iter()
            .copied()
            .max()
            .unwrap_or(0);
        Ok(GrowthReport {
            changes,
            longest_ms,
            transfers_by_second: by_second(&records, batch),
            shares,
        })
    }

    fn change(&mut self, joining: &str) -> Result<Shares, BenchError> {
        self.pause()?;
        self.fleet
            .nodes
            .options
            .start_flags
            .push(format!("--cores={CORES}"));
        for node in 1..=FOUNDERS {
            self.note(format!("node {node} restarts with {CORES} cores"));
            self.fleet.stop(node)?;
            self.fleet.start(node, None)?;
            self.fleet.await_all()?;
        }
        for ledger in 2..=LEDGERS {
            self.command(&format!("cluster split --ledgers {ledger}"))?;
        }
        (
            self.fleet.nodes.target.cores,
            self.fleet.nodes.target.groups,
        ) = (CORES, LEDGERS);
        self.pause()?;
        (FOUNDERS + 1..=2 * FOUNDERS).try_for_each(|node| self.fleet.start(node, None))?;
        self.fleet.until("the new nodes", |fleet| {
            fleet
                .nodes
                .running()
                .try_for_each(|node| fleet.nodes.status(node).map(drop))
        })?;
        self.command(&format!(
            "cluster members --copies {FOUNDERS} --add {joining}"
        ))?;
        self.note("six nodes share the groups".to_owned());
        let shares = self.shares()?;
        self.command("cluster members --remove 1,2,3")?;
        (1..=FOUNDERS).try_for_each(|node| self.fleet.stop(node))?;
        self.note("three nodes have all groups".to_owned());
        self.pause().map(|()| shares)
    }

    /// Measures the nodes' shares of the work and of the data, during a pause between changes to the
    /// cluster.
    fn shares(&mut self) -> Result<Shares, BenchError> {
        let before = self.log_bytes()?;
        self.pause()?;
        let written = self
            .log_bytes()?
            .into_iter()
            .zip(before)
            .map(|(after, before)| after - before);
        let largest = |all: Vec<f64>| {
            all.iter().copied().fold(0.0, f64::max) * f64::from(FOUNDERS) / all.iter().sum::<f64>()
        };
        let report = |words: &[&str]| report_of(&mut self.fleet.nodes.remote_command(words));
        let (status, members, limits) = (
            report(&["status", "--until=healthy"])?,
            report(&["cluster", "members"])?,
            report(&["cluster", "limits"])?,
        );
        let accounts_on = |node: u32| {
            let groups = list(&members["assignment"]).zip(list(&limits["groups"]));
            groups
                .filter(|(one, _)| list(&one["is_on"]).any(|id| *id == node))
                .filter_map(|(_, one)| one["accounts"].as_f64())
                .sum()
        };
        Ok(Shares {
            applying: largest(
                list(&status["load"]["nodes"])
                    .filter_map(|node| node["transfers_per_second"].as_f64())
                    .collect(),
            ),
            log_bytes: largest(written.collect()),
            accounts: (1..=2 * FOUNDERS).map(accounts_on).fold(0.0, f64::max)
                / self.mix.account_count() as f64,
        })
    }

    /// Returns the bytes that each node has written to its logs.
    fn log_bytes(&mut self) -> Result<Vec<f64>, BenchError> {
        self.fleet.until("the counters of all nodes", |fleet| {
            let of_node = |node| {
                fleet
                    .nodes
                    .status(node)?
                    .iter()
                    .map(|core| core["counters"]["log_bytes"].as_f64())
                    .sum::<Option<f64>>()
            };
            fleet.nodes.running().map(of_node).collect()
        })
    }

    fn command(&mut self, line: &str) -> Result<(), BenchError> {
        self.note(format!("quorate {line}"));
        self.fleet.begin_command(&Vec::from_iter(line.split(' ')))?;
        self.fleet.await_command()
    }

    fn pause(&mut self) -> Result<(), BenchError> {
        self.fleet.wait(self.options.duration / 4)
    }

    fn note(&mut self, what: String) {
        self.events.push(Event {
            at_ns: self.clock.now(),
            what,
            ends_leader: false,
        });
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn by_second(records: &[Record], batch: u32) -> Vec<u64> {
    let second = |record: &Record| (record.ended / 1_000_000_000) as usize;
    let mut transfers = vec![0; records.last().map_or(0, second) + 1];
    records
        .iter()
        .filter(|one| one.outcome.is_created())
        .for_each(|one| transfers[second(one)] += u64::from(batch));
    // The last second is not whole.
    transfers.pop();
    transfers
}

impl GrowthReport {
    /// Returns whether no request failed and the ledger is correct.
    #[must_use]
    pub fn is_sound(&self) -> bool {
        self.changes.is_sound()
    }

    /// Returns the report as a page, with the rate and the latency over time.
    #[must_use]
    pub fn to_html(&self) -> String {
        crate::analysis::over_time(
            &self.to_string(),
            &self.transfers_by_second,
            &self.changes.worst_by_second_ms,
        )
    }
}

impl fmt::Display for GrowthReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shares {
            applying,
            log_bytes,
            accounts,
        } = self.shares;
        let [applying, log_bytes, accounts] =
            [applying, log_bytes, accounts].map(|share| 100.0 * share);
        write!(
            f,
            "A cluster grows and shrinks under load\n\n{}",
            self.changes
        )?;
        writeln!(f, "longest wait {} ms", self.longest_ms)?;
        writeln!(
            f,
            "six nodes    one has at most {applying:.0} % of the applying, {log_bytes:.0} % of the log's bytes, and {accounts:.0} % of the accounts"
        )
    }
}
