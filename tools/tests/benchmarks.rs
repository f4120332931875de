//! Tests the workloads, the sweep and the saved reports of `quorate bench`, on real nodes.

use std::path::Path;
use std::process::Output;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use engine::LedgerClient;
use engine::monitor::histograms::decode;
use ledger::account::Account;
use ledger::filter::QueryFilter;
use serde_json::Value;
use zerocopy::FromZeros;

use crate::cluster::Cluster;
use crate::processes::{CLUSTER, output_of, quorate, results_of};
use crate::shell::Shell;

const SMALL: &str = "--accounts 50 --warmup 0s";

fn bench(folder: &Path, line: &str) -> Output {
    let mut command = quorate(&["bench"]);
    command.args(line.split_whitespace()).current_dir(folder);
    output_of(command.env("QUORATE_BENCH_DIR", folder))
}

#[track_caller]
fn report(folder: &Path, line: &str) -> Value {
    let output = bench(folder, &format!("{line} --output json"));
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).expect("a document")
}

#[track_caller]
fn refusal(folder: &Path, line: &str) -> String {
    let output = bench(folder, line);
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
#[ignore = "slow"]
fn a_bank_is_verified_through_both_kinds_of_clients_and_every_core_has_its_threads() {
    let base = tempfile::tempdir().expect("a temporary folder");
    for protocol in ["native", "tigerbeetle"] {
        let flags =
            "--replicas 1 --cores 2 --clients 4 --batch 1000 --duration 2s --html bank.html";
        let report = report(
            base.path(),
            &format!("{SMALL} {flags} --workload bank --protocol {protocol}"),
        );
        let details = &report["details"];
        assert_eq!(report["passed"], true, "{report}");
        assert!(report["correctness"]["verified"].as_u64() > report["claim"]["accepted"].as_u64());
        assert!(
            details["reads"]["client.statement"]["count"].as_u64() > Some(0),
            "{details}"
        );
        assert!(details["projected_tx_per_s"].is_f64() && report["stalls"].is_array());
        let threads = details["threads"].to_string();
        assert_contains!(threads, "quorate-0", "quorate-1");
        assert_eq!(
            threads.contains("gateway-0") && threads.contains("gateway-1"),
            protocol == "tigerbeetle",
            "{threads}"
        );
        let page = std::fs::read_to_string(base.path().join("bank.html")).expect("it was written");
        assert_contains!(page, "<polyline", "not measured");
    }
}

#[test]
#[ignore = "slow"]
fn a_bank_with_refusals_is_verified_with_tls_keys_a_backup_and_rules() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let keys = output_of(quorate(&["keys", "new", "bank.keys"]).current_dir(base.path()));
    assert!(keys.status.success(), "{keys:?}");
    let load = "--workload bank --groups 2 --refusals 50 --clients 4 --batch 500 --duration 2s";
    let options = "--with-tls --with-rules --cold --keys file:bank.keys";
    let report = report(base.path(), &format!("{SMALL} {load} {options}"));
    assert_eq!(report["passed"], true, "{report}");
    assert_contains!(report["headline"].to_string(), "bank workload", "TLS");
    let refused = &report["claim"]["rejected_by_code"]["exceeds_credits"];
    assert!(refused.as_u64() > Some(0), "{report}");
}

#[test]
fn a_bank_is_verified_and_timed_at_the_http_api() {
    is_verified_and_timed("http", "http");
}

#[test]
fn a_bank_is_verified_and_timed_at_the_gateway() {
    is_verified_and_timed("tigerbeetle", "gateway");
}

#[test]
fn a_bank_has_a_group_for_each_core_unless_the_flag_says_otherwise() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let line = "bench --data-dir . --accounts 50 --replicas 1 --workload bank --batch 50";
    for (flags, groups) in [("--cores 1", 1), ("--cores 3", 3), ("--groups 2", 2)] {
        let line = format!("{line} {flags}");
        let report = Shell::new(base.path()).measure(&line, &["/claim/accepted"]);
        assert_eq!(report["replication"]["groups"], groups, "{flags}");
    }
}

fn is_verified_and_timed(protocol: &str, front_end: &str) {
    let base = tempfile::tempdir().expect("a temporary folder");
    let load = "--replicas 1 --workload bank --groups 2 --accounts 50 --clients 4 --batch 50";
    let line = format!("bench --data-dir . {load} --protocol {protocol}");
    let [writes, reads] =
        ["write", "read"].map(|kind| format!("/latency/stages/{front_end}.{kind}/count"));
    let report = Shell::new(base.path()).measure(&line, &["/claim/accepted", &writes, &reads]);
    assert!(report["correctness"]["verified"].as_u64() > Some(0));
    assert_contains!(
        report["details"]["threads"].to_string(),
        &format!("{front_end}-0")
    );
}

