//! The load of a drill, which records the timestamp of every acknowledged request.
//!
//! Every session has a client of its own, with one request in flight. No two requests therefore
//! share a log entry, and the audit knows where each entry begins.

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::worker::Workers;
use crate::driver::Driver;
use crate::driver::history::{Outcome, Record};
use crate::driver::script::Script;
use crate::driver::session::{CHUNK, Session};
use crate::scenarios::fleet::Fleet;
use engine::LedgerClient;
use ledger::account::Account;
use ledger::transfer::Transfer;
use std::time::Duration;

/// The lowest id of the probe accounts and transfers, which test whether a restored cluster accepts writes.
const PROBES: u128 = 1 << 100;
/// The timeout after which a probe transfer is sent to a restored cluster again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects to a cluster as soon as one of its nodes answers.
pub(super) fn connect(fleet: &mut Fleet) -> Result<LedgerClient, BenchError> {
    fleet.until("a node that answers", |fleet| {
        LedgerClient::connect(fleet.nodes.target.cluster, &fleet.addresses()).ok()
    })
}

/// Creates the accounts, and returns the newest timestamp.
pub(super) fn open_accounts(fleet: &mut Fleet, script: &Script) -> Result<u64, BenchError> {
    let probe = |at: u64| Account::new(PROBES + u128::from(at), (at / 2) as u32 + 1, 1);
    let accounts = Vec::from_iter(script.accounts().chain((0..2 * script.groups).map(probe)));
    let (session, mut newest) = (Session::from(connect(fleet)?), 0);
    for accounts in accounts.chunks(CHUNK) {
        for result in session.submit(accounts)? {
            newest = result.timestamp.get().max(newest);
        }
    }
    Ok(newest)
}

/// Waits until every group has acknowledged a new transfer. These transfers use separate accounts,
/// so the balances of the load's accounts do not change.
pub(super) fn pay_in_every_group(fleet: &mut Fleet, script: &Script) -> Result<(), BenchError> {
    let session = Session::Native(connect(fleet)?, PROBE_TIMEOUT);
    let transfer = |ledger: u64| {
        let id = PROBES + u128::from(2 * ledger);
        let transfer = Transfer::new(id, ledger as u32 + 1, 1).between(id, id + 1);
        transfer.with_amount(1)
    };
    for transfers in Vec::from_iter((0..script.groups).map(transfer)).chunks(CHUNK) {
        let results = fleet.until("a cluster that serves", |_| session.submit(transfers).ok())?;
        if Outcome::of(&results) == Outcome::Refused {
            let cause = std::io::Error::other(format!("it answered {results:?}"));
            return Err(BenchError::io("paying in the restored cluster")(cause));
        }
    }
    Ok(())
}

/// The sessions of a running load. Dropping this value abandons the load.
pub(super) struct Load {
    sessions: Workers<Result<Vec<Record>, BenchError>>,
    pub(super) driver: Driver,
}

impl Load {
    /// Starts an open loop of `rate` transfers per second.
    pub(super) fn start(
        fleet: &mut Fleet,
        script: Script,
        rate: f64,
        sessions: u32,
        clock: Clock,
    ) -> Result<Self, BenchError> {
        let clients = (0..sessions).map(|_| connect(fleet));
        let clients = clients.collect::<Result<Vec<_>, _>>()?;
        let mut driver = Driver::steady(clock, script.requests_per_s(rate));
        (driver.window, driver.timeout, driver.tolerates_doubt) = (1, Duration::MAX, true);
        let mut sessions = Workers::new("drill-load");
        for client in clients {
            let driver = driver.clone();
            sessions.spawn(move |is_running| {
                driver.record_requests(&client.into(), is_running, |nth| script.transfers(nth))
            })?;
        }
        Ok(Self { sessions, driver })
    }

    /// Waits for the requests in flight, and returns all requests.
    pub(super) fn finish(self, fleet: &mut Fleet) -> Result<Vec<Record>, BenchError> {
        self.driver.finish();
        let have_ended = |_: &mut Fleet| self.sessions.have_ended().then_some(());
        fleet.until("the last replies", have_ended)?;
        self.abandon()
    }

    /// Stops the load without waiting for replies, and returns all requests in order. Requests in
    /// flight stay in doubt.
    pub(super) fn abandon(mut self) -> Result<Vec<Record>, BenchError> {
        let histories: Result<Vec<_>, _> = self.sessions.stop()?.into_iter().collect();
        let mut records = histories?.concat();
        records.sort_unstable_by_key(|one| one.number);
        Ok(records)
    }
}
