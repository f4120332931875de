//! Tests of leaks that are known and not mended yet. Each is ignored until it passes.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use crate::cluster::Cluster;
use crate::processes::{files_below, until};
use crate::rules::border::has_bytes;

const TEXT: [u8; 16] = *b"Erika-Mustermann";

/// Starts one node with these flags and the key file `k`, and describes an account by `TEXT`.
fn described(flags: &str) -> Cluster {
    let mut cluster = Cluster::of(1).formatted();
    cluster.local().text("keys new k");
    cluster.start(0, flags);
    let shell = cluster.remote();
    shell.await_health();
    shell.text("account create 1 --ledger 1");
    shell.text("account describe 1 --description Erika-Mustermann");
    cluster
}

/// Stops the node once its backup has everything.
fn stop_backed_up(cluster: &mut Cluster) {
    until("the log is backed up", || {
        files_below(&cluster.path("store")).len() > 2
    });
    cluster.stop(&[0]);
}

#[test]
#[ignore = "known fault: the log, its archive and the backup have attachments in clear"]
fn no_log_has_an_attachment_in_clear() {
    let mut cluster = described("--cold @store --cold-compression none");
    stop_backed_up(&mut cluster);
    assert!(!has_bytes(&cluster.path("store"), &[TEXT]));
    assert!(!has_bytes(&cluster.folder_of(0), &[TEXT]));
}

#[test]
#[ignore = "known fault: the trouble is only a warning"]
fn a_cluster_that_has_keys_on_some_nodes_is_not_healthy() {
    let mut cluster = Cluster::of(3).started();
    cluster.local().text("keys new k");
    cluster.remote().await_health();
    cluster.start(0, "--keys file:k");
    let shell = cluster.remote();
    shell.status_when(|status| status.to_string().contains("keys_missing"));
    assert!(!shell.succeeds("status"));
}

#[test]
#[ignore = "known fault: a node does not remember that it had a store"]
fn a_start_without_the_store_is_refused() {
    let mut cluster = described("--cold @store");
    stop_backed_up(&mut cluster);
    let line = "start --data-dir node-1 --keys file:k";
    cluster.local().refused(line, &["E1008", "--cold"]);
}

#[test]
#[ignore = "known fault: with --cold-keys, a restore writes its folder in clear"]
fn a_restore_does_not_drop_the_encryption_unasked() {
    let mut cluster = described("--cold @store --keys file:k");
    stop_backed_up(&mut cluster);
    let to = "--cluster 9 --node 1 --nodes 1=127.0.0.1:1 --segment 4MiB --data-dir restored";
    let line = format!("backup restore --store @store --cold-keys k {to}");
    cluster.local().refused(&line, &["--keys"]);
}

#[test]
#[ignore = "known fault: only --keys checks the permissions of its file"]
fn the_key_file_of_a_store_is_closed_to_other_users() {
    let cluster = Cluster::of(1).formatted();
    cluster.local().text("keys new k");
    fs::set_permissions(cluster.path("k"), Permissions::from_mode(0o644)).expect("it is ours");
    let line = "start --data-dir node-1 --cold @store --cold-keys k";
    cluster.local().refused(line, &["644"]);
}
