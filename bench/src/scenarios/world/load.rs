//! The load of the world benchmark: customers who pay on a schedule, within their region and to
//! others.

use crate::basics::clock::{Clock, nanos};
use crate::basics::error::BenchError;
use crate::basics::options::Arrival;
use crate::basics::schedule::Schedule;
use crate::basics::worker::{check_stopped, in_parallel};
use crate::driver::Driver;
use crate::driver::history::{Outcome, Record, Request};
use crate::driver::session::{Session, ended};
use crate::scenarios::world::WorldOptions;
use crate::scenarios::world::bank::{Bank, PAYEE, PAYER, Region, owed};
use crate::scenarios::world::loss::Loss;
use crate::scenarios::world::outage::{Failure, Planned};
use ledger::account::Account;
use ledger::transfer::{Transfer, TransferFlags};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

/// The number of sessions per region for local payments. Each has one request in flight.
const LOCAL_SESSIONS: u64 = 8;
/// The number of sessions per region for payments to other regions, which take up to a second.
const REMOTE_SESSIONS: u64 = 24;
/// The largest number of payments in a request. Payments that are due at the same time share a request.
const BATCH_MAX: usize = 2_000;
/// The interval at which a waiting thread checks whether the run was stopped.
const POLL: Duration = Duration::from_millis(50);
/// The time that the nodes get to measure their round trips, and to choose a decision cluster for
/// payments to each region.
const SURVEY_NS: u64 = 6_000_000_000;
/// The lowest id of the warm-up payments between regions. They are made before the load, to open
/// connections and find the leaders.
const FIRST: u128 = 1 << 96;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Payment {
    pub(crate) id: u128,
    pub(crate) from: usize,
    /// The index of the payee's region, which equals `from` for a local payment.
    pub(crate) to: usize,
    /// The scheduled time, in nanoseconds since the load began.
    pub(crate) due_ns: u64,
    /// The time from the scheduled time to the reply.
    pub(crate) latency_ns: u64,
    /// True if the reply said that the payment was created.
    pub(crate) is_created: bool,
}

/// Builds the transfers of a payment: one within a region, or a linked pair between two regions.
pub(crate) fn transfers(id: u128, from: &Region, to: &Region) -> Vec<Transfer> {
    let transfer = |id: u128, region: &Region, sides: (u128, u128)| {
        Transfer::new(id, region.ledger(), 1)
            .between(sides.0, sides.1)
            .with_amount(1)
    };
    if from.cluster == to.cluster {
        return vec![transfer(id, from, (PAYER, PAYEE))];
    }
    let [owes, is_owed] = owed(from, to);
    let mut first = transfer(id, from, (PAYER, owes));
    first.flags = TransferFlags::LINKED.0.into();
    vec![first, transfer(id + 1, to, (is_owed, PAYEE))]
}

/// Runs the load, and causes the planned outages during it. Returns all payments and, if a cluster was
/// erased, the record of its loss.
pub(crate) fn run(
    options: &WorldOptions,
    bank: &Bank,
    outages: &[Planned],
    clock: Clock,
) -> Result<(Vec<Payment>, Option<Loss>), BenchError> {
    let ledger_regions: Vec<usize> = (0..bank.regions.len())
        .filter(|at| !bank.regions[*at].decides)
        .collect();
    in_parallel(&ledger_regions, |at| open_accounts(bank, *at))?;
    let payees = |from: usize| {
        ledger_regions
            .iter()
            .filter(move |to| **to != from && options.abroad > 0)
    };
    let pairs = Vec::from_iter(
        ledger_regions
            .iter()
            .flat_map(|from| payees(*from).map(|to| (*from, *to))),
    );
    if !pairs.is_empty() && ledger_regions.len() < bank.regions.len() {
        wait(bank, clock, clock.now() + SURVEY_NS)?;
    }
    in_parallel(&pairs, |(from, to)| meet(bank, *from, *to))?;
    let loads = in_parallel(&ledger_regions, |from| {
        sessions(options, bank, *from, &ledger_regions)
    })?;
    let loads = Vec::from_iter(loads.into_iter().flatten());
    let begin = clock.now();
    let period = &(begin..begin + nanos(options.duration));

    thread::scope(|scope| {
        let start = |load| scope.spawn(move || pay(bank, load, period.clone(), clock));
        let sessions: Vec<_> = loads.into_iter().map(start).collect();
        let loss = disturb(bank, outages, begin, clock).inspect_err(|_| {
            // The lost cluster will not be restored, so the sessions that wait for it must fail.
            for region in &bank.regions {
                region.is_gone.store(true, Ordering::Relaxed);
                region.successor.get_or_init(|| region.cluster);
            }
        })?;
        let mut payments = Vec::new();
        for session in sessions {
            let paid = session
                .join()
                .map_err(|_| BenchError::Thread { thread: "customer" })?;
            payments.extend(paid?);
        }
        Ok((payments, loss))
    })
}

/// Causes and ends the planned outages.
fn disturb(
    bank: &Bank,
    outages: &[Planned],
    begin: u64,
    clock: Clock,
) -> Result<Option<Loss>, BenchError> {
    let mut loss: Option<Loss> = None;
    for (failure, time) in outages {
        for (at, begins) in [(time.start, true), (time.end, false)] {
            wait(bank, clock, begin + at)?;
            match (*failure, &mut loss) {
                (Failure::Cut(region), _) => bank.cut(region, begins),
                (Failure::Dark(at, site), _) => bank.regions[at].darken(site, begins)?,
                (Failure::Deciders, _) => bank.kill_deciders(begins)?,
                (Failure::Lost(at), None) => loss = Some(Loss::strike(bank, at, begin, clock)?),
                (Failure::Lost(_), Some(loss)) => loss.recover(bank, begin, clock)?,
            }
        }
    }
    Ok(loss)
}

