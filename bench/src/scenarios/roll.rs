//! The benchmark of rolling changes, which replaces or upgrades every node of a cluster under load.
//!
//! It first measures the cluster's capacity, and then offers half of that rate in an open loop.
//! After an undisturbed period it makes the changes, during which it also kills leaders and the
//! commands that make the changes. At the end it verifies the ledger.
//!
//! - The nodes are changed with the commands that an operator would type.
//! - One client runs from the first transfer to the last, and is not informed of any change.

pub mod page;

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::options::Options;
use crate::basics::random::SeededRandom;
use crate::basics::worker::check_stopped;
use crate::driver::script::Script;
use crate::driver::session::{Session, failed};
use crate::driver::{Driver, fill};
use crate::scenarios::fleet::{CLUSTER, Fleet};
use crate::scenarios::roll::page::RollReport;
use engine::LedgerClient;
use engine::ledger_client::QUEUE_BYTES_MAX;
use ledger::transfer::Transfer;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// A request has failed if it has no reply this long after it was due.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The largest number of requests in flight. Further ones wait, and their latency includes that wait.
const WINDOW_MAX: usize = 1 << 16;

/// Runs the benchmark. It upgrades the nodes from the binary `older` if that is given, and replaces
/// them otherwise. It stops early if `stopped` becomes true.
pub fn run(
    options: &Options,
    older: Option<&Path>,
    stopped: &AtomicBool,
) -> Result<RollReport, BenchError> {
    if options.replicas < 3 {
        return Err(BenchError::Option {
            option: "--replicas",
            given: options.replicas.to_string(),
            wanted: "3 or more for `bench roll`",
        });
    }
    // The capacity is measured on a separate cluster. Otherwise every joining node would have to
    // catch up with those transfers too.
    let capacity = options.rate.is_none();
    let capacity = capacity.then(|| operate(options, older, stopped, Operator::capacity));
    let capacity = capacity.transpose()?;
    operate(options, older, stopped, |operator| {
        operator.measure(older, capacity)
    })
}

/// Starts a new cluster and runs `work` on it. The nodes' stderr is added to any error.
fn operate<'a, T>(
    options: &'a Options,
    older: Option<&Path>,
    stopped: &'a AtomicBool,
    work: impl FnOnce(&mut Operator<'a>) -> Result<T, BenchError>,
) -> Result<T, BenchError> {
    let clock = Clock::start();
    let fleet = Fleet::found(options, older, clock, stopped)?;
    let mut operator = Operator {
        fleet,
        options,
        clock,
        script: Script::new(options, 0),
        random: SeededRandom::new(options.seed, "roll"),
        change_ms: 500,
    };
    let started = operator.fleet.await_all();
    started
        .and_then(|()| work(&mut operator))
        .map_err(|error| error.with_stderr(operator.fleet.stderr()))
}

struct Operator<'a> {
    fleet: Fleet<'a>,
    options: &'a Options,
    clock: Clock,
    script: Script,
    random: SeededRandom,
    /// The duration of the command for the last membership change or upgrade, in milliseconds. It is
    /// measured on the command's final run, which is not killed.
    change_ms: usize,
}

