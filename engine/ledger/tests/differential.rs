//! A differential test that applies random commands to the ledger and to the reference model, and
//! compares every result and balance.
//!
//! It runs 90,000 events by default. `LEDGER_EVENTS=20000000` sets the number of events, and
//! `LEDGER_SEED=7` sets the first seed. A failure prints the seed that reproduces it.

use std::collections::BTreeSet;

use ledger::account::{Account, AccountFlags};
use ledger::credit_limit::CreditLimit;
use ledger::instruction::operation;
use ledger::ledger::Ledger;
use ledger::limits::{Limits, SAFE_RETRIES_LEVEL};
use ledger::status::{CreateAccountStatus, CreateTransferStatus, CreditLimitStatus};
use ledger::transfer::{Transfer, TransferFlags};
use machine::levels::LEVEL_MIN;
use machine::state_machine::StateMachine;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use zerocopy::IntoBytes;

use crate::aged::Aged;
use crate::changes;
use crate::commands::{command, execute, scrub};
use crate::credit_limits;
use crate::periods;
use crate::script::{World, cases, results};
use crate::twin::{Twin, raise};

pub(crate) struct SeededRandom(pub(crate) ChaCha8Rng);

impl SeededRandom {
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0.next_u64() % bound
    }

    /// Returns true with a probability of one in `times`.
    pub(crate) fn once_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    pub(crate) fn one_of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }
}

#[derive(Clone, Copy)]
enum IdOrder {
    Rising,
    Random,
    /// Two clients alternate, one with small ids and one with huge ids.
    TwoStreams,
}

/// The event generator. It remembers recent events, so that later ones can retry, post or void
/// them.
struct Ended {
    random: SeededRandom,
    accounts: u64,
    next_id: u128,
    order: IdOrder,
    recent: Vec<Transfer>,
    limits: Vec<CreditLimit>,
    /// The last timestamp that was given to an imported event.
    imported: u64,
}

impl Ended {
    fn account_id(&mut self) -> u128 {
        match self.random.below(200) {
            0 => 0,
            1 => u128::MAX,
            _ => u128::from(1 + self.random.below(self.accounts)),
        }
    }

    fn account(&mut self, imports: bool) -> Account {
        let random = &mut self.random;
        let mut flags = AccountFlags::NONE;
        for (flag, times) in [
            (AccountFlags::LINKED, 12),
            (AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS, 6),
            (AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS, 6),
            (AccountFlags::HISTORY, 4),
            (AccountFlags::CLOSED, 60),
            (AccountFlags(1 << 9), 200),
        ] {
            if random.once_in(times) {
                flags = flags | flag;
            }
        }
        if imports != random.once_in(50) {
            flags = flags | AccountFlags::IMPORTED;
        }
        let mut account = Account {
            user_data_128: u128::from(random.below(2)).into(),
            user_data_64: random.below(2).into(),
            user_data_32: u32::from(random.once_in(2)).into(),
            ledger: (1 + u32::from(random.once_in(8)) - u32::from(random.once_in(100)).min(1))
                .into(),
            code: (1 - u16::from(random.once_in(100))).into(),
            flags: flags.0.into(),
            ..Account::default()
        };
        for field in [
            &mut account.debits_pending,
            &mut account.debits_posted,
            &mut account.credits_pending,
            &mut account.credits_posted,
        ] {
            *field = u128::from(random.once_in(200)).into();
        }
        account.reserved = u32::from(random.once_in(200)).into();
        account.timestamp = self.timestamp(flags.has(AccountFlags::IMPORTED)).into();
        account.id = self.account_id().into();
        account
    }

    fn timestamp(&mut self, imported: bool) -> u64 {
        if !imported {
            return u64::from(self.random.once_in(200));
        }
        match self.random.below(30) {
            0 => 0,
            1 => u64::MAX,
            2 => 1 << 62,
            3 => self.imported.saturating_sub(self.random.below(20)),
            _ => {
                self.imported += 1 + self.random.below(3);
                self.imported
            }
        }
    }

