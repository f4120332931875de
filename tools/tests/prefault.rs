//! Tests that an idle node uses only the memory that its data needs, and prefaults a requested
//! amount while it serves.

use std::fs;

use crate::operator::{format, lone};
use crate::ports::free_address;
use crate::processes::{
    Nodes, client, create_accounts, create_transfers, layout, signal, transfers, until,
};

const NODES: [u32; 3] = [1, 2, 3];

/// The most anonymous memory that an empty, idle node may use, in bytes.
const IDLE_BYTES: u64 = 100_000_000;

/// The number of transfers for which a node is asked to prefault memory, at 192 bytes each.
const TOLD: u64 = 1 << 20;
const TOLD_BYTES: u64 = TOLD * 192;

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
    let base = tempfile::tempdir().expect("a temporary folder");
    let (layout, folders) = layout(base.path());
    let mut admin = client(&layout, 1);
    let mut nodes = Nodes::start_untold(&folders, "glommio");
    create_accounts(&mut admin);
    for node in NODES {
        let bytes = anonymous_bytes(nodes.pid(node));
        eprintln!("idle node {node}: {} MB", bytes / 1_000_000);
        assert!(bytes < IDLE_BYTES, "node {node} takes {bytes} bytes");
    }
    nodes.kill();

    let told = TOLD.to_string();
    let mut nodes = Nodes::start_told(&folders, "glommio", &told);
    for node in NODES {
        let pid = nodes.pid(node);
        until("memory is touched", || anonymous_bytes(pid) >= TOLD_BYTES);
    }
    create_transfers(&mut admin, &transfers(1, 8_000));
    // Neither prefaulting nor waiting for load may delay the nodes' shutdown.
    for node in NODES {
        signal(nodes.pid(node), "-TERM");
    }
    assert!(nodes.end().all(|status| status.success()));
}

#[test]
fn a_node_that_is_to_touch_gigabytes_serves_before_it_has() {
    const MANY: u64 = 1 << 25;
    let base = tempfile::tempdir().expect("a temporary folder");
    let address = free_address(1);
    format(base.path(), "1", &format!("1={address}"), &[]);
    let flags = [
        "--reserve-transfers",
        &MANY.to_string(),
        "--transfer-memory=16GiB",
    ];
    let nodes = Nodes::spawn(&[base.path().display().to_string()], "threads", &flags);
    create_accounts(&mut client(&lone(address), 1));
    let bytes = anonymous_bytes(nodes.pid(1));
    assert!(bytes < MANY * 192, "{bytes} bytes were touched first");
}
