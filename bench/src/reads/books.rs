//! The books that the reads search, and the payments beside them.
//!
//! The books are as bad for the indexes as books can be. Every transfer debits the same account and
//! has the same user data, and all amounts have the same magnitude.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::channel;
use std::time::Duration;

use engine::{LedgerClient, LedgerClientError, Pending};
use hdrhistogram::Histogram;
use ledger::account::{Account, AccountFlags};
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::Transfer;

use super::check;
use crate::clock::{Clock, nanos};
use crate::error::BenchError;
use crate::options::Options;
use crate::target::Target;

/// The account that every transfer in the books debits.
pub(super) const BUSY_ACCOUNT: u128 = 1;
/// The `user_data_64` of every transfer in the books.
pub(super) const USER_DATA: u64 = 1;
/// The amount of every transfer.
pub(super) const AMOUNT: u128 = 4;

/// A request without an answer after this time has failed.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The number of events in a request, and of requests in flight, while the books are filled.
const FILL_BATCH: usize = 8_000;
const FILL_WINDOW: usize = 4;

/// A client of the filled books.
pub(super) struct Books<'a> {
    client: LedgerClient,
    options: &'a Options,
    clock: Clock,
    stopped: &'a AtomicBool,
    /// The number of transfers that were sent.
    sent: u64,
}

fn failed(error: LedgerClientError) -> BenchError {
    BenchError::io("using the ledger")(io::Error::other(error))
}

/// Waits for the results of a request, and fails unless every event was created.
fn created(call: Pending<CreateResult>) -> Result<(), BenchError> {
    let results = call.wait_for(TIMEOUT).map_err(failed)?;
    // Accounts and transfers have the same number for this status.
    let is_refused =
        |one: &&CreateResult| one.transfer_status() != Some(CreateTransferStatus::Created);
    results.iter().find(is_refused).map_or(Ok(()), |refused| {
        let cause = format!("an event got the status {}", refused.status);
        Err(BenchError::io("using the ledger")(io::Error::other(cause)))
    })
}

/// Returns a number below `bound` that depends on `number` in no regular way.
pub(super) const fn scatter(number: u64, bound: u64) -> u64 {
    (number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16) % bound
}

impl<'a> Books<'a> {
    /// Connects, and creates the accounts and this many transfers.
    pub(super) fn fill(
        target: &Target,
        (options, transfers): (&'a Options, u64),
        clock: Clock,
        stopped: &'a AtomicBool,
    ) -> Result<Self, BenchError> {
        let addresses: Vec<_> = target.nodes.iter().map(|node| node.base).collect();
        let books = Self {
            client: LedgerClient::connect(target.cluster, &addresses).map_err(failed)?,
            options,
            clock,
            stopped,
            sent: transfers,
        };
        let accounts = u64::from(options.accounts);
        let account = |id: u64| Account::new(id.into(), 1, 1).with_flags(AccountFlags::HISTORY);
        books.create(accounts, account, LedgerClient::create_accounts)?;
        let transfer = |id: u64| Transfer {
            user_data_64: USER_DATA.into(),
            ..Transfer::new(id.into(), 1, 1)
                .between(BUSY_ACCOUNT, u128::from(2 + scatter(id, accounts - 1)))
                .with_amount(AMOUNT)
        };
        books.create(transfers, transfer, LedgerClient::create_transfers)?;
        Ok(books)
    }

    /// Creates the events with the ids from 1 to `count`.
    fn create<T>(
        &self,
        count: u64,
        event: impl Fn(u64) -> T,
        send: impl Fn(&LedgerClient, &[T]) -> Result<Pending<CreateResult>, LedgerClientError>,
    ) -> Result<(), BenchError> {
        let mut open = VecDeque::new();
        for first in (1..=count).step_by(FILL_BATCH) {
            check(self.stopped)?;
            let events: Vec<T> = (first..=count).take(FILL_BATCH).map(&event).collect();
            open.push_back(send(&self.client, &events).map_err(failed)?);
            if open.len() > FILL_WINDOW {
                open.pop_front().map_or(Ok(()), created)?;
            }
        }
        open.into_iter().try_for_each(created)
    }

    /// Returns the next batch of payments, which go between any two accounts.
    fn batch(&self) -> Vec<Transfer> {
        let accounts = u64::from(self.options.accounts);
        let payment = |id: u64| {
            let debit = scatter(id ^ self.options.seed, accounts);
            let credit = (debit + 1 + scatter(!id, accounts - 1)) % accounts;
            Transfer::new(id.into(), 1, 1)
                .between(u128::from(1 + debit), u128::from(1 + credit))
                .with_amount(AMOUNT)
        };
        let ids = (self.sent + 1..).take(self.options.batch as usize);
        ids.map(payment).collect()
    }

    /// Offers payments for this long, and records each batch's latency from the time it was due.
    pub(super) fn pay(
        &mut self,
        time: Duration,
        latencies: &mut Histogram<u64>,
    ) -> Result<(), BenchError> {
        let (clock, began) = (self.clock, self.clock.now());
        let every = f64::from(self.options.batch) * 1e9 / self.options.rate.unwrap_or(1.0);
        let (sender, calls) = channel();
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
            for due in (began..began + nanos(time)).step_by((every as usize).max(1)) {
                check(self.stopped)?;
                let batch = self.batch();
                while let Some(early) = due.checked_sub(clock.now()) {
                    std::thread::park_timeout(Duration::from_nanos(early));
                }
                let call = self.client.create_transfers(&batch).map_err(failed)?;
                self.sent += batch.len() as u64;
                if sender.send((due, call)).is_err() {
                    break;
                }
            }
            drop(sender);
            let panicked = |_| BenchError::Thread { thread: "payer" };
            answers.join().map_err(panicked)?
        })
    }
}
