//! The books that the reads search, and the payments beside them.
//!
//! The books are as bad for the indexes as books can be. Every transfer debits the same account and
//! has the same user data, and all amounts have the same magnitude.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use engine::LedgerClient;
use hdrhistogram::Histogram;
use ledger::account::{Account, AccountFlags};
use ledger::transfer::Transfer;

use super::check;
use crate::clock::{Clock, nanos};
use crate::error::BenchError;
use crate::options::Options;
use crate::payments::{self, failed, scatter};
use crate::target::Target;

/// The account that every transfer in the books debits.
pub(super) const BUSY_ACCOUNT: u128 = 1;
/// The `user_data_64` of every transfer in the books.
pub(super) const USER_DATA: u64 = 1;
/// The amount of every transfer.
pub(super) const AMOUNT: u128 = 4;

/// A client of the filled books.
pub(super) struct Books<'a> {
    client: LedgerClient,
    options: &'a Options,
    clock: Clock,
    stopped: &'a AtomicBool,
    /// The number of transfers that were sent.
    sent: u64,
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
        let send = |accounts: &[Account]| books.client.create_accounts(accounts);
        payments::create(1..accounts + 1, account, send, || check(stopped))?;
        let transfer = |id: u64| Transfer {
            user_data_64: USER_DATA.into(),
            ..Transfer::new(id.into(), 1, 1)
                .between(BUSY_ACCOUNT, u128::from(2 + scatter(id, accounts - 1)))
                .with_amount(AMOUNT)
        };
        let send = |transfers: &[Transfer]| books.client.create_transfers(transfers);
        payments::create(1..transfers + 1, transfer, send, || check(stopped))?;
        Ok(books)
    }

    /// Returns the batch of payments that follows `sent` transfers. They go between any two accounts.
    fn batch(&self, sent: u64) -> Vec<Transfer> {
        let accounts = u64::from(self.options.accounts);
        let payment = |id: u64| {
            let debit = scatter(id ^ self.options.seed, accounts);
            let credit = (debit + 1 + scatter(!id, accounts - 1)) % accounts;
            Transfer::new(id.into(), 1, 1)
                .between(u128::from(1 + debit), u128::from(1 + credit))
                .with_amount(AMOUNT)
        };
        let ids = (sent + 1..).take(self.options.batch as usize);
        ids.map(payment).collect()
    }

    /// Offers payments for this long, and records each batch's latency from the time it was due.
    pub(super) fn pay(
        &mut self,
        time: Duration,
        latencies: &mut Histogram<u64>,
    ) -> Result<(), BenchError> {
        let every = f64::from(self.options.batch) * 1e9 / self.options.rate.unwrap_or(1.0);
        let mut sent = self.sent;
        let batch = |elapsed| {
            check(self.stopped)?;
            let batch = (elapsed < nanos(time)).then(|| self.batch(sent));
            sent += batch.as_ref().map_or(0, |batch| batch.len() as u64);
            Ok(batch)
        };
        payments::offer((&self.client, self.clock), every as u64, batch, latencies)?;
        self.sent = sent;
        Ok(())
    }
}
