//! Tests cross-group transactions from the official client, while leaders and gateways are killed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures_lite::future::block_on;
use official::{Cluster, Plan};
use tigerbeetle as tb;

use crate::{A, T, account, client, create, create_accounts, transfer, with};

const THREADS: u64 = 4;
const LEDGERS: u32 = 3;

/// Builds a chain with one payment in each of two or three ledgers.
fn chain(thread: u64, number: u64) -> Vec<tb::Transfer> {
    let ledgers = 2 + number % 2;
    let event = |index: u64| {
        let ledger = 1 + ((thread + number + index) % u64::from(LEDGERS)) as u32;
        let id = u128::from(thread + 1) << 64 | u128::from(number) << 8 | u128::from(index);
        let debit = u128::from(ledger) * 2;
        let payment = transfer(id, ledger, debit, debit + 1, 1);
        if index + 1 < ledgers {
            with(tb::TransferFlags::Linked, payment)
        } else {
            payment
        }
    };
    (0..ledgers).map(event).collect()
}

#[test]
fn chains_over_groups_are_whole_while_leaders_are_killed() {
    let mut cluster = Cluster::start(Plan {
        groups: u64::from(LEDGERS),
        ..Plan::new(3)
    });
    let setup = client(&cluster);
    let accounts: Vec<_> = (2..2 + 2 * LEDGERS)
        .map(|id| account(id.into(), id / 2))
        .collect();
    assert!(
        create_accounts(&setup, &accounts)
            .iter()
            .all(|told| *told == A::Created)
    );
    let (stop, done) = (AtomicBool::new(false), AtomicU64::new(0));
    let addresses = cluster.addresses();
    let sent: Vec<Vec<bool>> = std::thread::scope(|scope| {
        let pay = |thread: u64| {
            let (stop, done, addresses) = (&stop, &done, &addresses);
            scope.spawn(move || {
                let client = tb::Client::new(Cluster::ID, addresses).expect("addresses");
                let mut happened = Vec::new();
                while !stop.load(Ordering::Relaxed) {
                    let told = create(&client, &chain(thread, happened.len() as u64));
                    let all = told.iter().all(|status| *status == T::Created);
                    assert!(all || !told.contains(&T::Created), "half of it: {told:?}");
                    happened.push(all);
                    done.fetch_add(1, Ordering::Relaxed);
                }
                happened
            })
        };
        let threads: Vec<_> = (0..THREADS).map(pay).collect();
        for _ in 0..3 {
            let from = done.load(Ordering::Relaxed);
            official::wait_for("chains to be answered", || {
                done.load(Ordering::Relaxed) >= from + 100
            });
            let leader = cluster.leader();
            cluster.kill(leader);
            let from = done.load(Ordering::Relaxed);
            official::wait_for("the others to go on", || {
                done.load(Ordering::Relaxed) >= from + 100
            });
            cluster.start_node(leader);
        }
        stop.store(true, Ordering::Relaxed);
        threads
            .into_iter()
            .map(|thread| thread.join().expect("it pays"))
            .collect()
    });
    check(&setup, &sent);
}

/// Checks that every chain agrees with its reply: it is either stored as it was sent, or absent. Also
/// checks the balances.
fn check(setup: &tb::Client, sent: &[Vec<bool>]) {
    let mut moved = vec![0; 1 + LEDGERS as usize];
    for (thread, happened) in (0..).zip(sent) {
        for (number, &told) in (0..).zip(happened) {
            let chain = chain(thread, number);
            let ids: Vec<u128> = chain.iter().map(|event| event.id).collect();
            let mut found = block_on(setup.lookup_transfers(&ids)).expect("an answer");
            found.iter_mut().for_each(|row| row.timestamp = 0);
            let wanted = if told { &chain[..] } else { &[] };
            assert_eq!(found, wanted, "chain {number} of {thread}");
            for event in chain.iter().filter(|_| told) {
                moved[event.ledger as usize] += 1;
            }
        }
    }
    official::wait_for("everything to be decided", || {
        let ids: Vec<u128> = (2..2 + 2 * u128::from(LEDGERS)).collect();
        let accounts = block_on(setup.lookup_accounts(&ids)).expect("an answer");
        accounts.iter().all(|account| {
            let posted = account.debits_posted + account.credits_posted;
            let pending = account.debits_pending + account.credits_pending;
            pending == 0 && posted == moved[account.ledger as usize]
        })
    });
}
