//! Tests the benchmarks that involve a backup, in short runs at a low rate and without limits on the
//! measured times.

use serde_json::Value;

use crate::processes::{output_of, quorate};

/// Runs a benchmark, which must pass, and returns its report.
fn run(flags: &str) -> Value {
    let line = format!("bench {flags} --output json --accounts 20 --batch 20 --rate 400");
    let output = output_of(&mut quorate(&Vec::from_iter(line.split(' '))));
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).expect("a document")
}

#[test]
fn a_run_with_a_store_reports_the_age_of_its_backup() {
    let report = run("--cold --replicas 1 --duration 1s --warmup 0s");
    assert!(report["backup"]["age_max_s"].as_f64() > Some(0.0));
    assert_eq!(report["passed"], true);
}

#[test]
#[ignore = "slow"]
fn an_erased_cluster_returns_with_exactly_the_history_of_its_backup() {
    let report = run(
        "drill --clients 4 --duration 4s --start-flag=--cold-every=500ms --loss-max 1h --recovery-max 1h",
    );
    let restored = &report["restores"][0];
    assert_eq!(restored["nodes"], 3);
    assert!(restored["chains"].as_u64() > Some(0), "{report:#}");
    let [kept, lost] =
        ["transfers", "transfers_after"].map(|name| restored[name].as_u64().unwrap());
    assert!(
        Some(kept + lost) >= report["transfers"].as_u64(),
        "{report:#}"
    );
}
