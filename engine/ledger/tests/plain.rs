//! Tests that transfers have the same effects on the fast path (`short_path`) as when they are executed one by one.

use ledger::account::{Account, AccountFlags};
use ledger::filter::AccountFilter;
use ledger::instruction::operation::{
    CREATE_ACCOUNTS, CREATE_TRANSFERS, GET_ACCOUNT_TRANSFERS, LOOKUP_TRANSFERS,
};
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::{Transfer, TransferFlags};
use machine::levels::LEVEL_MAX;
use machine::state_machine::StateMachine;
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use std::collections::BTreeSet;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::commands::{attach_due, command, execute, reply_to, scrub, take_snapshot};

fn apply(ledger: &mut Ledger, index: u64, operation: u8, payload: &[u8]) -> Vec<u8> {
    execute(ledger, command(index, index << 24, operation, payload))
}

/// Returns a transfer that suits the fast path. One in ten is altered to be a special case.
fn transfer(id: u128, accounts: u64, random: &mut ChaCha8Rng) -> Transfer {
    let [from, to] = [(); 2].map(|()| u128::from(1 + random.next_u64() % accounts));
    let (mut one, back) = (
        Transfer::new(id, 1, 1).between(from, to).with_amount(7),
        random.next_u32(),
    );
    one.user_data_64 = u64::from(back).into();
    match random.next_u32() % 160 {
        0 => one.id = (id - u128::from(back % 40)).into(),
        1 => one.id = (id - u128::from(back % 4_000)).into(),
        2 => one.id = [0, u128::MAX][back as usize % 2].into(),
        3 => one.credit_account_id = one.debit_account_id,
        4 => one.debit_account_id = 0.into(),
        5 => one.credit_account_id = (1 << 40).into(),
        6 => one.ledger = (back % 3).into(),
        7 => one.code = 0.into(),
        8 => one.timeout = 1.into(),
        9 => one.timestamp = 1.into(),
        10 => one.pending_id = 1.into(),
        11 => one = one.pending(0),
        12 => one = one.with_flags(TransferFlags::LINKED),
        13 => {
            one = one
                .between(from % 3 + 1, to % 3 + 4)
                .with_amount([u64::MAX.into(), 1 << 63, 1 << 64][back as usize % 3])
        }
        14 if back % 8 == 0 => {
            one = one
                .between(7 + from % 2, to)
                .pending(0)
                .with_flags(TransferFlags::CLOSING_DEBIT)
        }
        15 => one.amount = 0.into(),
        _ => {}
    }
    one
}

/// Turns some of the events into holds, into posts and voids of recent `holds`, and into chains.
fn mix(events: &mut [Transfer], holds: &mut Vec<u128>, random: &mut ChaCha8Rng) {
    for one in events {
        let (id, bits) = (one.id.get(), random.next_u32());
        let hold = holds.iter().rev().nth(bits as usize % 150).copied();
        let bare = Transfer::new(id, 0, 0);
        match (random.next_u32() % 24, hold) {
            (0..5, _) => {
                *one = one.pending([0, 0, 1, u32::MAX][bits as usize % 4]);
                holds.push(id);
            }
            (5, Some(hold)) => *one = bare.posting(hold),
            (6, Some(hold)) => *one = bare.posting(hold).with_amount((bits % 9).into()),
            (7, Some(hold)) => *one = bare.voiding(hold),
            (8, Some(hold)) if bits % 8 == 0 => *one = one.posting(hold),
            _ => {}
        }
        if random.next_u32().is_multiple_of(5) {
            *one = one.with_flags(TransferFlags::LINKED);
        }
    }
}

/// Returns the request with this number. Its ids count up from `next`, or are derived from that counter.
fn request(
    index: u64,
    next: &mut u128,
    accounts: u64,
    holds: &mut Vec<u128>,
    random: &mut ChaCha8Rng,
) -> Vec<Transfer> {
    let ids = *next..*next + u128::from(1 + random.next_u32() % 300);
    *next = ids.end;
    let mut events = Vec::from_iter(ids.map(|id| transfer(id, accounts, random)));
    for one in &mut events {
        one.id.set(match one.id.get() {
            // Some clients lag behind the others.
            id if index.is_multiple_of(7) => id % (1 << 30) + (1 << 31),
            id if (300..450).contains(&index) => {
                id.wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835)
            }
            id => id,
        });
    }
    if index.is_multiple_of(2) {
        mix(&mut events, holds, random);
    }
    events
}

#[test]
fn transfers_have_the_same_effects_together_as_one_by_one() {
    compare(0);
}

#[test]
fn both_paths_agree_at_the_level_whose_digest_hashes_rows() {
    compare(LEVEL_MAX);
}

