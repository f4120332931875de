//! Customers who pay by a schedule, within their region and to others.

use crate::clock::{Clock, nanos};
use crate::error::BenchError;
use crate::options::Arrival;
use crate::schedule::Schedule;
use crate::world::bank::{Bank, PAYEE, PAYER, Region, owed};
use crate::world::customer::Customer;
use crate::world::outage::{Failure, Planned};
use crate::world::{WorldOptions, check_stopped};
use ledger::account::Account;
use ledger::status::{CreateAccountStatus, CreateTransferStatus};
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS};
use std::thread;
use std::time::Duration;

/// Sessions of a region for payments within it; each has one in progress.
const AT_HOME: u64 = 8;
/// Sessions for payments to other regions, which take up to a second.
const ABROAD: u64 = 24;
/// Payments that are due together share a request, up to this many.
const TOGETHER: usize = 2_000;
/// How often somebody who waits looks whether the run was stopped.
const LOOK: Duration = Duration::from_millis(50);
/// The id of the first payment to another region, before the load: it opens connections and finds the leaders.
const FIRST: u128 = 1 << 96;

/// One payment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Payment {
    pub(crate) id: u128,
    pub(crate) from: usize,
    /// The payee's region, which may be the same.
    pub(crate) to: usize,
    /// The scheduled time, in nanoseconds since the load began.
    pub(crate) due_ns: u64,
    /// From the scheduled time to the answer.
    pub(crate) latency_ns: u64,
    /// Whether the customer was told that it has happened.
    pub(crate) is_created: bool,
}

/// The transfers of a payment.
pub(crate) fn transfers(id: u128, from: &Region, to: &Region) -> Vec<Transfer> {
    let transfer = |id: u128, region: &Region, sides: (u128, u128)| Transfer {
        id: id.into(),
        debit_account_id: sides.0.into(),
        credit_account_id: sides.1.into(),
        amount: 1.into(),
        ledger: region.ledger().into(),
        code: 1.into(),
        ..Transfer::default()
    };
    if from.cluster == to.cluster {
        return vec![transfer(id, from, (PAYER, PAYEE))];
    }
    let [owes, is_owed] = owed(from, to);
    let mut first = transfer(id, from, (PAYER, owes));
    first.flags = TransferFlags::LINKED.0.into();
    vec![first, transfer(id + 1, to, (is_owed, PAYEE))]
}

/// Runs the whole load, with its outages.
pub(crate) fn run(
    options: &WorldOptions,
    bank: &Bank,
    outages: &[Planned],
    clock: Clock,
) -> Result<Vec<Payment>, BenchError> {
    let keepers: Vec<usize> = (0..bank.regions.len())
        .filter(|at| !bank.regions[*at].decides)
        .collect();
    for &at in &keepers {
        open_accounts(bank, at)?;
    }
    for &from in &keepers {
        for &to in keepers
            .iter()
            .filter(|to| **to != from && options.abroad > 0)
        {
            meet(bank, from, to)?;
        }
    }
    let loads = sessions(options, bank, &keepers)?;
    let begin = clock.now();

    thread::scope(|scope| {
        let start = |load| scope.spawn(move || pay(bank, load, begin, clock));
        let sessions: Vec<_> = loads.into_iter().map(start).collect();
        for (failure, time) in outages {
            for (at, begins) in [(time.start, true), (time.end, false)] {
                wait(bank, clock, begin + at)?;
                match failure {
                    Failure::Cut(region) => bank.cut(*region, begins),
                    Failure::Deciders => bank.kill_deciders(options, begins)?,
                }
            }
        }
        let mut payments = Vec::new();
        for session in sessions {
            let paid = session
                .join()
                .map_err(|_| BenchError::Thread { thread: "customer" })?;
            payments.extend(paid?);
        }
        Ok(payments)
    })
}

/// The load of a session.
#[derive(Debug)]
struct Load {
    customer: Customer,
    from: usize,
    to: usize,
    /// Unique among the sessions.
    place: u64,
    /// Since it began, as the schedule's instants.
    end: u64,
    due: Schedule,
}