    fn transfer(&mut self, imports: bool) -> Transfer {
        // Sometimes retry a recent transfer, either unchanged or with one field changed.
        if !self.recent.is_empty() && self.random.once_in(8) {
            let mut event = self.recent[self.random.below(self.recent.len() as u64) as usize];
            if self.random.once_in(2) {
                self.spoil(&mut event);
            }
            return event;
        }
        self.next_id += 1;
        let id = match self.order {
            IdOrder::Rising => self.next_id,
            IdOrder::Random => self
                .next_id
                .wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835),
            IdOrder::TwoStreams => (self.next_id & 1) << 100 | self.next_id,
        };
        let mut event = if self.random.once_in(3) {
            self.second_phase(id)
        } else {
            self.first_phase(id)
        };
        let mut flags = event.flags();
        if self.random.once_in(10) {
            flags = flags | TransferFlags::LINKED;
        }
        if imports != self.random.once_in(60) {
            flags = flags | TransferFlags::IMPORTED;
        }
        event.flags = flags.0.into();
        event.timestamp = self.timestamp(flags.has(TransferFlags::IMPORTED)).into();
        if self.random.once_in(12) {
            self.spoil(&mut event);
        }
        if self.recent.len() < 64 {
            self.recent.push(event);
        } else {
            let index = self.random.below(64) as usize;
            self.recent[index] = event;
        }
        event
    }

    /// Returns a retry of a stored transfer. An imported transfer is retried as the application may
    /// originally have sent it, without the `IMPORTED` flag and the timestamp.
    fn repetition(&mut self, world: &World) -> Transfer {
        let nth = self
            .random
            .below(world.model.transfers().count().max(1) as u64);
        let mut event = world
            .model
            .transfers()
            .nth(nth as usize)
            .unwrap_or_default();
        event.flags = (event.flags.get() & !TransferFlags::IMPORTED.0).into();
        event.timestamp = 0.into();
        event.timeout = (self.random.one_of(&[event.timeout.get(), 7])).into();
        if self.random.once_in(2) {
            self.spoil(&mut event);
        }
        event
    }

    /// Returns a change of a credit limit, which may be new, a retry, or one that reuses a
    /// transfer's id.
    fn limit(&mut self) -> CreditLimit {
        if !self.limits.is_empty() && self.random.once_in(6) {
            let mut change = self.limits[self.random.below(self.limits.len() as u64) as usize];
            match self.random.below(6) {
                0 => change.account_id = self.account_id().into(),
                1 => change.amount = self.amount().into(),
                _ => {}
            }
            return change;
        }
        self.next_id += 1;
        let id = match self.random.below(40) {
            0 => 0,
            1 => u128::MAX,
            2 | 3 if !self.recent.is_empty() => self.recent[0].id.get(),
            _ => self.next_id,
        };
        let change = CreditLimit {
            id: id.into(),
            account_id: self.account_id().into(),
            amount: self.amount().into(),
            timestamp: u64::from(self.random.once_in(100)).into(),
            ledger: (1 + u32::from(self.random.once_in(20))).into(),
            reserved: u32::from(self.random.once_in(100)).into(),
        };
        self.limits.push(change);
        change
    }

    fn amount(&mut self) -> u128 {
        match self.random.below(40) {
            0 => u128::MAX,
            1 => u128::MAX / 2,
            2 => u128::MAX / 4,
            3 | 4 => 0,
            _ => u128::from(self.random.below(50)),
        }
    }

    fn first_phase(&mut self, id: u128) -> Transfer {
        let mut flags = TransferFlags::NONE;
        let mut timeout = 0;
        if self.random.once_in(2) {
            flags = flags | TransferFlags::PENDING;
            timeout = if self.random.once_in(2) {
                self.random.below(6)
            } else {
                0
            };
        }
        for (flag, times) in [
            (TransferFlags::BALANCING_DEBIT, 8),
            (TransferFlags::BALANCING_CREDIT, 8),
            (TransferFlags::CLOSING_DEBIT, 50),
            (TransferFlags::CLOSING_CREDIT, 50),
        ] {
            if self.random.once_in(times) {
                flags = flags | flag;
            }
        }
        Transfer {
            id: id.into(),
            debit_account_id: self.account_id().into(),
            credit_account_id: self.account_id().into(),
            amount: self.amount().into(),
            user_data_128: u128::from(self.random.below(3)).into(),
            user_data_64: self.random.below(3).into(),
            user_data_32: (self.random.below(3) as u32).into(),
            timeout: (timeout as u32).into(),
            ledger: 1.into(),
            code: 1.into(),
            flags: flags.0.into(),
            ..Transfer::default()
        }
    }

    fn second_phase(&mut self, id: u128) -> Transfer {
        let posts = self.random.once_in(2);
        let flags = if posts {
            TransferFlags::POST_PENDING_TRANSFER
        } else {
            TransferFlags::VOID_PENDING_TRANSFER
        };
        let known = self
            .recent
            .iter()
            .filter(|t| t.flags().has(TransferFlags::PENDING))
            .count() as u64;
        let mut event = Transfer::new(id, 0, 0).with_flags(flags);
        if known > 0 {
            let index = self.random.below(known) as usize;
            let pending = self
                .recent
                .iter()
                .filter(|t| t.flags().has(TransferFlags::PENDING))
                .nth(index);
            let pending = *pending.expect("it was counted");
            event.pending_id = pending.id;
            if self.random.once_in(3) {
                event.debit_account_id = pending.debit_account_id;
                event.credit_account_id = pending.credit_account_id;
                event.ledger = pending.ledger;
                event.code = pending.code;
            }
            event.amount = match self.random.below(6) {
                0 => pending.amount,
                1 => u128::from(self.random.below(50)).into(),
                _ if posts => u128::MAX.into(),
                _ => 0.into(),
            };
        } else {
            event.pending_id = u128::from(self.random.below(40)).into();
        }
        event
    }

    /// Generates the next command when `done` of `events` events have run. Returns its number of
    /// events, its operation and its body.
    fn command(&mut self, done: usize, events: usize) -> (usize, u8, Vec<u8>) {
        let size_max = if self.random.once_in(4) { 40 } else { 6 };
        let size = 1 + self.random.below(size_max) as usize;
        if self.random.once_in(40) {
            return (size, operation::PULSE, Vec::new());
        }
        let mut body = Vec::new();
        if self.random.once_in(12) {
            (0..size).for_each(|_| body.extend_from_slice(self.limit().as_bytes()));
            return (size, operation::SET_CREDIT_LIMITS, body);
        }
        // Imports happen early in a run, because later almost all of them would be refused for
        // their timestamps.
        let imports = done < events / 4 && self.random.once_in(3);
        if done < 30 || self.random.once_in(12) {
            (0..size).for_each(|_| body.extend_from_slice(self.account(imports).as_bytes()));
            return (size, operation::CREATE_ACCOUNTS, body);
        }
        (0..size).for_each(|_| body.extend_from_slice(self.transfer(imports).as_bytes()));
        (size, operation::CREATE_TRANSFERS, body)
    }

    /// Changes one field of the event to a value that is likely to violate a rule.
    fn spoil(&mut self, event: &mut Transfer) {
        match self.random.below(15) {
            0 => event.id = self.random.one_of(&[0, u128::MAX, 1, 2]).into(),
            1 => event.debit_account_id = self.random.one_of(&[0, u128::MAX, 1, 2, 77]).into(),
            2 => event.credit_account_id = self.random.one_of(&[0, u128::MAX, 1, 2, 77]).into(),
            3 => event.credit_account_id = event.debit_account_id,
            4 => event.amount = self.amount().into(),
            5 => {
                event.pending_id = self
                    .random
                    .one_of(&[0, 1, u128::MAX, event.id.get(), 9_999_999])
                    .into()
            }
            6 => event.user_data_128 = u128::from(self.random.below(3)).into(),
            7 => event.user_data_64 = self.random.below(3).into(),
            8 => event.user_data_32 = (self.random.below(3) as u32).into(),
            9 => {
                event.timeout = (self.random.one_of(&[0, 1, 2, u64::from(u32::MAX)]) as u32).into()
            }
            10 => event.ledger = (self.random.below(3) as u32).into(),
            11 => event.code = (self.random.below(3) as u16).into(),
            12 => event.flags = (event.flags.get() ^ (1 << self.random.below(16))).into(),
            13 => event.timestamp = self.random.below(3).into(),
            _ => event.flags = (event.flags.get() ^ TransferFlags::LINKED.0).into(),
        }
    }
}

