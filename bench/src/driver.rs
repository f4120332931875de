//! The driver that sends a load to a cluster, and the audit of the results. Only the `generator` module
//! sends its load without this driver.
//!
//! A *workload* maps a number to the transfers of a request, so no transfer needs to be stored. The
//! [`Driver`] decides when each number is due, and records each request as acknowledged, refused or
//! in doubt. The audit generates the transfers again, and compares those records with the ledger.
//!
//! - In an open loop, requests follow a schedule regardless of the replies. In a closed loop, the next
//!   request is due as soon as a session is below its limit of calls in flight, which is its *window*.
//! - Latency counts from the time at which a request was due, so it includes any stall that delays the
//!   sending.
//! - The clones of a driver share one sequence of request numbers and one schedule. Each clone runs one
//!   session on one thread, and whichever is free takes the next request.

pub(crate) mod audit;
pub(crate) mod history;
pub(crate) mod script;
pub mod session;

pub use self::audit::as_sent;
pub use self::script::scatter;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use engine::LedgerClientError;
use hdrhistogram::Histogram;
use ledger::transfer::Transfer;

use self::history::{Outcome, Record, Request};
use self::session::{CHUNK, Call, Event, Reply, Session, TIMEOUT, failed};
use crate::basics::clock::{Clock, nanos};
use crate::basics::error::BenchError;
use crate::basics::options::Arrival;
use crate::basics::schedule::Schedule;

/// The longest time between two checks of whether the load should continue, in nanoseconds.
const POLL_NS: u64 = 50_000_000;
/// The number of requests that `fill` keeps in flight.
const FILL_WINDOW: usize = 5;

/// Decides when the requests of a load are due, and sends them.
#[derive(Clone, Debug)]
pub struct Driver {
    queue: Arc<Mutex<Queue>>,
    clock: Clock,
    /// The period in which requests may be due. Scheduled times are relative to its start. By default
    /// the period begins when the driver is created, and never ends.
    pub(crate) period: Range<u64>,
    /// The largest number of calls that a session has in flight. The default is 1.
    pub(crate) window: usize,
    /// The largest number of requests that are merged into one call if they are due at the same time.
    /// Merged requests must have the same length. The default is 1.
    pub(crate) merged_max: usize,
    /// The shortest time between two requests of a session in a closed loop. The default is 0.
    pub(crate) interval_ns: u64,
    /// A call fails if it has no reply this long after it was due.
    pub(crate) timeout: Duration,
    /// True if the requests of a failed call are recorded as in doubt. By default a failed call ends
    /// the load with an error.
    pub(crate) tolerates_doubt: bool,
}

/// The requests that no session has taken yet.
#[derive(Debug)]
struct Queue {
    next: u64,
    schedule: Option<Schedule>,
    is_finished: bool,
}

impl Driver {
    /// Returns an open loop with this schedule, or a closed loop if there is none.
    pub(crate) fn new(clock: Clock, schedule: Option<Schedule>) -> Self {
        Self {
            queue: Arc::new(Mutex::new(Queue {
                next: 0,
                schedule,
                is_finished: false,
            })),
            clock,
            period: clock.now()..u64::MAX,
            window: 1,
            merged_max: 1,
            interval_ns: 0,
            timeout: TIMEOUT,
            tolerates_doubt: false,
        }
    }

    /// Returns an open loop with equal gaps, whose window has no limit.
    pub fn steady(clock: Clock, requests_per_s: f64) -> Self {
        let schedule = Schedule::new(0, 0, 1, Arrival::Uniform, requests_per_s);
        Self {
            window: usize::MAX,
            ..Self::new(clock, Some(schedule))
        }
    }

    /// Makes the period in which requests are due last for `time`.
    pub fn lasting(mut self, time: Duration) -> Self {
        self.period.end = self.period.start.saturating_add(nanos(time));
        self
    }

    /// Ends the load. Each session returns as soon as its calls in flight have completed.
    pub fn finish(&self) {
        self.queue().is_finished = true;
    }

    /// Sends a workload, and returns the session's record of each request.
    pub(crate) fn record_requests(
        &self,
        session: &Session,
        is_running: impl FnMut() -> bool,
        workload: impl Fn(u64) -> Vec<Transfer>,
    ) -> Result<Vec<Record>, BenchError> {
        let mut records = Vec::new();
        let send = |requests: &[Request]| Ok(session.send(&workload(requests[0].number)));
        self.run(is_running, send, |record| records.push(record))?;
        Ok(records)
    }

