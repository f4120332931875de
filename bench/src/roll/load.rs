//! The load of a rolling change, and the verification that every transfer was stored and applied
//! once.
//!
//! - A transfer is a function of its number, so no transfer needs to be stored.
//! - Latency counts from the scheduled time of a batch.

use crate::clock::{Clock, nanos};
use crate::error::BenchError;
use crate::options::Options;
use crate::progress::Phase;
use crate::roll::fleet::CLUSTER;
use crate::roll::page::Sample;
use engine::{LedgerClient, LedgerClientError, Pending};
use ledger::account::Account;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::Transfer;
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::sync_channel;
use std::time::Duration;

/// A request without an answer after this time has failed.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The number of accounts or ids in one request.
const BATCH_MAX: usize = 8_000;
/// The largest number of batches in flight. Further batches wait, and their latency includes that
/// wait.
const OPEN_MAX: usize = 1 << 16;

pub(super) struct Load<'a> {
    client: LedgerClient,
    options: &'a Options,
    clock: Clock,
    /// The number of batches that were sent.
    sent: u64,
}

fn failed(error: LedgerClientError) -> BenchError {
    BenchError::io("using the ledger")(io::Error::other(error))
}

impl<'a> Load<'a> {
    /// Connects, and creates the accounts.
    pub(super) fn open(
        options: &'a Options,
        addresses: &[SocketAddr],
        clock: Clock,
    ) -> Result<Self, BenchError> {
        let load = Self {
            client: LedgerClient::connect(CLUSTER, addresses).map_err(failed)?,
            options,
            clock,
            sent: 0,
        };
        let account =
            |&id: &u128| Account::new(id, ((id - 1) / u128::from(options.accounts)) as u32 + 1, 1);
        for ids in load.account_ids().chunks(BATCH_MAX) {
            let accounts: Vec<Account> = ids.iter().map(account).collect();
            load.client
                .create_accounts(&accounts)
                .and_then(|call| call.wait_for(TIMEOUT))
                .map_err(failed)?;
        }
        Ok(load)
    }

    fn account_ids(&self) -> Vec<u128> {
        (1..=u128::from(self.options.accounts) * u128::from(self.options.groups)).collect()
    }

    pub(super) fn transfers(&self) -> u64 {
        self.sent * u64::from(self.options.batch)
    }

    /// Generates the transfer with this number. Consecutive batches go to the groups round-robin.
    fn transfer(&self, number: u64) -> Transfer {
        let [batch, groups, accounts] = [
            self.options.batch,
            self.options.groups,
            self.options.accounts,
        ]
        .map(u64::from);
        let (ledger, mixed) = (
            number / batch % groups,
            (number ^ self.options.seed).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16,
        );
        let account = |at: u64| u128::from(ledger * accounts + at % accounts + 1);
        let credit = account(mixed + 1 + (mixed >> 24) % (accounts - 1));
        Transfer::new(u128::from(number + 1), ledger as u32 + 1, 1)
            .between(account(mixed), credit)
            .with_amount(u128::from(1 + number % 100))
    }

    fn send(&mut self) -> Result<Pending<CreateResult>, LedgerClientError> {
        let numbers = (self.transfers()..).take(self.options.batch as usize);
        let batch: Vec<Transfer> = numbers.map(|number| self.transfer(number)).collect();
        self.client
            .create_transfers(&batch)
            .inspect(|_| self.sent += 1)
    }

    /// Runs a closed loop for twice the duration of the warm-up.
    pub(super) fn saturate(&mut self) -> Result<(), BenchError> {
        let (began, mut open) = (self.clock.now(), VecDeque::new());
        for _ in 0..self.options.clients {
            open.push_back(self.send().map_err(failed)?);
        }
        while let Some(call) = open.pop_front() {
            call.wait_for(TIMEOUT).map_err(failed)?;
            if self.clock.now() - began < 2 * nanos(self.options.warmup) {
                open.push_back(self.send().map_err(failed)?);
            }
        }
        Ok(())
    }

