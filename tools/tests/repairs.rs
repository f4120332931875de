//! Tests that an operator's repairs keep the most complete copy of the data, with accepted losses,
//! moved folders and duplicated nodes.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use engine::Layout;
use engine::ledger_client::LedgerClient;
use serde_json::Value;

use crate::ports::free_address;
use crate::processes::{
    CLUSTER, Ends, PATIENCE, client, copy, create_accounts, layout, output_of, quorate, signal,
    transfers, until,
};

/// A node's process, which is killed when this value is dropped. It logs to the file `FOLDER.log`.
struct Process(Ends);

impl Process {
    fn start(folder: &str, flags: &[&str]) -> Self {
        let log = File::create(format!("{folder}.log")).expect("a writable folder");
        let mut command = quorate(&["start", "--data-dir", folder, "--io", "threads"]);
        command.args(["--reserve-transfers", "0", "--awake-us", "0"]);
        let child = command.args(flags).stderr(log).spawn();
        Self(Ends(child.expect("the binary runs")))
    }

    fn stop(mut self) {
        signal(self.0.0.id(), "-TERM");
        assert!(self.0.0.wait().expect("it is ours").success());
    }
}

fn start_all(folders: &[String]) -> Vec<Process> {
    folders
        .iter()
        .map(|folder| Process::start(folder, &[]))
        .collect()
}

fn log_of(folder: &str) -> String {
    fs::read_to_string(format!("{folder}.log")).expect("it was started")
}

fn addresses(layout: &Layout) -> Vec<SocketAddr> {
    layout.nodes.iter().map(|node| node.address).collect()
}

fn status(addresses: &[SocketAddr]) -> Value {
    let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
    let (addresses, cluster) = (addresses.join(","), CLUSTER.to_string());
    let mut command = quorate(&["status", "--cluster", &cluster, "--addresses", &addresses]);
    command.args(["--output", "json"]).stdout(Stdio::piped());
    let output = command.output().expect("the binary runs");
    serde_json::from_slice(&output.stdout).unwrap_or_default()
}

fn await_health(addresses: &[SocketAddr]) {
    until("the cluster is healthy", || {
        status(addresses)["healthy"] == true
    });
}

/// Waits until `status` reports a trouble with this name and these words, and returns its remedy.
fn await_trouble(addresses: &[SocketAddr], what: &str, words: &str) -> String {
    let mut remedy = None;
    until(&format!("status says {what}: {words}"), || {
        let status = status(addresses);
        let mut troubles = status["troubles"].as_array().into_iter().flatten();
        let has_words = |one: &Value| {
            one["text"]
                .as_str()
                .is_some_and(|text| text.contains(words))
        };
        let found = troubles.find(|one| one["what"] == what && has_words(one));
        remedy = found.and_then(|one| Some(one["what_to_do"].as_str()?.to_owned()));
        remedy.is_some()
    });
    remedy.unwrap_or_default()
}

fn connect(addresses: &[SocketAddr]) -> LedgerClient {
    LedgerClient::connect(CLUSTER, addresses).expect("a node answers")
}

fn pay(addresses: &[SocketAddr], first: u128, count: u128) {
    let client = connect(addresses);
    let pending = client
        .create_transfers(&transfers(first, count))
        .expect("room");
    pending.wait_for(PATIENCE).expect("the cluster writes");
}

fn balance(addresses: &[SocketAddr]) -> u128 {
    let client = connect(addresses);
    let accounts = client
        .lookup_accounts(&[2])
        .expect("room")
        .wait_for(PATIENCE);
    accounts.expect("the cluster reads")[0].credits_posted.get()
}

/// Starts a cluster of three nodes, and makes 100 transfers of the amount 1.
fn paid_cluster(base: &Path) -> (Vec<SocketAddr>, Vec<String>, Vec<Process>) {
    let (layout, folders) = layout(base);
    let (nodes, all) = (start_all(&folders), addresses(&layout));
    create_accounts(&mut client(&layout, 1));
    pay(&all, 1, 100);
    await_health(&all);
    (all, folders, nodes)
}

/// Simulates a new disk by resetting a folder to the state in which `quorate format` left it.
fn replace_disk(folder: &str) {
    let core = Path::new(folder).join("core-000");
    fs::remove_dir_all(&core).expect("it is ours");
    fs::create_dir(&core).expect("a writable folder");
}

#[test]
fn status_names_the_survivor_and_its_one_command_continues_from_it() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (all, folders, mut nodes) = paid_cluster(base.path());
    let survivor = nodes.pop().expect("three nodes");
    drop(nodes);
    let with_new_disk = |folder: &String| {
        replace_disk(folder);
        Process::start(folder, &["--lost-disk"])
    };
    let _others: Vec<Process> = folders[..2].iter().map(with_new_disk).collect();
    let remedy = await_trouble(&all, "quorum_lost", "node 3 has the most");
    let command = remedy.split('`').nth(1).expect("a command");
    let flags = command.strip_prefix("quorate start ").expect("a start");
    survivor.stop();
    let _survivor = Process::start(&folders[2], &flags.split(' ').collect::<Vec<_>>());
    await_health(&all);
    assert_eq!(balance(&all), 100);
    assert!(log_of(&folders[0]).contains("the loss is accepted"));
}

