//! The level of a cluster rises when it was formatted for it or ordered to, and at no other time.

use std::process::Stdio;

use engine::Layout;
use net::handshake::LEVEL_MAX;
use serde_json::Value;

use crate::processes::{CLUSTER, Nodes, layout, quorate, try_status, until};

/// Runs a verb against the cluster, and returns whether it succeeded and its answer.
fn run(layout: &Layout, words: &[&str]) -> (bool, Value) {
    let addresses: Vec<String> = layout
        .nodes
        .iter()
        .map(|node| node.address.to_string())
        .collect();
    let mut command = quorate(words);
    command.args(["--output", "json", "--cluster", &CLUSTER.to_string()]);
    command.args(["--addresses", &addresses.join(",")]);
    let output = command
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .output();
    let output = output.expect("the binary runs");
    let answer = serde_json::from_slice(&output.stdout).expect("a document");
    (output.status.success(), answer)
}

fn group(layout: &Layout, node: usize) -> Value {
    try_status(layout.nodes[node].address).unwrap_or_default()["groups"][0].clone()
}

#[test]
fn a_new_cluster_whose_third_node_is_late_offers_all_operations_without_a_write() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (layout, folders) = layout(base.path());
    let _early = Nodes::start(&folders[..2], "threads", &[]);
    until("two nodes have elected", || {
        group(&layout, 0)["applied"].as_u64() > Some(0)
    });
    let _late = Nodes::start(&folders[2..], "threads", &[]);
    until("all report the level", || {
        (0..3).all(|node| group(&layout, node)["level"] == LEVEL_MAX)
    });
    let (is_done, answer) = run(&layout, &["limits", "--accounts-max", "50000000"]);
    assert!(is_done, "{answer}");
}
