//! Clients that pay with cross-group and cross-region transactions, and record every answer.
//!
//! - A payer belongs to one region and prefers one gateway. If that gateway fails, the payer
//!   repeats its request in the same session at the next one.
//! - If a request gets no answer, the payer repeats it from a new session. It also repeats answered
//!   requests, and sends some new ones from two sessions at the same time.
//! - Some chains end with a transfer that the ledger must refuse.

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::random::SeededRandom;
use crate::basics::worker::Workers;
use crate::driver::Driver;
use crate::scenarios::faults::answers::{Attempt, Payment, PaymentAnswer};
use crate::scenarios::faults::cluster::{GROUPS, Ports, account_ids, ledger};
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::client::Client;
use net::tigerbeetle::operation::CREATE_TRANSFERS;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The shortest time between two requests of a payer.
const PACE_NS: u64 = 20_000_000;
/// The number of times that a session sends a request before it gives up.
const TRIES: u32 = 8;
/// The id of an account that does not exist.
pub(super) const MISSING_ACCOUNT: u128 = 404;

/// The payers of a bank, which can be stopped and started again.
#[derive(Debug)]
pub(super) struct Payers {
    idle: Vec<Payer>,
    threads: Workers<Result<Payer, BenchError>>,
    created: Vec<Arc<Created>>,
}

#[derive(Clone, Debug)]
pub(super) struct PayerOptions {
    /// The index of the payer's region, 0 or 1.
    pub(super) region: usize,
    pub(super) ports: Ports,
    /// The index of the node whose gateway the payer prefers.
    pub(super) node: usize,
    /// The indexes of the decision clusters.
    pub(super) deciders: Vec<usize>,
    /// The largest number of chains in a request.
    pub(super) chains_max: usize,
}

/// Counts the payments of one payer that were answered `created`: those within its region, and
/// those to the other region.
type Created = [AtomicU64; 2];

#[derive(Debug)]
struct Payer {
    habits: PayerOptions,
    /// The upper half of the ids of this payer's transfers.
    number: u64,
    random: SeededRandom,
    clock: Clock,
    session: Option<Client>,
    payments: Vec<Payment>,
    /// The payments of each request so far, as indexes into `payments`.
    requests: Vec<Range<usize>>,
    created: Arc<Created>,
}

/// The outcome of one request: its times, and the status of each transfer if it was answered.
struct Exchange {
    sent_at: u64,
    ended_at: u64,
    statuses: Option<Vec<u32>>,
}

impl Payers {
    pub(super) fn new() -> Self {
        Self {
            idle: Vec::new(),
            threads: Workers::new("payer"),
            created: Vec::new(),
        }
    }

    /// Adds a payer, which is idle until the next start.
    pub(super) fn add(&mut self, habits: PayerOptions, seed: u64, clock: Clock) {
        let number = self.created.len() as u64 + 1;
        let created = Arc::<Created>::default();
        self.created.push(Arc::clone(&created));
        self.idle.push(Payer {
            habits,
            number,
            random: SeededRandom::new(seed, &format!("payer {number}")),
            clock,
            session: None,
            payments: Vec::new(),
            requests: Vec::new(),
            created,
        });
    }

    /// Starts a thread for each idle payer.
    pub(super) fn start(&mut self) -> Result<(), BenchError> {
        for mut payer in self.idle.drain(..) {
            let mut driver = Driver::new(payer.clock, None);
            driver.interval_ns = PACE_NS;
            self.threads.spawn(move |is_running| {
                let paid = driver.repeat(is_running, |_| {
                    payer.step();
                    Ok(())
                });
                paid.map(|()| payer)
            })?;
        }
        Ok(())
    }

    /// Stops the payers, and waits until each request in flight is answered or given up.
    pub(super) fn stop(&mut self) -> Result<(), BenchError> {
        for payer in self.threads.stop()? {
            self.idle.push(payer?);
        }
        Ok(())
    }

    /// Counts the created payments of each payer: within its region, and to the other region.
    pub(super) fn created(&self) -> Vec<[u64; 2]> {
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        let of_payer = |created: &Arc<Created>| created.each_ref().map(load);
        self.created.iter().map(of_payer).collect()
    }

    /// Returns all payments so far. The payers must be stopped.
    pub(super) fn payments(&self) -> Vec<Payment> {
        assert_eq!(
            self.idle.len(),
            self.created.len(),
            "the payers are stopped"
        );
        let payments = self.idle.iter().flat_map(|payer| &payer.payments);
        payments.cloned().collect()
    }
}

impl Payer {
    /// Sends one request. At random it repeats an old request from a new session, sends a new one
    /// from two sessions at once, or sends a new one normally.
    fn step(&mut self) {
        let choice = self.random.within(0..8);
        if choice == 0 && !self.requests.is_empty() {
            let earlier = self.random.within(0..self.requests.len());
            self.session = None;
            self.send(self.requests[earlier].clone());
            return;
        }
        let request = self.new_request();
        if choice == 1 {
            self.send_twice(request);
        } else if !self.send(request.clone()) {
            self.send(request);
        }
    }

