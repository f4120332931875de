//! Tests clusters in which a node lacks the keys of the others.

use std::process::Command;

use super::bank;
use super::leaks;
use crate::cluster::Cluster;
use crate::processes::{count_found, create_accounts, outcome, try_status, until};
use crate::shell::trouble;

/// Waits until the cluster is replicated, as the manual tells operators to do between two restarts.
fn await_replication(cluster: &Cluster) {
    let mut waiting = cluster.remote().spawn("status --until replicated");
    until("the cluster is replicated", || {
        let ended = waiting.0.try_wait().expect("it is ours");
        ended.inspect(|status| assert!(status.success())).is_some()
    });
}

#[test]
fn encryption_is_turned_on_node_by_node_and_missing_or_different_keys_show() {
    let mut cluster = Cluster::of(3).started();
    let (shell, addresses) = (cluster.local(), cluster.addresses());
    let status = |node: usize| try_status(addresses[node]).unwrap_or_default();
    let has = |node, trouble: &str| status(node)["troubles"].to_string().contains(trouble);
    let has_entries = |node| status(node)["groups"][0]["commit"].as_u64() > Some(0);
    let mut client = cluster.client(1);
    create_accounts(&mut client);
    until("all have entries", || (0..3).all(has_entries));

    shell.text("keys new k");
    cluster.start(0, "--keys file:k");
    until("the others notice", || {
        has(1, "keys_missing") && has(2, "keys_missing")
    });
    await_replication(&cluster);
    cluster.remote().ends("status", 3, &["--until replicated"]);
    bank::pay(&mut client, 0, 10);

    shell.text("keys new other");
    cluster.start(1, "--keys file:other");
    until("both notice the other's key", || {
        has(0, "keys_differ") && has(1, "keys_differ")
    });
    let script = "umask 077; cat k other > both; cp both copy; mv both k; mv copy other";
    let mut merge = Command::new("sh");
    assert_eq!(
        outcome(merge.args(["-ec", script]).current_dir(&shell.base)).0,
        Some(0)
    );
    until("the keys are equal, without a restart", || {
        !has(0, "keys_") && !has(1, "keys_")
    });

    // A node with a new disk and no keys is refused before it stores anything, unless it is started
    // with `--keys none`.
    cluster.kill(2);
    cluster.format(2);
    for _ in 0..2 {
        let line = "start --data-dir node-3 --reserve-transfers 0";
        shell.refused(line, &["E3085", "this node has no keys"]);
    }
    assert_eq!(leaks(&cluster.folder_of(2)), [""; 0]);
    cluster.start(2, "--keys none");
    until("it has joined", || has(2, "keys_missing") && has_entries(2));
}

#[test]
fn the_store_is_encrypted_only_once_all_nodes_have_keys() {
    let mut cluster = Cluster::of(3).formatted();
    let (shell, store) = (cluster.local(), cluster.path("store"));
    let cold = format!("--cold file://{} --cold-compression none", store.display());
    cluster.start_all(&cold);
    create_accounts(&mut cluster.client(1));
    bank::pay(&mut cluster.client(2), 0, 10);
    cluster.stop(&[0, 1, 2]);
    assert_ne!(leaks(&store), [""; 0]);

    shell.text("keys new k");
    let with_keys = format!("{cold} --keys file:k");
    cluster.start(0, &with_keys);
    cluster.start(1, &with_keys);
    cluster.start(2, &cold);
    await_replication(&cluster);
    cluster.remote().status_when(|status| {
        trouble(status, "clear_data", "node 3 has keys too")
            .is_some_and(|it| it["is_failure"] == true)
    });
    let check = format!("keys check --keys file:k --cold file://{}", store.display());
    shell.ends(&check, 3, &["IN CLEAR"]);

    cluster.start(2, &with_keys);
    cluster.remote().await_health();
    shell.text(&check);
    assert_eq!(count_found(&mut cluster.client(3), 1..=10), 10);
    cluster.kill_all();
    assert_eq!(leaks(&shell.base), [""; 0]);
}

/// Returns a stopped cluster whose store `old` has an unencrypted backup.
fn with_clear_backup() -> Cluster {
    let mut cluster = Cluster::of(1).formatted();
    let shell = cluster.local();
    shell.text("keys new k");
    cluster.start(0, "--cold @old --cold-compression none");
    create_accounts(&mut cluster.client(1));
    until("a backup", || shell.succeeds("backup verify --cold @old"));
    cluster.stop(&[0]);
    cluster
}

#[test]
fn the_cluster_is_not_healthy_before_it_has_encrypted_its_previous_store() {
    let mut cluster = with_clear_backup();
    let (shell, check) = (cluster.local(), "keys check --keys file:k --cold @old");
    assert!(!shell.succeeds(check));
    cluster.start(0, "--keys file:k --cold @new --cold-previous @old");
    cluster.remote().await_health();
    shell.text(check);
    shell.text("backup verify --keys file:k --cold @old --replay");
}

#[test]
fn a_previous_store_of_another_cluster_is_a_failure_and_stays_unchanged() {
    let original = with_clear_backup();
    let (old, keys) = (original.path("old"), original.path("k"));
    let before = bank::files(&old);
    let mut cluster = Cluster::of(1).id(99).formatted();
    let (keys, previous) = (keys.display(), old.display());
    let flags = format!("--keys file:{keys} --cold @new");
    cluster.start(0, &format!("{flags} --cold-previous file://{previous}"));
    let is_named = |status: &_| trouble(status, "clear_data", "of another cluster").is_some();
    let status = cluster.remote().status_when(is_named);
    assert_eq!(status["healthy"], false, "{status}");
    assert!(bank::files(&old) == before);
    cluster.start(0, &flags);
    cluster.remote().await_health();
}
