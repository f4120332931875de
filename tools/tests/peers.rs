//! Tests that `quorate doctor --peers` reports the version, clock, round-trip time and TCP segment
//! size of running nodes, and the cause for unreachable ones.

use std::process::Output;

use serde_json::Value;

use crate::cluster::Cluster;
use crate::processes::{CLUSTER, create_accounts, output_of, quorate};

fn findings(addresses: &str, cluster: u64) -> (Output, Vec<Value>) {
    let mut doctor = quorate(&["doctor", "--duration", "10ms", "--peers", addresses]);
    let output = output_of(doctor.args(["--cluster", &cluster.to_string(), "--output", "json"]));
    let report: Value = serde_json::from_slice(&output.stdout).expect("a document");
    let checks = report["checks"].as_array().expect("a list").clone();
    let of_peers = checks.into_iter().filter(|check| check["name"] == "peer");
    (output, of_peers.collect())
}

#[test]
fn running_nodes_are_told_with_version_clock_round_trip_and_segments() {
    let cluster = Cluster::of(3).started();
    create_accounts(&mut cluster.client(1));
    // All three nodes are checked, but only a quorum is known to have started by this point.
    let (_, peers) = findings(&cluster.at(), CLUSTER);
    assert_eq!(peers.len(), 3);
    let complete = peers.iter().filter(|peer| {
        let evidence = peer["evidence"].as_str().expect("a text");
        [
            "of the cluster, version",
            "clock",
            "round trip",
            "segments of",
        ]
        .iter()
        .all(|part| evidence.contains(part))
    });
    assert!(complete.count() >= 2, "a quorum runs: {peers:?}");
    let (output, strangers) = findings(&cluster.at(), CLUSTER + 1);
    assert_eq!(output.status.code(), Some(4));
    assert!(
        strangers
            .iter()
            .filter(|peer| peer["code"] == "E4003")
            .count()
            >= 2,
        "{strangers:?}"
    );
}
