//! Tests cross-group transactions that are retried, whose decider is down, or whose groups are
//! restored from a backup.

use ledger::instruction::operation;
use ledger::partners::PartnerPayment;
use ledger::status::{CreateResult, CreateTransferStatus as S};
use ledger::transfer::{Transfer, TransferFlags};
use machine::state_machine::StateMachine;
use transaction::history_check::HistoryCheck;
use transaction::sequence::{Across, Chain, IntentCoordinator};
use transaction::{Ask, address, numbers};
use zerocopy::{FromBytes, IntoBytes};

use crate::bank::transfer_statuses;
use crate::world::{World, transfer};
use crate::{books, carriers};

const PAYER: u64 = address::of(1, 0);
const PAYEE: u64 = address::of(2, 0);
const CREATED: [S; 2] = [S::Created, S::Created];

/// Returns a test setup of several regions that has this number of decision clusters. Every call
/// returns an identical setup.
fn regions(deciders: usize) -> World {
    let mut worlds = (0..).map(World::of_regions);
    let world = worlds.find(|world| world.deciders().len() == deciders);
    world.expect("some seed draws it")
}

/// Returns a chain that pays 5 to account 2 in each of two groups, with the transfer ids `id` and
/// `id + 1`.
fn payment(world: &World, groups: [u64; 2], id: u128) -> Vec<(u64, Transfer)> {
    let event = |at: usize| {
        let mut event = transfer(
            id + at as u128,
            (1, 2),
            5,
            world.sites[world.at(groups[at])].ledger,
        );
        event.flags.set([TransferFlags::LINKED.0, 0][at]);
        (groups[at], event)
    };
    vec![event(0), event(1)]
}

fn chain(world: &World, number: u128, events: &[(u64, Transfer)]) -> Chain {
    let across = world.map.as_ref().map(|_| Across {
        home: 1,
        decider: world.deciders().first().copied(),
    });
    let events = events.to_vec();
    Chain {
        number,
        events,
        across,
    }
}

fn coordinator(world: &World, client: u128, events: &[(u64, Transfer)]) -> IntentCoordinator {
    let number = numbers::first(1, client, 1, 0, events.iter().map(|one| &one.1));
    IntentCoordinator::new(
        vec![chain(world, number, events).into()],
        0,
        &world.deciders(),
    )
}

/// Runs the coordinator for up to `rounds` rounds, during which the group `silent` does not
/// respond. Returns the statuses if the chain has ended.
fn run(
    world: &mut World,
    carrier: &mut IntentCoordinator,
    rounds: usize,
    silent: Option<u64>,
) -> Option<Vec<S>> {
    let mut deliver = |deliver: &Ask| match silent == Some(deliver.group) {
        true => Vec::new(),
        false => world.execute_from(1, deliver),
    };
    for _ in 0..rounds {
        carrier
            .take_news()
            .iter()
            .for_each(|news| drop(deliver(news)));
        let requests = carrier.asks();
        if requests.is_empty() {
            return Some(transfer_statuses(&carrier.results()[0]));
        }
        let answers: Vec<Vec<u8>> = requests.iter().map(&mut deliver).collect();
        carrier.answered(&answers).expect("they fit");
    }
    None
}

fn pay(world: &mut World, client: u128, events: &[(u64, Transfer)]) -> Vec<S> {
    let mut carrier = coordinator(world, client, events);
    run(world, &mut carrier, 20, None).expect("nothing is in its way")
}

/// Resets a group to its initial state, as a restore from an old backup does.
fn put_back(world: &mut World, group: u64) {
    let at = world.at(group);
    world.groups[at] = regions(world.deciders().len()).groups.swap_remove(at);
}

#[test]
fn two_requests_that_each_hold_one_group_end_as_created_and_exists() {
    let mut world = World::found(0);
    let events = payment(&world, [0, 1], 50);
    let mut both = [1, 2].map(|client| coordinator(&world, client, &events));
    let requests = both.each_mut().map(IntentCoordinator::asks);
    let mut answers = [[vec![], vec![]], [vec![], vec![]]];
    for (request, group) in [(0, 0), (1, 1), (0, 1), (1, 0)] {
        answers[request][group] = world.execute(&requests[request][group]);
    }
    for (carrier, answers) in both.iter_mut().zip(&answers) {
        carrier.answered(answers).expect("they fit");
    }
    let [first, second] = &mut both;
    assert_eq!(
        run(&mut world, second, 50, None),
        None,
        "it gives way, and waits"
    );
    assert_eq!(run(&mut world, first, 50, None), Some(CREATED.into()));
    assert_eq!(
        run(&mut world, second, 50, None),
        Some(vec![S::Exists, S::LinkedEventFailed])
    );
    assert_eq!(world.check_books(), Ok(()));
}

