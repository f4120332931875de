//! Tests that an idle node uses only the memory that its data needs, and prefaults a requested
//! amount while it serves.

use std::fs;

use crate::cluster::{Cluster, Node};
use crate::processes::{create_accounts, create_transfers, quorate, transfers, until};

/// The most anonymous memory that an empty, idle node may use, in bytes.
const IDLE_BYTES: u64 = 100_000_000;

/// The number of transfers for which a node is configured to prefault memory, at 192 bytes each.
const RESERVED: u64 = 1 << 20;
const RESERVED_BYTES: u64 = RESERVED * 192;

/// Returns the bytes of a process's resident memory that are not backed by a file.
fn anonymous_bytes(pid: u32) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("it runs");
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"))
        .expect("the kernel counts it");
    let kilobytes = line.trim().trim_end_matches(" kB").parse::<u64>();
    kilobytes.expect("a number") << 10
}

#[test]
fn an_idle_node_takes_little_and_one_that_is_told_to_touches_more_while_it_serves() {
    let mut cluster = Cluster::of(3).formatted();
    let mut admin = cluster.client(1);
    // These nodes have the default settings for memory, unlike those that the cluster starts.
    let start = |node| Node::start_as(quorate(&[]), &cluster.folder_of(node), "");
    let nodes = [0, 1, 2].map(start);
    create_accounts(&mut admin);
    for (node, running) in (1..).zip(&nodes) {
        let bytes = anonymous_bytes(running.process.child.id());
        eprintln!("idle node {node}: {} MB", bytes / 1_000_000);
        assert!(bytes < IDLE_BYTES, "node {node} takes {bytes} bytes");
    }
    drop(nodes);

    cluster.options.reserve = Some(RESERVED);
    cluster.start_all("");
    for node in 0..3 {
        let pid = cluster.pid(node);
        until("memory is touched", || {
            anonymous_bytes(pid) >= RESERVED_BYTES
        });
    }
    create_transfers(&mut admin, &transfers(1, 8_000));
    // Neither prefaulting nor waiting for load may delay the nodes' shutdown.
    cluster.stop(&[0, 1, 2]);
}

#[test]
fn a_node_that_is_to_touch_gigabytes_serves_before_it_has() {
    const MANY: u64 = 1 << 25;
    let mut cluster = Cluster::of(1).formatted();
    cluster.options.reserve = Some(MANY);
    cluster.start(0, "--transfer-memory=16GiB");
    create_accounts(&mut cluster.client(1));
    let bytes = anonymous_bytes(cluster.pid(0));
    assert!(bytes < MANY * 192, "{bytes} bytes were touched first");
}
