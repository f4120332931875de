//! Tests upgrades in place with the real programs of the releases, and with chapters of the real size.
//!
//! The fixtures of `old_data` are unpacked from archives, so their nodes see a moved folder. In these tests, the
//! folders stay where the older programs wrote them. `EARLIER_QUORATES` lists the programs from the oldest to the
//! newest, separated as in `PATH`, and `.ci/older` builds them.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use engine::{Client, GroupId};
use ledger::account::Account;
use ledger::filter::AccountFilter;
use ledger::instruction::operation;
use ledger::transfer::Transfer;
use machine::levels::LEVEL_MIN;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::cluster::Cluster;
use crate::processes::{
    CLUSTER, SetOnDrop, eventually, large_transfers, objects_below, outcome, until,
};

const CURRENT: &str = env!("CARGO_BIN_EXE_quorate");
const BATCH: u128 = 200;
/// The number of batches that fills one chapter, with some transfers left over.
const BATCHES: u64 = 350;

#[test]
#[ignore = "slow"]
fn a_stopped_cluster_of_an_old_level_rises_and_refuses_its_old_program() {
    if let Some((_, earlier)) = releases().split_last() {
        earlier.iter().for_each(|older| upgrade_stopped(older));
    }
}

#[test]
#[ignore = "slow"]
fn the_last_release_is_upgraded_node_by_node_under_load() {
    if let Some(last) = releases().last() {
        upgrade_running(last, "lz4");
        upgrade_running(last, "zstd");
    }
}

fn releases() -> Vec<PathBuf> {
    let Some(list) = std::env::var_os("EARLIER_QUORATES") else {
        crate::skipping::skip("EARLIER_QUORATES", "set it to the output of .ci/older");
        return Vec::new();
    };
    std::env::split_paths(&list).collect()
}

#[expect(clippy::print_stdout, reason = "a failure must name the release")]
fn upgrade_stopped(older: &Path) {
    println!("from {}", older.display());
    let plan = Cluster::of(3).program(older);
    let mut cluster = plan.flags("--cold @store").formatted();
    std::fs::create_dir(cluster.path("store")).expect("a folder");
    // The first release knows only this name of the flag.
    cluster.start_all("--image-after 1MiB");
    let (mut client, group) = (cluster.client(1), GroupId(0));
    create_accounts(&mut client, group);
    (0..BATCHES).for_each(|batch| pay(&mut client, group, batch));
    until("every node has a chapter and a snapshot", || {
        let mut replicas = (0..3).map(|node| cluster.group(node));
        replicas.all(|one| one["chapters"].as_u64() > Some(0) && one["image"].as_u64() > Some(0))
    });
    cluster.kill_all();

    cluster.program = CURRENT.into();
    let [mut first, _second] = [0, 1].map(|node| cluster.start(node, ""));
    check(&mut client, group, BATCHES);
    (BATCHES..2 * BATCHES).for_each(|batch| pay(&mut client, group, batch));
    assert_eq!(cluster.group(0)["level"], LEVEL_MIN);

    cluster.start_as(Command::new(older), 2, "");
    first.says("protocol versions");
    let last = |node| cluster.group(node)["last"].as_u64();
    assert!(last(2) < last(0), "the old program is sent nothing");

    cluster.start(2, "");
    await_equal_replicas(&cluster);
    check(&mut client, group, 2 * BATCHES);
    check_backup(&cluster, &[2 * BATCHES]);
}

/// Each node leads one group at first, so both versions compress segments for the same store.
///
/// The leader of group 0 runs the release, then the current version, then the release again, and finally the current
/// version.
fn upgrade_running(older: &Path, codec: &str) {
    // The release's binary is built without optimization, and is too slow for the short election timeout of other
    // tests.
    let timers = "--election-timeout 2s --cold-every 1s";
    let flags =
        format!("{timers} --snapshot-after 256KiB --cold @store --cold-compression {codec}");
    let plan = Cluster::of(3).groups(3).program(older);
    let mut cluster = plan.flags(&flags).formatted();
    std::fs::create_dir(cluster.path("store")).expect("a folder");
    cluster.start_all("");
    let (mut client, groups) = (cluster.client(1), [0, 1, 2].map(GroupId));
    for group in groups {
        create_accounts(&mut client, group);
    }
    let (is_done, rounds) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let _done = SetOnDrop(&is_done);
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) {
                for group in groups {
                    pay(&mut client, group, rounds.load(Ordering::Relaxed));
                }
                rounds.fetch_add(1, Ordering::Relaxed);
            }
        });
        await_progress(&cluster, &rounds);
        // The first node returns to the release once, as after an upgrade that is called off.
        let current = Path::new(CURRENT);
        let programs = [current, older, current, current, current];
        for (step, (node, program)) in [0, 0, 0, 1, 2].into_iter().zip(programs).enumerate() {
            cluster.stop(&[node]);
            cluster.program = program.to_owned();
            cluster.start(node, "").says("has caught up");
            // After repeated changes of leader, leadership returns to the preferred node only after minutes.
            if step == 0 {
                until("both versions lead", || {
                    cluster.leads(0) && (cluster.leads(1) || cluster.leads(2))
                });
                until("the trial balance waits for the upgrade", || {
                    let mut command = Command::new(CURRENT);
                    let addresses = cluster.address(0).to_string();
                    command.args(["trial-balance", "--addresses", &addresses]);
                    (outcome(&mut command).1).contains("try again after the upgrade")
                });
            }
            await_progress(&cluster, &rounds);
        }
    });
    let rounds = rounds.into_inner();
    await_equal_replicas(&cluster);
    cluster.remote().await_health();
    for group in groups {
        check(&mut client, group, rounds);
    }
    check_backup(&cluster, &[rounds; 3]);
}

