//! Measures a ledger as a follower runs it under sustained load: at the newest format level, with chapters, and with
//! old rows leaving memory at the pace that a leader would set.
//!
//! The first half of the transfers is a warm-up, in which the indexes reach their steady size. The
//! digest at the end shows whether two builds have done the same work.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use ledger::account::{Account, AccountFlags};
use ledger::id_index::id_hash;
use ledger::instruction::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS, RESERVE, RESOLVE};
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::transaction::{Context, Reserve, Resolve, number};
use ledger::transfer::{Transfer, TransferFlags};
use machine::levels::LEVEL_MAX;
use machine::state_machine::StateMachine;
use zerocopy::IntoBytes;

use crate::{BATCH, Chapter, Hand, Seen, nanos_since, write_chapters};

const CHAPTER_ROWS: usize = 1 << 16;
const VOLUME_ROWS: usize = 8 * CHAPTER_ROWS;
/// The operation of the log entry that moves the horizon, below which rows leave memory.
const MOVE_HORIZON: u8 = 226;
/// The number of clients, each of which posts its own holds.
const SESSIONS: usize = 8;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ids {
    Rising,
    /// The ids rise, except for one random id in every eighth request.
    MostlyRising,
    Random,
}

#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) name: &'static str,
    /// True for the mix of `quorate bench bank`, and false for plain transfers.
    is_mix: bool,
    ids: Ids,
    accounts: u64,
    batch: usize,
    timeout: u32,
    /// True if each currency exchange also involves another group, so that prepared transactions are open during every
    /// request.
    has_intents: bool,
    /// If this is n > 0, the benchmark times only retries, each of which repeats the request that was sent n requests
    /// earlier.
    repeats: usize,
}

const MIX: Load = Load {
    name: "sustained mix",
    is_mix: true,
    ids: Ids::Random,
    accounts: 10_000,
    batch: BATCH,
    timeout: 0,
    has_intents: false,
    repeats: 0,
};
const PLAIN: Load = Load {
    name: "sustained plain",
    is_mix: false,
    ids: Ids::Rising,
    ..MIX
};

#[rustfmt::skip]
pub(crate) const LOADS: &[Load] = &[
    Load { name: "sustained mix, full batches", ..MIX },
    Load { name: "sustained mix, 1M, timeouts", accounts: 1_000_000, timeout: 3_600, ..MIX },
    Load { name: "sustained mix, intents", has_intents: true, ..MIX },
    Load { name: "sustained mix, batches of 20", batch: 20, ..MIX },
    Load { name: "sustained mix, batches of 1", batch: 1, ..MIX },
    Load { name: "sustained plain, rising", ..PLAIN },
    Load { name: "sustained plain, 1M", accounts: 1_000_000, ..PLAIN },
    Load { name: "sustained plain, few random", ids: Ids::MostlyRising, ..PLAIN },
    Load { name: "sustained plain, all random", ids: Ids::Random, ..PLAIN },
    Load { name: "sustained repeats, rising", repeats: 2, ..PLAIN },
    Load { name: "sustained repeats, random", ids: Ids::Random, repeats: 2, ..PLAIN },
];

/// The generator of a load's requests, which are the same in every run.
struct Requests {
    load: Load,
    draws: u128,
    made: u128,
    holds: [VecDeque<Transfer>; SESSIONS],
    /// The transfers of the current request, and this group's legs of the request's cross-group currency exchanges.
    transfers: Vec<Transfer>,
    legs: Vec<Transfer>,
}

impl Requests {
    fn draw(&mut self) -> u64 {
        self.draws += 1;
        id_hash(self.draws)
    }

    /// Returns a customer's account. The mix chooses by Zipf's law, and plain transfers evenly.
    fn customer(&mut self) -> u128 {
        let (bits, accounts) = (self.draw(), self.load.accounts);
        let unit = (bits >> 11) as f64 / (1_u64 << 53) as f64;
        let rank = match self.load.is_mix {
            true => (accounts as f64).powf(unit) as u64,
            false => bits % accounts,
        };
        u128::from(1 + rank * 0x9E37_79B1 % accounts)
    }