#[test]
fn batches_fit_the_rate_and_few_samples_give_no_percentile() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let flags = format!("{SMALL} --replicas 1 --rate 2000 --duration 3s");
    let fitted = report(base.path(), &format!("{flags} --hlog run.hlog"));
    assert_eq!(fitted["claim"]["batch"], 2);
    assert!(
        fitted["latency"]["client_e2e"]["count"].as_u64() > Some(2_000),
        "{fitted}"
    );
    let log = std::fs::read_to_string(base.path().join("run.hlog")).expect("it was written");
    for tag in ["client.e2e", "client.lag", "client.outside"] {
        assert_eq!(log.matches(&format!("Tag={tag},")).count(), 3, "{tag}");
    }
    // If the machine stalls for a second, that second has no samples from the servers.
    assert!(log.matches("Tag=persist,").count() > 1 && log.matches("Tag=hiccup,").count() > 1);
    let output = bench(base.path(), &format!("{flags} --batch 200"));
    let text = String::from_utf8_lossy(&output.stdout);
    let row = text
        .lines()
        .find(|line| line.starts_with("  client.e2e  "))
        .expect("a row");
    assert_eq!(row.matches(" -").count(), 3, "{text}");
    assert!(
        !text.lines().next().expect("a headline").contains("p99"),
        "{text}"
    );
}

#[test]
#[ignore = "slow"]
fn a_sweep_names_the_highest_rate_that_kept_its_goal() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let flags = "--replicas 1 --batch 1 --clients 32 --duration 300ms --sweep 1s --html sweep.html";
    let sweep = report(base.path(), &format!("{SMALL} {flags}"));
    let steps = sweep["steps"].as_array().expect("a list");
    let kept = steps.iter().rfind(|step| step["missed"].is_null());
    assert!(steps.len() >= 4 && sweep["passed"] == true, "{steps:?}");
    assert_eq!(
        kept.map_or(&Value::Null, |step| &step["offered_tx_per_s"]),
        &sweep["best_tx_per_s"]
    );
    assert!(kept.is_none_or(|step| {
        step["p99_ns"]
            .as_u64()
            .is_some_and(|p99| p99 <= 1_000_000_000)
    }));
    let page = std::fs::read_to_string(base.path().join("sweep.html")).expect("it was written");
    assert!(page.contains("Latency against load"));
}

#[test]
fn a_running_cluster_is_loaded_only_when_told_and_only_in_ledgers_of_the_benchmark() {
    let cluster = Cluster::of(3).groups(2).started();
    let folder = cluster.folder();
    let client = LedgerClient::new(cluster.layout()).expect("a thread");
    results_of(client.create_accounts(&[Account::new(1, 8, 1)]));
    let target = format!(
        "{SMALL} --addresses {} --cluster {CLUSTER} --duration 2s --workload bank",
        cluster.at()
    );
    assert!(refusal(folder, &target).contains("--write-for-ever"));
    let confirmed = format!("{target} --write-for-ever --rate 500");
    assert_contains!(
        refusal(folder, &format!("{confirmed} --first-ledger 7")),
        "ledger 8 has the account 1"
    );
    assert_contains!(
        refusal(folder, &format!("{confirmed} --start-at 2001-01-01")),
        "not within the next day"
    );
    let ledgers = || {
        let filter = QueryFilter {
            limit: 8_000.into(),
            ..QueryFilter::new_zeroed()
        };
        let accounts = results_of(client.query_accounts(&filter));
        let all = accounts.into_iter().map(|account| account.ledger.get());
        Vec::from_iter(std::collections::BTreeSet::from_iter(all))
    };
    assert_eq!(ledgers(), [8]);

    let start = engine::clock::SystemClock.wall() / 1_000_000_000 + 4;
    let line = format!("{confirmed} --start-at @{start}");
    let reports = std::thread::scope(|scope| {
        [(); 2]
            .map(|()| scope.spawn(|| report(folder, &line)))
            .map(|run| run.join().expect("it passes"))
    });
    assert_eq!(ledgers(), [8, 900_000, 900_001]);
    assert!(
        reports
            .iter()
            .all(|report| report["details"]["window_unix_ms"].as_u64() >= Some(1_000 * start - 1))
    );
    let unmeasured = "/latency/outside/p99_ns /correctness/replica_digests_equal /generator/connections /generator/reconnects";
    for path in unmeasured.split(' ') {
        assert_eq!(reports[0].pointer(path), Some(&Value::Null), "{path}");
    }
    merge_and_compare(folder, &reports);
}

#[test]
fn a_report_says_whether_its_ids_were_checked_in_all_groups() {
    let cluster = Cluster::of(1).groups(2).with_gateways().started();
    let is_unchecked = |flags: &str| {
        let line = format!("bench --accounts 10 --clients 2 --batch 10 {flags}");
        let report = Shell::new(cluster.folder()).measure(&line, &["/claim/accepted"]);
        let mut warnings = report["warnings"].as_array().expect("a list").iter();
        warnings.any(|warning| warning == "ids_unchecked")
    };
    // The default load goes straight to the groups.
    assert!(is_unchecked("--data-dir . --replicas 1 --groups 2"));
    let (nodes, gateway) = (cluster.at(), cluster.ports[0].gateway);
    let ways = [nodes, format!("{gateway} --protocol tigerbeetle")]
        .map(|at| format!("--write-for-ever --rate 500 --cluster {CLUSTER} --addresses {at}"));
    assert!(!ways.iter().any(|flags| is_unchecked(flags)));
    cluster.remote().text("cluster unique-ids --only names");
    assert!(ways.iter().all(|flags| is_unchecked(flags)));
}