impl Operator<'_> {
    fn measure(
        &mut self,
        older: Option<&Path>,
        capacity: Option<f64>,
    ) -> Result<RollReport, BenchError> {
        // The joining nodes are formatted before the load, because formatting writes many zeros to
        // the disk that all nodes share.
        let replaced = (1..=self.options.replicas).filter(|_| older.is_none());
        let joining = replaced
            .map(|_| self.fleet.join())
            .collect::<Result<Vec<_>, _>>()?;
        let (session, script, batch) = (self.open()?, self.script, self.options.batch);
        let rate = self
            .options
            .rate
            .or(capacity.map(|capacity| capacity / 2.0))
            .unwrap_or_default();
        let mut driver = Driver::steady(self.clock, script.requests_per_s(rate));
        // Limit the requests in flight to half of the client's queue, because a full queue would refuse
        // a request.
        let window = QUEUE_BYTES_MAX / 2 / (batch as usize * size_of::<Transfer>());
        driver.window = window.min(WINDOW_MAX);
        (driver.timeout, driver.tolerates_doubt) = (TIMEOUT, true);
        let (changed, records) = std::thread::scope(|scope| {
            let offer =
                || driver.record_requests(&session, || true, |number| script.transfers(number));
            let offered = scope.spawn(offer);
            let changed = self.pause(3).and_then(|()| match older {
                Some(older) => self.upgrade(older),
                None => (1..)
                    .zip(joining)
                    .try_for_each(|(old, address)| self.replace(old, address)),
            });
            driver.finish();
            (changed, offered.join().expect("the load does not panic"))
        });
        let (records, audit) = (changed.and(records)?, script.audit());
        let go_on = || check_stopped(self.fleet.stopped);
        audit.check_requests(&session, script.replay(&records), go_on, |_, _| ())?;
        audit.check_balances(&session)?;
        let faults = [audit.faults(), self.fleet.differences()?].concat();
        let events = std::mem::take(&mut self.fleet.events);
        let transfers = records.len() as u64 * u64::from(batch);
        Ok(RollReport::new(
            capacity, rate, transfers, &records, events, faults,
        ))
    }

    /// Connects, and creates the accounts.
    fn open(&self) -> Result<Session, BenchError> {
        let client = LedgerClient::connect(CLUSTER, &self.fleet.addresses()).map_err(failed)?;
        let session = Session::Native(client, TIMEOUT);
        fill(&session, self.script.accounts(), || Ok(())).map(|()| session)
    }

    /// Measures the sustainable rate in transfers per second. Nodes postpone writing transfers to chapter files while
    /// they have free memory, so the measured time includes the wait for those writes.
    fn capacity(&mut self) -> Result<f64, BenchError> {
        let session = self.open()?;
        let mut driver = Driver::new(self.clock, None).lasting(2 * self.options.warmup);
        (driver.window, driver.timeout) = (self.options.clients as usize, TIMEOUT);
        // The extra 10 ms let the first requests start even if the warm-up is zero.
        driver.period.end += 10_000_000;
        let records =
            driver.record_requests(&session, || true, |number| self.script.transfers(number))?;
        let transfers = records.len().max(1) as f64 * f64::from(self.options.batch);
        Ok(transfers * 1e9 / (self.fleet.await_chapters()? - driver.period.start) as f64)
    }

    fn replace(&mut self, old: u32, address: SocketAddr) -> Result<(), BenchError> {
        let new = old + self.options.replicas;
        self.fleet
            .note(format!("node {new} joins to replace node {old}"), false);
        self.fleet.start(new, None)?;
        self.change_disturbed(&[
            "cluster",
            "members",
            "--replace",
            &format!("{old}={new}={address}"),
        ])?;
        // The node's folder is kept, because deleting it would stall the disk that all nodes share.
        self.fleet.stop(old)?;
        self.fleet
            .note(format!("node {old} is removed and stopped"), false);
        // The killed leader may still be catching up. Killing the next one now would be a second
        // failure.
        self.fleet.await_all()?;
        // The pause is short, because the next joining node must catch up with all transfers made in the pause.
        self.pause(1)
    }

    /// Upgrades the nodes one by one, downgrades and upgrades one of them again, and completes the
    /// upgrade.
    fn upgrade(&mut self, older: &Path) -> Result<(), BenchError> {
        let last = self.options.replicas;
        let forth = (1..=last).rev().map(|node| (node, None));
        for (node, program) in forth.chain([(last, Some(older)), (last, None)]) {
            let which = program.map_or("newer", |_| "older");
            self.fleet.note(
                format!("node {node} is started with the {which} program"),
                false,
            );
            self.fleet.stop(node)?;
            self.fleet.start(node, program)?;
            self.fleet.await_all()?;
            self.pause(3)?;
        }
        self.change_disturbed(&["cluster", "upgrade"])?;
        self.fleet.note("the upgrade is complete".to_owned(), false);
        self.pause(3)
    }

    /// Starts a `quorate` command, and kills both the command and a leader, in random order and at
    /// random times. Then runs the command again to its end.
    fn change_disturbed(&mut self, words: &[&str]) -> Result<(), BenchError> {
        self.fleet.begin_command(words)?;
        for victim in self.random.permutation(2) {
            self.fleet.wait(Duration::from_millis(
                self.random.within(0..self.change_ms / 2 + 1) as u64,
            ))?;
            if victim == 0 {
                if self.fleet.kill_command() {
                    self.fleet
                        .note(format!("quorate {} is killed", words[..2].join(" ")), false);
                }
            } else {
                let leader = self
                    .fleet
                    .leader_of(self.random.within(0..self.options.groups as usize) as u64)?;
                self.fleet.note(
                    format!("node {leader}, a leader, is killed and started again"),
                    true,
                );
                self.fleet.start(leader, None)?;
            }
        }
        self.fleet.await_answers()?;
        let began = self.clock.now();
        self.fleet.begin_command(words)?;
        self.fleet.await_command()?;
        self.change_ms = ((self.clock.now() - began) / 1_000_000) as usize;
        Ok(())
    }

    /// Waits for `parts` fifteenths of the run's duration, without changing the cluster.
    fn pause(&mut self, parts: u32) -> Result<(), BenchError> {
        self.fleet.wait(self.options.duration / 15 * parts)
    }
}
