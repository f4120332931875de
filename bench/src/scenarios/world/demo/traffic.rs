//! The accounts of the sample bank, and the payments that its customers keep making.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use engine::{Account, AccountFlags, LedgerClient, Transfer};

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::progress::Phase;
use crate::basics::worker::{check_stopped, spawn};
use crate::driver::history::{Outcome, Record, Request};
use crate::driver::session::{Session, failed};
use crate::driver::{Driver, fill};
use crate::scenarios::world::bank::{Bank, PAYER};
use crate::scenarios::world::load::transfers;

/// The ids of the customers' accounts. The generated payments avoid the first two, which are left
/// to the user.
pub const CUSTOMERS: RangeInclusive<u128> = 101..=110;
const BUSY_CUSTOMERS: u128 = 8;
const DEPOSIT: u128 = 100_000;
/// The lowest id of the demo's own transfers, which leaves all small ids to the user.
const FIRST_ID: u128 = 1 << 40;
/// The shortest time between two payments of a payer.
const INTERVAL_NS: u64 = 50_000_000;

/// The numbers of payments that were answered.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Tally {
    /// The payments that were made.
    pub made: u64,
    /// The payments that the ledger has refused, for example because a region was cut off.
    pub refused: u64,
}

/// The payers of all regions. Dropping this value stops the payers.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    /// The client and the ledger of each region.
    clients: Vec<(LedgerClient, u32)>,
    tallies: Vec<[Arc<Mutex<Tally>>; 2]>,
    has_ended: Arc<AtomicBool>,
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::Relaxed);
    }
}

impl Traffic {
    /// Creates the accounts of a region, and gives each customer a deposit.
    pub(super) fn open_accounts(
        &mut self,
        bank: &Bank,
        at: usize,
        ledger: u32,
    ) -> Result<(), BenchError> {
        let region = &bank.regions[at];
        let client = LedgerClient::new(region.nodes().layout()).map_err(failed)?;
        let rules = AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.with(AccountFlags::HISTORY);
        let own = bank
            .accounts(at)
            .into_iter()
            .map(|id| Account::new(id, ledger, 1));
        let customers = CUSTOMERS.map(|id| Account::new(id, ledger, 2).with_flags(rules));
        let deposit = |id| {
            Transfer::new(FIRST_ID + id, ledger, 1)
                .between(PAYER, id)
                .with_amount(DEPOSIT)
        };
        let go_on = || check_stopped(&bank.stopped).and(region.nodes().check(Phase::Load));
        let session = Session::from(client.clone());
        fill(&session, own.chain(customers), go_on)?;
        fill(&session, CUSTOMERS.map(deposit), go_on)?;
        self.clients.push((client, ledger));
        Ok(())
    }

    /// Starts the local payments of each region, and its remote payments, which go to the other regions in turn.
    pub(super) fn begin(&mut self, bank: &Bank) -> Result<(), BenchError> {
        for (at, (client, ledger)) in std::mem::take(&mut self.clients).into_iter().enumerate() {
            let (region, first_id) = (&bank.regions[at], (2 + 2 * at as u128) * FIRST_ID);
            // The customers pay each other in a circle, so none runs out of money.
            let local = self.pay(client, move |count| {
                let customer = |index| CUSTOMERS.start() + 2 + index % BUSY_CUSTOMERS;
                let payment = Transfer::new(first_id + count, ledger, 2);
                let amount = 100 + count / BUSY_CUSTOMERS * 137 % 900;
                vec![
                    payment
                        .between(customer(count), customer(count + 1))
                        .with_amount(amount),
                ]
            })?;
            let others = bank
                .regions
                .iter()
                .filter(|other| other.cluster != region.cluster);
            let chains = Vec::from_iter(others.map(|other| transfers(0, region, other)));
            let mut remote = Arc::default();
            if !chains.is_empty() {
                let client =
                    LedgerClient::connect_to_gateways(region.cluster, &region.gateways, None);
                remote = self.pay(client.map_err(failed)?, move |count| {
                    let mut chain = chains[count as usize % chains.len()].clone();
                    chain
                        .iter_mut()
                        .for_each(|one| one.id += first_id + FIRST_ID + 2 * count);
                    chain
                })?;
            }
            self.tallies.push([local, remote]);
        }
        Ok(())
    }

    /// Starts a thread that makes one payment after the other.
    fn pay(
        &self,
        client: LedgerClient,
        payment: impl Fn(u128) -> Vec<Transfer> + Send + 'static,
    ) -> Result<Arc<Mutex<Tally>>, BenchError> {
        let (tally, has_ended) = (Arc::<Mutex<Tally>>::default(), Arc::clone(&self.has_ended));
        let counted = Arc::clone(&tally);
        let mut driver = Driver::new(Clock::start(), None);
        (driver.interval_ns, driver.timeout) = (INTERVAL_NS, Duration::MAX);
        driver.tolerates_doubt = true;
        spawn("payer", move || {
            let session = Session::from(client);
            let send = |requests: &[Request]| Ok(session.send(&payment(requests[0].number.into())));
            let count = |record: Record| {
                let mut tally = counted.lock().unwrap_or_else(PoisonError::into_inner);
                tally.made += u64::from(record.outcome.timestamp().is_some());
                tally.refused += u64::from(record.outcome == Outcome::Refused);
            };
            driver.run(|| !has_ended.load(Ordering::Relaxed), send, count)
        })?;
        Ok(tally)
    }

    pub(super) fn tallies(&self, region: usize) -> [Tally; 2] {
        let read =
            |tally: &Arc<Mutex<Tally>>| *tally.lock().unwrap_or_else(PoisonError::into_inner);
        self.tallies[region].each_ref().map(read)
    }
}
