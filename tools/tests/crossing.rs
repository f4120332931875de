//! Runs cross-group transactions while nodes are killed with SIGKILL and clients disconnect. Each
//! transaction must be atomic, and no money may be created or lost.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use engine::clock::SystemClock;
use engine::{Client, GroupId, Layout, LedgerClient};
use ledger::account::Account;
use ledger::instruction::operation;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transaction::{Answer, OpenFilter, Reserve, State, number};
use ledger::transfer::{Transfer, TransferFlags};
use zerocopy::{FromBytes, IntoBytes};

use crate::cluster::Cluster;
use crate::processes::{results_of, until};

const GROUPS: u64 = 4;
const CLIENTS: u128 = 4;
const KILLS: usize = 6;
/// The number of chains per client that must be answered between two kills.
const BETWEEN: u64 = 20;
const CREATED: u32 = CreateTransferStatus::Created.number();

/// Returns the id of account `side` (1 or 2) of a ledger. Ledger `n` is in group `n % GROUPS`.
fn account(ledger: u32, side: u128) -> u128 {
    u128::from(ledger) * 10 + side
}

/// Builds a chain with one payment in each of two or three ledgers.
fn chain(client: u128, number: u64) -> Vec<Transfer> {
    let ledgers = 2 + number % 2;
    (0..ledgers)
        .map(|position| {
            let ledger = 1 + ((client as u64 + number + position) % GROUPS) as u32;
            let flags = if position + 1 < ledgers {
                TransferFlags::LINKED
            } else {
                TransferFlags::NONE
            };
            Transfer::new(
                client << 64 | u128::from(number) << 8 | u128::from(position + 1),
                ledger,
                1,
            )
            .between(account(ledger, 1), account(ledger, 2))
            .with_amount(1 + u128::from(number % 5))
            .with_flags(flags)
        })
        .collect()
}

/// Sends chains until `KILLS` nodes have been killed. Returns the number of chains sent, and the
/// numbers of the chains that were reported as created.
fn pay(
    client: u128,
    connect: &dyn Fn() -> LedgerClient,
    answered: &AtomicU64,
    kills: &AtomicUsize,
) -> (u64, Vec<u64>) {
    let (mut number, mut created) = (0, Vec::new());
    let mut ledger = connect();
    while kills.load(Ordering::Acquire) < KILLS {
        number += 1;
        let events = chain(client, number);
        if number % 9 == 0 {
            // The client disconnects in mid-request, so the nodes' resolvers must finish the chain.
            let request = ledger.create_transfers(&events);
            drop((request, ledger));
            ledger = connect();
            continue;
        }
        let results: Vec<CreateResult> = results_of(ledger.create_transfers(&events));
        let statuses: Vec<u32> = results.iter().map(|result| result.status.get()).collect();
        let all = statuses.iter().all(|status| *status == CREATED);
        assert!(
            all || !statuses.contains(&CREATED),
            "half of it: {statuses:?}"
        );
        if all {
            created.push(number);
        }
        answered.fetch_add(1, Ordering::AcqRel);
    }
    (number, created)
}

fn sums(ledger: &LedgerClient) -> Vec<Account> {
    let ids: Vec<u128> = (1..=GROUPS as u32)
        .flat_map(|ledger| [account(ledger, 1), account(ledger, 2)])
        .collect();
    let accounts: Vec<Account> = results_of(ledger.lookup_accounts(&ids));
    assert_eq!(accounts.len(), ids.len());
    accounts
}

fn create_accounts(admin: &LedgerClient) {
    let accounts: Vec<Account> = (1..=GROUPS as u32)
        .flat_map(|ledger| [1, 2].map(|side| Account::new(account(ledger, side), ledger, 1)))
        .collect();
    let reply = results_of(admin.create_accounts(&accounts));
    assert!(reply.iter().all(|result| result.status.get() == CREATED));
}