    /// Sends a workload of which every transfer must be created, and returns the latencies.
    pub fn latencies(
        &self,
        session: &Session,
        mut workload: impl FnMut(u64) -> Result<Vec<Transfer>, BenchError>,
    ) -> Result<Histogram<u64>, BenchError> {
        let mut latencies = Histogram::new(3).expect("three digits are allowed");
        let send = |requests: &[Request]| Ok(session.send_new(&workload(requests[0].number)?));
        let record = |record: Record| latencies += record.ended - record.due;
        self.run(|| true, send, record)?;
        Ok(latencies)
    }

    /// Calls `step` for each request when it is due. `step` must send the request, wait for the
    /// reply, and record the outcome itself.
    pub(crate) fn repeat(
        &self,
        is_running: impl FnMut() -> bool,
        mut step: impl FnMut(Request) -> Result<(), BenchError>,
    ) -> Result<(), BenchError> {
        let send = |requests: &[Request]| step(requests[0]).map(|()| session::ended(Ok(vec![])));
        self.run(is_running, send, drop)
    }

    /// Runs one session until the period ends or the load is finished.
    ///
    /// Requests are recorded in the order in which they were sent. If `is_running` returns false, this
    /// function returns at once, and the requests in flight stay in doubt.
    pub(crate) fn run(
        &self,
        mut is_running: impl FnMut() -> bool,
        mut send: impl FnMut(&[Request]) -> Result<Call, BenchError>,
        mut record: impl FnMut(Record),
    ) -> Result<(), BenchError> {
        let alarm = Arc::<Alarm>::default();
        let waker = Waker::from(Arc::clone(&alarm));
        let mut in_flight: VecDeque<(Vec<Request>, Call)> = VecDeque::new();
        let (mut next, mut earliest, mut has_ended) = (None, self.period.start, false);
        loop {
            while let Some((requests, call)) = in_flight.front_mut()
                && let Poll::Ready(reply) = self.poll(call, requests[0].due, &waker)
            {
                let results = match reply {
                    Err(error) if !self.tolerates_doubt => return Err(error),
                    reply => reply.ok(),
                };
                let length = results.as_ref().map_or(0, Vec::len) / requests.len();
                for (nth, request) in requests.iter().enumerate() {
                    let own = results.as_ref().map(|all| &all[nth * length..][..length]);
                    let outcome = own.map_or(Outcome::InDoubt, Outcome::of);
                    record(request.ended(self.clock.now(), outcome));
                }
                in_flight.pop_front();
            }
            if !is_running() {
                let requests = in_flight.iter().flat_map(|(requests, _)| requests);
                requests.for_each(|one| record(one.ended(self.clock.now(), Outcome::InDoubt)));
                return Ok(());
            }
            let (now, mut queue) = (self.clock.now(), self.queue());
            has_ended |= queue.is_finished;
            if has_ended {
                next = None;
            } else if next.is_none() && in_flight.len() < self.window {
                next = Some(queue.take(self.period.start, now.max(earliest)));
            }
            drop(queue);
            match next {
                None if in_flight.is_empty() => return Ok(()),
                None => alarm.wait(POLL_NS),
                Some(first) if now < first.due.min(self.period.end) => {
                    alarm.wait((first.due.min(self.period.end) - now).min(POLL_NS));
                }
                Some(first) if first.due >= self.period.end => has_ended = true,
                Some(first) => {
                    (next, earliest) = (None, first.due + self.interval_ns);
                    let requests = self.merge(first, now);
                    let call = send(&requests)?;
                    in_flight.push_back((requests, call));
                }
            }
        }
    }

    fn poll(&self, call: &mut Call, due: u64, waker: &Waker) -> Poll<Reply> {
        match call.as_mut().poll(&mut Context::from_waker(waker)) {
            Poll::Pending if self.clock.now() - due > nanos(self.timeout) => {
                Poll::Ready(Err(failed(LedgerClientError::TimedOut)))
            }
            polled => polled,
        }
    }

