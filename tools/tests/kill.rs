//! Kills three nodes repeatedly with SIGKILL under load, and checks that no acknowledged transfer
//! is lost.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bench::options::Io;
use engine::{Client, GroupId};
use ledger::account::Account;
use ledger::instruction::operation;
use zerocopy::FromBytes;

use crate::cluster::{Cluster, usual_driver};
use crate::processes::{
    SetOnDrop, count_found, create_accounts, create_transfers, transfers, until,
};

const ROUNDS: u64 = 4;
const BATCH: u128 = 50;

/// Sends batch after batch, each until it is acknowledged, and counts the acknowledged ones.
fn load(mut client: Client, acknowledged: &AtomicU64, enough: &AtomicBool) {
    let mut batch = 0;
    while !enough.load(Ordering::Relaxed) {
        create_transfers(&mut client, &transfers(1 + batch * BATCH, BATCH));
        batch += 1;
        acknowledged.store(batch as u64, Ordering::Release);
    }
}

fn survives_kills(io: Io) {
    // One of the two drivers runs with `--accounts-dir`, which must not change any result.
    let flags = if io == Io::Threads {
        "--accounts-dir ."
    } else {
        ""
    };
    let mut cluster = Cluster::of(3).io(io).flags(flags).started();
    let mut admin = cluster.client(1);
    create_accounts(&mut admin);
    let (acknowledged, enough) = (AtomicU64::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _enough = SetOnDrop(&enough);
        let loader = cluster.client(2);
        scope.spawn(|| load(loader, &acknowledged, &enough));
        for _ in 0..ROUNDS {
            let before = acknowledged.load(Ordering::Acquire);
            // The kill interrupts a request, because the client sends the next one without a pause.
            until("payments go on", || {
                acknowledged.load(Ordering::Acquire) >= before + 10
            });
            cluster.start_all("");
        }
    });
    let count = u128::from(acknowledged.load(Ordering::Acquire)) * BATCH;
    let ids: Vec<u128> = (1..=count).collect();
    for ids in ids.chunks(8_000) {
        let found = count_found(&mut admin, ids.iter().copied());
        assert_eq!(found, ids.len(), "every acknowledged transfer is there");
    }
    let body = 1_u128.to_le_bytes().to_vec();
    let found = admin
        .request(GroupId(0), operation::LOOKUP_ACCOUNTS, body)
        .expect("a read");
    let account = Account::read_from_bytes(&found).expect("one account");
    assert_eq!(account.debits_posted.get(), count, "each was applied once");
}

#[test]
fn acknowledged_transfers_survive_sigkill_under_glommio() {
    survives_kills(usual_driver());
}

#[test]
fn acknowledged_transfers_survive_sigkill_under_threads() {
    survives_kills(Io::Threads);
}
