//! Tests that concurrent requests have the results of some serial order of their chains.

use ledger::instruction::operation::CREATE_TRANSFERS;
use ledger::transfer::{Transfer, TransferFlags};
use machine::state_machine::StateMachine;
use transaction::sequence::split_small_requests;
use zerocopy::IntoBytes;

use super::cluster::{Cluster, Coordinator, chains};
use super::events::Events;
use super::statuses;
use crate::bank::seeds;

/// A chain with the statuses in its reply.
type Answered = (Vec<Transfer>, Vec<u32>);

/// Returns a cluster. With every other seed, its coordinators split even small requests.
fn cluster(groups: u64, random: &Events, seed: u64) -> Cluster {
    split_small_requests(!seed.is_multiple_of(2));
    Cluster::new(groups, &random.accounts())
}

fn balances(cluster: &Cluster, random: &Events) -> Vec<[u128; 5]> {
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
    let accounts = random.accounts().into_iter();
    accounts
        .map(|one| of(one.id.get(), one.ledger.get()))
        .collect()
}

/// Searches for an order of the remaining chains in which one group gives the same answers and ends
/// with these balances. Each request's chains keep their order.
fn has_order(
    random: &Events,
    done: &mut Vec<Answered>,
    left: &mut [&[Answered]],
    end: &[[u128; 5]],
) -> bool {
    let mut one = Cluster::new(1, &random.accounts());
    let agrees = |(events, results): &Answered| statuses(&one.create(0, events)) == *results;
    if !done.iter().all(agrees) {
        return false;
    }
    if left.iter().all(|chains| chains.is_empty()) {
        return balances(&one, random) == end;
    }
    (0..left.len()).any(|request| {
        let all = left[request];
        let Some((next, rest)) = all.split_first() else {
            return false;
        };
        left[request] = rest;
        done.push(next.clone());
        let is_found = has_order(random, done, left, end);
        done.pop();
        left[request] = all;
        is_found
    })
}

/// Returns a request of at most `most` closed chains.
fn request(random: &mut Events, most: usize) -> Vec<Transfer> {
    let mut events = Vec::from_iter(chains(&random.request()).take(most)).concat();
    events.last_mut().expect("an event").flags &= !TransferFlags::LINKED.0;
    events
        .iter_mut()
        .for_each(|event| event.flags &= !TransferFlags::IMPORTED.0);
    events
}

fn answered(events: &[Transfer], results: &[u32]) -> Vec<Answered> {
    let mut results = results.iter().copied();
    let with_results =
        |chain: &[Transfer]| (chain.to_vec(), results.by_ref().take(chain.len()).collect());
    chains(events).map(with_results).collect()
}

#[test]
fn concurrent_requests_and_plain_batches_have_the_results_of_one_order() {
    let mut waits = 0;
    for seed in seeds(300).filter(|seed| Events::new(*seed).accounts().len() < 30) {
        let mut random = Events::new(seed);
        let mut many = cluster(2, &random, seed);
        let before = request(&mut random, 20);
        let results = statuses(&many.coordinator(9, &before).finish(&mut many));
        let requests = [(); 2].map(|()| request(&mut random, 3));
        let mut plain = request(&mut random, 3);
        plain.retain(|event| many.group_of(event.ledger.get()) == 0);
        plain
            .iter_mut()
            .for_each(|event| event.flags &= !TransferFlags::LINKED.0);
        plain.truncate(2);
        let mut running: [Coordinator; 2] =
            [0, 1].map(|at| many.coordinator(at, &requests[at as usize]));
        let (mut plain_results, mut is_busy) = (None, [true; 2]);
        while is_busy.contains(&true) || plain_results.is_none() {
            match random.below(5) as usize {
                4 if plain_results.is_some() => {}
                4 if many.groups[0]
                    .hooks()
                    .waiting
                    .is_held(CREATE_TRANSFERS, plain.as_bytes()) =>
                {
                    waits += 1
                }
                4 => plain_results = Some(statuses(&many.create(0, &plain))),
                turn => is_busy[turn % 2] = running[turn % 2].step(&mut many),
            }
        }
        let [first, second] =
            [0, 1].map(|at| answered(&requests[at], &statuses(&running[at].finish(&mut many))));
        let plain = answered(&plain, &plain_results.expect("it was executed"));
        let (done, end) = (&mut vec![(before, results)], balances(&many, &random));
        assert!(
            has_order(&random, done, &mut [&first, &second, &plain], &end),
            "seed {seed}"
        );
    }
    assert!(waits > 5, "only {waits} plain batches had to wait");
}

#[test]
fn large_requests_end_with_whole_chains_although_they_collide_and_resolvers_interfere() {
    for seed in seeds(20) {
        let mut random = Events::new(seed);
        let mut many = cluster(3, &random, seed);
        let requests = [(); 4].map(|()| request(&mut random, 40));
        let mut running = [0, 1, 2, 3].map(|at| many.coordinator(at, &requests[at as usize]));
        let mut is_busy = [true; 4];
        while is_busy.contains(&true) {
            let turn = random.below(4) as usize;
            is_busy[turn] = running[turn].step(&mut many);
            match random.below(400) {
                group @ 0..3 => many.resolve(group),
                group @ 3..6 => many.restart(group as usize - 3),
                _ => {}
            }
        }
        let (mut created, mut stored) = (0, 0);
        for (events, coordinator) in requests.iter().zip(&mut running) {
            let results = statuses(&coordinator.finish(&mut many));
            for (chain, results) in answered(events, &results) {
                let count = results.iter().filter(|status| **status == u32::MAX).count();
                assert!([0, chain.len()].contains(&count), "seed {seed}");
                created += count as u64;
            }
        }
        (0..3).for_each(|group| many.resolve(group));
        for group in &many.groups {
            assert!(!group.hooks().waiting.is_unfinished(), "seed {seed}");
            stored += group.audit().transfers.get();
        }
        assert_eq!(stored, created, "seed {seed}");
    }
}