#[test]
fn a_chain_over_groups_is_whole_or_absent_whoever_is_killed() {
    let mut cluster = Cluster::of(3).groups(GROUPS as u32).started();
    let layout = cluster.layout();
    let connect = || loop {
        match LedgerClient::new(layout.clone()) {
            Ok(client) => return client,
            Err(_) => std::thread::yield_now(),
        }
    };
    let admin = connect();
    create_accounts(&admin);
    let (answered, kills) = (AtomicU64::new(0), AtomicUsize::new(0));
    let sent: Vec<(u64, Vec<u64>)> = std::thread::scope(|scope| {
        let pay = |client| {
            scope.spawn({
                let (connect, answered, kills) = (&connect, &answered, &kills);
                move || pay(client, connect, answered, kills)
            })
        };
        let payers: Vec<_> = (1..=CLIENTS).map(pay).collect();
        for kill in 0..KILLS {
            let enough = answered.load(Ordering::Acquire) + BETWEEN * CLIENTS as u64;
            while answered.load(Ordering::Acquire) < enough {
                assert!(
                    payers.iter().any(|payer| !payer.is_finished()),
                    "nobody pays any more"
                );
                std::thread::yield_now();
            }
            cluster.start(kill % 3, "");
            kills.fetch_add(1, Ordering::AcqRel);
        }
        payers
            .into_iter()
            .map(|payer| payer.join().expect("it pays"))
            .collect()
    });
    check(&admin, layout, &sent);
}

#[test]
fn a_reservation_that_its_gateway_has_left_is_given_back() {
    let cluster = Cluster::of(3).groups(GROUPS as u32).started();
    let layout = cluster.layout();
    let admin = LedgerClient::new(layout.clone()).expect("a client");
    create_accounts(&admin);
    // Only the chain's last transfer is reserved. The deciding group never receives the chain.
    let event = chain(1, 2)[1];
    let group = u64::from(event.ledger.get()) % GROUPS;
    let head = Reserve {
        number: number(layout.cluster, 1, 1, 0).into(),
        first_group: ((group + 1) % GROUPS).into(),
        events: 1.into(),
        ..Reserve::default()
    };
    let body = [head.as_bytes(), event.as_bytes()].concat();
    let reserved = Client::new(layout, 1).request(GroupId(group), operation::RESERVE, body);
    let reserved = reserved.expect("an answer");
    let answer: &Answer = FromBytes::ref_from_bytes(&reserved).expect("one answer");
    assert_eq!(answer.state.get(), State::Reserved as u32);
    let (left_at, pending) = (SystemClock.now(), |one: &Account| one.debits_pending.get());
    until("it is given back", || {
        sums(&admin).iter().map(pending).sum::<u128>() == 0
    });
    eprintln!("after {} ms", SystemClock.now().since(left_at) / 1_000_000);
    assert!(sums(&admin).iter().all(|one| one.debits_posted == 0));
}

/// Waits until all abandoned chains have been resolved. Then checks that every chain is complete or
/// absent, and that the balances match the complete chains.
fn check(admin: &LedgerClient, layout: Layout, sent: &[(u64, Vec<u64>)]) {
    let mut groups = Client::new(layout, 1);
    let filter = OpenFilter {
        before: u64::MAX.into(),
        limit: 1.into(),
        ..OpenFilter::default()
    };
    until("no transaction is open", || {
        (0..GROUPS).all(|group| {
            let body = filter.as_bytes().to_vec();
            let open = groups.request(GroupId(group), operation::GET_OPEN_TRANSACTIONS, body);
            open.is_ok_and(|open| open.is_empty())
        })
    });
    let accounts = sums(admin);
    let mut moved = vec![0; GROUPS as usize + 1];
    for (client, (count, created)) in (1..=CLIENTS).zip(sent) {
        for number in 1..=*count {
            let events = chain(client, number);
            let ids: Vec<u128> = events.iter().map(|event| event.id.get()).collect();
            let found: Vec<Transfer> = results_of(admin.lookup_transfers(&ids));
            let is_reported = created.contains(&number);
            assert!(
                found.len() == ids.len() || found.is_empty() && !is_reported,
                "client {client}, chain {number}, told: {is_reported}: {found:?}"
            );
            for event in &found {
                moved[event.ledger.get() as usize] += event.amount.get();
            }
        }
    }
    for pair in accounts.chunks(2) {
        let expected = moved[pair[0].ledger.get() as usize];
        let is = (pair[0].debits_posted.get(), pair[1].credits_posted.get());
        assert_eq!(is, (expected, expected), "{pair:?}");
    }
    assert!(moved.iter().sum::<u128>() > 0);
}
