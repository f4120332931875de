//! The load of a drill, which records the timestamp of every acknowledged request.
//!
//! - A request is either a batch for one group, or one chain over two groups. Its transfers are a
//!   function of its number, so none needs to be stored.
//! - Every session has a client of its own, with one request in flight. No two requests therefore
//!   share a log entry, and the proof knows where each entry begins.

use crate::clock::Clock;
use crate::error::BenchError;
use crate::options::Options;
use crate::roll::fleet::Fleet;
use crate::worker::Workers;
use engine::{LedgerClient, LedgerClientError, Pending};
use ledger::account::Account;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::{Transfer, TransferFlags};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

/// A request outside the load has failed if it has no answer after this time.
pub(super) const TIMEOUT: Duration = Duration::from_secs(120);
/// The number of accounts or ids in one request outside the load.
pub(super) const BATCH_MAX: usize = 8_000;
/// The interval at which a waiting session checks whether the load was abandoned.
const POLL: Duration = Duration::from_millis(50);
/// The lowest id of the accounts and transfers that show that a restored cluster serves.
const PROBES: u128 = 1 << 100;

/// The requests of a drill.
#[derive(Clone, Copy, Debug)]
pub(super) struct Script {
    groups: u64,
    accounts: u64,
    batch: u64,
    /// The number of chains among a thousand requests.
    across: u64,
    seed: u64,
    /// The transfers that are offered per second.
    pub(super) rate: f64,
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// All transfers were created, and the first one has this timestamp.
    Created(u64),
    /// The request was refused, as happens to a chain that a failure delays for too long.
    Refused,
    /// No answer has arrived.
    InDoubt,
}

/// A request that was sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sent {
    pub(super) number: u64,
    pub(super) fate: Fate,
}

impl Sent {
    /// Returns the timestamp of the first transfer, if the request is known to have been executed.
    pub(super) fn timestamp(&self) -> Option<u64> {
        match self.fate {
            Fate::Created(timestamp) => Some(timestamp),
            Fate::Refused | Fate::InDoubt => None,
        }
    }
}

pub(super) fn failed(error: LedgerClientError) -> BenchError {
    BenchError::io("using the ledger")(std::io::Error::other(error))
}

/// Connects to a cluster as soon as one of its nodes answers.
pub(super) fn connect(fleet: &mut Fleet) -> Result<LedgerClient, BenchError> {
    fleet.until("a node that answers", |fleet| {
        LedgerClient::connect(fleet.nodes.target.cluster, &fleet.addresses()).ok()
    })
}

impl Script {
    pub(super) fn new(options: &Options, rate: f64) -> Self {
        Self {
            groups: options.groups.into(),
            accounts: options.accounts.into(),
            batch: options.batch.into(),
            across: options.across.into(),
            seed: options.seed,
            rate,
        }
    }

    pub(super) fn is_chain(&self, number: u64) -> bool {
        number * self.across % 1000 < self.across
    }

    /// Returns the number of transfers in a request.
    pub(super) fn len(&self, number: u64) -> u64 {
        if self.is_chain(number) { 2 } else { self.batch }
    }

    /// Returns the nanoseconds from the start of the load until a request is due.
    fn due(&self, number: u64) -> u64 {
        let per_thousand = 2 * self.across + self.batch * (1000 - self.across);
        (number as f64 * per_thousand as f64 * 1e6 / self.rate) as u64
    }

    /// Returns the highest id of the load's accounts. The lowest is 1.
    pub(super) fn last_account(&self) -> u64 {
        self.accounts * self.groups
    }

    /// Generates the transfers of a request. The ledgers 1 to `groups` lie in different groups.
    pub(super) fn transfers(&self, number: u64) -> Vec<Transfer> {
        let mix = |value: u64| (value ^ self.seed).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 16;
        let is_chain = self.is_chain(number);
        let transfer = |place: u64| {
            let id = number * self.batch.max(2) + place + 1;
            let (first, mixed) = (mix(number) >> 16, mix(id));
            let further = 1 + (first >> 8) % (self.groups - 1);
            let ledger = (first + place * further * u64::from(is_chain)) % self.groups;
            let account = |at: u64| u128::from(ledger * self.accounts + at % self.accounts + 1);
            let credit = account(mixed + 1 + (mixed >> 24) % (self.accounts - 1));
            let mut transfer = Transfer::new(id.into(), ledger as u32 + 1, 1)
                .between(account(mixed), credit)
                .with_amount(u128::from(1 + id % 100));
            if is_chain && place == 0 {
                transfer.flags = TransferFlags::LINKED.0.into();
            }
            transfer
        };
        (0..self.len(number)).map(transfer).collect()
    }

