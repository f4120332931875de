//! One session's requests during the load, and the reads that go with them.

use std::sync::atomic::Ordering;

use ledger::status::CreateTransferStatus;
use ledger::transfer::Transfer;

use super::calls::Calls;
use super::mix::{Stream, TRANSFERS_PER_BALANCE, TRANSFERS_PER_STATEMENT, is_overdraft};
use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::driver::Driver;
use crate::driver::session::{check_statuses, failed};
use crate::generator::task::{Done, Signals};
use crate::measurement::tally::{Departure, Tally, Timeline};

/// The number of transfers in a statement, which lists an account's latest transfers.
const STATEMENT_LINES: u32 = 20;
/// A scheduled request is dropped if it still has no free session this long after the load has ended.
const GRACE_NS: u64 = 1_000_000_000;

/// The status with which the ledger must refuse an overdraft.
const LACKS_FUNDS: u32 = CreateTransferStatus::ExceedsCredits.number();

/// One session's part of the load.
pub(super) struct Sender<'a> {
    pub(super) calls: Box<dyn Calls + 'a>,
    pub(super) stream: Stream<'a>,
    /// The numbers of this session's requests.
    pub(super) sent: &'a mut Vec<u64>,
    pub(super) clock: Clock,
}

impl Sender<'_> {
    pub(super) fn run(
        mut self,
        mut driver: Driver,
        timeline: Timeline,
        intervals: bool,
        signals: &Signals,
    ) -> Result<Done, BenchError> {
        let (mut tally, mut transfers) = (Tally::new(timeline, intervals), Vec::new());
        driver.period = timeline.begin..timeline.close;
        let is_running = || !signals.stop.load(Ordering::Relaxed);
        driver.repeat(is_running, |request| {
            if request.free > timeline.close + GRACE_NS {
                tally.dropped += 1;
                return Ok(());
            }
            let before = self.stream.made;
            self.stream.fill(request.number, &mut transfers);
            self.sent.push(request.number);
            if transfers.is_empty() {
                return Ok(());
            }
            let departure = Departure {
                intended: request.due,
                ready: request.due.max(request.free),
            };
            tally.departs(departure, self.clock.now());
            let created = self.create(&transfers)?;
            let now = self.clock.now();
            tally.completed(departure, now);
            tally.accepts(created, now);
            for _ in created..transfers.len() as u64 {
                tally.refuses(LACKS_FUNDS, now);
            }
            (signals.acknowledged).store(self.stream.made, Ordering::Relaxed);
            match self.stream.mix.is_bank {
                true => self.read(before, &mut tally),
                false => Ok(()),
            }
        })?;
        Ok(Done {
            tally,
            logs: Vec::new(),
            chains: None,
        })
    }

    /// Sends a request, and returns the number of its transfers that were created. All transfers except
    /// the deliberate overdrafts must be created.
    fn create(&mut self, transfers: &[Transfer]) -> Result<u64, BenchError> {
        let statuses = self.calls.create(transfers)?;
        if statuses.len() != transfers.len() {
            return Err(failed("a request got too few results, or too many"));
        }
        let results = || transfers.iter().zip(&statuses);
        if results().any(|(one, status)| is_overdraft(one) && *status != LACKS_FUNDS) {
            return Err(failed("an overdraft was not refused for lack of funds"));
        }
        let others = results().filter(|(one, _)| !is_overdraft(one));
        check_statuses::<Transfer>(others.clone().map(|(_, status)| *status))?;
        Ok(others.count() as u64)
    }

    /// Reads the balances and statements that the last request has made due. `before` is the session's
    /// count of transfers before that request.
    fn read(&mut self, before: u64, tally: &mut Tally) -> Result<(), BenchError> {
        let made = self.stream.made;
        let due = |every| before / every..made / every;
        let ids = Vec::from_iter(due(TRANSFERS_PER_BALANCE).map(|_| self.stream.reader()));
        if !ids.is_empty() {
            let left = self.clock.now();
            let found = self.calls.balances(&ids)?;
            tally.has_read("client.balances", left, self.clock.now());
            if found != ids {
                return Err(failed(
                    "a lookup of balances returned other accounts than it named",
                ));
            }
        }
        for _ in due(TRANSFERS_PER_STATEMENT) {
            let (account, left) = (self.stream.reader(), self.clock.now());
            let lines = self.calls.statement(account, STATEMENT_LINES)?;
            tally.has_read("client.statement", left, self.clock.now());
            // A statement is never empty, because every account has at least its opening deposit.
            if lines.is_empty() || !lines.iter().all(|sides| sides.contains(&account)) {
                return Err(failed(
                    "a statement is empty, or has a transfer of other accounts",
                ));
            }
        }
        Ok(())
    }
}
