//! Tests that a request with payments to remote regions keeps its order, and that regions which wait for each other
//! make progress.

use ledger::status::{CreateResult, CreateTransferStatus as S};
use ledger::transfer::{Transfer, TransferFlags as F};
use transaction::sequence::{Across, Chain, IntentCoordinator, Member};
use transaction::{Ask, address, numbers};

use crate::carriers::{Mutant, plant};
use crate::world::{World, transfer};

/// The time that a round takes if it leaves the region, in nanoseconds.
const ROUND_TRIP_NS: u64 = 200_000_000;

/// Returns a transfer in the first group of a region, with the address of that group.
fn event(region: u32, id: u128, accounts: (u128, u128), amount: u128, flags: F) -> (u64, Transfer) {
    let mut event = transfer(id, accounts, amount, 1_000 * region);
    event.flags.set(flags.0);
    (address::of(region.into(), 0), event)
}

/// A request of a region's client, with the time of its next round.
struct Request {
    local_cluster: u32,
    sequence: IntentCoordinator,
    due: Option<u64>,
}

impl Request {
    /// Numbers the chains as a gateway does. Like a gateway, it omits the cluster from the group
    /// addresses of a local chain.
    fn new(
        world: &World,
        local_cluster: u32,
        client: u128,
        chains: Vec<Vec<(u64, Transfer)>>,
    ) -> Self {
        let member = |(at, mut events): (u16, Vec<(u64, Transfer)>)| {
            let leaves =
                (events.iter()).any(|(group, _)| address::cluster(*group) != local_cluster);
            for (group, _) in events.iter_mut().filter(|_| !leaves) {
                *group = address::group(*group);
            }
            let decider = world.deciders().first().copied();
            let transfers = events.iter().map(|one| &one.1);
            Member::from(Chain {
                number: numbers::first(local_cluster.into(), client, 1, at, transfers),
                events,
                across: leaves.then_some(Across {
                    home: local_cluster,
                    decider,
                }),
            })
        };
        let members = (0..).zip(chains).map(member).collect();
        Self {
            local_cluster,
            sequence: IntentCoordinator::new(members, 0, &world.deciders()),
            due: Some(0),
        }
    }

    fn round(&mut self, world: &mut World) {
        let (requests, local_cluster) = (self.sequence.asks(), self.local_cluster);
        let mut send = |mut request: Ask| {
            if address::cluster(request.group) == 0 {
                request.group = address::of(local_cluster.into(), request.group);
            }
            world.execute_from(local_cluster, &request)
        };
        let leaves = (requests.iter())
            .any(|request| ![0, local_cluster].contains(&address::cluster(request.group)));
        // The requests of a round may arrive in any order.
        let mut answers = Vec::from_iter(requests.into_iter().rev().map(&mut send));
        answers.reverse();
        self.sequence.answered(&answers).expect("answers");
        (self.sequence.take_news().into_iter()).for_each(|news| drop(send(news)));
        let took = 1 + u64::from(leaves) * ROUND_TRIP_NS + self.sequence.pause_ns();
        self.due = self.due.filter(|_| !answers.is_empty()).map(|at| at + took);
    }
}

/// Runs the requests' rounds in the order of their times, and returns all results.
fn run(world: &mut World, requests: &mut [Request]) -> Vec<CreateResult> {
    while let Some(next) = (requests.iter_mut())
        .filter(|one| one.due.is_some())
        .min_by_key(|one| one.due)
    {
        next.round(world);
    }
    let results = requests.iter().flat_map(|one| one.sequence.results());
    results.flatten().collect()
}

#[test]
fn local_transfers_and_payments_abroad_keep_the_order_of_their_request() {
    for seed in 0..12 {
        let mut world = World::of_regions(seed);
        let remote = |id, amount| {
            let there = event(2, id + 1, (1, 3), 1, F::NONE);
            vec![event(1, id, (3, 1), amount, F::LINKED), there]
        };
        let local = |id, accounts, amount| vec![event(1, id, accounts, amount, F::NONE)];
        // Account 3 starts with a balance of 100.
        let chains = vec![
            remote(1, 60),
            local(3, (3, 1), 60),
            local(5, (1, 3), 30),
            remote(7, 70),
            local(9, (1, 4), 1),
        ];
        let mut requests = [Request::new(&world, 1, 1, chains)];
        let results = run(&mut world, &mut requests);
        let mut expected = [Some(S::Created); 7];
        expected[2] = Some(S::ExceedsCredits);
        let statuses = Vec::from_iter(results.iter().map(CreateResult::transfer_status));
        assert_eq!(statuses, expected, "seed {seed}");
        let times = [0, 3, 4, 6].map(|at| results[at].timestamp.get());
        assert!(times.is_sorted(), "seed {seed}: {times:?}");
    }
}

#[test]
fn a_repeated_payment_that_a_resolver_voids_still_answers_exists() {
    for seed in 0..12 {
        let mut world = World::of_regions(seed);
        let chain = vec![
            event(1, 1, (3, 1), 5, F::LINKED),
            event(2, 2, (1, 3), 5, F::NONE),
        ];
        let [first, mut again] =
            [1, 2].map(|client| Request::new(&world, 1, client, vec![chain.clone()]));
        assert!(run(&mut world, &mut [first])[0].is_created());
        again.round(&mut world);
        world.settle().expect("the resolvers end it");
        let status = run(&mut world, &mut [again])[0].transfer_status();
        assert_eq!(status, Some(S::Exists), "seed {seed}");
    }
}

/// Lets two regions each empty an account into which the other region pays, and returns whether both payments succeed.
fn both_regions_pay(seed: u64) -> bool {
    let mut world = World::of_regions(seed);
    let mut requests = [(1, 2), (2, 1)].map(|(local_cluster, other)| {
        let id = u128::from(local_cluster);
        let own = event(
            local_cluster,
            id,
            (3, 1),
            500,
            F::BALANCING_DEBIT | F::LINKED,
        );
        let chain = vec![own, event(other, id, (1, 3), 5, F::NONE)];
        Request::new(&world, local_cluster, seed.into(), vec![chain])
    });
    let results = run(&mut world, &mut requests);
    results.iter().all(CreateResult::is_created)
}

#[test]
fn two_regions_that_wait_for_each_other_both_succeed() {
    assert!((0..50).all(both_regions_pay));
}

/// Lets two regions each use, locally, the transfer id that the other region's payment needs. Neither payment waits in
/// a wait queue. Returns whether exactly one of the payments is made.
fn one_region_gets_the_ids(seed: u64) -> bool {
    let mut world = World::of_regions(seed);
    let mut requests = [(1, 2), (2, 1)].map(|(local_cluster, other)| {
        let own = event(local_cluster, 1, (3, 1), 5, F::LINKED);
        let chain = vec![own, event(other, 1, (1, 3), 5, F::NONE)];
        Request::new(&world, local_cluster, seed.into(), vec![chain])
    });
    let results = run(&mut world, &mut requests);
    results[0].is_created() != results[2].is_created()
}

#[test]
fn random_pauses_end_a_race_of_two_regions_for_the_same_ids() {
    assert!((0..20).all(one_region_gets_the_ids));
    plant(Some(Mutant::RegionsRestartTogether));
    assert!(!(0..20).all(one_region_gets_the_ids));
}
