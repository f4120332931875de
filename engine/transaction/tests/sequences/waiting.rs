//! Tests that an event waits only for the transactions that it depends on, and that waiting events are served in order.

use ledger::change::{Change, ChangesFilter};
use ledger::credit_limit::CreditLimit;
use ledger::instruction::operation::{CREATE_TRANSFERS, GET_CHANGES, SET_CREDIT_LIMITS};
use ledger::status::CreateTransferStatus as S;
use ledger::transfer::{Transfer, TransferFlags as F};
use machine::state_machine::StateMachine;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use super::cluster::{Cluster, Coordinator};
use super::{bank, pay, statuses};
use crate::books::{Mutant, plant};

const CUSTOMER: u128 = 1_003;
const CREATED: u32 = S::Created.number();
const SECOND: u64 = 1_000_000_000;

/// Returns a bank whose customer has 1,000.
fn funded() -> Cluster {
    let mut bank = bank(1);
    bank.create(1, &[pay(1, 1_001, CUSTOMER, 1_000, F::NONE)]);
    bank
}

/// Begins an exchange that takes this amount from the customer, and sends one request to the customer's
/// group.
fn begin_exchange(bank: &mut Cluster, number: u64, amount: u128) -> Coordinator {
    let id = 100 * u128::from(number);
    let chain = [
        pay(id, CUSTOMER, 1_001, amount, F::LINKED),
        pay(id + 1, 2_001, 2_003, amount, F::NONE),
    ];
    let mut coordinator = bank.coordinator(number, &chain);
    while coordinator.rounds == 0 {
        coordinator.step(bank);
    }
    coordinator
}

fn sweep() -> [Transfer; 1] {
    [pay(2, CUSTOMER, 1_001, 10, F::BALANCING_DEBIT)]
}

/// Returns the number of currency exchanges that begin before a balancing transfer gets its turn. Each exchange begins
/// before the previous exchange ends.
fn exchanges_before_a_balancing_transfer() -> Option<u64> {
    let mut bank = funded();
    let mut open = begin_exchange(&mut bank, 1, 1);
    for number in 2..50 {
        if let Some(results) = bank.write(1, CREATE_TRANSFERS, sweep().as_bytes()) {
            assert_eq!(results, [CREATED]);
            assert_eq!(statuses(&open.finish(&mut bank)), [CREATED; 2]);
            return Some(number - 1);
        }
        // The wait queue is part of the snapshot.
        bank.restart(1);
        let next = begin_exchange(&mut bank, number, 1);
        assert_eq!(statuses(&open.finish(&mut bank)), [CREATED; 2]);
        open = next;
    }
    None
}

/// Events that wait for open chains are served in order.
#[test]
fn a_balancing_transfer_gets_its_turn_on_an_account_that_is_never_idle() {
    assert_eq!(exchanges_before_a_balancing_transfer(), Some(2));
    plant(Some(Mutant::WaitersOvertaken));
    assert_eq!(exchanges_before_a_balancing_transfer(), None);
}

#[test]
fn an_event_that_waits_for_a_stuck_intent_bars_others_only_for_a_second() {
    let mut bank = funded();
    let _stuck = begin_exchange(&mut bank, 1, 1);
    for _ in 0..3 {
        assert_eq!(bank.write(1, CREATE_TRANSFERS, sweep().as_bytes()), None);
        bank.now += SECOND / 2;
    }
    for number in 2..5 {
        let mut exchange = begin_exchange(&mut bank, number, 1);
        assert_eq!(statuses(&exchange.finish(&mut bank)), [CREATED; 2]);
        assert!(exchange.rounds <= 3, "it took {} rounds", exchange.rounds);
        assert_eq!(bank.write(1, CREATE_TRANSFERS, sweep().as_bytes()), None);
    }
}

#[test]
fn a_chain_counts_on_what_it_pays_in_but_the_next_event_does_not() {
    let mut bank = funded();
    let _open = begin_exchange(&mut bank, 1, 600);
    let failing = [
        pay(2, 1_001, CUSTOMER, 700, F::LINKED),
        pay(3, 1_002, 1_001, 1, F::NONE),
        pay(4, CUSTOMER, 1_001, 700, F::NONE),
    ];
    assert_eq!(bank.write(1, CREATE_TRANSFERS, failing.as_bytes()), None);
    let chain = [
        pay(5, 1_001, CUSTOMER, 700, F::LINKED),
        pay(6, CUSTOMER, 1_001, 700, F::NONE),
    ];
    assert_eq!(
        bank.write(1, CREATE_TRANSFERS, chain.as_bytes()),
        Some(vec![CREATED; 2])
    );
}

#[test]
fn a_credit_limit_is_lowered_only_when_no_intent_needs_it() {
    let mut bank = funded();
    let set_limit = |bank: &mut Cluster, id: u128, amount: u128| {
        let mut limit = CreditLimit::new_zeroed();
        (limit.id, limit.account_id) = (id.into(), CUSTOMER.into());
        (limit.amount, limit.ledger) = (amount.into(), 1.into());
        bank.write(1, SET_CREDIT_LIMITS, limit.as_bytes()).is_some()
    };
    assert!(set_limit(&mut bank, 2, 5_000));
    let mut open = begin_exchange(&mut bank, 1, 3_000);
    assert!(set_limit(&mut bank, 3, 2_000));
    assert!(!set_limit(&mut bank, 4, 1_999));
    assert_eq!(statuses(&open.finish(&mut bank)), [CREATED; 2]);
    assert!(set_limit(&mut bank, 4, 1_999));
}

#[test]
fn the_changes_of_a_group_are_numbered_without_a_gap() {
    let mut bank = funded();
    (1..=2).for_each(|number| drop(begin_exchange(&mut bank, number, 1).finish(&mut bank)));
    let (mut filter, mut reply) = (ChangesFilter::new_zeroed(), Vec::new());
    filter.limit.set(100);
    bank.groups[1].query(GET_CHANGES, filter.as_bytes(), &mut reply);
    let changes = <[Change]>::ref_from_bytes(&reply).expect("changes");
    assert_eq!(
        Vec::from_iter(changes.iter().map(|one| one.number.get())),
        [0, 1, 2, 3, 4]
    );
    assert_eq!(
        changes
            .iter()
            .filter(|one| one.event.is_placeholder())
            .count(),
        2
    );
}
