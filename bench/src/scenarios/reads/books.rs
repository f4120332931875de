//! The ledger that the expensive reads search, and the payments that run at the same time.
//!
//! The ledger is the worst case for the indexes. Every transfer debits the same account and
//! has the same user data, and all amounts have the same magnitude.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use engine::LedgerClient;
use hdrhistogram::Histogram;
use ledger::account::{Account, AccountFlags};
use ledger::transfer::Transfer;

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::options::Options;
use crate::basics::worker::check_stopped;
use crate::driver::script::scatter;
use crate::driver::session::{Session, failed};
use crate::driver::{Driver, fill};
use crate::nodes::target::Target;

/// The account that every transfer in the ledger debits.
pub(super) const BUSY_ACCOUNT: u128 = 1;
/// The `user_data_64` of every transfer in the ledger.
pub(super) const USER_DATA: u64 = 1;
pub(super) const AMOUNT: u128 = 4;

/// A client of the filled ledger.
pub(super) struct Books<'a> {
    session: Session,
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
        options: &'a Options,
        transfers: u64,
        clock: Clock,
        stopped: &'a AtomicBool,
    ) -> Result<Self, BenchError> {
        let addresses: Vec<_> = target.nodes.iter().map(|node| node.base).collect();
        let client = LedgerClient::connect(target.cluster, &addresses).map_err(failed)?;
        let (session, go_on) = (Session::from(client), || check_stopped(stopped));
        let accounts = u64::from(options.accounts);
        let account = |id: u64| Account::new(id.into(), 1, 1).with_flags(AccountFlags::HISTORY);
        fill(&session, (1..=accounts).map(account), go_on)?;
        let transfer = |id: u64| Transfer {
            user_data_64: USER_DATA.into(),
            ..Transfer::new(id.into(), 1, 1)
                .between(BUSY_ACCOUNT, u128::from(2 + scatter(id, accounts - 1)))
                .with_amount(AMOUNT)
        };
        fill(&session, (1..=transfers).map(transfer), go_on)?;
        Ok(Self {
            session,
            options,
            clock,
            stopped,
            sent: transfers,
        })
    }

    /// Offers payments between arbitrary accounts for the duration `time`, and returns the latencies.
    pub(super) fn pay(&mut self, time: Duration) -> Result<Histogram<u64>, BenchError> {
        let (options, accounts) = (self.options, u64::from(self.options.accounts));
        let payment = |id: u64| {
            let debit = scatter(id ^ options.seed, accounts);
            let credit = (debit + 1 + scatter(!id, accounts - 1)) % accounts;
            Transfer::new(id.into(), 1, 1)
                .between(u128::from(1 + debit), u128::from(1 + credit))
                .with_amount(AMOUNT)
        };
        let requests_per_s = options.rate.unwrap_or(1.0) / f64::from(options.batch);
        let driver = Driver::steady(self.clock, requests_per_s).lasting(time);
        driver.latencies(&self.session, |_| {
            let ids = (self.sent + 1..).take(options.batch as usize);
            self.sent += u64::from(options.batch);
            check_stopped(self.stopped).map(|()| ids.map(payment).collect())
        })
    }
}
