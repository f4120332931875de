//! Tests `quorate bench exchanges` on a real node.

use serde_json::json;

use crate::shell::Shell;

#[test]
fn the_benchmark_proves_exchanges_and_compares_them_with_plain_transfers() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let load = "--clients 2 --batch 200 --accounts 100";
    let line = format!("bench exchanges --data-dir . {load}");
    let report = Shell::new(base.path()).measure(&line, &["/plain_tx_per_s"]);
    assert_eq!(report["faults"], json!([]));
    assert_eq!(report["batch"], 100);
    assert!(report["verified"].as_u64() >= Some(200), "{report}");
}
