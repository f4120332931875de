//! Tests `quorate debug profile`, the list of the slowest requests and the console's page "Load" on
//! busy nodes.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;
use crate::http::client::{Http, JSON};
use crate::http::{open_accounts, transfer};
use crate::processes::{create_accounts, outcome};

#[test]
#[ignore = "slow"]
fn a_node_profiles_itself_while_it_pays_and_explains_its_slowest_requests() {
    let cluster = Cluster::of(1)
        .chapter_rows(PRODUCTION_CHAPTER_ROWS)
        .formatted();
    let node = Node::start(&cluster, 1, "#more");
    node.shows("/ready", &["200 OK"]);
    let profile = |flags: &str| {
        let mut command = quorate(&["debug", "profile", "--config", "node-1.toml"]);
        outcome(
            command
                .args(flags.split(' '))
                .env_remove("QUORATE_ADMIN")
                .current_dir(cluster.folder()),
        )
    };
    let read = |name| fs::read_to_string(cluster.path(name)).expect("it was written");
    let (mut payer, is_done) = (cluster.client(1), AtomicBool::new(false));
    create_accounts(&mut payer);
    let results = std::thread::scope(|scope| {
        scope.spawn(|| {
            // Any failed payment fails the test.
            (0..)
                .take_while(|_| !is_done.load(Ordering::Relaxed))
                .for_each(|nth| pay(&mut payer, nth));
        });
        let results = [
            "--duration 2s --out cpu.folded",
            "--duration 1s",
            "--slowest",
        ]
        .map(profile);
        is_done.store(true, Ordering::Relaxed);
        results
    });
    assert!(
        results.iter().all(|(code, _)| *code == Some(0)),
        "{results:?}"
    );
    let is_of_core = |line: &str| line.starts_with("quorate-0;") && line.contains("shard::");
    assert!(
        read("cpu.folded").lines().any(is_of_core),
        "{}",
        read("cpu.folded")
    );
    assert!(read("quorate-profile.svg").contains("quorate-0: "));

    check_times_of_a_write(&read("quorate-trace.json"));
    node.shows(
        "/latency",
        &["slowest requests", "create_transfers", "applying"],
    );

    node.shows("/profile?seconds=121", &["400", "1 to 120"]);
    assert_eq!(profile("--out missing/cpu.svg").0, Some(2));
    fs::write(cluster.path("token"), "sixteen-letters-or-more").expect("a file");
    node.reload("#more", "admin_token_file = 'token'\nslow_requests = 0");
    node.shows("/trace", &["401"]);
    node.shows("/profile", &["401"]);
    until_has(&["with 0 requests"], || profile("--slowest").1);
}

#[test]
#[ignore = "slow"]
fn a_profile_names_the_running_program_after_an_upgrade_and_keeps_no_memory() {
    let base = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary folder");
    let (cluster, program) = (Cluster::of(1).formatted(), base.path().join("quorate"));
    crate::processes::copy(env!("CARGO_BIN_EXE_quorate"), &program);
    let node = Node::start_as(Command::new(&program), &cluster, 1, "", None);
    let mut payer = cluster.client(1);
    create_accounts(&mut payer);
    fs::remove_file(&program)
        .and_then(|()| fs::write(&program, "the next version"))
        .expect("it is ours");
    let own_kib = || {
        let status =
            fs::read_to_string(format!("/proc/{}/status", node.child.0.id())).expect("it runs");
        let (_, rest) = status.split_once("RssAnon:").expect("Linux has it");
        rest.split_whitespace()
            .next()
            .and_then(|kib| kib.parse::<u64>().ok())
            .expect("a number")
    };
    let is_done = AtomicBool::new(false);
    let (profiles, memory): (Vec<_>, Vec<_>) = std::thread::scope(|scope| {
        scope.spawn(|| {
            // A repeated payment keeps the core busy, and adds no row.
            while !is_done.load(Ordering::Relaxed) {
                pay(&mut payer, 0);
            }
        });
        let all = (0..4)
            .map(|_| (node.shows("/profile?seconds=1", &["200 OK"]), own_kib()))
            .collect();
        is_done.store(true, Ordering::Relaxed);
        all
    });
    assert!(
        profiles.iter().any(|folded| folded.contains(";shard::")),
        "{profiles:?}"
    );
    assert!(memory[3] < memory[0] + (64 << 10), "{memory:?}");
}

