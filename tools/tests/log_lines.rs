//! Tests the lines that a node logs about damage, a failing object store and refused clients.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ledger::status::CreateTransferStatus as Status;
use ledger::transfer::TransferFlags;
use net::client::ClientConnection;
use net::tigerbeetle::message::Reason;
use net::tigerbeetle::{Release, operation as theirs};
use zerocopy::IntoBytes;

use crate::caller::{self, Caller};
use crate::cluster::Cluster;
use crate::processes::{
    CLUSTER, create_accounts, create_transfers, files_below, flip, transfers, until,
};
use crate::shell::trouble;

/// Returns the log file and the offset at which a transfer is stored. The transfer must be the last of its batch,
/// because the log stores the last transfer verbatim.
fn location_of(dir: &Path, id: u128) -> (PathBuf, u64) {
    let wanted = transfers(id, 1);
    let wanted = wanted.as_bytes();
    for path in files_below(&dir.join("core-000")) {
        if !path.to_string_lossy().contains("archive") {
            let bytes = fs::read(&path).expect("a file of the log");
            if let Some(at) = memchr::memmem::find(&bytes, wanted) {
                return (path, at as u64);
            }
        }
    }
    panic!("transfer {id} is not in the log");
}

#[test]
fn damage_is_told_when_it_is_found_and_when_it_is_mended() {
    /// The number of transfers in a request.
    const BATCH: u128 = 8;
    const BATCHES: u128 = 30;
    let mut cluster = Cluster::of(3).started();
    let mut admin = cluster.client(1);
    create_accounts(&mut admin);
    for nth in 0..BATCHES {
        create_transfers(&mut admin, &transfers(1 + nth * BATCH, BATCH));
    }
    let has_all = |node| cluster.group(node)["applied"].as_u64();
    until("the first node has all", || {
        has_all(0).is_some_and(|applied| Some(applied) == has_all(1))
    });
    cluster.kill(0);
    let (path, offset) = location_of(&cluster.folder_of(0), BATCHES / 2 * BATCH);
    flip(&path, offset);
    let mut log = cluster.start(0, "");
    let damaged = log.says("the log is damaged");
    assert!(damaged.starts_with("warn"), "{damaged}");
    log.says("group 0: this replica lost ");
    log.says("group 0: this replica is complete again");
}

#[test]
fn a_store_that_takes_nothing_is_told_by_status_and_log() {
    let mut cluster = Cluster::of(1).started();
    create_accounts(&mut cluster.client(2));
    let store = cluster.path("store");
    fs::create_dir(&store).expect("room for a folder");
    // A regular file where the store needs a folder makes every upload fail.
    fs::write(store.join("v1"), "not a folder").expect("room for a file");
    let mut log = cluster.start(0, " --cold @store");
    let mut admin = cluster.client(1);
    let mut first = 1;
    until("status reports that the store fails", || {
        create_transfers(&mut admin, &transfers(first, 1));
        first += 1;
        let reply = cluster.remote().document("status");
        trouble(&reply, "store_fails", "").is_some() && reply["healthy"] == false
    });
    log.says("the object store accepts no files");
}

#[test]
fn clients_that_are_turned_away_are_told_with_the_reason() {
    let cluster = Cluster::of(1).id(caller::CLUSTER).with_gateways().started();
    let (mut log, gateway) = (cluster.log(0), cluster.ports[0].gateway);
    log.says("this node leads");

    let mut forgotten = Caller::connect(gateway, 7);
    (forgotten.session, forgotten.number) = (999, 1);
    let ids = caller::batch(&[0; 16], 16);
    let lookup = forgotten.bytes_of(1, theirs::LOOKUP_ACCOUNTS, &ids);
    forgotten.send(&lookup);
    assert_eq!(forgotten.reason(), Reason::NoSession);
    let printed = log.says("its session is unknown");
    assert_contains!(printed, "client at 127.0.0.1:");

    let mut old = Caller::connect(gateway, 8);
    old.envelope.release = Release::new(0, 16, 3);
    let register = old.bytes_of(0, theirs::REGISTER, &[0; 256]);
    old.send(&register);
    assert_eq!(old.reason(), Reason::ReleaseTooLow);
    log.says("is too old; use ");

    let mut stranger = Caller::connect(gateway, 9);
    stranger.envelope.cluster += 1;
    let register = stranger.bytes_of(0, theirs::REGISTER, &[0; 256]);
    stranger.send(&register);
    log.says(&format!("it asks for cluster {}", caller::CLUSTER + 1));

    let ours = ClientConnection::connect(gateway, CLUSTER, Duration::from_secs(60));
    assert!(ours.is_err(), "it is another protocol");
    log.says("this port serves TigerBeetle's clients");
}

#[test]
fn chains_over_groups_that_are_wrong_are_told_with_the_reason() {
    let mut cluster = Cluster::of(1).groups(2).with_gateways().formatted();
    for (client, last_flags, ledger, status) in [
        (1, TransferFlags::LINKED, 2, Status::LinkedEventChainOpen),
        (
            2,
            TransferFlags::NONE,
            8,
            Status::TransferMustHaveTheSameLedgerAsAccounts,
        ),
    ] {
        // The node is restarted for each case, because log lines of one kind share a rate limit.
        let mut log = cluster.start(0, "");
        let mut caller = cluster.caller(0, client);
        caller.create_accounts(&[caller::account(1, 1), caller::account(2, 1)]);
        let mut chain = [1, ledger]
            .map(|ledger| caller::transfer(10 * client + u128::from(ledger), ledger, 1, 2));
        chain[0].flags = TransferFlags::LINKED.0.into();
        chain[1].flags = last_flags.0.into();
        assert!(caller.create_transfers(&chain).contains(&status.number()));
        let printed = log.says("a chain over several groups is refused");
        assert_contains!(printed, status.name());
    }
}
