//! Concurrent requests must have the results of some order of their chains.

use ledger::instruction::operation::CREATE_TRANSFERS;
use ledger::transfer::{Transfer, TransferFlags};
use raft::state_machine::StateMachine;
use zerocopy::IntoBytes;

use super::cluster::{Cluster, Coordinator, chains};
use super::events::Events;
use super::statuses;

/// A chain with the statuses that it was answered.
type Answered = (Vec<Transfer>, Vec<u32>);

/// Returns a cluster, in which waiting events are queued for every other seed.
fn cluster(groups: u64, dice: &Events, seed: u64) -> Cluster {
    let cluster = Cluster::new(groups, &dice.accounts());
    if seed.is_multiple_of(2) {
        cluster
    } else {
        cluster.with_lines()
    }
}

fn balances(cluster: &Cluster, dice: &Events) -> Vec<[u128; 5]> {
    let of = |id: u128, ledger| {
        let account = cluster.groups[cluster.group_of(ledger) as usize].account(id);
        let one = account.expect("it was created");
        let sums = [
            one.debits_pending,
            one.debits_posted,
            one.credits_pending,
            one.credits_posted,
        ];
        let [a, b, c, d] = sums.map(|sum| sum.get());
        [a, b, c, d, one.flags.get().into()]
    };
    let accounts = dice.accounts().into_iter();
    accounts
        .map(|one| of(one.id.get(), one.ledger.get()))
        .collect()
}

/// Searches for an order of the remaining chains in which one group gives the same answers and ends
/// with these balances. Each request's chains keep their order.
fn has_order(
    dice: &Events,
    done: &mut Vec<Answered>,
    left: &mut [&[Answered]],
    end: &[[u128; 5]],
) -> bool {
    let mut one = Cluster::new(1, &dice.accounts());
    let agrees = |(events, told): &Answered| statuses(&one.create(0, events)) == *told;
    if !done.iter().all(agrees) {
        return false;
    }
    if left.iter().all(|chains| chains.is_empty()) {
        return balances(&one, dice) == end;
    }
    (0..left.len()).any(|request| {
        let all = left[request];
        let Some((next, rest)) = all.split_first() else {
            return false;
        };
        left[request] = rest;
        done.push(next.clone());
        let is_found = has_order(dice, done, left, end);
        done.pop();
        left[request] = all;
        is_found
    })
}

/// Returns a request of at most `most` closed chains.
fn request(dice: &mut Events, most: usize) -> Vec<Transfer> {
    let mut events = Vec::from_iter(chains(&dice.request()).take(most)).concat();
    events.last_mut().expect("an event").flags &= !TransferFlags::LINKED.0;
    events
        .iter_mut()
        .for_each(|event| event.flags &= !TransferFlags::IMPORTED.0);
    events
}

fn answered(events: &[Transfer], told: &[u32]) -> Vec<Answered> {
    let mut told = told.iter().copied();
    let with_told =
        |chain: &[Transfer]| (chain.to_vec(), told.by_ref().take(chain.len()).collect());
    chains(events).map(with_told).collect()
}

#[test]
fn concurrent_requests_and_plain_batches_have_the_results_of_one_order() {
    let mut waits = 0;
    for seed in (0..600).filter(|seed| Events::new(*seed).accounts().len() < 30) {
        let mut dice = Events::new(seed);
        let mut many = cluster(2, &dice, seed);
        let before = request(&mut dice, 20);
        let told = statuses(&many.coordinator(9, &before).finish(&mut many));
        let requests = [(); 2].map(|()| request(&mut dice, 3));
        let mut plain = request(&mut dice, 3);
        plain.retain(|event| many.group_of(event.ledger.get()) == 0);
        plain
            .iter_mut()
            .for_each(|event| event.flags &= !TransferFlags::LINKED.0);
        plain.truncate(2);
        let mut running: [Coordinator; 2] =
            [0, 1].map(|at| many.coordinator(at, &requests[at as usize]));
        let (mut plain_told, mut is_busy) = (None, [true; 2]);
        while is_busy.contains(&true) || plain_told.is_none() {
            match dice.below(5) as usize {
                4 if plain_told.is_some() => {}
                4 if many.groups[0].is_held(CREATE_TRANSFERS, plain.as_bytes()) => waits += 1,
                4 => plain_told = Some(statuses(&many.create(0, &plain))),
                turn => is_busy[turn % 2] = running[turn % 2].step(&mut many),
            }
        }
        let [first, second] =
            [0, 1].map(|at| answered(&requests[at], &statuses(&running[at].finish(&mut many))));
        let plain = answered(&plain, &plain_told.expect("it was executed"));
        let (done, end) = (&mut vec![(before, told)], balances(&many, &dice));
        assert!(
            has_order(&dice, done, &mut [&first, &second, &plain], &end),
            "seed {seed}"
        );
    }
    assert!(waits > 10, "only {waits} plain batches had to wait");
}

#[test]
fn large_requests_end_with_whole_chains_although_they_collide_and_resolvers_interfere() {
    for seed in 0..60 {
        let mut dice = Events::new(seed);
        let mut many = cluster(3, &dice, seed);
        let requests = [(); 4].map(|()| request(&mut dice, 40));
        let mut running = [0, 1, 2, 3].map(|at| many.coordinator(at, &requests[at as usize]));
        let mut is_busy = [true; 4];
        while is_busy.contains(&true) {
            let turn = dice.below(4) as usize;
            is_busy[turn] = running[turn].step(&mut many);
            match dice.below(400) {
                group @ 0..3 => many.resolve(group),
                group @ 3..6 => many.restart(group as usize - 3),
                _ => {}
            }
        }
        let (mut created, mut stored) = (0, 0);
        for (events, coordinator) in requests.iter().zip(&mut running) {
            let told = statuses(&coordinator.finish(&mut many));
            for (chain, told) in answered(events, &told) {
                let count = told.iter().filter(|status| **status == u32::MAX).count();
                assert!([0, chain.len()].contains(&count), "seed {seed}");
                created += count as u64;
            }
        }
        (0..3).for_each(|group| many.resolve(group));
        for group in &many.groups {
            assert!(!group.is_unfinished(), "seed {seed}");
            stored += group.audit().transfers.get();
        }
        assert_eq!(stored, created, "seed {seed}");
    }
}
