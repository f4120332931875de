//! Tests that with a [`transaction::sequence::IntentCoordinator`], several groups give the same answers
//! as a single group.

mod announcements;
mod cluster;
mod concurrent;
mod contention;
mod cuts;
mod escrow;
mod events;
mod last_agent;
mod stalls;
mod waiting;

use ledger::account::{Account, AccountFlags};
use ledger::change::ChangeEvent;
use ledger::status::{CreateAccountStatus, CreateResult, CreateTransferStatus as S};
use ledger::transfer::{Transfer, TransferFlags as F};
use machine::state_machine::StateMachine;
use transaction::sequence::{Chain, Member, split_small_requests};

use self::cluster::{Cluster, Coordinator};
use self::events::{Events, LEDGERS, ledger_of};
use crate::bank::seeds;
use crate::{books, carriers};

/// The number of seeds within which a planted fault must be noticed.
const SEEDS: u64 = 60;
const REQUESTS: u64 = 25;

fn statuses(results: &[CreateResult]) -> Vec<u32> {
    results.iter().map(|result| result.status.get()).collect()
}

fn same<T: PartialEq + std::fmt::Debug>(what: &str, one: &[T], many: &[T]) -> Result<(), String> {
    let positions = 0..one.len().max(many.len());
    match positions
        .into_iter()
        .find(|at| one.get(*at) != many.get(*at))
    {
        Some(at) => Err(format!(
            "{what} {at}: {:?} became {:?}",
            one.get(at),
            many.get(at)
        )),
        None => Ok(()),
    }
}

/// Checks that every ledger has the same changes in two clusters: `one` has a single group, and `many` has several.
fn same_changes(one: &Cluster, many: &Cluster) -> Result<(), String> {
    let all = one.changes(0);
    (0..many.groups.len() as u64).try_for_each(|group| {
        let is_own = |one: &&ChangeEvent| many.group_of(ledger_of(one.transfer_id.get())) == group;
        let own: Vec<ChangeEvent> = all.iter().filter(is_own).copied().collect();
        same("change", &own, &many.changes(group))
    })
}

/// Runs a request with up to three coordinators at once, while groups restart, and returns the
/// results on which they agree.
fn run(
    many: &mut Cluster,
    random: &mut Events,
    request: u64,
    events: &[Transfer],
) -> Vec<CreateResult> {
    let coordinators = (0..=random.below(3)).map(|_| many.coordinator(request, events));
    let mut coordinators: Vec<Coordinator> = coordinators.collect();
    // The first coordinator gets most turns, so the others may lag far behind.
    while coordinators[0].step(many) {
        let other = random.below(2 * coordinators.len() as u64) as usize;
        for _ in 0..random.below(4) {
            coordinators.get_mut(other).map(|other| other.step(many));
        }
        if random.below(300) == 0 {
            many.restart(random.below(many.groups.len() as u64) as usize);
        }
    }
    let results = coordinators[0].finish(many);
    for other in &mut coordinators[1..] {
        assert_eq!(statuses(&other.finish(many)), statuses(&results));
    }
    results
}

/// Gives the same requests to one group and to several, and returns the number of created events.
fn compare(seed: u64) -> Result<usize, String> {
    let mut random = Events::new(seed);
    let mut one = Cluster::new(1, &random.accounts());
    let (mut many, mut created) = (Cluster::new(2 + seed % 3, &random.accounts()), 0);
    split_small_requests(!seed.is_multiple_of(4));
    let mut events = Vec::new();
    for request in 0..REQUESTS {
        if request == 0 || random.below(8) > 0 {
            events = random.request();
        }
        // A gateway answers an unclosed chain of one event without asking any group.
        if cluster::chains(&events)
            .last()
            .is_some_and(|last| last.len() == 1)
        {
            events.last_mut().expect("an event").flags &= !F::LINKED.0;
        }
        let results = run(&mut many, &mut random, request, &events);
        same(
            "status",
            &statuses(&one.create(0, &events)),
            &statuses(&results),
        )?;
        for (event, result) in events.iter().zip(&results) {
            if matches!(result.transfer_status(), Some(S::Created | S::Exists)) {
                let group = &many.groups[many.group_of(event.ledger.get()) as usize];
                let stored = group.transfer(event.id.get()).map(|one| one.timestamp);
                same("timestamp", &[stored], &[Some(result.timestamp)])?;
                created += 1;
            }
        }
        if random.below(10) == 0 {
            for cluster in [&mut one, &mut many] {
                cluster.now += 1_400_000_000_000;
                (0..cluster.groups.len() as u64).for_each(|group| _ = cluster.create(group, &[]));
            }
        }
    }
    assert!(
        !many
            .groups
            .iter()
            .any(|group| group.hooks().waiting.is_unfinished()),
        "seed {seed}"
    );
    same_changes(&one, &many).map(|()| created)
}

