//! Sends events through the ledger client, either as fast as possible or at a fixed rate.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::mpsc::channel;
use std::time::Duration;

use engine::{LedgerClient, LedgerClientError, Pending};
use hdrhistogram::Histogram;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::Transfer;

use crate::clock::Clock;
use crate::error::BenchError;

/// A request without an answer after this time has failed.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// The number of events in a request, and of requests in flight, while books are filled.
const FILL_BATCH: usize = 8_000;
const FILL_WINDOW: usize = 4;

pub(crate) fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> BenchError {
    BenchError::io("using the ledger")(io::Error::other(error))
}

/// Waits for the results of a request, and fails unless every event has this status.
pub(crate) fn expect(
    call: Pending<CreateResult>,
    status: CreateTransferStatus,
) -> Result<(), BenchError> {
    let results = call.wait_for(TIMEOUT).map_err(failed)?;
    let other = results
        .iter()
        .find(|it| it.transfer_status() != Some(status));
    other.map_or(Ok(()), |other| {
        Err(failed(format!("an event got the status {}", other.status)))
    })
}

fn created(call: Pending<CreateResult>) -> Result<(), BenchError> {
    // Accounts and transfers have the same number for this status.
    expect(call, CreateTransferStatus::Created)
}

/// Returns a number below `bound` that depends on `number` in no regular way.
pub(crate) const fn scatter(number: u64, bound: u64) -> u64 {
    (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16) % bound
}

/// Creates the events with these numbers. `go_on` is asked before each request.
pub(crate) fn create<T>(
    numbers: Range<u64>,
    event: impl Fn(u64) -> T,
    send: impl Fn(&[T]) -> Result<Pending<CreateResult>, LedgerClientError>,
    mut go_on: impl FnMut() -> Result<(), BenchError>,
) -> Result<(), BenchError> {
    let (mut open, mut events) = (VecDeque::new(), Vec::new());
    for first in numbers.clone().step_by(FILL_BATCH) {
        go_on()?;
        events.clear();
        events.extend((first..numbers.end).take(FILL_BATCH).map(&event));
        open.push_back(send(&events).map_err(failed)?);
        if open.len() > FILL_WINDOW {
            open.pop_front().map_or(Ok(()), created)?;
        }
    }
    open.into_iter().try_for_each(created)
}

/// Offers a batch at this interval in nanoseconds, and records its latency from the time at which it
/// was due. `batch` gets the nanoseconds from the beginning to that time, and ends the load with `None`.
pub(crate) fn offer(
    (client, clock): (&LedgerClient, Clock),
    interval: u64,
    mut batch: impl FnMut(u64) -> Result<Option<Vec<Transfer>>, BenchError>,
    latencies: &mut Histogram<u64>,
) -> Result<(), BenchError> {
    let (began, (sender, calls)) = (clock.now(), channel());
    std::thread::scope(|scope| {
        let answers = scope.spawn(move || {
            calls.into_iter().try_for_each(|(due, call): (u64, _)| {
                created(call)?;
                latencies
                    .record(clock.now() - due)
                    .expect("the histogram grows");
                Ok(())
            })
        });
        let mut due = began;
        while let Some(batch) = batch(due - began)? {
            while let Some(early) = due.checked_sub(clock.now()) {
                std::thread::park_timeout(Duration::from_nanos(early));
            }
            let call = client.create_transfers(&batch).map_err(failed)?;
            if sender.send((due, call)).is_err() {
                break;
            }
            due += interval.max(1);
        }
        drop(sender);
        let panicked = |_| BenchError::Thread { thread: "payer" };
        answers.join().map_err(panicked)?
    })
}