/// Returns the files of a core's log that contain `wanted`, each with the offset of the first
/// match.
fn places_in_log(core: &Path, wanted: &[u8]) -> Vec<(PathBuf, usize)> {
    let files = fs::read_dir(core).expect("a folder").flatten();
    let place = |path: PathBuf| {
        let bytes = fs::read(&path).ok()?;
        let at = bytes
            .windows(wanted.len())
            .position(|window| window == wanted)?;
        Some((path, at))
    };
    files.filter_map(|file| place(file.path())).collect()
}

#[test]
fn what_an_accepted_loss_discards_is_set_aside_on_every_node() {
    const LOST: u128 = 0x1057_1057_1057_1057_1057_1057_1057_1057;
    const BEHIND: u128 = 0xBE41_BE41_BE41_BE41_BE41_BE41_BE41_BE41;
    let base = tempfile::tempdir().expect("a temporary folder");
    let (all, folders, nodes) = paid_cluster(base.path());
    [LOST, BEHIND].into_iter().for_each(|id| pay(&all, id, 1));
    let core = |folder: &Path| folder.join("core-000");
    let has = |folder: &Path, id: u128| !places_in_log(&core(folder), &id.to_le_bytes()).is_empty();
    until("all have both", || {
        folders.iter().all(|folder| has(Path::new(folder), BEHIND))
    });
    nodes.into_iter().for_each(Process::stop);
    for folder in &folders {
        for (path, at) in places_in_log(&core(Path::new(folder)), &LOST.to_le_bytes()) {
            let mut bytes = fs::read(&path).expect("a segment");
            bytes[at] ^= 1;
            fs::write(&path, bytes).expect("a writable file");
        }
    }
    let _others = start_all(&folders[1..]);
    let _first = Process::start(&folders[0], &["--accept-loss", "0"]);
    await_health(&all);
    assert_eq!(balance(&all), 100);
    for folder in &folders {
        let mut copies = fs::read_dir(Path::new(folder).join("set-aside")).expect("a folder");
        let copy = copies.next().expect("a copy").expect("readable").path();
        assert!(has(&copy, BEHIND));
        let mut inspect = quorate(&["inspect", "wal", "--data-dir", &copy.display().to_string()]);
        let report = output_of(&mut inspect);
        assert!(
            String::from_utf8_lossy(&report.stdout).contains("DAMAGE"),
            "{report:?}"
        );
    }
}

#[test]
fn a_cluster_serves_after_two_of_its_folders_were_moved_and_one_node_got_a_new_address() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (mut all, mut folders, nodes) = paid_cluster(base.path());
    nodes.into_iter().for_each(Process::stop);
    for folder in &mut folders[..2] {
        let moved = format!("{folder}-moved");
        copy(&folder, &moved);
        *folder = moved;
    }
    all[0] = free_address(1);
    let new = format!("1={}", all[0]);
    let _nodes = [0, 1, 2].map(|at| Process::start(&folders[at], &["--nodes", &new]));
    await_health(&all);
    pay(&all, 101, 1);
    assert_eq!(balance(&all), 101);
}

#[test]
fn copies_that_are_started_for_a_trial_stay_out_of_the_running_cluster() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (all, folders, nodes) = paid_cluster(base.path());
    nodes.into_iter().for_each(Process::stop);
    let copies: Vec<String> = folders
        .iter()
        .map(|folder| format!("{folder}-copy"))
        .collect();
    folders
        .iter()
        .zip(&copies)
        .for_each(|(from, to)| copy(from, to));
    let _nodes = start_all(&folders);
    await_health(&all);
    pay(&all, 101, 50);
    let (ports, gateways) = (
        [(); 3].map(|()| free_address(1)),
        [(); 3].map(|()| free_address(1)),
    );
    // The first copy is given a new address of its own, so only its peers can notice it.
    let _trial = [0, 1, 2].map(|at| {
        let (flag, place) = match at {
            0 => ("--nodes", format!("1={}", ports[at])),
            _ => ("--listen", ports[at].to_string()),
        };
        Process::start(
            &copies[at],
            &[flag, &place, "--tigerbeetle", &gateways[at].to_string()],
        )
    });
    for (at, node) in (0..3).zip(1..) {
        await_trouble(
            &ports[at..=at],
            "node_twice",
            &format!("another one runs as node {node}"),
        );
    }
    await_trouble(&all, "node_twice", "a second process at 127.");
    assert!(log_of(&folders[2]).contains("a second process that runs as node 3"));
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
    assert!(
        folders
            .iter()
            .all(|folder| !log_of(folder).contains("is closed"))
    );
}