#[test]
fn all_repeats_keep_their_histograms_and_a_worse_report_has_an_exit_code() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let line =
        "bench --data-dir . --accounts 50 --replicas 1 --batch 10 --repeats 2 --hlog all.hlog";
    let mut report = Shell::new(base.path()).measure(line, &["/repeats/worst"]);
    let count = |all: &Value| {
        let bytes = STANDARD.decode(all["client.e2e"].as_str().unwrap_or_default());
        decode(&bytes.expect("base64")).map_or(0, |values| values.len())
    };
    let [first, second] = [0, 1].map(|run| count(&report["details"]["run_histograms"][run]));
    assert!(first > 0 && second > 0);
    assert_eq!(count(&report["details"]["histograms"]), first + second);
    let log = std::fs::read_to_string(base.path().join("all.hlog")).expect("it was written");
    let lines = log
        .lines()
        .filter(|line| line.starts_with("Tag=client.e2e,"));
    let encoded = lines.filter_map(|line| line.rsplit(',').next());
    let logged = encoded.map(|text| count(&serde_json::json!({ "client.e2e": text })));
    assert_eq!(logged.sum::<u64>(), first + second);

    for (name, rate) in [("fast.json", 900), ("slow.json", 500)] {
        let runs = (rate..rate + 5).map(|rate| serde_json::json!({ "tx_per_s": rate }));
        report["details"]["runs"] = runs.collect();
        std::fs::write(base.path().join(name), report.to_string()).expect("a file");
    }
    let code = |files| {
        bench(base.path(), &format!("compare {files}"))
            .status
            .code()
    };
    assert_eq!(code("fast.json slow.json"), Some(3));
    assert_eq!(code("slow.json fast.json"), Some(0));
}

#[test]
fn the_table_of_costs_has_every_route_and_every_command() {
    let costs: toml::Table = (include_str!("../../bench/http/costs.toml").parse()).expect("TOML");
    let calls = costs["call"].as_array().expect("a list");
    let listed = |kind| {
        calls
            .iter()
            .filter_map(move |call| call.get(kind)?.as_str())
    };
    let (_cluster, mut http) = crate::http::alone("");
    let description = http.get("/openapi.json");
    let paths = description["paths"]
        .as_object()
        .expect("an object")
        .values();
    for route in paths.flat_map(|methods| methods.as_object().expect("an object").values()) {
        let name = &route["operationId"];
        assert!(listed("route").any(|one| name == one), "{name}");
    }
    let untimed = costs["untimed"].as_table().expect("a table").keys();
    let known = Vec::from_iter(listed("command").chain(untimed.map(String::as_str)));
    let begins = |line: &str, command: &str| format!("{line} ").starts_with(&format!("{command} "));
    for command in &crate::command_line::commands_from("")[1..] {
        let is_known = |one: &&str| begins(one, command) || begins(command, one);
        assert!(known.iter().any(is_known), "{command}");
    }
}

/// Checks that the saved reports of two simultaneous runs add up, and that a comparison with only one
/// run on each side claims no difference.
fn merge_and_compare(folder: &Path, reports: &[Value; 2]) {
    // PowerShell saves the output of a command in UTF-16.
    let wide = format!("\u{feff}{:#}", reports[1]).replace('\n', "\r\n");
    std::fs::write(
        folder.join("b.json"),
        Vec::from_iter(wide.encode_utf16().flat_map(u16::to_le_bytes)),
    )
    .expect("a file");
    std::fs::write(folder.join("a.json"), reports[0].to_string()).expect("a file");
    let merged = report(folder, "merge a.json b.json");
    for path in ["/claim/accepted", "/latency/client_e2e/count"] {
        let number = |report: &Value| {
            report
                .pointer(path)
                .and_then(Value::as_u64)
                .expect("a number")
        };
        assert_eq!(
            number(&merged),
            number(&reports[0]) + number(&reports[1]),
            "{path}"
        );
    }
    let warnings = |report: &Value| report["warnings"].as_array().expect("a list").clone();
    let mut given = reports.iter().flat_map(warnings);
    assert!(
        given.all(|one| warnings(&merged).contains(&one)),
        "{merged}"
    );
    assert!(report(folder, "compare a.json b.json")["differ"].is_null());
    assert!(refusal(folder, "merge a.json a.json").contains("count twice"));
    assert!(refusal(folder, "compare a.json missing.json").contains("missing.json"));
}
