//! Tests that an operator's repairs keep the most complete copy of the data, with accepted losses,
//! moved folders and duplicated nodes.

use std::fs::{self};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use engine::ledger_client::LedgerClient;

use crate::cluster::{Cluster, Node, await_port};

use crate::ports::free_address;
use crate::processes::{CLUSTER, copy, create_accounts, flip, results_of, transfers, until};
use crate::shell::trouble;

/// Waits until these nodes report a trouble (a lasting problem) with this name and these words, and
/// returns the suggested remedy.
fn await_trouble(cluster: &Cluster, addresses: &str, what: &str, words: &str) -> String {
    let shell = cluster
        .local()
        .with(&format!("--cluster {CLUSTER} --addresses {addresses}"));
    let status = shell.status_when(|status| trouble(status, what, words).is_some());
    let remedy = trouble(&status, what, words).and_then(|one| one["what_to_do"].as_str());
    remedy.expect("a remedy").to_owned()
}

fn connect(addresses: &[SocketAddr]) -> LedgerClient {
    LedgerClient::connect(CLUSTER, addresses).expect("a node answers")
}

fn pay(addresses: &[SocketAddr], first: u128, count: u128) {
    let client = connect(addresses);
    results_of(client.create_transfers(&transfers(first, count)));
}

fn balance(addresses: &[SocketAddr]) -> u128 {
    let client = connect(addresses);
    let accounts = results_of(client.lookup_accounts(&[2]));
    accounts[0].credits_posted.get()
}

/// Starts a cluster of three nodes, and makes 100 transfers of the amount 1.
fn paid_cluster() -> (Cluster, Vec<SocketAddr>) {
    with_payments(Cluster::of(3).started())
}

fn with_payments(cluster: Cluster) -> (Cluster, Vec<SocketAddr>) {
    let all = cluster.addresses();
    create_accounts(&mut cluster.client(1));
    pay(&all, 1, 100);
    cluster.remote().await_health();
    (cluster, all)
}

/// Simulates a new disk by resetting a folder to the state in which `quorate format` left it.
fn replace_disk(folder: &Path) {
    let core = folder.join("core-000");
    fs::remove_dir_all(&core).expect("it is ours");
    fs::create_dir(&core).expect("a writable folder");
}

#[test]
fn status_names_the_survivor_and_its_one_command_continues_from_it() {
    let (mut cluster, all) = paid_cluster();
    (0..2).for_each(|node| cluster.kill(node));
    for node in 0..2 {
        replace_disk(&cluster.folder_of(node));
        cluster.start(node, "--lost-disk");
    }
    let remedy = await_trouble(
        &cluster,
        &cluster.at(),
        "quorum_lost",
        "node 3 has the most",
    );
    let command = remedy.split('`').nth(1).expect("a command");
    let flags = command.strip_prefix("quorate start ").expect("a start");
    cluster.stop(&[2]);
    cluster.start(2, flags);
    cluster.remote().await_health();
    assert_eq!(balance(&all), 100);
    cluster.log(0).says("the loss is accepted");
}

#[test]
fn a_flag_that_stays_in_a_unit_accepts_no_second_loss() {
    const FLAG: &str = "--accept-loss all";
    const IGNORED: &str = "--accept-loss is ignored";
    let (mut cluster, all) = paid_cluster();
    cluster.start(2, FLAG);
    let record = cluster.folder_of(2).join("loss-accepted");
    until("the flag is used up", || record.exists());
    cluster.remote().await_health();
    cluster.kill_all();
    for node in 0..2 {
        replace_disk(&cluster.folder_of(node));
        cluster
            .start(node, &format!("--lost-disk {FLAG}"))
            .says(IGNORED);
    }
    cluster.start(2, FLAG).says(IGNORED);
    await_trouble(
        &cluster,
        &cluster.at(),
        "quorum_lost",
        "node 3 has the most",
    );
    cluster.start(2, "");
    until("the record is gone", || !record.exists());
    // While the group is halted, a restart does not use up `--accept-loss`, so the flag still takes effect at the
    // second start.
    cluster.start(2, FLAG);
    await_port(cluster.address(2));
    cluster.start(2, FLAG);
    cluster.remote().await_health();
    assert_eq!(balance(&all), 100);
}

/// Returns the files of a core's log that contain `wanted`, each with the offset of the first
/// match.
fn matches_in_log(core: &Path, wanted: &[u8]) -> Vec<(PathBuf, usize)> {
    let files = fs::read_dir(core).expect("a folder").flatten();
    let first_match = |path: PathBuf| {
        let bytes = fs::read(&path).ok()?;
        let at = memchr::memmem::find(&bytes, wanted)?;
        Some((path, at))
    };
    files.filter_map(|file| first_match(file.path())).collect()
}