fn compare(level: u8) {
    let mut statuses = BTreeSet::new();
    // These counts cover an account table in a small `Vec`, in one memory chunk, and in two chunks.
    for (seed, count) in [(1, 40), (2, 60), (3, 2_000), (4, 70_000)] {
        let limits = Limits {
            transfers_max: 75_000,
            pendings_max: 4_000,
            ..Limits::default()
        };
        let [mut together, mut alone] =
            [(); 2].map(|()| Ledger::new(limits).expect("valid limits"));
        together.raise(level);
        alone.raise(level);
        let flags = [
            AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS,
            AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS,
        ];
        let account = |id: u64| {
            let account = Account::new(id.into(), 1 + u32::from(id == 9), 1);
            flags
                .get(id as usize % 20)
                .map_or(account, |flags| account.with_flags(*flags))
        };
        for (index, accounts) in (1..).zip(Vec::from_iter((1..=count).map(account)).chunks(8_000)) {
            for ledger in [&mut together, &mut alone] {
                apply(ledger, index, CREATE_ACCOUNTS, accounts.as_bytes());
            }
        }
        let (mut random, mut next) = (ChaCha8Rng::seed_from_u64(seed), 10_000);
        let mut holds = Vec::new();
        for index in 100..900 {
            let events = request(index, &mut next, count, &mut holds, &mut random);
            // While a snapshot is in progress, every transfer is executed on its own.
            assert!(alone.begin_snapshot());
            let replies = [&mut together, &mut alone]
                .map(|ledger| apply(ledger, index, CREATE_TRANSFERS, events.as_bytes()));
            alone.abandon_snapshot();
            assert!(
                replies[0] == replies[1] && together.digest() == alone.digest(),
                "seed {seed}, entry {index}"
            );
            // A wrong checksum stays wrong, so a large table need not be verified after each entry.
            if count < 1_000 || index % 50 == 49 {
                scrub(&mut together);
            }
            assert!(
                !together.hooks().health.is_damaged(),
                "seed {seed}, entry {index}"
            );
            let ids = Vec::from_iter(events.iter().map(|one| one.id));
            let lookup = |ledger: &Ledger| reply_to(ledger, LOOKUP_TRANSFERS, ids.as_bytes());
            let (one, other) = (lookup(&together), lookup(&alone));
            assert!(one == other, "seed {seed}, entry {index}");
            let results = <[CreateResult]>::ref_from_bytes(&replies[0]).expect("whole results");
            statuses.extend(results.iter().map(|result| result.status.get()));
        }
        // A snapshot has every row with its balances.
        let [one, other] = [together, alone].map(|mut ledger| take_snapshot(&mut ledger, 1 << 20));
        assert!(one == other, "seed {seed}");
    }
    assert!(
        statuses.len() >= 30 && statuses.contains(&CreateTransferStatus::TransfersFull.number()),
        "{statuses:?}"
    );
}

#[test]
fn chapters_are_the_same_whether_their_rows_were_searched_or_not() {
    let limits = Limits {
        chapter_rows: 8_192,
        ..Limits::default()
    };
    let mut ledgers = [(); 2].map(|()| Ledger::new(limits).expect("valid limits"));
    let accounts = Vec::from_iter((1..=500).map(|id| Account::new(id, 1, 1)));
    for ledger in &mut ledgers {
        ledger.raise(LEVEL_MAX);
        apply(ledger, 1, CREATE_ACCOUNTS, accounts.as_bytes());
    }
    let mut filter = AccountFilter::new_zeroed();
    (filter.account_id, filter.limit) = (77.into(), 8_000.into());
    filter.flags = (AccountFilter::DEBITS | AccountFilter::CREDITS).into();
    let statement = |ledger: &Ledger| reply_to(ledger, GET_ACCOUNT_TRANSFERS, filter.as_bytes());
    let (mut random, mut next, mut holds) = (ChaCha8Rng::seed_from_u64(5), 10_000, Vec::new());
    let mut chapters = 0;
    for index in 100..400 {
        let events = request(index, &mut next, 500, &mut holds, &mut random);
        let [searched, other] = ledgers.each_mut().map(|ledger| {
            apply(ledger, index, CREATE_TRANSFERS, events.as_bytes());
            attach_due(ledger, 1 << 20)
        });
        assert!(searched == other, "entry {index}");
        chapters += searched.len();
        if index % 5 == 0 {
            statement(&ledgers[0]);
        }
    }
    let [searched, other] = ledgers.each_ref().map(statement);
    assert!(chapters >= 3 && searched.len() > 50 * size_of::<Transfer>() && searched == other);
}
