//! Tests requests that take long, lose their coordinator, or find the table of pending transfers full.

use ledger::account::Account;
use ledger::status::CreateTransferStatus as S;
use ledger::transfer::{Transfer, TransferFlags as F};
use machine::state_machine::StateMachine;

use super::cluster::Cluster;
use super::{bank, pay, statuses};
use crate::bank::LIMITS;
use crate::carriers::{Mutant, plant};

/// Runs a slow request while the resolvers run, and returns how many of the request's transactions were voided.
fn voids_of_a_slow_request() -> usize {
    let mut bank = bank(2);
    bank.create(1, &[pay(1, 1_001, 1_003, 5, F::NONE)]);
    // In group 1, each chain spends the money that the previous chain has moved. Group 0 accepts the parts of all
    // chains at once.
    let chain = |at: u128| {
        let (from, to) = (1_003 + at % 2, 1_004 - at % 2);
        [
            pay(100 + at, 2_001, 2_003, 1, F::LINKED),
            pay(200 + at, from, to, 5, F::NONE),
        ]
    };
    let mut events: Vec<Transfer> = (0..40).flat_map(chain).collect();
    events.push(pay(300, 2_004, 2_003, 1, F::NONE));
    let mut coordinator = bank.coordinator(1, &events);
    while coordinator.step(&mut bank) {
        bank.now += 100_000_000;
        (0..2).for_each(|group| bank.resolve_at(group, bank.now));
    }
    let mut expected = vec![S::Created.number(); 80];
    expected.push(S::ExceedsCredits.number());
    assert_eq!(statuses(&coordinator.finish(&mut bank)), expected);
    // Group 0 spends one id on the attempt to run all chains together, one on each chain's record,
    // and one on the last chain's failed transfer.
    bank.groups[0].audit().ids_spent.get() as usize - 43
}

#[test]
fn resolvers_leave_a_slow_request_alone() {
    assert_eq!(voids_of_a_slow_request(), 0);
    plant(Some(Mutant::IntentsNotRenewed));
    assert!(voids_of_a_slow_request() > 0);
}

#[test]
fn a_resolver_spends_only_the_id_of_the_first_failed_event() {
    let fails = |id, ledger: u128, flags| pay(id, ledger + 3, ledger + 1, 1, flags);
    let passes = pay(1, 1_001, 1_002, 1, F::LINKED);
    // Group 1 decides both chains, and an event fails in each group with the same status.
    for chain in [
        vec![fails(2, 1_000, F::LINKED), fails(3, 2_000, F::NONE)],
        vec![passes, fails(2, 2_000, F::LINKED), fails(3, 1_000, F::NONE)],
    ] {
        let mut bank = bank(1);
        let mut coordinator = bank.coordinator(1, &chain);
        while coordinator.rounds < 2 {
            coordinator.step(&mut bank);
        }
        bank.restart(1);
        bank.resolve(0);
        let again = chain[chain.len() - 2..].iter().map(|event| {
            let ledger = u128::from(event.ledger.get()) * 1_000;
            let valid = pay(event.id.get(), ledger + 1, ledger + 2, 1, F::NONE);
            bank.create(bank.group_of(event.ledger.get()), &[valid])[0]
        });
        let expected = [S::IdAlreadyFailed, S::Created].map(S::number);
        assert_eq!(statuses(&Vec::from_iter(again)), expected);
    }
}

#[test]
fn a_chain_fails_as_in_one_group_if_a_table_is_full() {
    let accounts = [1_001, 1_002, 2_001, 2_002].map(|id| Account::new(id, id as u32 / 1_000, 1));
    let mut bank = Cluster::new(2, &accounts);
    let ids = 10..10 + LIMITS.pendings_max as u128;
    let pendings = Vec::from_iter(ids.map(|id| pay(id, 2_001, 2_002, 1, F::PENDING)));
    (pendings.chunks(4_000)).for_each(|batch| _ = bank.create(0, batch));
    let chain = [
        pay(1, 1_001, 1_002, 1, F::LINKED),
        pay(2, 2_001, 2_002, 1, F::PENDING),
    ];
    let mut coordinator = bank.coordinator(1, &chain);
    let expected = [S::LinkedEventFailed, S::PendingsFull].map(S::number);
    assert_eq!(statuses(&coordinator.finish(&mut bank)), expected);
    assert!(
        !bank
            .groups
            .iter()
            .any(|group| group.hooks().waiting.is_unfinished())
    );
}