#[test]
fn a_repeat_waits_however_long_the_decider_is_cut_off() {
    let mut world = regions(1);
    let (events, decider) = (payment(&world, [PAYER, PAYEE], 50), world.deciders()[0]);
    let (mut first, mut repeat) = (
        coordinator(&world, 1, &events),
        coordinator(&world, 2, &events),
    );
    // Both regions reserve, and the payer's group hands the decision to the decision cluster.
    assert_eq!(run(&mut world, &mut first, 3, None), None);
    assert_eq!(run(&mut world, &mut repeat, 5_000, Some(decider)), None);
    assert_eq!(run(&mut world, &mut first, 5, None), Some(CREATED.into()));
    assert_eq!(
        run(&mut world, &mut repeat, 5, None),
        Some(vec![S::Exists, S::LinkedEventFailed])
    );
}

#[test]
fn the_second_decider_decides_when_the_first_is_dead_and_a_sole_one_holds_no_money() {
    for (deciders, expected) in [
        (2, CREATED),
        (1, [S::PendingTransferExpired, S::LinkedEventFailed]),
    ] {
        let mut world = regions(deciders);
        let (events, dead) = (payment(&world, [PAYER, PAYEE], 50), world.deciders()[0]);
        let mut carrier = coordinator(&world, 1, &events);
        assert_eq!(
            run(&mut world, &mut carrier, 20, Some(dead)),
            Some(expected.into())
        );
        assert!(
            events
                .iter()
                .all(|event| world.has_transfer(event) == (deciders == 2))
        );
        assert_eq!(world.check_books(), Ok(()));
    }
}

/// Lets a coordinator die after its decision.
///
/// The coordinator's map names a different decider than the payer's group has recorded. Returns whether the payer and
/// the payee have their transfers in the end.
fn pay_with_two_maps() -> [bool; 2] {
    let mut world = regions(2);
    let (events, deciders) = (payment(&world, [PAYER, PAYEE], 50), world.deciders());
    let number = numbers::first(1, 1, 1, 0, events.iter().map(|one| &one.1));
    for (decider, rounds) in [(deciders[0], 1), (deciders[1], 4)] {
        let members = vec![chain(&world, number, &events).into()];
        let mut carrier = IntentCoordinator::new(members, 0, &[decider]);
        assert_eq!(run(&mut world, &mut carrier, rounds, None), None);
    }
    assert_eq!(world.settle(), Ok(()));
    [0, 1].map(|at| world.has_transfer(&events[at]))
}

#[test]
fn a_second_coordinator_uses_the_decider_that_the_first_has_recorded() {
    assert_eq!(pay_with_two_maps(), [true, true]);
    carriers::plant(Some(carriers::Mutant::DeciderForgotten));
    assert_eq!(pay_with_two_maps(), [false, true]);
}

/// Delays the payee's `reserve` request until the payment has ended. Returns whether the
/// payer has paid, and whether the payee is left with an open transaction.
fn reserve_late() -> (bool, bool) {
    let mut world = regions(0);
    let events = payment(&world, [PAYER, PAYEE], 50);
    let mut carrier = coordinator(&world, 1, &events);
    assert_eq!(run(&mut world, &mut carrier, 1, None), None);
    let late = carrier.asks().remove(0);
    carrier.answered(&[[0; 0]]).expect("silence fits");
    assert!(run(&mut world, &mut carrier, 20, None).is_some());
    world.execute_from(1, &late);
    let is_open = world.groups[world.at(PAYEE)]
        .hooks()
        .waiting
        .is_unfinished();
    (world.has_transfer(&events[0]), is_open)
}

#[test]
fn a_silent_payee_fails_the_payment_and_does_not_reserve_after_the_void() {
    assert_eq!(reserve_late(), (false, false));
    books::plant(Some(books::Mutant::NoFence));
    assert_eq!(reserve_late(), (false, true));
    books::plant(None);
    carriers::plant(Some(carriers::Mutant::SilenceIsConsent));
    assert!(reserve_late().0);
}