/// Waits until every group has booked further transfers, and has stored further segments.
fn await_progress(cluster: &Cluster, rounds: &AtomicU64) {
    let newest_segment = |group: u64| {
        let folder = cluster.path(&format!("store/v1/{group:016x}/segments"));
        objects_below(&folder).pop()
    };
    for _ in 0..2 {
        let (round, segments) = (
            rounds.load(Ordering::Relaxed),
            [0, 1, 2].map(newest_segment),
        );
        until("the cluster books and stores", || {
            let mut before = (0..).zip(&segments);
            rounds.load(Ordering::Relaxed) > round
                && before.all(|(group, segment)| newest_segment(group) > *segment)
        });
    }
}

fn await_equal_replicas(cluster: &Cluster) {
    let digests = |node| {
        let replicas = cluster.groups(node)?.into_iter();
        Some(Vec::from_iter(replicas.map(|one| one["digest"].clone())))
    };
    until("all replicas have the same digests", || {
        let first = digests(0);
        first.is_some() && digests(1) == first && digests(2) == first
    });
}

/// Verifies the store, and checks that its backup has this many batches in each group.
fn check_backup(cluster: &Cluster, batches: &[u64]) {
    let now = jiff::Timestamp::now().as_nanosecond() as u64;
    // A restore point covers a time only if a group has changed since then.
    let account = Account::new(999, ledger_of(GroupId(0)), 1);
    let body = account.as_bytes();
    request(
        &mut cluster.client(2),
        GroupId(0),
        operation::CREATE_ACCOUNTS,
        body,
    );

    let plan = Cluster::of(1).id(CLUSTER + 1).groups(batches.len() as u32);
    let mut restored = plan.program(Path::new(CURRENT)).unformatted();
    let store = format!("file://{}", cluster.path("store").display());
    eventually(|| {
        let times = restored.restore(&store, Some(now), &[]);
        times.map_err(|error| error.to_string())
    });
    cluster.local().text("backup verify --cold @store --replay");
    restored.start(0, "");
    for (group, batches) in (0..).zip(batches) {
        check(&mut restored.client(1), GroupId(group), *batches);
    }
}

fn ledger_of(group: GroupId) -> u32 {
    600 + group.0 as u32
}

/// Returns the ids of a group's payer and payee.
fn accounts_of(group: GroupId) -> [u128; 2] {
    [1, 2].map(|account| u128::from(10 * group.0 + account))
}

fn batch_of(group: GroupId, batch: u64) -> Vec<Transfer> {
    let first = (u128::from(group.0) << 32) + 1 + u128::from(batch) * BATCH;
    let [payer, payee] = accounts_of(group);
    let transfers = large_transfers(first, BATCH)
        .into_iter()
        .map(|one| Transfer {
            ledger: ledger_of(group).into(),
            ..one.between(payer, payee)
        });
    transfers.collect()
}

fn request(client: &mut Client, group: GroupId, operation: u8, body: &[u8]) -> Vec<u8> {
    let reply = client.request(group, operation, body.to_vec());
    reply.expect("an answer").to_vec()
}

fn create_accounts(client: &mut Client, group: GroupId) {
    let accounts = accounts_of(group).map(|id| Account::new(id, ledger_of(group), 1));
    request(
        client,
        group,
        operation::CREATE_ACCOUNTS,
        accounts.as_bytes(),
    );
}

fn pay(client: &mut Client, group: GroupId, batch: u64) {
    let transfers = batch_of(group, batch);
    request(
        client,
        group,
        operation::CREATE_TRANSFERS,
        transfers.as_bytes(),
    );
}

/// Checks a group after `batches` batches: the payee's balance, every transfer by its id, and the
/// payee's ten oldest transfers.
fn check(client: &mut Client, group: GroupId, batches: u64) {
    let [_, payee] = accounts_of(group);
    let mut read = |operation, body: &[u8]| request(client, group, operation, body);
    let account = read(operation::LOOKUP_ACCOUNTS, payee.as_bytes());
    let account = Account::read_from_bytes(&account).expect("the payee");
    assert_eq!(account.credits_posted.get(), u128::from(batches) * BATCH);

    let as_sent = |found: &[u8]| {
        let mut found = <[Transfer]>::ref_from_bytes(found)
            .expect("transfers")
            .to_vec();
        found.iter_mut().for_each(|one| one.timestamp = 0.into());
        found
    };
    for batch in 0..batches {
        let sent = batch_of(group, batch);
        let ids = Vec::from_iter(sent.iter().map(|one| one.id));
        let found = read(operation::LOOKUP_TRANSFERS, ids.as_bytes());
        assert!(as_sent(&found) == sent, "{group:?}, batch {batch}");
    }
    let mut filter = AccountFilter::new_zeroed();
    // The flags value 3 selects both debits and credits.
    (filter.account_id, filter.limit, filter.flags) = (payee.into(), 10.into(), 3.into());
    let oldest = read(operation::GET_ACCOUNT_TRANSFERS, filter.as_bytes());
    assert_eq!(as_sent(&oldest), batch_of(group, 0)[..10]);
}