/// One session, with its schedule and the regions between which it pays.
#[derive(Debug)]
struct Load {
    customer: Session,
    from: usize,
    to: usize,
    /// A number that identifies the session, and is the upper half of its payments' ids.
    number: u64,
    due: Schedule,
}

/// Registers the sessions of one region, before the measurement starts.
fn sessions(
    options: &WorldOptions,
    bank: &Bank,
    from: usize,
    ledger_regions: &[usize],
) -> Result<Vec<Load>, BenchError> {
    let (share, mut loads) = (f64::from(options.abroad) / 100.0, Vec::new());
    let others: Vec<usize> = ledger_regions
        .iter()
        .copied()
        .filter(|to| *to != from)
        .collect();
    for session in 0..LOCAL_SESSIONS + REMOTE_SESSIONS {
        let (payees, rate, sharing) = match session < LOCAL_SESSIONS {
            true => (&[from][..], options.rate * (1.0 - share), LOCAL_SESSIONS),
            false => (&others[..], options.rate * share, REMOTE_SESSIONS),
        };
        if rate <= 0.0 || payees.is_empty() {
            continue;
        }
        // The schedules of the regions are staggered, so that they do not all need the
        // processors at once.
        let (regions, rate) = (ledger_regions.len() as u32, rate / sharing as f64);
        let turn = (session % sharing) as u32 * regions + from as u32;
        let number = (from as u64) << 32 | session;
        loads.push(Load {
            customer: bank.register(from, u128::from(number) + (1 << 64))?,
            from,
            // Each session pays only one region, so that a region that is cut off delays no
            // payments to others.
            to: payees[session as usize % payees.len()],
            number,
            due: Schedule::new(0, turn, sharing as u32 * regions, Arrival::Uniform, rate),
        });
    }
    Ok(loads)
}

/// Waits until the time `until`. Fails if the run is stopped before then.
fn wait(bank: &Bank, clock: Clock, until: u64) -> Result<(), BenchError> {
    loop {
        check_stopped(&bank.stopped)?;
        match until.saturating_sub(clock.now()) {
            0 => return Ok(()),
            left => thread::park_timeout(Duration::from_nanos(left).min(POLL)),
        }
    }
}

fn pay(
    bank: &Bank,
    mut load: Load,
    period: Range<u64>,
    clock: Clock,
) -> Result<Vec<Payment>, BenchError> {
    let (from, to, session, begin) = (load.from, load.to, u128::from(load.number), period.start);
    let (region, mut payments) = (&bank.regions[from], Vec::new());
    let id = |number: u64| session << 64 | u128::from(number + 1) << 4;
    let send = |requests: &[Request]| {
        let of_request = |one: &Request| transfers(id(one.number), region, &bank.regions[to]);
        let events = Vec::from_iter(requests.iter().flat_map(of_request));
        match load.customer.submit(&events) {
            // The region is lost, so these payments stay in doubt.
            Err(error @ BenchError::Cancelled { .. }) if region.is_gone.load(Ordering::Relaxed) => {
                region.successor.wait();
                load.customer = bank.register(from, session + (1 << 64))?;
                Ok(ended(Err(error)))
            }
            reply => Ok(ended(Ok(reply?))),
        }
    };
    let record = |record: Record| {
        let is_answered = record.outcome != Outcome::InDoubt;
        payments.push(Payment {
            id: id(record.number),
            from,
            to,
            due_ns: record.due - begin,
            latency_ns: (record.ended - record.due) * u64::from(is_answered),
            is_created: record.outcome.is_created(),
        });
    };
    let mut driver = Driver::new(clock, Some(load.due));
    (driver.period, driver.merged_max, driver.tolerates_doubt) = (period, BATCH_MAX, true);
    driver.run(|| !bank.stopped.load(Ordering::Relaxed), send, record)?;
    check_stopped(&bank.stopped).map(|()| payments)
}

fn open_accounts(bank: &Bank, at: usize) -> Result<(), BenchError> {
    let account = |id: u128| Account::new(id, bank.regions[at].ledger(), 1);
    let accounts = Vec::from_iter(bank.accounts(at).into_iter().map(account));
    bank.register(at, 1)?.create(&accounts).map(drop)
}

/// Repeats a payment until it succeeds, because regions need some time to connect after their
/// start.
fn meet(bank: &Bank, from: usize, to: usize) -> Result<(), BenchError> {
    let region = &bank.regions[from];
    let client = (2 << 64) + ((from as u128) << 32 | to as u128);
    let customer = bank.register(from, client)?;
    let mut statuses = Vec::new();
    for attempt in 0..20_u128 {
        let id = FIRST + (client << 16) % FIRST + attempt * 16;
        let results = customer.submit(&transfers(id, region, &bank.regions[to]))?;
        if Outcome::of(&results).is_created() {
            return Ok(());
        }
        statuses = results.iter().map(|result| result.status.get()).collect();
    }
    Err(BenchError::Option {
        option: "--world",
        given: format!("{} to {}: {statuses:?}", region.name, bank.regions[to].name),
        wanted: "regions that reach each other",
    })
}
