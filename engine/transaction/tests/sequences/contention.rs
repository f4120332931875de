//! Tests that long requests on a few accounts near their limits do not slow each other down.

use ledger::transfer::{Transfer, TransferFlags as F};
use machine::state_machine::StateMachine;

use super::cluster::Cluster;
use super::events::Events;
use super::{bank, pay, statuses};

const REQUESTS: u64 = 12;
/// The simulated duration of a round.
const ROUND_NS: u64 = 1_000_000;

/// Returns a bank whose liquidity accounts and four customers have 1,000 in each currency.
fn funded_bank() -> Cluster {
    let mut bank = bank(4);
    for ledger in [1_000, 2_000] {
        let funds = |at| pay(ledger + at, ledger + 1, ledger + at, 1_000, F::NONE);
        let group = bank.group_of(ledger as u32 / 1_000);
        bank.create(group, &Vec::from_iter((2..7).map(funds)));
    }
    bank
}

/// Returns 400 exchanges of up to 300 in either direction.
fn exchanges(request: u64) -> Vec<Transfer> {
    let mut random = Events::new(request);
    let exchange = |at: u128| {
        let mut below = |bound| u128::from(random.below(bound));
        let (id, amount) = (u128::from(request + 1) * 10_000 + 2 * at, 1 + below(300));
        let (sold, bought) = [(1_000, 2_000), (2_000, 1_000)][below(2) as usize];
        [
            pay(id, sold + 3 + below(4), sold + 2, amount, F::LINKED),
            pay(id + 1, bought + 2, bought + 3 + below(4), amount, F::NONE),
        ]
    };
    (0..400).flat_map(exchange).collect()
}

/// Runs these requests at once, with the pauses that they ask for. Returns the number of their rounds.
fn rounds_of(bank: &mut Cluster, requests: std::ops::Range<u64>) -> u32 {
    let begin = |request| (bank.now, bank.coordinator(request, &exchanges(request)));
    let (mut running, mut rounds) = (Vec::from_iter(requests.map(begin)), 0);
    while let Some(next) = (0..running.len()).min_by_key(|at| running[*at].0) {
        let (due, coordinator) = &mut running[next];
        let before = coordinator.rounds;
        bank.now = bank.now.max(*due);
        while coordinator.rounds == before && coordinator.step(bank) {}
        *due += ROUND_NS + coordinator.pause_ns();
        if coordinator.rounds == before {
            rounds += running.remove(next).1.rounds;
        }
    }
    rounds
}

#[test]
fn long_requests_on_hot_accounts_take_turns() {
    let (mut bank, mut contended) = (funded_bank(), funded_bank());
    let in_turn: u32 = (0..REQUESTS)
        .map(|request| rounds_of(&mut bank, request..request + 1))
        .sum();
    let at_once = rounds_of(&mut contended, 0..REQUESTS);
    assert!(
        at_once <= 3 * in_turn,
        "they take {at_once} rounds at once, and {in_turn} one after another"
    );
    assert!(
        !contended
            .groups
            .iter()
            .any(|group| group.hooks().waiting.is_unfinished())
    );
}

#[test]
fn an_outranked_request_rests_at_its_first_wait_and_then_holds_nothing() {
    let rival = [
        pay(1, 1_003, 1_002, 1_000, F::LINKED),
        pay(2, 2_002, 2_003, 1, F::NONE),
    ];
    for request in 2..8 {
        let (mut bank, mut in_turn) = (funded_bank(), funded_bank());
        let mut older = bank.coordinator(1, &rival);
        (0..2).for_each(|_| _ = older.step(&mut bank));
        let mut younger = bank.checking_coordinator(request, &exchanges(request));
        // The older request does not advance, so the chain that waits for it cannot end.
        while !younger.sequence.is_resting() {
            younger.sequence.set_outranked(true);
            assert!(younger.step(&mut bank) && younger.rounds < 400, "{request}");
        }
        older.finish(&mut bank);
        let mut groups = bank.groups.iter();
        assert!(!groups.any(|group| group.hooks().waiting.is_unfinished()));
        in_turn.coordinator(1, &rival).finish(&mut in_turn);
        let expected = (in_turn.coordinator(request, &exchanges(request))).finish(&mut in_turn);
        assert_eq!(statuses(&younger.finish(&mut bank)), statuses(&expected));
    }
}
