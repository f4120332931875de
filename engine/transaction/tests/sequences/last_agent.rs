//! Requests that run as one transaction whose deciding group votes last (the last agent), and requests
//! that are split at a failed event.

use ledger::instruction::operation::RESERVE;
use ledger::status::CreateTransferStatus as S;
use ledger::transaction::reserves;
use ledger::transfer::{Transfer, TransferFlags as F};
use machine::state_machine::StateMachine;

use super::cluster::Cluster;
use super::{bank, pay, statuses};
use crate::{books, carriers};

const CUSTOMER: u128 = 1_003;
/// The number of payments in a request, of which every tenth is an exchange.
const PAYMENTS: u128 = 1_000;

/// Returns a request of payments in group 1 that begins with a currency exchange. The events at the indexes `failing`
/// overdraw an account.
fn request(failing: &[usize]) -> Vec<Transfer> {
    let payment = |at: u128| match at % 10 {
        0 => vec![
            pay(10_000 + at, 1_001, 1_002, 1, F::LINKED),
            pay(20_000 + at, 2_001, 2_003, 1, F::NONE),
        ],
        _ => vec![pay(10_000 + at, 1_001, 1_004, 1, F::NONE)],
    };
    let mut events = Vec::from_iter((0..PAYMENTS).flat_map(payment));
    for event in failing {
        let event = &mut events[*event];
        event.debit_account_id += 2;
        event.credit_account_id = event.debit_account_id - 2;
        event.amount.set(1 << 40);
    }
    events
}

/// Runs the result of `request`. Returns the number of rounds, and the number of events that were sent to group 1.
/// Returns `None` if the statuses differ from those that a single group gives.
fn cost_of(failing: &[usize]) -> Option<(u32, usize)> {
    transaction::sequence::split_small_requests(true);
    let (mut many, events) = (bank(2), request(failing));
    let accounts = (many.groups.iter())
        .flat_map(|group| (1_001..2_005).filter_map(|id| group.account(id)))
        .map(|account| ledger::account::Account {
            timestamp: 0.into(),
            ..account
        });
    let mut one = Cluster::new(1, &Vec::from_iter(accounts));
    let mut coordinator = many.coordinator(1, &events);
    let results = statuses(&coordinator.finish(&mut many));
    assert!(
        !many
            .groups
            .iter()
            .any(|group| group.hooks().waiting.is_unfinished())
    );
    let requests = many.log.iter().map(|(_, _, request)| request);
    let sent = requests
        .filter(|request| (request.group, request.operation) == (1, RESERVE))
        .flat_map(|request| reserves(&request.body).expect("a valid body"))
        .map(|(_, own)| own.len());
    let is_right = results == statuses(&one.create(0, &events))
        && many
            .groups
            .iter()
            .map(|it| it.audit().transfers.get())
            .sum::<u64>()
            == one.groups[0].audit().transfers.get();
    is_right.then(|| (coordinator.rounds, sent.sum()))
}

#[test]
fn the_deciding_group_gets_one_request_if_no_event_fails() {
    let mut bank = bank(2);
    let before = bank.log.len();
    bank.coordinator(1, &request(&[])).finish(&mut bank);
    let groups = bank.log[before..].iter().map(|(_, group, _)| *group);
    assert_eq!(Vec::from_iter(groups), [0, 1, 0]);
    assert_eq!(cost_of(&[]), Some((3, 1_000)));
}

#[test]
fn a_failed_event_splits_the_request_and_the_other_chains_stay_combined() {
    // The events 550 and 551 are an exchange.
    assert_eq!(cost_of(&[555]), Some((12, 2_000)));
    assert_eq!(cost_of(&[550]), Some((13, 2_000)));
    assert_eq!(cost_of(&[551]), Some((13, 2_000)));
    assert!(cost_of(&[300, 600, 1_099]).is_some());
}

#[test]
fn many_failures_take_a_bounded_number_of_rounds() {
    let dense = Vec::from_iter((5..1_100).step_by(3));
    let sparse = Vec::from_iter((5..1_100).step_by(100));
    assert!(cost_of(&dense).is_some_and(|(rounds, _)| rounds < 20));
    assert!(cost_of(&sparse).is_some_and(|(rounds, sent)| rounds < 40 && sent < 5_000));
}

#[test]
fn a_last_agent_that_overrules_another_group_is_noticed() {
    carriers::plant(Some(carriers::Mutant::LastAgentOverrules));
    assert_eq!(cost_of(&[551]), None);
}

/// Returns the status of a payment in the deciding group, when another open transaction has reserved the money that the
/// payment needs.
fn status_beside_an_intent() -> u32 {
    let mut bank = bank(2);
    bank.create(1, &[pay(1, 1_001, CUSTOMER, 10, F::NONE)]);
    let chain = [
        pay(2, CUSTOMER, 1_001, 5, F::LINKED),
        pay(3, 2_001, 2_003, 5, F::NONE),
    ];
    let mut first = bank.coordinator(1, &chain);
    first.step(&mut bank);
    let mut events = request(&[]);
    events.push(pay(4, CUSTOMER, 1_001, 6, F::NONE));
    let mut second = bank.coordinator(2, &events);
    (0..2).for_each(|_| _ = second.step(&mut bank));
    assert_eq!(statuses(&first.finish(&mut bank)), [S::Created.number(); 2]);
    statuses(&second.finish(&mut bank))[events.len() - 1]
}

#[test]
fn the_last_agent_does_not_spend_what_an_intent_needs() {
    assert_eq!(status_beside_an_intent(), S::ExceedsCredits.number());
    books::plant(Some(books::Mutant::LastAgentIgnoresIntents));
    assert_eq!(status_beside_an_intent(), S::Created.number());
}
