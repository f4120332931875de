//! Sends the `bank` workload at a steady rate while a scenario changes the cluster, and then verifies the ledger.

use engine::LedgerClient;
use ledger::transfer::Transfer;

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::options::Options;
use crate::basics::worker::check_stopped;
use crate::driver::audit::{Audit, Sent};
use crate::driver::history::{Record, Request};
use crate::driver::session::{Session, failed};
use crate::driver::{Driver, fill};
use crate::scenarios::fleet::{CLUSTER, Fleet};
use crate::scenarios::roll::page::RollReport;
use crate::throughput::clients::ClientLoad;
use crate::throughput::clients::mix::{Mix, Stream};

pub(super) struct SteadyMix {
    mix: Mix,
    /// The transfers per second. The next field has the transfers per request.
    rate: f64,
    batch: u32,
}

/// What the client has seen during the changes.
pub(super) struct Run {
    pub(super) changes: RollReport,
    pub(super) transfers_by_second: Vec<u64>,
}

impl SteadyMix {
    /// Creates a load with one ledger for each of the options' clients. The first ledger is 1.
    pub(super) fn new(options: &Options, rate: f64) -> Result<Self, BenchError> {
        let load = ClientLoad {
            is_bank: true,
            first_ledger: Some(1),
            ..ClientLoad::default()
        };
        Ok(Self {
            mix: Mix::new(&load, options, options.clients, 1)?,
            rate,
            batch: options.batch,
        })
    }

    pub(super) fn account_count(&self) -> usize {
        self.mix.account_count()
    }

    /// Opens the accounts, and offers the load until `change` has returned.
    pub(super) fn run<T>(
        &self,
        fleet: &mut Fleet,
        change: impl FnOnce(&mut Fleet) -> Result<T, BenchError>,
    ) -> Result<(T, Run), BenchError> {
        let client = LedgerClient::connect(CLUSTER, &fleet.addresses()).map_err(failed)?;
        let (session, mix, stopped) = (Session::from(client), &self.mix, fleet.stopped);
        let go_on = || check_stopped(stopped);
        fill(&session, mix.accounts(), go_on)?;
        fill(&session, mix.deposits(), go_on)?;
        fleet.clock = Clock::start();
        let mut driver = Driver::steady(fleet.clock, self.rate / f64::from(self.batch));
        // Only as many requests are in flight as there are ledgers. A request posts the pending
        // transfers of the previous request to its ledger, so that request must have been answered.
        (driver.window, driver.tolerates_doubt) = (mix.ledgers.len(), true);
        let mut records = Vec::new();
        let changed = std::thread::scope(|scope| {
            let offered = scope.spawn(|| {
                let mut make = requests(mix);
                driver.run(
                    || true,
                    |due: &[Request]| Ok(session.send(&make(due[0].number))),
                    |record| records.push(record),
                )
            });
            let changed = change(fleet);
            driver.finish();
            let offered = offered.join().expect("the load does not panic");
            offered.and(changed)
        })?;
        let audit = Audit::new(mix.accounts().map(|one| one.id.get()));
        let mut make = requests(mix);
        let deposits = mix.deposits().map(|one| Sent::created(0, vec![one]));
        let sent = deposits.chain(records.iter().map(|one| Sent::of(one, make(one.number))));
        audit.check_requests(&session, sent, go_on, |_, _| ())?;
        audit.check_balances(&session)?;
        let faults = [audit.faults(), fleet.differences()?].concat();
        let (transfers, events) = (audit.findings().verified, std::mem::take(&mut fleet.events));
        let run = Run {
            changes: RollReport::new(None, self.rate, transfers, &records, events, faults),
            transfers_by_second: by_second(&records, self.batch),
        };
        Ok((changed, run))
    }
}

/// Returns the function that builds a request from its number. That function must be called with the
/// numbers in order.
fn requests(mix: &Mix) -> impl FnMut(u64) -> Vec<Transfer> {
    let ledgers = mix.ledgers.len();
    let mut streams = Vec::from_iter((0..ledgers).map(|ledger| Stream::new(mix, ledger)));
    move |number| {
        let mut transfers = Vec::new();
        streams[number as usize % ledgers].fill(number, &mut transfers);
        transfers
    }
}

fn by_second(records: &[Record], batch: u32) -> Vec<u64> {
    let second = |record: &Record| (record.ended / 1_000_000_000) as usize;
    let mut transfers = vec![0; records.last().map_or(0, second) + 1];
    records
        .iter()
        .filter(|one| one.outcome.is_created())
        .for_each(|one| transfers[second(one)] += u64::from(batch));
    // The last second is incomplete.
    transfers.pop();
    transfers
}
