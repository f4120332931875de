//! Tests the lines that a node logs about damage, a failing object store and refused clients.

use std::path::Path;
use std::time::Duration;

use ledger::status::CreateTransferStatus as Status;
use ledger::transfer::TransferFlags;
use net::client::ClientConnection;
use net::tigerbeetle::message::Reason;
use net::tigerbeetle::{Release, operation as theirs};
use serde_json::Value;

use crate::caller::{self, Caller};
use crate::corruption::{flip, place_of};
use crate::operator::{Node, ask, format, lone};
use crate::ports::free_address;
use crate::processes::{
    CLUSTER, Nodes, client, create_accounts, create_transfers, large_transfers, layout, quorate,
    transfers, try_status, until,
};

#[test]
fn damage_is_told_when_it_is_found_and_when_it_is_mended() {
    /// The number of transfers in a request.
    const BATCH: u128 = 8;
    const BATCHES: u128 = 30;
    let base = tempfile::tempdir().expect("a temporary folder");
    let (layout, folders) = layout(base.path());
    let _others = Nodes::start(&folders[1..], "threads", &[]);
    let node = Node::start(Path::new(&folders[0]), &[]);
    let mut admin = client(&layout, 1);
    create_accounts(&mut admin);
    for nth in 0..BATCHES {
        create_transfers(&mut admin, &transfers(1 + nth * BATCH, BATCH));
    }
    let has_all = |node: usize| {
        let told = try_status(layout.nodes[node].address);
        told.and_then(|told| told["groups"][0]["applied"].as_u64())
    };
    until("the first node has all", || {
        has_all(0).is_some_and(|applied| Some(applied) == has_all(1))
    });
    drop(node);
    let (path, offset) = place_of(&folders[0], BATCHES / 2 * BATCH);
    flip(&path, offset);
    let mut node = Node::start(Path::new(&folders[0]), &[]);
    let damaged = node.says("the log is damaged");
    assert!(damaged.starts_with("warn"), "{damaged}");
    node.says("group 0: this replica lost ");
    node.says("group 0: this replica is complete again");
}

#[test]
fn a_store_that_takes_nothing_is_told_by_status_and_log() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (dir, store) = (base.path().join("node"), base.path().join("store"));
    std::fs::create_dir(&store).expect("room for a folder");
    // A regular file where the store needs a folder makes every upload fail.
    std::fs::write(store.join("v1"), "not a folder").expect("room for a file");
    let address = free_address(1);
    format(&dir, "1", &format!("1={address}"), &[]);
    let cold = format!("file://{}", store.display());
    let flags = ["--snapshot-after", "4MiB", "--log-keep", "4MiB"];
    let mut node = Node::start(&dir, &[&flags[..], &["--cold", &cold]].concat());
    let mut admin = client(&lone(address), 1);
    create_accounts(&mut admin);
    let mut first = 1;
    until("status reports that the store fails", || {
        create_transfers(&mut admin, &large_transfers(first, 8_000));
        first += 8_000;
        let told = ask("status", CLUSTER, address, "json");
        let told: Value = serde_json::from_slice(&told.stdout).expect("one document");
        let mut troubles = told["troubles"].as_array().expect("a list").iter();
        troubles.any(|trouble| trouble["what"] == "store_fails") && told["healthy"] == false
    });
    node.says("the object store accepts no files");
}

#[test]
fn clients_that_are_turned_away_are_told_with_the_reason() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let dir = base.path().join("node").display().to_string();
    let (address, gateway) = (free_address(1), free_address(1));
    let (nodes, cluster) = (format!("1={address}"), caller::CLUSTER.to_string());
    let named = ["--data-dir", &dir, "--cluster", &cluster, "--node", "1"];
    let mut made = quorate(&["format", "--nodes", &nodes, "--segment", "4MiB"]);
    assert!(made.args(named).status().expect("it runs").success());
    let flags = ["--tigerbeetle", &gateway.to_string()];
    let mut node = Node::start(Path::new(&dir), &flags);
    node.says("this node leads");
    until("the gateway is open", || {
        std::net::TcpStream::connect(gateway).is_ok()
    });

    let mut forgotten = Caller::connect(gateway, 7);
    (forgotten.session, forgotten.number) = (999, 1);
    let ids = caller::batch(&[0; 16], 16);
    let lookup = forgotten.bytes_of(1, theirs::LOOKUP_ACCOUNTS, &ids);
    forgotten.send(&lookup);
    assert_eq!(forgotten.reason(), Reason::NoSession);
    let said = node.says("its session is unknown");
    assert!(said.contains("client at 127.0.0.1:"), "{said}");

    let mut old = Caller::connect(gateway, 8);
    old.envelope.release = Release::new(0, 16, 3);
    let register = old.bytes_of(0, theirs::REGISTER, &[0; 256]);
    old.send(&register);
    assert_eq!(old.reason(), Reason::ReleaseTooLow);
    node.says("is too old; use ");

    let mut stranger = Caller::connect(gateway, 9);
    stranger.envelope.cluster += 1;
    let register = stranger.bytes_of(0, theirs::REGISTER, &[0; 256]);
    stranger.send(&register);
    node.says(&format!("it asks for cluster {}", caller::CLUSTER + 1));

    let ours = ClientConnection::connect(gateway, CLUSTER, Duration::from_secs(60));
    assert!(ours.is_err(), "it is another protocol");
    node.says("this port serves TigerBeetle's clients");
}

#[test]
fn chains_over_groups_that_are_wrong_are_told_with_the_reason() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (address, gateway) = (free_address(1), free_address(1));
    format(
        base.path(),
        "1",
        &format!("1={address}"),
        &["--groups", "2"],
    );
    for (client, last_flags, ledger, status) in [
        (1, TransferFlags::LINKED, 2, Status::LinkedEventChainOpen),
        (2, TransferFlags::NONE, 8, Status::DebitAccountNotFound),
    ] {
        // The node is restarted for each case, because log lines of one kind share a rate limit.
        let mut node = Node::start(base.path(), &["--tigerbeetle", &gateway.to_string()]);
        until("the gateway is open", || {
            std::net::TcpStream::connect(gateway).is_ok()
        });
        let mut caller = Caller::connect(gateway, client);
        caller.envelope.cluster = CLUSTER.into();
        caller.register();
        caller.create_accounts(&[caller::account(1, 1), caller::account(2, 1)]);
        let mut chain = [1, ledger]
            .map(|ledger| caller::transfer(10 * client + u128::from(ledger), ledger, 1, 2));
        chain[0].flags = TransferFlags::LINKED.0.into();
        chain[1].flags = last_flags.0.into();
        assert!(caller.create_transfers(&chain).contains(&status.number()));
        let said = node.says("a chain over several groups is refused");
        assert!(said.contains(status.name()), "{said}");
    }
}