    /// Sends `rate` transfers per second until `is_over` is set, and returns the times of each
    /// request.
    pub(super) fn offer(&mut self, rate: f64, is_over: &AtomicBool) -> Vec<Sample> {
        let (clock, every) = (
            self.clock,
            (f64::from(self.options.batch) * 1e9 / rate) as u64,
        );
        let (sender, calls) =
            sync_channel::<(u64, Result<Pending<CreateResult>, LedgerClientError>)>(OPEN_MAX);
        let sample = move |(due, call): (u64, Result<Pending<CreateResult>, _>)| {
            let left = Duration::from_nanos((due + nanos(TIMEOUT)).saturating_sub(clock.now()));
            let results = call.and_then(|call| call.wait_for(left));
            let is_created = results.is_ok_and(|results| {
                results
                    .iter()
                    .all(|result| result.transfer_status() == Some(CreateTransferStatus::Created))
            });
            Sample {
                due,
                answered: clock.now(),
                is_created,
            }
        };
        let answers = std::thread::spawn(move || calls.into_iter().map(sample).collect());
        let mut due = clock.now();
        while !is_over.load(Ordering::Relaxed) {
            if let Some(early) = due.checked_sub(clock.now()) {
                std::thread::park_timeout(Duration::from_nanos(early.min(100_000_000)));
                continue;
            }
            match self.send() {
                Err(LedgerClientError::Busy) => std::thread::park_timeout(Duration::from_millis(5)),
                call => {
                    sender
                        .send((due, call))
                        .expect("answers are awaited to the end");
                    due += every;
                }
            }
        }
        drop(sender);
        answers.join().expect("waiting does not panic")
    }

    /// Looks up every transfer and account, and returns a description of each kind of error.
    pub(super) fn prove(&self, stopped: &AtomicBool) -> Result<Vec<String>, BenchError> {
        let ids = self.account_ids();
        let (mut sums, mut transfers, mut accounts) = (vec![(0, 0); ids.len() + 1], 0, 0);
        for first in (0..self.transfers()).step_by(BATCH_MAX) {
            if stopped.load(Ordering::Relaxed) {
                return Err(BenchError::Cancelled {
                    during: Phase::Proof,
                });
            }
            let sent: Vec<Transfer> = (first..self.transfers())
                .take(BATCH_MAX)
                .map(|number| self.transfer(number))
                .collect();
            for one in &sent {
                sums[one.debit_account_id.get() as usize].0 += one.amount.get();
                sums[one.credit_account_id.get() as usize].1 += one.amount.get();
            }
            let ids: Vec<u128> = sent.iter().map(|one| one.id.get()).collect();
            let found = self
                .client
                .lookup_transfers(&ids)
                .and_then(|call| call.wait_for(TIMEOUT))
                .map_err(failed)?;
            let is_as_sent = |one: &&Transfer| {
                Transfer {
                    timestamp: 0.into(),
                    ..**one
                } == self.transfer(one.id.get() as u64 - 1)
            };
            transfers += sent.len().abs_diff(found.iter().filter(is_as_sent).count());
        }
        for ids in ids.chunks(BATCH_MAX) {
            let found = self
                .client
                .lookup_accounts(ids)
                .and_then(|call| call.wait_for(TIMEOUT))
                .map_err(failed)?;
            let is_right = |one: &&Account| {
                sums.get(one.id.get() as usize)
                    == Some(&(one.debits_posted.get(), one.credits_posted.get()))
            };
            accounts += ids.len().abs_diff(found.iter().filter(is_right).count());
        }
        let wrong = [(transfers, "transfers"), (accounts, "balances")]
            .into_iter()
            .filter(|(count, _)| *count > 0);
        Ok(wrong
            .map(|(count, what)| format!("{count} {what} are missing or wrong"))
            .collect())
    }
}