const EVENTS_PER_WORLD: usize = 1_500;
/// This many events are enough for every status to occur.
const EVENTS_BY_DEFAULT: u64 = 90_000;

/// A command that was applied, recorded so that it can be replayed.
struct Recorded {
    time: u64,
    operation: u8,
    body: Vec<u8>,
}

/// Chooses random table limits for a run of `events` events. They are sometimes too small, so that
/// tables fill up.
fn limits(random: &mut SeededRandom, events: usize) -> Limits {
    Limits {
        accounts_max: 8 + random.below(20) as usize,
        transfers_max: if random.once_in(3) {
            events / 4
        } else {
            events
        },
        pendings_max: if random.once_in(3) { 12 } else { events },
        chapter_rows: 16,
        unshelved_max: events * 2,
    }
}

/// Runs one random history and returns its final digest. It adds each operation and status that
/// occurred to `seen`.
fn run_world(seed: u64, events: usize, is_upgraded: bool, seen: &mut BTreeSet<(u8, u32)>) -> u128 {
    let mut random = SeededRandom(ChaCha8Rng::seed_from_u64(seed));
    let late = random.once_in(8);
    let limits = limits(&mut random, events);
    let accounts = 6 + random.below(20);
    let order = random.one_of(&[IdOrder::Rising, IdOrder::Random, IdOrder::TwoStreams]);
    let mut outcome = Ended {
        random,
        accounts,
        next_id: 1_000,
        order,
        recent: Vec::new(),
        limits: Vec::new(),
        imported: 1_000_000_000,
    };
    let mut world = World::new(limits);
    world.twin = Twin::new(limits, seed);
    world.time = if late {
        (1 << 63) - (1 << 51)
    } else {
        2_000_000_000
    };
    if is_upgraded {
        // A third of these runs are at format level 5, because a replay must still execute such entries as before.
        world.upgrade(if seed.is_multiple_of(3) {
            SAFE_RETRIES_LEVEL
        } else {
            LEVEL_MIN
        });
    }
    let mut recorded = Vec::new();
    let mut done = 0;
    while done < events {
        // The clock usually stands still, sometimes advances, and occasionally jumps back.
        match outcome.random.below(20) {
            0..6 => world.time += outcome.random.below(1_500_000_000),
            6 => {
                world.time = world
                    .time
                    .saturating_sub(outcome.random.below(3_000_000_000))
            }
            _ => {}
        }
        let (size, operation, mut body) = outcome.command(done, events);
        if is_upgraded && operation == operation::CREATE_TRANSFERS && outcome.random.once_in(4) {
            body.extend_from_slice(outcome.repetition(&world).as_bytes());
        }
        let reply = world.apply(operation, &body);
        seen.extend(
            results(&reply)
                .iter()
                .map(|result| (operation, result.status.get())),
        );
        recorded.push(Recorded {
            time: world.time,
            operation,
            body,
        });
        done += size;
    }
    check_end(&mut world);
    credit_limits::check_world(&world);
    changes::check_world(&world);
    periods::check_world(&world, |bound| outcome.random.below(bound));
    check_replay(&world, limits, &recorded);
    if is_upgraded {
        check_horizon(seed, world.ledger.level(), limits, &recorded);
    }
    world.ledger.digest()
}