#[test]
fn a_chain_whose_number_is_taken_goes_on_under_the_next() {
    for (deciders, restored) in [(0, None), (0, Some(PAYER)), (1, Some(PAYER))] {
        let mut world = regions(deciders);
        let taken = numbers::first(1, 1, 1, 0, [].iter());
        for id in [50, 60] {
            let events = payment(&world, [PAYER, PAYEE], id);
            let members = vec![chain(&world, taken, &events).into()];
            let mut carrier = IntentCoordinator::new(members, 0, &world.deciders());
            assert_eq!(
                run(&mut world, &mut carrier, 30, None),
                Some(CREATED.into())
            );
            assert!(events.iter().all(|event| world.has_transfer(event)));
            restored
                .into_iter()
                .for_each(|group| put_back(&mut world, group));
        }
    }
}

#[test]
fn a_payee_follows_the_gate_when_the_decider_has_lost_its_decision() {
    let mut world = regions(1);
    let (events, decider) = (payment(&world, [PAYER, PAYEE], 50), world.deciders()[0]);
    let mut carrier = coordinator(&world, 1, &events);
    // After five rounds the payer has posted. The notification to the payee is never sent.
    assert_eq!(run(&mut world, &mut carrier, 5, None), None);
    assert!(world.has_transfer(&events[0]) && !world.has_transfer(&events[1]));
    put_back(&mut world, decider);
    assert_eq!(world.settle(), Ok(()));
    assert!(world.has_transfer(&events[1]));
}

#[test]
fn closing_waits_for_an_intent_on_the_account() {
    let mut world = World::found(0);
    let events = payment(&world, [0, 1], 50);
    let mut carrier = coordinator(&world, 1, &events);
    let closing = Transfer {
        flags: (TransferFlags::PENDING | TransferFlags::CLOSING_DEBIT)
            .0
            .into(),
        ..transfer(70, (2, 1), 0, events[1].1.ledger.get())
    };
    let close = |world: &mut World| {
        let is_held = world.groups[1]
            .hooks()
            .waiting
            .is_held(operation::CREATE_TRANSFERS, closing.as_bytes());
        let reply = world.send(1, operation::CREATE_TRANSFERS, closing.as_bytes());
        (
            is_held,
            transfer_statuses(<[CreateResult]>::ref_from_bytes(&reply).expect("results")),
        )
    };
    assert_eq!(run(&mut world, &mut carrier, 1, None), None);
    world.restart(1);
    assert_eq!(close(&mut world), (true, vec![S::PendingsFull]));
    assert_eq!(run(&mut world, &mut carrier, 5, None), Some(CREATED.into()));
    assert_eq!(close(&mut world), (false, vec![S::Created]));
}

/// Runs a group's history check, and returns the clusters that it then reports as having lost a
/// payment.
fn reported(world: &mut World, group: u64) -> Vec<u32> {
    let payments = |world: &World| {
        let mut reply = Vec::new();
        world.groups[world.at(group)].query(operation::GET_PARTNER_PAYMENTS, &[], &mut reply);
        <[PartnerPayment]>::ref_from_bytes(&reply)
            .expect("payments")
            .to_vec()
    };
    let (local_cluster, map) = (address::cluster(group), world.map.clone().expect("a map"));
    let mut check = HistoryCheck::new(local_cluster, group);
    for inquiry in check.inquiries(&payments(world), &map) {
        let answer = world.execute_from(local_cluster, &inquiry.ask);
        check
            .answered(&inquiry, &answer)
            .inspect(|flag_request| drop(world.execute(flag_request)));
    }
    world.restart(world.at(group));
    let missing = payments(world)
        .into_iter()
        .filter(PartnerPayment::is_missing);
    missing
        .map(|payment| address::cluster(payment.partner.get()))
        .collect()
}

#[test]
fn every_partner_notices_a_restore_even_after_later_payments() {
    let all = [PAYER, PAYEE, regions(1).deciders()[0]];
    for restored in all {
        let mut world = regions(1);
        let [before, after] = [50, 60].map(|id| payment(&world, [PAYER, PAYEE], id));
        assert_eq!(pay(&mut world, 1, &before), CREATED);
        assert!(
            all.iter()
                .all(|group| reported(&mut world, *group).is_empty())
        );
        put_back(&mut world, restored);
        world.now += 1_000_000_000;
        assert_eq!(pay(&mut world, 2, &after), CREATED);
        // The payee checks the payer and the decider for lost payments. The decider checks only the
        // payer, so it cannot notice a restore of the payee.
        let noticing = all
            .into_iter()
            .filter(|group| *group != restored && (*group, restored) != (all[2], PAYEE));
        for group in noticing {
            assert_eq!(reported(&mut world, group), [address::cluster(restored)]);
        }
    }
}
