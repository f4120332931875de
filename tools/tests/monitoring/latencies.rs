//! Tests the histograms, the causes of slow requests and the busiest accounts, on real nodes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use engine::clock::SystemClock;
use engine::monitor::histograms::{Histograms, decode};
use engine::{Account, LedgerClient, Transfer};

use super::*;
use crate::http::client::{Http, JSON};
use crate::http::{open_accounts, transfer};
use crate::processes::{SetOnDrop, document_of, outcome, results_of, signal, until};

/// Returns the sum of the intervals of each tag in an interval log.
fn sums(log: &str) -> Histograms {
    let mut all = Histograms::default();
    for line in log.lines().filter_map(|line| line.strip_prefix("Tag=")) {
        let fields = Vec::from_iter(line.split(','));
        let bytes = STANDARD.decode(fields[4]).expect("base64");
        all.add(fields[0], &decode(&bytes).expect("a histogram"));
    }
    all
}

/// Stops a process, and waits until none of its own threads runs.
fn stop(process: u32) {
    signal(process, "-STOP");
    until("it has stopped", || {
        let mut threads = fs::read_dir(format!("/proc/{process}/task")).expect("it exists");
        threads.all(|thread| {
            let stat = thread.and_then(|thread| fs::read_to_string(thread.path().join("stat")));
            stat.is_ok_and(|stat| stat.contains(") T ") || stat.contains("(iou-"))
        })
    });
}

#[test]
fn every_request_that_a_pause_holds_up_counts_and_the_pause_is_named() {
    const WRITE: &str = "server.e2e/operation=create_transfers";
    let cluster = Cluster::of(1).formatted();
    let address = cluster.ports[0].http;
    let node = Node::start(&cluster, 1, &format!("http = '{address}'"));
    node.shows("/ready", &["200 OK"]);
    let mut connections = Vec::from_iter((0..20).map(|_| Http::to(address)));
    open_accounts(&mut connections[0]);
    for (id, http) in (100..).zip(&mut connections) {
        http.pay(&[transfer(id, 1, 2, 5, 1)]);
    }
    let client = LedgerClient::new(cluster.layout()).expect("a thread");
    let direct = |id| client.create_transfers(&[Transfer::new(id, 1, 1).between(1, 2)]);
    results_of(direct(1));

    stop(node.child.0.id());
    let pending = direct(2);
    for (id, http) in (200..).zip(&mut connections) {
        let payment = format!("[{}]", transfer(id, 1, 2, 5, 1));
        (http.send("POST /v1/transfers", JSON, &payment)).expect("the kernel takes it");
    }
    let sent = SystemClock.now();
    std::thread::park_timeout(Duration::from_millis(800));
    let pause_ns = SystemClock.now().since(sent);
    signal(node.child.0.id(), "-CONT");
    for http in &mut connections {
        assert_eq!(http.receive().expect("an answer").0, 200);
    }
    results_of(pending);

    let all = sums(&node.shows("/histograms", &[WRITE]));
    for tag in ["http.write", WRITE, "arrive/group=0"] {
        let values = all.get(tag).expect("it has values");
        let slow = values.count_between(pause_ns / 100 * 98, u64::MAX);
        assert!(slow >= 20, "{slow} of {tag} took {pause_ns} ns");
    }
    let trace = node.shows("/trace", &["paused core", "not running"]);
    let trace: Value = serde_json::from_str(&trace).expect("a document");
    let events = trace["traceEvents"].as_array().expect("a list");
    let paused = (events.iter()).find(|event| event["args"]["cause"] == "paused core");
    let paused = paused.expect("just seen");
    let own = paused["args"]["thread's own time, us"].as_f64();
    assert!(own.expect("it is known") < paused["dur"].as_f64().expect("a time"));
}

#[test]
fn commands_follow_the_histograms_and_show_the_busiest_whom_the_admin_port_hides() {
    const HOT: u128 = 7_310_004_219;
    let cluster = Cluster::of(2).formatted();
    let nodes = [1, 2].map(|id| Node::start(&cluster, id, ""));
    let client = LedgerClient::new(cluster.layout()).expect("a thread");
    results_of(client.create_accounts(&[HOT, 1, 2, 3].map(|id| Account::new(id, 44, 1))));
    let debug = |line: &str| {
        let mut command = quorate(&["debug"]);
        command
            .args(line.split(' '))
            .args(["--config", "node-2.toml", "--timeout", "1m"]);
        command.current_dir(cluster.folder());
        command
    };
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = SetOnDrop(&is_done);
        scope.spawn(|| {
            for id in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                let payment = Transfer::new(id, 44, 1).between(HOT, 1 + id % 3);
                results_of(client.create_transfers(&[payment]));
            }
        });
        let tags = [
            "Tag=server.e2e,",
            "Tag=log.write/node=1,",
            "Tag=log.write/node=2,",
            "Tag=apply/operation=create_transfers/group=0,",
            "Tag=acknowledge/peer=",
        ];
        let log = until_has(&tags, || {
            let (code, text) = outcome(&mut debug("histograms --interval 200ms --duration 1s"));
            assert_eq!(code, Some(0), "{text}");
            fs::read_to_string(cluster.path("quorate.hlog")).expect("it was written")
        });
        check_stages(&sums(&log));
        let busiest = document_of(&mut debug("busiest --limit 2 --output json"));
        let first = |table: &str, column: &str| busiest[table][0][column].to_string();
        assert_eq!(first("accounts", "account"), HOT.to_string(), "{busiest}");
        assert_eq!(first("ledgers", "ledger"), "44");
        assert_eq!(first("operations", "operation"), "\"create_transfers\"");
        assert!(
            first("clients", "client").contains("127.0.0.1"),
            "{busiest}"
        );
        assert_contains!(outcome(&mut debug("busiest")).1, "7310004219", "per second");
    });
    for path in "/histograms /trace /latency /load /metrics /status".split(' ') {
        let shows = |node: &Node| node.shows(path, &["200 OK"]).contains(&HOT.to_string());
        assert!(!nodes.iter().any(shows), "{path}");
    }
    let idle = sums(&nodes[0].shows("/histograms?seconds=1", &["200 OK"]));
    assert!(idle.get("apply/operation=create_accounts").is_none());
    nodes[0].shows("/histograms?seconds=0", &["400", "1 to 120"]);
}

/// Checks that every stage has counted each transfer, in its group and in the sum of its operation.
fn check_stages(all: &Histograms) {
    let of_transfers = all
        .iter()
        .filter(|(tag, _)| tag.contains("=create_transfers"));
    let counts = BTreeMap::from_iter(of_transfers.map(|(tag, values)| (values.len(), tag)));
    assert_eq!(counts.len(), 1, "{counts:?}");
}
