//! Tests that a third region cannot disturb a payment even if it guesses the transaction's number. Numbers from before
//! format level 5 can be guessed.
//!
//! Region 1 pays region 2, a decision cluster decides, and region 3 interferes.

use ledger::instruction::operation::{RESERVE, RESOLVE};
use ledger::transaction::{Reserve, Resolve, number};
use ledger::transfer::TransferFlags;
use machine::state_machine::StateMachine;
use transaction::mutants::{Mutant, plant};
use transaction::regions::{PATIENCE_NS_DEFAULT, Regions};
use transaction::sequence::{Across, Chain, IntentCoordinator};
use transaction::{Ask, address};
use zerocopy::IntoBytes;

use crate::world::{World, transfer};

const PAYER: u64 = address::of(1, 0);
const PAYEE: u64 = address::of(2, 0);
const DECIDER: u64 = address::of(8, 0);

fn begin() -> (World, IntentCoordinator) {
    let has = |world: &World, group| world.sites.iter().any(|site| site.address == group);
    let fits = |world: &World| has(world, DECIDER) && has(world, address::of(3, 0));
    let world = (0..100)
        .map(World::of_regions)
        .find(fits)
        .expect("some seed has both");
    let chain = Chain {
        number: number(1, 1, 1, 0),
        events: vec![
            (
                PAYER,
                transfer(7, (1, 2), 5, 1000).with_flags(TransferFlags::LINKED),
            ),
            (PAYEE, transfer(7, (1, 2), 5, 2000)),
        ],
        across: Some(Across {
            home: 1,
            decider: Some(DECIDER),
        }),
    };
    (
        world,
        IntentCoordinator::new(vec![chain.into()], 0, &[DECIDER]),
    )
}

/// Runs the payment, calling `meanwhile` before each of its requests. Returns whether the payer and
/// the payee each have the transfer in the end.
fn pay(fault: Option<Mutant>, meanwhile: impl Fn(&mut World, &Ask)) -> [bool; 2] {
    plant(fault);
    let (mut world, mut carrier) = begin();
    let mut requests = carrier.asks();
    while !requests.is_empty() {
        let answer = |request: &Ask| {
            meanwhile(&mut world, request);
            world.execute_from(1, request)
        };
        let answers: Vec<Vec<u8>> = requests.iter().map(answer).collect();
        carrier.answered(&answers).expect("answers");
        requests = carrier.asks();
    }
    world.settle().expect("nothing stays reserved");
    plant(None);
    [PAYER, PAYEE].map(|group| world.groups[world.at(group)].transfer(7).is_some())
}

fn resolve_as_third(world: &mut World, group: u64, number: u128, posts: u32) {
    let resolve = Resolve {
        number: number.into(),
        posts: posts.into(),
        ..Resolve::default()
    };
    let body = resolve.as_bytes().to_vec();
    world.execute_from(
        3,
        &Ask {
            group,
            operation: RESOLVE,
            body,
        },
    );
}

#[test]
fn a_third_region_cannot_void_a_payment_before_or_while_it_runs() {
    let voids = |world: &mut World, request: &Ask| {
        resolve_as_third(world, request.group, number(1, 1, 1, 0), 0)
    };
    assert_eq!(pay(None, voids), [true, true]);
    assert_eq!(pay(Some(Mutant::AnybodyVoids), voids), [false, false]);
}

/// Returns whether the third region can create a transfer with this id at the payee.
fn takes_id(id: u128) -> bool {
    let (mut world, _) = begin();
    let own = number(3, 1, 1, 0);
    let head = Reserve {
        number: own.into(),
        first_group: DECIDER.into(),
        events: 1.into(),
        ..Reserve::default()
    };
    let event = transfer(id, (1, 2), 1, 2000);
    let request = Ask {
        group: PAYEE,
        operation: RESERVE,
        body: [head.as_bytes(), event.as_bytes()].concat(),
    };
    world.execute_from(3, &request);
    resolve_as_third(&mut world, PAYEE, own, 1);
    world.has_transfer(&(PAYEE, event))
}

#[test]
fn a_third_region_cannot_take_the_ids_of_a_payments_rows() {
    let ids = [0, 16, 32].map(|row| number(1, 1, 1, 0) + row);
    assert_eq!(ids.map(takes_id), [false; 3]);
    plant(Some(Mutant::AnyIdPasses));
    assert_eq!(ids.map(takes_id), [true; 3]);
}

/// Advances the clock past the timeout, and runs the payee's resolver.
fn run_payee_resolver(world: &mut World) {
    world.now += 2 * PATIENCE_NS_DEFAULT;
    world.resolve(world.at(PAYEE));
}

#[test]
fn a_payment_that_reaches_its_decider_late_is_not_halved() {
    let is_late = |world: &mut World, request: &Ask| {
        if request.group == DECIDER {
            run_payee_resolver(world);
        }
    };
    assert_eq!(pay(None, is_late), [true, true]);
    assert_eq!(pay(Some(Mutant::UnknownIsAnEnd), is_late), [true, false]);
}

#[test]
fn what_a_lost_region_never_told_the_decider_ends_when_the_map_loses_it() {
    let (mut world, mut carrier) = begin();
    let local_answer = world.execute_from(1, &carrier.asks()[0]);
    carrier.answered(&[local_answer]).expect("an answer");
    world.execute_from(1, &carrier.asks()[0]);
    let is_open = |world: &mut World| {
        run_payee_resolver(world);
        world.groups[world.at(PAYEE)]
            .hooks()
            .waiting
            .is_unfinished()
    };
    assert!(is_open(&mut world));
    let map = world.map.as_ref().expect("a map").to_toml();
    world.map = Regions::parse(map.replace("cluster = 1\n", "cluster = 11\n").as_bytes()).ok();
    assert!(!is_open(&mut world));
}