#[test]
fn several_groups_answer_and_store_what_one_group_does() {
    let seeds = seeds(16).end;
    let compare = |seed| compare(seed).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
    let created: usize = (0..seeds).map(compare).sum();
    assert!(
        created as u64 > 100 * seeds,
        "{created} transfers were created"
    );
}

#[test]
fn planted_faults_of_order_and_escrow_are_caught() {
    let is_caught = || {
        let fails = |seed| !matches!(std::panic::catch_unwind(|| compare(seed)), Ok(Ok(_)));
        (0..SEEDS).any(fails)
    };
    use books::Mutant as B;
    for fault in [
        B::IntentTakesNothing,
        B::RefusedForAnIntent,
        B::EveryObjectionSpends,
        B::ClosesDespiteReservation,
    ] {
        books::plant(Some(fault));
        assert!(is_caught(), "{fault:?} is not noticed");
    }
    books::plant(None);
    for fault in [
        carriers::Mutant::FollowForgotten,
        carriers::Mutant::ChainsOvertake,
        carriers::Mutant::PostsOutOfOrder,
    ] {
        carriers::plant(Some(fault));
        assert!(is_caught(), "{fault:?} is not noticed");
    }
}

/// Returns a bank with two currencies.
///
/// In each currency, account 1 is the bank's source of money, account 2 holds the liquidity, and the other accounts
/// belong to customers. Only the source may be overdrawn.
fn bank(customers: u128) -> Cluster {
    let account = |id: u128| Account {
        flags: match id % 1_000 {
            1 => 0.into(),
            _ => AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.0.into(),
        },
        ..Account::new(id, (id / 1_000) as u32, 1)
    };
    let ids = (1..=customers + 2).flat_map(|at| [1_000 + at, 2_000 + at]);
    Cluster::new(2, &Vec::from_iter(ids.map(account)))
}

fn pay(id: u128, debit: u128, credit: u128, amount: u128, flags: F) -> Transfer {
    Transfer {
        flags: flags.0.into(),
        ..Transfer::new(id, (debit / 1_000) as u32, 1)
            .between(debit, credit)
            .with_amount(amount)
    }
}

#[test]
fn exchanges_in_both_directions_take_a_few_rounds_with_and_without_failures() {
    for (failing, rounds) in [(0, 3), (7, 17)] {
        let mut bank = bank(400);
        for ledger in [1_000, 2_000] {
            let funds = |at| {
                pay(
                    ledger + at,
                    ledger + 1,
                    ledger + at,
                    if at == 2 { 9_000 } else { 10 },
                    F::NONE,
                )
            };
            bank.create(
                ledger as u64 / 1_000 % 2,
                &Vec::from_iter((2..403).map(funds)),
            );
        }
        let fails = |at: u128| at.checked_rem(failing) == Some(0);
        let exchange = |at: u128| {
            let (from, to) = [(1_000, 2_000), (2_000, 1_000)][at as usize % 2];
            let amount = if fails(at) { 11 } else { 10 };
            [
                pay(10_000 + at, to + 2, to + at, 9, F::LINKED),
                pay(20_000 + at, from + at, from + 2, amount, F::NONE),
            ]
        };
        let events: Vec<Transfer> = (3..403).flat_map(exchange).collect();
        let mut coordinator = bank.coordinator(1, &events);
        let expected = |at| match fails(at) {
            true => [S::LinkedEventFailed, S::ExceedsCredits],
            false => [S::Created; 2],
        };
        let expected: Vec<u32> = (3..403).flat_map(expected).map(S::number).collect();
        assert_eq!(statuses(&coordinator.finish(&mut bank)), expected);
        assert_eq!(coordinator.rounds, rounds);
    }
}