/// Registers all sessions, before the clock runs.
fn sessions(
    options: &WorldOptions,
    bank: &Bank,
    keepers: &[usize],
) -> Result<Vec<Load>, BenchError> {
    let (share, mut loads) = (f64::from(options.abroad) / 100.0, Vec::new());
    for &from in keepers {
        let others: Vec<usize> = keepers.iter().copied().filter(|to| *to != from).collect();
        for session in 0..AT_HOME + ABROAD {
            let (payees, rate, sharing) = match session < AT_HOME {
                true => (&[from][..], options.rate * (1.0 - share), AT_HOME),
                false => (&others[..], options.rate * share, ABROAD),
            };
            if rate <= 0.0 || payees.is_empty() {
                continue;
            }
            let (turn, rate) = ((session % sharing) as u32, rate / sharing as f64);
            let place = (from as u64) << 32 | session;
            loads.push(Load {
                customer: bank.register(from, u128::from(place) + (1 << 64))?,
                from,
                // One payee for each session: a region that is cut off delays no payments to others.
                to: payees[session as usize % payees.len()],
                place,
                end: nanos(options.duration),
                due: Schedule::new(0, turn, sharing as u32, Arrival::Uniform, rate),
            });
        }
    }
    Ok(loads)
}

/// Waits for an instant; an error if the run is stopped before.
fn wait(bank: &Bank, clock: Clock, until: u64) -> Result<(), BenchError> {
    loop {
        check_stopped(&bank.stopped)?;
        match until.saturating_sub(clock.now()) {
            0 => return Ok(()),
            left => thread::park_timeout(Duration::from_nanos(left).min(LOOK)),
        }
    }
}

fn pay(bank: &Bank, mut load: Load, begin: u64, clock: Clock) -> Result<Vec<Payment>, BenchError> {
    let (from, to, place) = (load.from, load.to, load.place);
    let region = &bank.regions[from];
    let mut payments = Vec::new();
    while load.due.peek() < load.end {
        wait(bank, clock, begin + load.due.peek())?;
        let (first, mut events) = (payments.len(), Vec::new());
        let until = (clock.now() - begin + 1).min(load.end);
        while load.due.peek() < until && payments.len() < first + TOGETHER {
            let id = u128::from(place) << 64 | (payments.len() as u128 + 1) << 4;
            events.extend(transfers(id, region, &bank.regions[to]));
            payments.push(Payment {
                id,
                from,
                to,
                due_ns: load.due.take(),
                latency_ns: 0,
                is_created: false,
            });
        }
        let statuses = load.customer.create(CREATE_TRANSFERS, &events)?;
        let (answered, created) = (clock.now() - begin, CreateTransferStatus::Created.number());
        let each = statuses.chunks(events.len() / (payments.len() - first));
        for (payment, statuses) in payments[first..].iter_mut().zip(each) {
            payment.latency_ns = answered.saturating_sub(payment.due_ns);
            payment.is_created = statuses.iter().all(|status| *status == created);
        }
    }
    Ok(payments)
}

fn open_accounts(bank: &Bank, at: usize) -> Result<(), BenchError> {
    let region = &bank.regions[at];
    let account = |id: u128| Account {
        id: id.into(),
        ledger: region.ledger().into(),
        code: 1.into(),
        ..Account::default()
    };
    let accounts: Vec<Account> = bank.accounts(at).into_iter().map(account).collect();
    let mut customer = bank.register(at, 1)?;
    let statuses = customer.create(CREATE_ACCOUNTS, &accounts)?;
    let created = CreateAccountStatus::Created.number();
    match statuses.into_iter().find(|status| *status != created) {
        None => Ok(()),
        Some(status) => Err(BenchError::AccountRefused {
            node: 1,
            group: 0,
            status,
        }),
    }
}

/// Repeats a payment until it succeeds, because regions need a moment to connect after their start.
fn meet(bank: &Bank, from: usize, to: usize) -> Result<(), BenchError> {
    let region = &bank.regions[from];
    let client = (2 << 64) + ((from as u128) << 32 | to as u128);
    let mut customer = bank.register(from, client)?;
    let mut statuses = Vec::new();
    for attempt in 0..20_u128 {
        let id = FIRST + (client << 16) % FIRST + attempt * 16;
        statuses = customer.create(CREATE_TRANSFERS, &transfers(id, region, &bank.regions[to]))?;
        if statuses
            .iter()
            .all(|status| *status == CreateTransferStatus::Created.number())
        {
            return Ok(());
        }
    }
    Err(BenchError::Option {
        option: "--world",
        given: format!("{} to {}: {statuses:?}", region.name, bank.regions[to].name),
        wanted: "regions that reach each other",
    })
}