    fn id(&mut self, is_random: bool) -> u128 {
        self.made += 1;
        match is_random {
            true => u128::from(self.draw()) << 64 | u128::from(self.draw()),
            false => (1_790_000_000_000 << 80) + self.made,
        }
    }

    fn fill(&mut self, request: usize) {
        self.transfers.clear();
        self.legs.clear();
        while self.transfers.len() + self.legs.len() < self.load.batch.min(BATCH - 1) {
            self.add_payment(request % SESSIONS);
        }
        if self.load.ids == Ids::MostlyRising && request.is_multiple_of(8) {
            self.transfers[0].id = self.id(true).into();
        }
        let is_hold = |one: &&Transfer| one.flags().has(TransferFlags::PENDING);
        self.holds[request % SESSIONS].extend(self.transfers.iter().filter(is_hold));
    }

    fn add_payment(&mut self, session: usize) {
        let (bits, from, to) = (self.draw(), self.customer(), self.customer());
        let accounts = u128::from(self.load.accounts);
        let to = if to == from { from % accounts + 1 } else { to };
        let (fees, liquidity) = (accounts + 1, accounts + 2);
        let mut transfer = |from, to| {
            Transfer::new(self.id(self.load.ids == Ids::Random), 1, 1)
                .between(from, to)
                .with_amount(1 + u128::from(bits >> 50))
        };
        let [payment, fee, sold, bought] =
            [(from, to), (from, fees), (from, liquidity), (liquidity, to)]
                .map(|(from, to)| transfer(from, to));
        let linked = |one: Transfer| one.with_flags(TransferFlags::LINKED);
        match if self.load.is_mix { bits % 100 } else { 0 } {
            55..70 => self.transfers.push(payment.pending(self.load.timeout)),
            70..85 if let Some(hold) = self.holds[session].pop_front() => {
                let (id, pending_id) = (payment.id, hold.id);
                self.transfers.push(Transfer {
                    id,
                    pending_id,
                    flags: TransferFlags::POST_PENDING_TRANSFER.0.into(),
                    timeout: 0.into(),
                    ..hold
                });
            }
            85..95 => self.transfers.extend([linked(payment), fee]),
            95.. if self.load.has_intents => self.legs.push(linked(sold)),
            95.. => self.transfers.extend([linked(sold), bought]),
            _ => self.transfers.push(payment),
        }
    }

    /// Returns the bodies that reserve and post the legs of the current request.
    fn transactions(&self, request: usize) -> (Vec<u8>, Vec<u8>) {
        let (mut reserves, mut resolves) = (Vec::new(), Vec::new());
        for (leg, chain) in self.legs.iter().zip(0..) {
            let number = number(1, 1, request as u32, chain).into();
            let mut context = Context::default();
            context.fingerprint.set(id_hash(leg.id.get()) | 1);
            context.flags.set(Context::AT_HOME);
            let reserve = Reserve {
                number,
                events: 1.into(),
                ..Reserve::default()
            };
            reserves.extend_from_slice(reserve.with_context(context).as_bytes());
            reserves.extend_from_slice(leg.as_bytes());
            let resolve = Resolve {
                number,
                posts: 1.into(),
                ..Resolve::default()
            };
            resolves.extend_from_slice(resolve.as_bytes());
        }
        (reserves, resolves)
    }
}

