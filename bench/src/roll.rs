//! A cluster is changed under load: every node is replaced by a new one, or its program by a newer one.
//!
//! ```text
//! capacity -> open load at half of it: undisturbed, then the changes, with leaders and commands killed -> proof
//! ```
//!
//! - The nodes are changed by the commands that an operator would type.
//! - One client runs from the first transfer to the last, and is told of no change.

mod fleet;
mod load;
pub mod page;

use crate::clock::Clock;
use crate::error::BenchError;
use crate::faults::dice::Dice;
use crate::options::Options;
use crate::roll::fleet::Fleet;
use crate::roll::load::Load;
use crate::roll::page::{Event, RollReport};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Runs the benchmark: an upgrade from the `older` program if there is one. It stops once `stopped` is true.
pub fn run(
    options: &Options,
    older: Option<&Path>,
    stopped: &AtomicBool,
) -> Result<RollReport, BenchError> {
    if options.replicas < 3 {
        return Err(BenchError::Option {
            option: "--replicas",
            given: options.replicas.to_string(),
            wanted: "3 or more with --roll",
        });
    }
    // On nodes of its own, or every newcomer would have to catch up with these transfers too.
    let capacity = options.rate.is_none();
    let capacity = capacity.then(|| operate(options, older, stopped, Operator::capacity));
    let capacity = capacity.transpose()?;
    operate(options, older, stopped, |operator| {
        operator.measure(older, capacity)
    })
}

/// Works with a new cluster; an error comes with what its nodes said.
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
        dice: Dice::new(options.seed, "roll"),
        events: Vec::new(),
        order_ms: 500,
    };
    let started = operator.fleet.await_all();
    started
        .and_then(|()| work(&mut operator))
        .map_err(|error| match error {
            BenchError::Cancelled { .. } => error,
            error => BenchError::WithStderr {
                error: Box::new(error),
                stderr: operator.fleet.said(),
            },
        })
}

struct Operator<'a> {
    fleet: Fleet<'a>,
    options: &'a Options,
    clock: Clock,
    dice: Dice,
    events: Vec<Event>,
    /// How long the last order took after its disturbances.
    order_ms: usize,
}

impl Operator<'_> {
    fn measure(
        &mut self,
        older: Option<&Path>,
        capacity: Option<f64>,
    ) -> Result<RollReport, BenchError> {
        // Before the load: formatting fills files with zeros, and here all nodes share one disk.
        let replaced = (1..=self.options.replicas).filter(|_| older.is_none());
        let newcomers = replaced
            .map(|old| self.fleet.join(old + self.options.replicas))
            .collect::<Result<Vec<_>, _>>()?;
        let mut load = Load::open(self.options, &self.fleet.addresses(), self.clock)?;
        let rate = self
            .options
            .rate
            .or(capacity.map(|capacity| capacity / 2.0))
            .unwrap_or_default();
        let is_over = AtomicBool::new(false);
        let (changed, samples) = std::thread::scope(|scope| {
            let offered = scope.spawn(|| load.offer(rate, &is_over));
            let changed = self.pause(3).and_then(|()| match older {
                Some(older) => self.upgrade(older),
                None => (1..)
                    .zip(newcomers)
                    .try_for_each(|(old, address)| self.replace(old, address)),
            });
            is_over.store(true, Ordering::Relaxed);
            (changed, offered.join().expect("the load does not panic"))
        });
        changed?;
        let mut faults = load.prove(self.fleet.stopped)?;
        faults.extend(self.fleet.differences()?);
        let events = std::mem::take(&mut self.events);
        Ok(RollReport::new(
            (capacity, rate),
            load.transfers(),
            &samples,
            events,
            faults,
        ))
    }

    /// Transfers a second that can last: the time for their chapters counts too, which nodes put off while they have memory.
    fn capacity(&mut self) -> Result<f64, BenchError> {
        let mut load = Load::open(self.options, &self.fleet.addresses(), self.clock)?;
        let began = self.clock.now();
        load.saturate()?;
        let ended = self.fleet.await_chapters()?;
        Ok(load.transfers() as f64 * 1e9 / (ended - began) as f64)
    }

    fn replace(&mut self, old: u32, address: SocketAddr) -> Result<(), BenchError> {
        let new = old + self.options.replicas;
        self.note(format!("node {new} joins to replace node {old}"), false);
        self.fleet.start(new, None)?;
        self.order_disturbed(&["members", "--replace", &format!("{old}={new}={address}")])?;
        // Its folder stays: deleting it would stall the disk that all nodes share here.
        self.fleet.stop(old)?;
        self.note(format!("node {old} is removed and stopped"), false);
        // The killed leader may still catch up; with the next one killed, that would be two failures.
        self.fleet.await_all()?;
        // Short, since the next newcomer must catch up with it.
        self.pause(1)
    }

    /// From the last node to the first, which leads: an older program may stop without handing over.
    fn upgrade(&mut self, older: &Path) -> Result<(), BenchError> {
        let last = self.options.replicas;
        let forth = (1..=last).rev().map(|node| (node, None));
        for (node, program) in forth.chain([(last, Some(older)), (last, None)]) {
            let which = program.map_or("newer", |_| "older");
            let is_abrupt = self.fleet.leads_with_older(node);
            self.note(
                format!("node {node} is started with the {which} program"),
                is_abrupt,
            );
            self.fleet.stop(node)?;
            self.fleet.start(node, program)?;
            self.fleet.await_all()?;
            self.pause(3)?;
        }
        self.order_disturbed(&["upgrade"])?;
        self.note("the level is raised".to_owned(), false);
        self.pause(3)
    }

    /// Kills the command and a leader, in any order and at any moment; then gives the order again.
    fn order_disturbed(&mut self, words: &[&str]) -> Result<(), BenchError> {
        self.fleet.begin_command(words)?;
        for victim in self.dice.order(2) {
            self.fleet.wait(Duration::from_millis(
                self.dice.within(0..self.order_ms / 2 + 1) as u64,
            ))?;
            if victim == 0 {
                if self.fleet.kill_command() {
                    self.note(format!("quorate {} is killed", words[0]), false);
                }
            } else {
                let leader = self
                    .fleet
                    .leader_of(self.dice.within(0..self.options.groups as usize) as u64)?;
                self.note(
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
        self.order_ms = ((self.clock.now() - began) / 1_000_000) as usize;
        Ok(())
    }

    /// So many fifteenths of the run's duration without a change.
    fn pause(&mut self, parts: u32) -> Result<(), BenchError> {
        self.fleet.wait(self.options.duration / 15 * parts)
    }

    fn note(&mut self, what: String, ends_leader: bool) {
        self.events.push(Event {
            at_ns: self.clock.now(),
            what,
            ends_leader,
        });
    }
}
