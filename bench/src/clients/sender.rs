//! The loop in which one session sends its requests during the load.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use ledger::filter::AccountFilter;
use zerocopy::FromZeros;

use super::mix::{Stream, TRANSFERS_PER_BALANCE, TRANSFERS_PER_STATEMENT};
use super::session::Session;
use crate::clock::Clock;
use crate::error::BenchError;
use crate::payments::failed;
use crate::schedule::Schedule;
use crate::tally::{Departure, Tally, Timeline};
use crate::task::{Done, Signals};

/// The number of an account's latest transfers that a statement has.
const STATEMENT_LINES: u32 = 20;
/// The longest time between two checks of the stop flag, in nanoseconds.
const POLL_NS: u64 = 50_000_000;
/// A scheduled request is dropped if no session is free for it until this long after the load's end.
const GRACE_NS: u64 = 1_000_000_000;

/// One session's part of the load.
pub(super) struct Sender<'a> {
    pub(super) session: &'a mut Session,
    pub(super) stream: Stream<'a>,
    /// The schedule that all sessions share, or `None` in a closed loop.
    pub(super) schedule: Option<&'a Mutex<Schedule>>,
    /// The number of the next request of any session.
    pub(super) requests: &'a AtomicU64,
    /// The numbers of this session's requests.
    pub(super) sent: &'a mut Vec<u64>,
    pub(super) clock: Clock,
}

impl Sender<'_> {
    pub(super) fn run(
        mut self,
        timeline: Timeline,
        intervals: bool,
        signals: &Signals,
    ) -> Result<Done, BenchError> {
        let (mut tally, mut transfers) = (Tally::new(timeline, intervals), Vec::new());
        loop {
            let free = self.clock.now().max(timeline.begin);
            let take = |schedule: &Mutex<Schedule>| {
                schedule
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .take()
            };
            let intended = self
                .schedule
                .map_or(free, |schedule| timeline.begin + take(schedule));
            if !self.wait_until(intended.min(timeline.close), signals) || intended >= timeline.close
            {
                return Ok(Done {
                    tally,
                    logs: Vec::new(),
                    chains: None,
                });
            }
            if free > timeline.close + GRACE_NS {
                tally.dropped += 1;
                continue;
            }
            let (request, before) = (
                self.requests.fetch_add(1, Ordering::Relaxed),
                self.stream.made,
            );
            self.stream.fill(request, &mut transfers);
            self.sent.push(request);
            if transfers.is_empty() {
                continue;
            }
            let departure = Departure {
                intended,
                ready: intended.max(free),
            };
            tally.departs(departure, self.clock.now());
            self.session.create_transfers(&transfers)?;
            let now = self.clock.now();
            tally.completed(departure, now);
            tally.accepts(transfers.len() as u64, now);
            signals
                .acknowledged
                .store(self.stream.made, Ordering::Relaxed);
            if self.stream.mix.is_bank {
                self.read(before, &mut tally)?;
            }
        }
    }

    /// Returns false if the load is stopped first.
    fn wait_until(&self, time: u64, signals: &Signals) -> bool {
        while !signals.stop.load(Ordering::Relaxed) {
            match time.saturating_sub(self.clock.now()) {
                0 => return true,
                early => std::thread::park_timeout(Duration::from_nanos(early.min(POLL_NS))),
            }
        }
        false
    }

    /// Makes the reads that go with the transfers since the first `before`.
    fn read(&mut self, before: u64, tally: &mut Tally) -> Result<(), BenchError> {
        let made = self.stream.made;
        let due = |every| before / every..made / every;
        let ids = Vec::from_iter(due(TRANSFERS_PER_BALANCE).map(|_| self.stream.reader()));
        if !ids.is_empty() {
            let left = self.clock.now();
            let found = self.session.lookup_accounts(&ids)?;
            tally.has_read("client.balances", left, self.clock.now());
            if !found.iter().map(|account| account.id.get()).eq(ids) {
                return Err(failed(
                    "a lookup of balances returned other accounts than it named",
                ));
            }
        }
        for _ in due(TRANSFERS_PER_STATEMENT) {
            let (mut filter, left) = (AccountFilter::new_zeroed(), self.clock.now());
            (filter.account_id, filter.limit) =
                (self.stream.reader().into(), STATEMENT_LINES.into());
            filter.flags =
                (AccountFilter::DEBITS | AccountFilter::CREDITS | AccountFilter::REVERSED).into();
            let lines = self.session.account_transfers(filter)?;
            tally.has_read("client.statement", left, self.clock.now());
            let mut sides = lines
                .iter()
                .map(|line| [line.debit_account_id, line.credit_account_id]);
            // Every account has at least its deposit.
            if lines.is_empty() || !sides.all(|sides| sides.contains(&filter.account_id)) {
                return Err(failed(
                    "a statement is empty, or has a transfer of other accounts",
                ));
            }
        }
        Ok(())
    }
}
