//! Tests `quorate bench exchanges` on a real node.

use std::process::Command;

use serde_json::{Value, json};

#[test]
fn the_benchmark_proves_exchanges_and_compares_them_with_plain_transfers() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let output = Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args([
            "bench",
            "--exchanges",
            "--io",
            "threads",
            "--output",
            "json",
        ])
        .args(["--clients", "2", "--batch", "200", "--accounts", "100"])
        .args(["--duration", "500ms", "--warmup", "0s", "--data-dir"])
        .arg(base.path())
        .output()
        .expect("the binary runs");
    assert!(output.status.success(), "{output:?}");
    let report: Value = serde_json::from_slice(&output.stdout).expect("a document");
    assert_eq!(report["faults"], json!([]));
    assert_eq!(report["batch"], 100);
    assert!(report["verified"].as_u64() >= Some(200), "{report}");
    assert!(report["plain_tx_per_s"].as_f64() > Some(0.0), "{report}");
}