fn check_times_of_a_write(trace: &str) {
    let trace: Value = serde_json::from_str(trace).expect("a document");
    let events = trace["traceEvents"].as_array().expect("a list");
    let write = events
        .iter()
        .find(|event| event["name"] == "create_transfers")
        .expect("a write");
    let of_track = |track: u32| {
        let own = events
            .iter()
            .filter(move |event| event["pid"] == write["pid"] && event["tid"] == track);
        own.filter_map(|event| event["dur"].as_f64()).sum::<f64>()
    };
    let took = write["dur"].as_f64().expect("a time");
    assert!(
        (of_track(1) - 2.0 * took).abs() < 0.01 * took,
        "the stages add up to the request"
    );
    assert!(of_track(2) > 0.0 && of_track(2) <= 1.001 * took);
}

#[test]
fn requests_are_timed_where_they_enter_and_a_caller_finds_its_own() {
    const TRACEPARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let cluster = Cluster::of(1).formatted();
    let (http, gateway) = (cluster.ports[0].http, cluster.ports[0].gateway);
    let ports = format!("http = '{http}'\ntigerbeetle = '{gateway}'");
    let node = Node::start(&cluster, 1, &ports);
    node.shows("/ready", &["200 OK"]);
    let mut http = Http::to(http);
    open_accounts(&mut http);
    let payment = format!("[{}]", transfer(9, 1, 2, 5, 1));
    let headers = format!("{JSON}traceparent: {TRACEPARENT}\r\n");
    assert_eq!(
        http.request("POST /v1/transfers", &headers, &payment).0,
        200
    );
    assert_eq!(cluster.caller(0, 5).balance(1), (5, 0));

    let counts = [("http_write", 2), ("gateway_read", 1), ("gateway_write", 0)]
        .map(|(stage, count)| format!("_count{{stage=\"{stage}\"}} {count}\n"));
    node.shows("/metrics", &counts.each_ref().map(String::as_str));
    let parts = ["create_transfers as http.write", &TRACEPARENT[3..35]];
    let own = node.shows(&format!("/trace?traceparent={TRACEPARENT}"), &parts);
    assert_eq!(own.matches(" as http.write").count(), 1, "{own}");
    node.shows("/trace", &["lookup_accounts as gateway.read", "groups"]);
    node.shows("/latency", &["gateway.read", &TRACEPARENT[3..35]]);
    let other = TRACEPARENT.replace("0af7", "1111");
    node.shows(&format!("/trace?traceparent={other}"), &["404"]);
    node.shows("/trace?traceparent=0af7", &["400"]);
}

#[test]
fn the_console_shows_the_load_that_another_node_has_measured() {
    let cluster = Cluster::of(2).formatted();
    let nodes = [1, 2].map(|id| Node::start(&cluster, id, ""));
    let (mut payer, is_done) = (cluster.client(1), AtomicBool::new(false));
    create_accounts(&mut payer);
    std::thread::scope(|scope| {
        let _stop = processes::SetOnDrop(&is_done);
        scope.spawn(|| {
            for id in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                create_transfers(&mut payer, &processes::transfers(id, 1));
                std::thread::park_timeout(Duration::from_millis(10));
            }
        });
        // Only the leader measures the load per ledger, and an empty table has no headings. So the
        // heading "Ledger" proves that a node shows the leader's figures.
        for node in &nodes {
            node.shows("/load", &["Busy, by core", ">Applying<", ">Ledger<"]);
        }
    });
}
