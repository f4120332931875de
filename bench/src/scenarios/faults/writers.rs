//! Clients that keep writing through every fault, and record the outcome of each transfer.
//!
//! - Each group has one writer thread. It repeats a batch with the same ids until the batch is
//!   answered, or until it times out with an unknown outcome.
//! - Some batches have a transfer that the ledger must refuse.

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::ticker::Ticker;
use crate::basics::worker::Workers;
use crate::driver::Driver;
use crate::generator::acks::StreamLog;
use crate::generator::workload::{BatchKey, RECORD_SIZE, Workload, mix};
use crate::nodes::control::{Caller, Control, RequestKind};
use crate::nodes::target::Target;
use ledger::instruction::operation::CREATE_TRANSFERS;
use net::placement;
use net::request::{Consistency, Status};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The interval between two requests to a group. It leaves CPU time for others and keeps logs
/// small.
const PACE_NS: u64 = 3_000_000;
/// The time that a node has to answer before the writer tries another one.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The time for which a batch is repeated before its outcome counts as unknown.
const GIVE_UP_NS: u64 = 5_000_000_000;
/// One in this many batches has a transfer from an account to itself.
const REFUSED_ONE_IN: u64 = 8;

#[derive(Debug)]
pub(crate) struct Writers {
    shared: Arc<WritersState>,
    threads: Workers<Result<StreamLog, BenchError>>,
}

/// State shared by the writers and their owner.
#[derive(Debug)]
struct WritersState {
    target: Target,
    workload: Workload,
    clock: Clock,
    /// The number of batches that each group has answered with results.
    answered: Vec<AtomicU64>,
}

impl Writers {
    pub(crate) fn start(
        target: &Target,
        workload: &Workload,
        clock: Clock,
    ) -> Result<Self, BenchError> {
        let shared = Arc::new(WritersState {
            target: target.clone(),
            workload: workload.clone(),
            clock,
            answered: (0..target.groups).map(|_| AtomicU64::new(0)).collect(),
        });
        let mut writers = Self {
            shared,
            threads: Workers::new("writer"),
        };
        for group in 0..target.groups {
            let stream = u16::try_from(group).expect("a case has few groups");
            let writer = Writer {
                shared: Arc::clone(&writers.shared),
                group,
                log: StreamLog::new(stream, group),
                node: placement::ranks_of(group.into(), target.nodes.len())
                    .next()
                    .unwrap_or(0),
                connection: None,
            };
            writers.threads.spawn(|is_running| writer.run(is_running))?;
        }
        Ok(writers)
    }

    /// Returns the number of batches that each group has answered with results so far.
    pub(crate) fn answered(&self) -> Vec<u64> {
        let count = |answered: &AtomicU64| answered.load(Ordering::Relaxed);
        self.shared.answered.iter().map(count).collect()
    }

    /// Waits until every batch is answered or has timed out, and returns the results.
    pub(crate) fn stop(&mut self) -> Result<Vec<StreamLog>, BenchError> {
        self.threads.stop()?.into_iter().collect()
    }
}

/// The client that writes to one group.
struct Writer {
    shared: Arc<WritersState>,
    group: u32,
    log: StreamLog,
    /// The index of the node that gets the next request.
    node: usize,
    connection: Option<Control>,
}

impl Writer {
    fn run(mut self, is_running: &dyn Fn() -> bool) -> Result<StreamLog, BenchError> {
        let pace = Ticker::every(PACE_NS)?;
        let mut driver = Driver::new(self.shared.clock, None);
        driver.interval_ns = PACE_NS;
        driver.repeat(is_running, |_| {
            let key = self.log.begin();
            let give_up = self.shared.clock.now() + GIVE_UP_NS;
            let mut is_first = true;
            while !self.attempt(key, is_first)? && self.shared.clock.now() < give_up {
                is_first = false;
                pace.wait();
            }
            Ok(())
        })?;
        Ok(self.log)
    }

    /// Sends a batch once. Returns true if the reply is final, and false if the batch must be sent
    /// again.
    fn attempt(&mut self, key: BatchKey, is_first: bool) -> Result<bool, BenchError> {
        let target = &self.shared.target;
        let core = target.core_of(self.group);
        let control = match self.connection.take() {
            Some(control) => Ok(control),
            None => Control::connect_within(target, self.node, core, REPLY_TIMEOUT),
        };
        let request = RequestKind {
            group: self.group,
            operation: CREATE_TRANSFERS,
            consistency: Consistency::Linearizable,
        };
        let caller = Caller {
            client: u128::from(self.group) + 1,
            number: u64::from(key.sequence) + 1,
        };
        let workload = &self.shared.workload;
        let bulk = workload.batch() as usize * RECORD_SIZE;
        let result = control.and_then(|mut control| {
            let fill = |records: &mut [u8]| {
                workload.fill(self.group, key, records);
                spoil(key, records);
            };
            let reply = control.request_as(caller, request, bulk, fill)?;
            Ok((control, reply))
        });
        let (control, reply) = match result {
            Ok(answer) => answer,
            Err(BenchError::Connection { .. }) => {
                self.node = target.next_node(self.node);
                return Ok(false);
            }
            Err(error) => return Err(error),
        };
        match reply.status {
            Status::Ok => {
                let taken =
                    self.log
                        .answered(key.sequence, control.records(), workload.batch(), |_| {});
                taken.map_err(|fault| control.fault(fault))?;
                self.shared.answered[self.group as usize].fetch_add(1, Ordering::Relaxed);
            }
            Status::Busy => {}
            Status::NotLeader | Status::ShuttingDown | Status::Unavailable => {
                let named = target.position(reply.leader);
                let named = named.filter(|&leader| leader != self.node);
                self.node = named.unwrap_or(target.next_node(self.node));
                return Ok(false);
            }
            // The server did not execute this attempt. It may have executed an earlier one whose
            // reply was lost, so only a first attempt counts as refused.
            _ if is_first => self.log.refused(key.sequence),
            _ => {}
        }
        self.connection = Some(control);
        Ok(reply.status != Status::Busy)
    }
}

/// Makes one transfer of some batches move money from an account to itself, which the ledger
/// refuses.
fn spoil(key: BatchKey, records: &mut [u8]) {
    let bits = mix(u64::from(key.sequence) << 16 | u64::from(key.stream));
    if bits.is_multiple_of(REFUSED_ONE_IN) {
        let (records, _) = records.as_chunks_mut::<RECORD_SIZE>();
        let index = (bits >> 32) as usize % records.len();
        records[index].copy_within(16..32, 32);
    }
}