/// Checks the stored transfers, the counts and the balance limits at the end of a run.
fn check_end(world: &mut World) {
    scrub(&mut world.ledger);
    assert!(
        !world.ledger.hooks().health.is_damaged() && !world.twin.ledger.hooks().health.is_damaged()
    );
    for transfer in world.model.transfers() {
        assert_eq!(world.transfer(transfer.id.get()), Some(transfer));
    }
    let audit = world.ledger.audit();
    assert_eq!(
        audit.transfers.get(),
        world.model.transfers().count() as u64
    );
    assert_eq!(audit.ids_spent.get(), world.model.failed_len() as u64);
    assert_eq!(audit.pendings_open.get(), world.model.open_len() as u64);
    assert!(audit.conserves());
    for account in world.model.accounts() {
        let debits = account
            .debits_pending
            .get()
            .checked_add(account.debits_posted.get());
        let credits = account
            .credits_pending
            .get()
            .checked_add(account.credits_posted.get());
        let (debits, credits) = (
            debits.expect("no sum wraps"),
            credits.expect("no sum wraps"),
        );
        let limits = world.model.credit_limits(account.id.get());
        let credit = limits.map(|limit| limit.amount.get()).max().unwrap_or(0);
        let (own_debits, own_credits) = (account.debits_posted.get(), account.credits_posted.get());
        let flags = account.flags();
        if flags.has(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS) {
            assert!(debits <= own_credits.saturating_add(credit));
        }
        if flags.has(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS) {
            assert!(credits <= own_debits.saturating_add(credit));
        }
    }
}

