//! Tests that the deciding group can still vote last when ids are checked, and that locking its ids in advance keeps
//! them unique.

use ledger::account::Account;
use ledger::instruction::operation::{
    ANNOUNCE_IDS, CREATE_ACCOUNTS, CREATE_TRANSFERS, RESERVE, RESOLVE,
};
use ledger::status::CreateTransferStatus as S;
use ledger::transfer::{Transfer, TransferFlags as F};
use machine::state_machine::StateMachine;
use zerocopy::IntoBytes;

use super::cluster::{Cluster, Coordinator};
use super::events::Events;
use super::{bank, pay, statuses};
use crate::bank::seeds;

const CREATED: u32 = S::Created.number();

/// Returns a currency exchange and ten payments, with ids that begin at `first`. The group of the ledger `own` is their
/// decider.
fn request(first: u128, own: u128) -> Vec<Transfer> {
    let (here, there) = (1_000 * own, 1_000 * (3 - own));
    let exchange = [
        pay(first, here + 1, here + 2, 1, F::LINKED),
        pay(first + 1, there + 1, there + 2, 1, F::NONE),
    ];
    let payments = (2..12).map(|at| pay(first + at, here + 1, here + 3, 1, F::NONE));
    exchange.into_iter().chain(payments).collect()
}

fn writes_since(bank: &Cluster, first: usize) -> Vec<(usize, u8)> {
    let entries = bank.log[first..].iter();
    entries.map(|(_, at, ask)| (*at, ask.operation)).collect()
}

fn is_settled(bank: &Cluster) -> bool {
    !bank
        .groups
        .iter()
        .any(|group| group.hooks().waiting.is_unfinished())
}

#[test]
fn the_check_adds_one_round_and_the_deciding_group_makes_no_intent() {
    let mut bank = bank(2);
    let (before, mut coordinator) = (
        bank.log.len(),
        bank.checking_coordinator(1, &request(100, 1)),
    );
    assert_eq!(statuses(&coordinator.finish(&mut bank)), [CREATED; 12]);
    let writes = [(1, ANNOUNCE_IDS), (0, RESERVE), (1, RESERVE), (0, RESOLVE)];
    assert_eq!(writes_since(&bank, before), writes);
    assert!(coordinator.rounds == 4 && is_settled(&bank));
}

#[test]
fn a_group_of_an_older_level_makes_an_ordinary_intent() {
    let mut bank = Cluster::empty((), vec![0, 1], 2).at_level(6);
    for id in [1_001, 1_002, 1_003, 2_001, 2_002] {
        let account = Account::new(id, (id / 1_000) as u32, 1);
        let group = bank.group_of(account.ledger.get());
        bank.send(group, CREATE_ACCOUNTS, account.as_bytes());
    }
    let results = (bank.checking_coordinator(1, &request(100, 1))).finish(&mut bank);
    assert_eq!(statuses(&results), [CREATED; 12]);
    assert!(is_settled(&bank));
}

#[test]
fn an_abandoned_announcement_survives_a_restart_and_is_ended_by_the_resolver() {
    let mut bank = bank(2);
    let mut abandoned = bank.checking_coordinator(1, &request(100, 1));
    abandoned.step(&mut bank);
    bank.restart(1);
    let payment = pay(111, 1_001, 1_004, 1, F::NONE);
    assert_eq!(bank.write(1, CREATE_TRANSFERS, payment.as_bytes()), None);
    bank.resolve(1);
    assert!(is_settled(&bank));
    let written = bank.write(1, CREATE_TRANSFERS, payment.as_bytes());
    assert_eq!(written, Some(vec![CREATED]));
    let results = statuses(&abandoned.finish(&mut bank));
    assert_eq!(results[..11], [CREATED; 11]);
    assert_eq!(results[11], S::ExistsWithDifferentCreditAccountId.number());
}

/// Delivers the coordinators' requests in a random order, while groups restart.
fn interleave(bank: &mut Cluster, random: &mut Events, coordinators: &mut [Coordinator]) {
    let mut running = Vec::from_iter(coordinators);
    while !running.is_empty() {
        let at = random.below(running.len() as u64) as usize;
        if !running[at].step(bank) {
            running.swap_remove(at);
        }
        if random.below(20) == 0 {
            bank.restart(random.below(2) as usize);
        }
    }
}

#[test]
fn of_two_last_agents_that_race_for_an_id_exactly_one_books_it() {
    let mut winners = [0; 2];
    for seed in seeds(60) {
        let (mut bank, mut random) = (bank(2), Events::new(seed));
        let mut requests = [request(100, 1), request(200, 2)];
        requests[1][5].id = requests[0][5].id;
        // The first request has two coordinators.
        let mut coordinators =
            [0, 1, 0].map(|at| bank.checking_coordinator(at as u64, &requests[at]));
        interleave(&mut bank, &mut random, &mut coordinators);
        let [one, other, again] = coordinators.map(|mut it| statuses(&it.finish(&mut bank)));
        assert_eq!(one, again, "seed {seed}");
        let created = one.iter().chain(&other).filter(|it| **it == CREATED);
        let rows = bank.groups.iter().filter_map(|group| group.transfer(105));
        assert_eq!((created.count(), rows.count()), (23, 1), "seed {seed}");
        assert!(is_settled(&bank), "seed {seed}");
        winners[usize::from(other[5] == CREATED)] += 1;
    }
    assert!(winners.iter().all(|wins| *wins > 0), "{winners:?}");
}