#[test]
fn a_pending_transfer_does_not_expire_while_an_intent_posts_it() {
    for posts in [true, false] {
        let mut bank = bank(1);
        let mut pending = pay(1, 1_001, 1_003, 5, F::PENDING);
        pending.timeout.set(1);
        bank.create(1, &[pending]);
        let mut post = pay(2, 1_001, 1_003, 5, F::POST_PENDING_TRANSFER | F::LINKED);
        post.pending_id.set(1);
        let other = pay(3, if posts { 2_001 } else { 2_002 }, 2_003, 1, F::NONE);
        let mut coordinator = bank.coordinator(1, &[post, other]);
        coordinator.step(&mut bank);
        bank.now += 2_000_000_000;
        bank.restart(1);
        bank.create(1, &[]);
        let pending = |bank: &Cluster| {
            bank.groups[1]
                .account(1_003)
                .map(|one| one.credits_pending.get())
        };
        assert_eq!(
            (pending(&bank), bank.groups[1].next_expiry()),
            (Some(5), None)
        );
        coordinator.finish(&mut bank);
        bank.create(1, &[]);
        assert_eq!(pending(&bank), Some(0));
        assert_eq!(bank.groups[1].transfer(2).is_some(), posts);
    }
}

#[test]
fn imported_chains_keep_their_timestamps_and_nothing_comes_between() {
    let mut bank = bank(1);
    let (start, flags) = (bank.now + 1_000, [F::IMPORTED | F::LINKED, F::IMPORTED]);
    bank.now += 1_000_000;
    let event = |at: u64| {
        let ledger = 1_000 + u128::from(at % 2) * 1_000;
        let mut event = pay(at.into(), ledger + 1, ledger + 3, 1, flags[at as usize % 2]);
        event.timestamp.set(start + at);
        event
    };
    let events: Vec<Transfer> = (2..6).map(event).collect();
    let mut coordinator = bank.coordinator(1, &events);
    coordinator.step(&mut bank);
    let unrelated = pay(9, 1_001, 1_002, 1, F::NONE);
    assert_eq!(
        statuses(&bank.create(1, &[unrelated])),
        [S::PendingsFull.number()]
    );
    let expected = (2..6).map(|at| CreateResult::new(start + at, S::Created.number()));
    assert_eq!(coordinator.finish(&mut bank), Vec::from_iter(expected));
}

#[test]
fn a_chain_of_accounts_is_created_in_all_its_groups_or_in_none() {
    use CreateAccountStatus as A;
    let mut cluster = Cluster::new(LEDGERS, &[]);
    let cases = [
        ([1, 2], [A::Created, A::Created]),
        ([3, 2], [A::LinkedEventFailed, A::Exists]),
        ([3, 4], [A::Created, A::Created]),
    ];
    for (request, (ids, expected)) in (1..).zip(cases) {
        let mut accounts = ids.map(|id: u128| Account::new(id, ledger_of(id), 1));
        accounts[0].flags.set(AccountFlags::LINKED.0);
        let with_group = |one: Account| {
            (
                cluster.group_of(one.ledger.get()),
                zerocopy::transmute!(one),
            )
        };
        let mut member = Member::from(Chain {
            number: request << 32,
            events: accounts.map(with_group).to_vec(),
            across: None,
        });
        member.has_accounts = true;
        let results = Coordinator::new(vec![member]).finish(&mut cluster);
        assert_eq!(statuses(&results), expected.map(A::number));
        let group = &cluster.groups[cluster.group_of(ledger_of(ids[1])) as usize];
        assert_eq!(
            group.account(ids[1]).map(|one| one.timestamp),
            Some(results[1].timestamp)
        );
    }
}