    /// Returns `first` and any further due requests that can be sent in the same call.
    fn merge(&self, first: Request, now: u64) -> Vec<Request> {
        let (mut requests, Range { start, end }) = (vec![first], self.period.clone());
        let is_due = |schedule: &Schedule| start + schedule.peek() < end.min(now + 1);
        while requests.len() < self.merged_max
            && let mut queue = self.queue()
            && queue.schedule.as_ref().is_some_and(is_due)
        {
            requests.push(queue.take(start, now));
        }
        requests
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    /// Takes the next request for a session that becomes free at the time `free`.
    fn take(&mut self, start: u64, free: u64) -> Request {
        let scheduled = self.schedule.as_mut().map(Schedule::take);
        self.next += 1;
        Request {
            number: self.next - 1,
            due: scheduled.map_or(free, |offset| start.saturating_add(offset)),
            free,
        }
    }
}

/// Creates accounts or transfers as fast as possible. It ends early if `go_on` fails.
pub fn fill<E: Event>(
    session: &Session,
    events: impl IntoIterator<Item = E>,
    mut go_on: impl FnMut() -> Result<(), BenchError>,
) -> Result<(), BenchError> {
    let mut driver = Driver::new(Clock::start(), None);
    driver.window = FILL_WINDOW;
    let (mut events, mut chunk, mut verdict) = (events.into_iter(), Vec::new(), Ok(()));
    let send = |_: &[Request]| {
        chunk.clear();
        chunk.extend(events.by_ref().take(CHUNK));
        if chunk.is_empty() {
            driver.finish();
            return Ok(session::ended(Ok(Vec::new())));
        }
        Ok(session.send_new(&chunk))
    };
    let is_running = || {
        verdict = go_on();
        verdict.is_ok()
    };
    driver.run(is_running, send, drop).and(verdict)
}

/// Wakes a session's thread when a reply has arrived.
#[derive(Default)]
struct Alarm {
    has_rung: Mutex<bool>,
    bell: Condvar,
}

impl Alarm {
    fn wait(&self, timeout_ns: u64) {
        let has_rung = self.has_rung.lock().unwrap_or_else(PoisonError::into_inner);
        let timeout = Duration::from_nanos(timeout_ns);
        let waited = (self.bell).wait_timeout_while(has_rung, timeout, |has_rung| !*has_rung);
        *waited.unwrap_or_else(PoisonError::into_inner).0 = false;
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        *self.has_rung.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.bell.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use ledger::status::{CreateResult, CreateTransferStatus as Status};

    use super::*;

    #[test]
    fn requests_that_are_due_together_share_a_call_and_keep_their_own_outcomes() {
        let mut driver = Driver::steady(Clock::start(), 1e9);
        (driver.period, driver.merged_max) = (0..5, 3);
        while driver.clock.now() < driver.period.end {}
        let (mut calls, mut records) = (Vec::new(), Vec::new());
        let send = |requests: &[Request]| {
            calls.push(requests.len());
            let statuses = [Status::Created, Status::ExceedsCredits, Status::Exists];
            let results = statuses.map(|status| CreateResult::new(7, status.number()));
            Ok(session::ended(Ok(results[..requests.len()].to_vec())))
        };
        let record = |one: Record| records.push((one.due, one.outcome));
        driver.run(|| true, send, record).unwrap();
        let (created, refused) = (Outcome::Created(7), Outcome::Refused);
        let outcomes = [created, refused, Outcome::Existed(7), created, refused];
        assert_eq!(calls, [3, 2]);
        assert_eq!(records, Vec::from_iter((0..).zip(outcomes)));
    }

    #[test]
    fn a_full_window_holds_requests_back_and_a_stop_leaves_them_in_doubt() {
        let mut driver = Driver::new(Clock::start(), None);
        driver.window = 2;
        let (checks, mut records) = (Cell::new(0), Vec::new());
        let is_running = || checks.replace(checks.get() + 1) < 3;
        let send = |_: &[Request]| Ok(Box::pin(std::future::pending()) as Call);
        let record = |one: Record| records.push((one.number, one.outcome));
        driver.run(is_running, send, record).unwrap();
        assert_eq!(records, [(0, Outcome::InDoubt), (1, Outcome::InDoubt)]);
    }

    #[test]
    fn a_call_that_times_out_ends_the_load_unless_doubt_is_tolerated() {
        for tolerates_doubt in [false, true] {
            let mut driver = Driver::new(Clock::start(), None);
            (driver.timeout, driver.tolerates_doubt) = (Duration::ZERO, tolerates_doubt);
            let send = |_: &[Request]| {
                driver.finish();
                Ok(Box::pin(std::future::pending()) as Call)
            };
            assert_eq!(driver.run(|| true, send, drop).is_ok(), tolerates_doubt);
        }
    }
}