/// Replays the recorded commands on a fresh ledger. For speed, it compares only the final state and
/// the chapters.
fn check_replay(world: &World, limits: Limits, recorded: &[Recorded]) {
    // A different hash seed for the indexes must not affect any result.
    let seed = 0x0123_4567_89AB_CDEF << 60;
    let mut ledger = Ledger::with_seed(limits, seed).expect("the limits were sound before");
    if world.ledger.level() >= SAFE_RETRIES_LEVEL {
        ledger.raise(world.ledger.level());
    }
    for (index, one) in (1..).zip(recorded) {
        raise(&mut ledger, one.time);
        let command = command(index, one.time, one.operation, &one.body);
        execute(&mut ledger, command);
    }
    assert_eq!(ledger.digest(), world.ledger.digest());
    assert_eq!(ledger.audit(), world.ledger.audit());
    // Chapters that are all written at the end must equal those that the second ledger (`twin`) wrote
    // during the run.
    world.twin.check_bytes(&mut ledger);
}

/// Replays the recorded commands on a replica that keeps old history out of memory, and then sends all
/// of them again.
fn check_horizon(seed: u64, level: u8, limits: Limits, recorded: &[Recorded]) {
    let disk = seed.is_multiple_of(4).then_some(0);
    let mut aged = Aged::new(limits, seed, 1 << 20, disk);
    aged.level = level;
    for command in recorded.iter().chain(recorded) {
        let proposed = aged.propose(command.time, command.operation, &command.body);
        proposed.expect("the store is there");
    }
    aged.settle();
}

fn setting(name: &str) -> Option<u64> {
    std::env::var(name)
        .ok()
        .and_then(|value| value.parse().ok())
}

/// Pins the digest on which all builds must agree. The
/// value may change only if the generator or the digest function changes.
#[test]
fn forty_worlds_have_the_digest_that_was_recorded() {
    let mut sum = 0_u128;
    for seed in 1..=40 {
        let digest = run_world(seed, EVENTS_PER_WORLD, false, &mut BTreeSet::new());
        sum = sum.rotate_left(1) ^ digest;
    }
    assert_eq!(format!("{sum:032x}"), "01bcba9a24053c8f00e53801c5732785");
}

/// Every transfer follows the rules of the ledger, debits equal credits, and a repeated transfer moves no money.
#[test]
fn ledger_and_model_agree_in_every_status_and_balance() {
    let events = setting("LEDGER_EVENTS").unwrap_or(cases(EVENTS_BY_DEFAULT)) as usize;
    let first = setting("LEDGER_SEED").unwrap_or(1);
    let mut seen = BTreeSet::new();
    for seed in first..first + events.div_ceil(EVENTS_PER_WORLD) as u64 {
        let run = || run_world(seed, EVENTS_PER_WORLD, seed % 2 == 0, &mut seen);
        let run = std::panic::AssertUnwindSafe(run);
        if let Err(cause) = std::panic::catch_unwind(run) {
            eprintln!("to see it again: LEDGER_SEED={seed} LEDGER_EVENTS=1");
            std::panic::resume_unwind(cause);
        }
    }
    if events < EVENTS_BY_DEFAULT as usize {
        return;
    }
    for status in CreateAccountStatus::ALL {
        let met = seen.contains(&(operation::CREATE_ACCOUNTS, status.number()));
        assert!(met, "no account was ever answered {}", status.name());
    }
    for status in CreditLimitStatus::ALL {
        let met = seen.contains(&(operation::SET_CREDIT_LIMITS, status.number()));
        assert!(
            met,
            "no change of a limit was ever answered {}",
            status.name()
        );
    }
    // The reference ledger loses no rows.
    let is_possible =
        |status: &&CreateTransferStatus| **status != CreateTransferStatus::OutcomeLost;
    for status in CreateTransferStatus::ALL.iter().filter(is_possible) {
        let met = seen.contains(&(operation::CREATE_TRANSFERS, status.number()));
        assert!(met, "no transfer was ever answered {}", status.name());
    }
}