#[test]
fn what_an_accepted_loss_discards_is_set_aside_on_every_node() {
    const LOST: u128 = 0x1057_1057_1057_1057_1057_1057_1057_1057;
    const BEHIND: u128 = 0xBE41_BE41_BE41_BE41_BE41_BE41_BE41_BE41;
    // Turn snapshots off, because the snapshot at a clean stop would replace the entries that the test damages.
    let (mut cluster, all) = with_payments(Cluster::of(3).flags("--snapshot-after 0").started());
    let folders = [0, 1, 2].map(|node| cluster.folder_of(node));
    [LOST, BEHIND].into_iter().for_each(|id| pay(&all, id, 1));
    let core = |folder: &Path| folder.join("core-000");
    let has =
        |folder: &Path, id: u128| !matches_in_log(&core(folder), &id.to_le_bytes()).is_empty();
    until("all have both", || {
        folders.iter().all(|folder| has(folder, BEHIND))
    });
    (0..3).for_each(|node| cluster.stop(&[node]));
    for folder in &folders {
        for (path, at) in matches_in_log(&core(folder), &LOST.to_le_bytes()) {
            flip(&path, at as u64);
        }
    }
    cluster.start(1, "");
    cluster.start(2, "");
    cluster.start(0, "--accept-loss 0");
    cluster.remote().await_health();
    assert_eq!(balance(&all), 100);
    for folder in &folders {
        let mut copies = fs::read_dir(folder.join("set-aside")).expect("a folder");
        let copy = copies.next().expect("a copy").expect("readable").path();
        assert!(has(&copy, BEHIND));
        let (_, printed) = cluster
            .local()
            .run(&format!("debug inspect wal --data-dir {}", copy.display()));
        assert_contains!(printed, "DAMAGE");
    }
}

#[test]
fn a_cluster_serves_after_two_of_its_folders_were_moved_and_one_node_got_a_new_address() {
    let (mut cluster, mut all) = paid_cluster();
    (0..3).for_each(|node| cluster.stop(&[node]));
    let folders = ["moved-1", "moved-2", "node-3"].map(|name| cluster.path(name));
    (0..2).for_each(|node| copy(cluster.folder_of(node), &folders[node]));
    all[0] = free_address(1);
    cluster.target.nodes[0].base = all[0];
    let flags = format!("--nodes 1={}", all[0]);
    let _nodes = folders.map(|folder| Node::start(&folder, &flags));
    cluster.remote().await_health();
    pay(&all, 101, 1);
    assert_eq!(balance(&all), 101);
}

#[test]
fn copies_that_are_started_for_a_trial_stay_out_of_the_running_cluster() {
    let (mut cluster, all) = paid_cluster();
    (0..3).for_each(|node| cluster.stop(&[node]));
    let copies = ["copy-1", "copy-2", "copy-3"].map(|name| cluster.path(name));
    (0..3).for_each(|node| copy(cluster.folder_of(node), &copies[node]));
    cluster.start_all("");
    cluster.remote().await_health();
    pay(&all, 101, 50);
    let (ports, gateways) = (
        [(); 3].map(|()| free_address(1)),
        [(); 3].map(|()| free_address(1)),
    );
    // The first copy is given a new address of its own, so only its peers can notice that the node runs
    // twice.
    let _trial = [0, 1, 2].map(|at| {
        let flag = if at == 0 { "--nodes 1=" } else { "--listen " };
        let flags = format!("{flag}{} --tigerbeetle {}", ports[at], gateways[at]);
        Node::start(&copies[at], &flags)
    });
    for (at, node) in (0..3).zip(1..) {
        await_trouble(
            &cluster,
            &ports[at].to_string(),
            "node_twice",
            &format!("another one runs as node {node}"),
        );
    }
    await_trouble(
        &cluster,
        &cluster.at(),
        "node_twice",
        "a second process at 127.",
    );
    assert_contains!(
        cluster.log(2).text(),
        "a second process that runs as node 3"
    );
    let pays = |client: LedgerClient, id| {
        let pending = client.create_transfers(&transfers(id, 1)).expect("room");
        pending.wait_for(Duration::from_secs(2)).is_ok()
    };
    std::thread::scope(|scope| {
        for (gateway, id) in gateways.into_iter().zip(1_001..) {
            let client = move || LedgerClient::connect_to_gateways(CLUSTER, &[gateway], None);
            scope.spawn(move || assert!(!client().is_ok_and(|client| pays(client, id))));
        }
        assert!(!pays(connect(&ports), 999));
        assert!(
            !pays(connect(&ports[2..]), 1_000),
            "a client asks for the nodes that it lacks"
        );
    });
    assert_eq!(balance(&all), 150);
    assert!((0..3).all(|node| !cluster.log(node).text().contains("is closed")));
}