    /// Creates the accounts, and returns the newest timestamp.
    pub(super) fn open_accounts(&self, fleet: &mut Fleet) -> Result<u64, BenchError> {
        let account = |id: u128, ledger: u64| Account::new(id, ledger as u32 + 1, 1);
        let loaded =
            (0..self.last_account()).map(|at| account((at + 1).into(), at / self.accounts));
        let probes = (0..2 * self.groups).map(|at| account(PROBES + u128::from(at), at / 2));
        let (client, mut newest) = (connect(fleet)?, 0);
        for accounts in loaded.chain(probes).collect::<Vec<_>>().chunks(BATCH_MAX) {
            let call = client.create_accounts(accounts).map_err(failed)?;
            for result in call.wait_for(TIMEOUT).map_err(failed)? {
                newest = result.timestamp.get().max(newest);
            }
        }
        Ok(newest)
    }

    /// Returns when every group has acknowledged a transfer, which the load's accounts do not see.
    pub(super) fn pay_in_every_group(&self, fleet: &mut Fleet) -> Result<(), BenchError> {
        let client = connect(fleet)?;
        let transfer = |ledger: u64| {
            let id = PROBES + u128::from(2 * ledger);
            let transfer = Transfer::new(id, ledger as u32 + 1, 1).between(id, id + 1);
            transfer.with_amount(1)
        };
        for transfers in Vec::from_iter((0..self.groups).map(transfer)).chunks(BATCH_MAX) {
            let send = || client.create_transfers(transfers)?.wait_for(POLL * 20);
            let results = fleet.until("a cluster that serves", |_| send().ok())?;
            if fate(&results) == Fate::Refused {
                let cause = std::io::Error::other(format!("it answered {results:?}"));
                return Err(BenchError::io("paying in the restored cluster")(cause));
            }
        }
        Ok(())
    }
}

fn fate(results: &[CreateResult]) -> Fate {
    use CreateTransferStatus::{Created, Exists};
    let is_there = |one: &CreateResult| matches!(one.transfer_status(), Some(Created | Exists));
    match results.first() {
        Some(first) if results.iter().all(is_there) => Fate::Created(first.timestamp.get()),
        _ => Fate::Refused,
    }
}

/// The sessions of a running load. Dropping them abandons it.
pub(super) struct Load {
    sessions: Workers<Vec<Sent>>,
    shared: Arc<Shared>,
    /// The time at which the first request was due.
    pub(super) began: u64,
}

#[derive(Default)]
struct Shared {
    /// The number of the next request. It is `ENDED` or more once no further one may be sent.
    next: AtomicU64,
    /// The number of sessions that have not ended.
    active: AtomicU64,
}

const ENDED: u64 = 1 << 63;

impl Load {
    /// Starts an open loop, in which the next free session sends each request when it is due.
    pub(super) fn start(
        fleet: &mut Fleet,
        script: Script,
        sessions: u32,
        clock: Clock,
    ) -> Result<Self, BenchError> {
        let clients = (0..sessions).map(|_| connect(fleet));
        let clients = clients.collect::<Result<Vec<_>, _>>()?;
        let mut load = Self {
            sessions: Workers::new("drill-load"),
            shared: Arc::default(),
            began: clock.now(),
        };
        load.shared.active.store(sessions.into(), Ordering::Relaxed);
        for client in clients {
            let (shared, began) = (Arc::clone(&load.shared), load.began);
            load.sessions.spawn(move |goes_on| {
                let mut sent = Vec::new();
                while let number @ ..ENDED = shared.next.fetch_add(1, Ordering::Relaxed) {
                    let early = || (began + script.due(number)).saturating_sub(clock.now());
                    while early() > 0 && goes_on() {
                        thread::park_timeout(Duration::from_nanos(early()).min(POLL));
                    }
                    if !goes_on() {
                        break;
                    }
                    let call = client.create_transfers(&script.transfers(number));
                    let results = call.ok().and_then(|call| answer(call, goes_on));
                    let fate = results.map_or(Fate::InDoubt, |results| fate(&results));
                    sent.push(Sent { number, fate });
                }
                shared.active.fetch_sub(1, Ordering::Relaxed);
                sent
            })?;
        }
        Ok(load)
    }

    /// Waits for the requests that the sessions have taken, and returns all requests.
    pub(super) fn finish(self, fleet: &mut Fleet) -> Result<Vec<Sent>, BenchError> {
        self.shared.next.store(ENDED, Ordering::Relaxed);
        let is_over = || self.shared.active.load(Ordering::Relaxed) == 0;
        fleet.until("the last replies", |_| is_over().then_some(()))?;
        self.abandon()
    }

    /// Returns all requests in their order. Those that are in flight stay in doubt.
    pub(super) fn abandon(mut self) -> Result<Vec<Sent>, BenchError> {
        let mut sent = self.sessions.stop()?.concat();
        sent.sort_unstable_by_key(|one| one.number);
        Ok(sent)
    }
}

/// Waits for the answer to a call as long as the load goes on.
fn answer(call: Pending<CreateResult>, goes_on: &dyn Fn() -> bool) -> Option<Vec<CreateResult>> {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    let (mut call, waker) = (pin!(call), Waker::from(Arc::new(Unpark(thread::current()))));
    loop {
        match call.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(results) => return results.ok(),
            Poll::Pending if goes_on() => thread::park_timeout(POLL),
            Poll::Pending => return None,
        }
    }
}