    /// Sends payments in the payer's session, or in a new one. Returns true if they were answered.
    fn send(&mut self, request: Range<usize>) -> bool {
        let Some(mut session) = self.take_session() else {
            return false;
        };
        let exchange = exchange(&mut session, &self.transfers(&request), self.clock);
        self.record(request, &exchange);
        self.session = exchange.statuses.map(|_| session);
        self.session.is_some()
    }

    /// Sends payments from two sessions at the same time, through different gateways if possible.
    fn send_twice(&mut self, request: Range<usize>) {
        let ports = &self.habits.ports;
        let twin = ports.session((self.habits.node + 1) % ports.gateways.len(), TRIES);
        let (transfers, clock) = (&self.transfers(&request), self.clock);
        let (Some(mut one), Ok(mut other)) = (self.take_session(), twin) else {
            return;
        };
        let exchanges = std::thread::scope(|scope| {
            let other = scope.spawn(|| exchange(&mut other, transfers, clock));
            let one = exchange(&mut one, transfers, clock);
            [one, other.join().expect("an exchange does not panic")]
        });
        for exchange in &exchanges {
            self.record(request.clone(), exchange);
        }
    }

    fn take_session(&mut self) -> Option<Client> {
        let register = || self.habits.ports.session(self.habits.node, TRIES).ok();
        self.session.take().or_else(register)
    }

    fn transfers(&self, request: &Range<usize>) -> Vec<Transfer> {
        let payments = self.payments[request.clone()].iter();
        let transfers = payments.flat_map(|payment| &payment.transfers);
        transfers.map(|(_, transfer)| *transfer).collect()
    }

    fn record(&mut self, request: Range<usize>, exchange: &Exchange) {
        let mut first = 0;
        for payment in &mut self.payments[request] {
            let own = first..first + payment.transfers.len();
            first = own.end;
            let statuses = exchange.statuses.as_ref();
            let answer = statuses.map_or(PaymentAnswer::Unknown, |statuses| {
                PaymentAnswer::of(&statuses[own])
            });
            payment.attempts.push(Attempt {
                sent_at: exchange.sent_at,
                ended_at: exchange.ended_at,
                answer,
            });
            if answer == PaymentAnswer::Created {
                let mut regions = payment.transfers.iter().map(|(region, _)| *region);
                let is_remote = regions.any(|region| region != self.habits.region);
                self.created[usize::from(is_remote)].fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    fn new_request(&mut self) -> Range<usize> {
        let first = self.payments.len();
        for _ in 0..=self.random.within(0..self.habits.chains_max) {
            let payment = self.new_payment();
            self.payments.push(payment);
        }
        self.requests.push(first..self.payments.len());
        first..self.payments.len()
    }

    /// Draws a chain over both groups of the payer's region, over one group of each region, or over
    /// both local groups and a remote one.
    fn new_payment(&mut self) -> Payment {
        let (local, remote) = (self.habits.region, 1 - self.habits.region);
        let group = self.random.within(0..GROUPS as usize) as u32;
        let (first, second) = ((local, group), (local, (group + 1) % GROUPS));
        let third = (remote, self.random.within(0..GROUPS as usize) as u32);
        let (parts, deciders) = match self.random.within(0..3) {
            0 => (vec![first, second], vec![local]),
            kind => {
                let parts = [vec![first, third], vec![first, second, third]];
                let deciders = [&[local][..], &self.habits.deciders].concat();
                (parts[kind - 1].clone(), deciders)
            }
        };
        let first_id = u128::from(self.number) << 64 | (self.payments.len() as u128) << 4 | 1;
        let mut transfers = Vec::new();
        for (id, (region, group)) in (first_id..).zip(parts) {
            let ledger = ledger(region, group);
            // The direction is random. A chain that debits an account which an earlier chain
            // credits must wait for that chain, which keeps requests in flight for longer.
            let debited = self.random.within(0..2);
            let transfer = Transfer::new(id, ledger, 1)
                .between(
                    account_ids(ledger)[debited],
                    account_ids(ledger)[1 - debited],
                )
                .with_amount(self.random.within(1..100) as u128)
                .with_flags(TransferFlags::LINKED);
            transfers.push((region, transfer));
        }
        let (_, last) = transfers.last_mut().expect("a chain has transfers");
        last.flags = TransferFlags::NONE.0.into();
        if self.random.within(0..10) == 0 {
            last.credit_account_id = MISSING_ACCOUNT.into();
        }
        Payment {
            transfers,
            deciders,
            attempts: Vec::new(),
        }
    }
}

fn exchange(session: &mut Client, transfers: &[Transfer], clock: Clock) -> Exchange {
    let sent_at = clock.now();
    let statuses = session.create(CREATE_TRANSFERS, transfers).ok();
    Exchange {
        sent_at,
        ended_at: clock.now(),
        statuses,
    }
}