/// Returns a ledger with the load's accounts. In the mixed workload, the accounts have a balance limit and enough money
/// for the whole run.
fn open(load: &Load, hand: &mut Hand) -> Ledger {
    let last = u128::from(load.accounts) + 3;
    let limits = Limits {
        accounts_max: last as usize,
        chapter_rows: CHAPTER_ROWS,
        ..Limits::default()
    };
    let mut ledger = Ledger::new(limits).expect("the limits of a load are sound");
    ledger.raise(LEVEL_MAX);
    ledger.draw_transfers_from(Arc::new(|_| None));
    let accounts = Vec::from_iter((1..=last).map(|id| match load.is_mix && id < last {
        true => Account::new(id, 1, 1).with_flags(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS),
        false => Account::new(id, 1, 1),
    }));
    for batch in accounts.chunks(BATCH) {
        hand.apply(&mut ledger, CREATE_ACCOUNTS, batch.as_bytes());
    }
    let deposit = |id| {
        Transfer::new(id, 1, 1)
            .between(last, id)
            .with_amount(1 << 40)
    };
    for batch in Vec::from_iter((1..last).filter(|_| load.is_mix).map(deposit)).chunks(BATCH) {
        hand.apply(&mut ledger, CREATE_TRANSFERS, batch.as_bytes());
    }
    ledger
}

/// Moves old rows out of memory. It keeps as many of the newest rows as two index volumes cover.
fn move_horizon(ledger: &mut Ledger, hand: &mut Hand, id_max: u128, horizon: &mut usize) {
    let attached = ledger.chapters() as usize * CHAPTER_ROWS;
    if attached >= *horizon + 3 * VOLUME_ROWS {
        *horizon += VOLUME_ROWS;
        let payload = [*horizon as u128, id_max, 0].map(u128::to_le_bytes);
        hand.apply(ledger, MOVE_HORIZON, payload.as_flattened());
    }
}

pub(crate) fn measure(load: &Load, transfers: usize) {
    let mut hand = Hand::new();
    let mut ledger = open(load, &mut hand);
    let mut requests = Requests {
        load: *load,
        draws: 0,
        made: 0,
        holds: Default::default(),
        transfers: Vec::new(),
        legs: Vec::new(),
    };
    let (mut seen, mut chapter, mut recent) =
        (Seen::default(), Chapter::default(), VecDeque::new());
    let (mut horizon, mut nanos, count) = (0, 0, transfers / load.batch);
    for request in 0..count {
        if request == count / 2 {
            (seen, nanos) = (Seen::default(), 0);
        }
        requests.fill(request);
        let ((reserves, resolves), body) = (requests.transactions(request), &requests.transfers);
        let mut start = Instant::now();
        if !reserves.is_empty() {
            hand.apply(&mut ledger, RESERVE, &reserves);
            assert!(
                !ledger
                    .hooks()
                    .waiting
                    .is_held(CREATE_TRANSFERS, body.as_bytes())
            );
        }
        hand.apply(&mut ledger, CREATE_TRANSFERS, body.as_bytes());
        if !resolves.is_empty() {
            hand.apply(&mut ledger, RESOLVE, &resolves);
        }
        if load.repeats > 0 {
            recent.push_front(body.clone());
            recent.truncate(load.repeats + 1);
            start = Instant::now();
            let earlier = recent.back().expect("one was just added");
            hand.apply(&mut ledger, CREATE_TRANSFERS, earlier.as_bytes());
        }
        nanos += nanos_since(start);
        seen.events += body.len() + requests.legs.len();
        write_chapters(&mut ledger, &mut chapter, &mut seen);
        let id_max = if load.ids == Ids::Rising {
            0
        } else {
            u128::MAX
        };
        move_horizon(&mut ledger, &mut hand, id_max, &mut horizon);
    }
    assert!(ledger.totals().conservation_holds());
    println!(
        "{:<30} apply {:>6.1}   chapters {:>6.1}   memory {:>4} MB   digest {:08x}",
        load.name,
        nanos as f64 / seen.events as f64,
        seen.chapter_nanos as f64 / seen.events as f64,
        ledger.bytes() >> 20,
        ledger.digest() as u32,
    );
}
