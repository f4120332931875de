//! Tests that a clean stop brings every acknowledged transfer into the backup, or else warns that the backup is
//! incomplete.

use std::fs;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use engine::GroupId;
use ledger::instruction::operation;
use zerocopy::IntoBytes;

use crate::cluster::Cluster;
use crate::processes::{create_accounts, create_transfers, credits, transfers, until};

/// Starts a cluster with two groups and two accounts. Its backup interval is so long that the test sees no periodic
/// restore point after the first.
fn start(count: u32) -> Cluster {
    // A stopping node waits several election timeouts for its peers. That wait must outlast a stall of the machine.
    let flags = "--cold @store --cold-every 1h --election-timeout 1s";
    let cluster = Cluster::of(count).groups(2).flags(flags).started();
    until("there is a moment", || {
        cluster.status(0)["beside"]["backup"]["newest_ns"].is_u64()
    });
    create_accounts(&mut cluster.client(1));
    cluster
}

/// Stops these nodes at once, and returns whether one of them has warned that the backup may be
/// incomplete.
fn stop(cluster: &mut Cluster, nodes: &[usize]) -> bool {
    cluster.stop(nodes);
    nodes
        .iter()
        .any(|node| cluster.log(*node).text().contains("may lack"))
}

/// Restores the backup, and returns the number of its transfers.
fn restored(lost: &Cluster) -> u128 {
    let mut new = Cluster::of(1).id(6).groups(2).unformatted();
    let store = format!("file://{}", lost.path("store").display());
    new.restore(&store, None, &["--segment=4MiB"])
        .expect("it is restored");
    new.start(0, "");
    credits(&mut new.client(2))
}

#[test]
fn a_node_that_stops_under_load_leaves_every_acknowledged_transfer_in_the_backup() {
    stop_all_under_load(1);
}

#[test]
fn nodes_that_stop_at_once_under_load_leave_every_acknowledged_transfer_in_the_backup() {
    stop_all_under_load(3);
}

fn stop_all_under_load(count: u32) {
    let (mut cluster, paid) = (start(count), AtomicU64::new(0));
    let mut payer = cluster.client(3);
    let has_warned = std::thread::scope(|scope| {
        scope.spawn(|| {
            payer.set_patience(Duration::from_secs(3));
            let body = |id: u64| transfers(id.into(), 1).as_bytes().to_vec();
            for id in 1.. {
                match payer.request(GroupId(0), operation::CREATE_TRANSFERS, body(id)) {
                    Ok(_) => paid.store(id, Ordering::Relaxed),
                    Err(_) => break,
                }
            }
        });
        until("transfers flow", || paid.load(Ordering::Relaxed) >= 10);
        stop(&mut cluster, &Vec::from_iter(0..count as usize))
    });
    assert!(!has_warned);
    assert!(restored(&cluster) >= paid.into_inner().into());
}

#[test]
fn nodes_that_stop_one_after_the_other_leave_every_transfer_in_the_backup() {
    let mut cluster = start(3);
    for (nth, node) in (0..).zip(0..3) {
        if nth < 2 {
            create_transfers(&mut cluster.client(3 + nth), &transfers(1 + 5 * nth, 5));
        }
        assert!(!stop(&mut cluster, &[node]), "node {}", nth + 1);
    }
    assert_eq!(restored(&cluster), 10);
}

#[test]
fn a_node_whose_store_is_away_stops_with_a_warning() {
    let mut cluster = start(1);
    let store = cluster.path("store");
    fs::rename(&store, cluster.path("aside")).expect("the store is there");
    fs::write(&store, "not a folder").expect("an idle node creates nothing");
    create_transfers(&mut cluster.client(3), &transfers(1, 5));
    assert!(stop(&mut cluster, &[0]));
}

#[test]
fn the_last_node_warns_of_changes_in_a_group_that_was_split_off() {
    let mut cluster = start(3);
    cluster.remote().await_health();
    cluster.remote().text("cluster split --ledgers 3");
    let split_at = engine::clock::SystemClock.wall();
    until("a restore point has the new group", || {
        // A barrier (a log entry that asks the leader to upload its log) in group 0 requests a restore point.
        _ = cluster
            .client(2)
            .request(GroupId(0), operation::MARK_MOMENT, vec![0; 8]);
        (0..3).any(|node| {
            cluster.status(node)["beside"]["backup"]["newest_ns"].as_u64() > Some(split_at)
        })
    });
    // This stop brings the cluster's original groups into the backup.
    assert!(!stop(&mut cluster, &[2]));
    let account = engine::Account::new(9, 3, 1).as_bytes().to_vec();
    cluster
        .client(3)
        .request(GroupId(2), operation::CREATE_ACCOUNTS, account)
        .expect("two nodes run");
    cluster.kill(1);
    assert!(stop(&mut cluster, &[0]));
}
