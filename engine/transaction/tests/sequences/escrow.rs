//! Writes on an account with a balance limit, while an open intent (a prepared part of a transaction)
//! needs some of the balance.

use ledger::instruction::operation::CREATE_TRANSFERS;
use ledger::status::CreateTransferStatus as S;
use ledger::transfer::{Transfer, TransferFlags as F};
use machine::state_machine::StateMachine;
use zerocopy::IntoBytes;

use super::cluster::{Cluster, Coordinator};
use super::{bank, pay, statuses};

const CUSTOMER: u128 = 1_003;

/// Returns a bank whose customer has 10, and a coordinator whose open intent takes 5 of it.
fn with_open_intent() -> (Cluster, Coordinator) {
    let mut bank = bank(1);
    bank.create(1, &[pay(1, 1_001, CUSTOMER, 10, F::NONE)]);
    let chain = [
        pay(2, CUSTOMER, 1_001, 5, F::LINKED),
        pay(3, 2_001, 2_003, 5, F::NONE),
    ];
    let mut coordinator = bank.coordinator(1, &chain);
    coordinator.step(&mut bank);
    (bank, coordinator)
}

#[test]
fn a_chain_that_voids_its_own_pending_transfer_cannot_spend_what_an_intent_needs() {
    let (mut bank, mut first) = with_open_intent();
    let chain = [
        pay(4, CUSTOMER, 1_001, 5, F::PENDING | F::LINKED),
        pay(5, CUSTOMER, 1_001, 5, F::LINKED).voiding(4),
        pay(6, CUSTOMER, 1_001, 10, F::NONE),
    ];
    let mut second = bank.coordinator(2, &chain);
    second.step(&mut bank);
    assert_eq!(statuses(&first.finish(&mut bank)), [S::Created.number(); 2]);
    let results = statuses(&second.finish(&mut bank));
    assert_eq!(results[2], S::ExceedsCredits.number());
}

#[test]
fn a_balancing_transfer_waits_although_its_amount_is_more_than_it_can_move() {
    let (mut bank, mut first) = with_open_intent();
    let accounts = [ledger::account::Account::new(1_009, 1, 1)];
    let operation = ledger::instruction::operation::CREATE_ACCOUNTS;
    bank.send(1, operation, accounts.as_bytes());
    // Give the account debits of 8, so that a balancing credit to it takes 8 from the customer.
    bank.create(1, &[pay(5, 1_009, 1_002, 8, F::NONE)]);
    let balancing = [pay(6, CUSTOMER, 1_009, u128::MAX, F::BALANCING_CREDIT)];
    assert!(
        bank.groups[1]
            .hooks()
            .waiting
            .is_held(CREATE_TRANSFERS, balancing.as_bytes())
    );
    first.finish(&mut bank);
    let results = statuses(&bank.create(1, &balancing));
    assert_eq!(results, [S::ExceedsCredits.number()]);
}

#[test]
fn an_expiry_does_not_hold_a_request_that_was_found_not_to_wait() {
    let (mut bank, _) = with_open_intent();
    bank.create(1, &[pay(4, CUSTOMER, 1_001, 5, F::NONE).pending(1)]);
    bank.now += 2_000_000_000;
    let events: [Transfer; 1] = [pay(5, CUSTOMER, 1_001, 8, F::NONE)];
    assert!(
        !bank.groups[1]
            .hooks()
            .waiting
            .is_held(CREATE_TRANSFERS, events.as_bytes())
    );
    let results = statuses(&bank.create(1, &events));
    assert_eq!(results, [S::ExceedsCredits.number()]);
    assert!(bank.groups[1].next_expiry().is_some());
    bank.create(1, &[]);
    assert_eq!(bank.groups[1].next_expiry(), None);
}

#[test]
fn a_chain_cannot_count_on_what_a_balancing_transfer_may_pay_in() {
    let (bank, _) = with_open_intent();
    // The liquidity account is empty, so the first transfer moves nothing.
    let chain = [
        pay(4, 1_002, CUSTOMER, 5, F::BALANCING_DEBIT | F::LINKED),
        pay(5, CUSTOMER, 1_001, 10, F::NONE),
    ];
    assert!(
        bank.groups[1]
            .hooks()
            .waiting
            .is_held(CREATE_TRANSFERS, chain.as_bytes())
    );
}
