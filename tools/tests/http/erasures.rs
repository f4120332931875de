//! Tests that the encryption key of an erased attachment is removed from the nodes and the store, and that other
//! attachments stay.

use std::fs;

use engine::clock::SystemClock;
use serde_json::json;

use super::client::{Http, JSON};
use crate::bucket_server::Server;
use crate::cluster::Cluster;
use crate::processes::{archive_files, eventually, files_below, until, wrapped};
use crate::rules::border::has_bytes;
use crate::shell::trouble;

/// The flags with which a node stores its files uncompressed, and maintains its store often.
const EAGER: &str =
    "--cold-compression none --cold-every 50ms --cold-chores-every 200ms --cold-grace 2s";
const ARCHIVING: &str = "--log-archive-max 1GiB --cold-compression none";

/// Creates the accounts 1 and 2, each with a description, and returns the key that encrypts the first description.
fn describe_accounts(cluster: &Cluster) -> [[u8; 16]; 1] {
    cluster.remote().await_health();
    let create = |id: u32, text: &str| {
        let account = json!([{ "id": id, "ledger": 1, "code": 1, "description": text }]);
        let statuses = Http::of(cluster, 0).write("/v1/accounts", &account);
        assert_eq!(statuses, ["created"]);
    };
    create(1, "Erika");
    // The extra event that carries the key ends with the ledger, the length 0, the flag `linked` and the tag of all
    // such events.
    let end = [1, 1 << 16, 0, 0xDE7A_1150].map(u32::to_le_bytes).concat();
    let key_in = |log: Vec<u8>| {
        let at = memchr::memmem::find(&log, &end)?;
        log[at - 24..].first_chunk::<16>().copied()
    };
    let key = eventually(|| {
        let files = files_below(&cluster.folder_of(0));
        let key = (files.iter()).find_map(|file| key_in(fs::read(file).ok()?));
        key.ok_or("the log has the key".to_owned())
    });
    create(2, "Max");
    [key]
}

fn erase(cluster: &Cluster) {
    let erased = Http::of(cluster, 0).request("DELETE /v1/accounts/1/attachment", JSON, "");
    assert_eq!(erased.0, 200);
}

#[test]
fn the_key_of_an_erased_attachment_leaves_the_store() {
    let mut cluster = Cluster::of(1).with_http().started();
    let key = describe_accounts(&cluster);
    // The store is added only now, so that the first snapshot in the store has the key too.
    cluster.kill(0);
    cluster.start(0, &format!("--cold @store {EAGER}"));
    let has_key = |folder: &str| has_bytes(&cluster.path("store").join(folder), &key);
    cluster.remote().await_health();
    let mut id = 2;
    until("the log and a snapshot have the key", || {
        // A group uploads a snapshot only if it changes, so keep writing.
        id += 1;
        (cluster.remote()).text(&format!("account create {id} --ledger 1"));
        cluster.path("store/v2/moments").exists() && has_key("v1") && has_key("v2")
    });
    erase(&cluster);
    until("no object has the key", || {
        cluster
            .path("store/v2/0000000000000000/redactions")
            .exists()
            && !has_key("")
    });
    until("the backup is verified", || {
        (cluster.local()).succeeds("backup verify --cold @store --replay")
    });
    cluster.local().text("export --store @store --out lake");
    let files = files_below(&cluster.path("lake").join("account_details"));
    let rows = Vec::from_iter(files.iter().flat_map(|file| crate::export::rows_in(file)));
    let rows = format!("{rows:?}");
    assert!(rows.contains("Max") && !rows.contains("Erika"), "{rows}");
}

#[test]
fn the_key_of_an_erased_attachment_leaves_a_log_archive_without_a_store() {
    let cluster = Cluster::of(1).flags(ARCHIVING).with_http().started();
    let key = describe_accounts(&cluster);
    erase(&cluster);
    until("no file has the key", || {
        !has_bytes(&cluster.folder_of(0), &key)
    });
    cluster.remote().await_health();
    let kept = Http::of(&cluster, 0).get("/v1/accounts/2?details=true");
    assert_eq!(kept["description"], "Max");
}

#[test]
fn the_key_leaves_the_archive_of_a_group_from_which_a_split_has_moved_the_account() {
    let nodes = Cluster::of(1).cores(2).groups(1).flags(ARCHIVING);
    let mut cluster = nodes.with_http().started();
    let key = describe_accounts(&cluster);
    cluster.remote().text("cluster split --ledgers 1");
    let (folder, parent) = (cluster.folder_of(0), cluster.folder_of(0).join("core-000"));
    until(
        "of the parent's files, only its archived log has the key",
        || {
            let has_key = |file: &_| {
                fs::read(file).is_ok_and(|bytes| memchr::memmem::find(&bytes, &key[0]).is_some())
            };
            let (mut files, sealed) = (files_below(&parent), archive_files(&folder, "sealed"));
            files.retain(has_key);
            !files.is_empty() && files.iter().all(|file| sealed.contains(file))
        },
    );
    // Without a restart, the next purge would wait for half an hour.
    cluster.stop(&[0]);
    cluster.start(0, "");
    cluster.remote().await_health();
    erase(&cluster);
    until("no file has the key", || !has_bytes(&folder, &key));
    let kept = Http::of(&cluster, 0).get("/v1/accounts/2?details=true");
    assert_eq!(kept["description"], "Max");
}

#[test]
fn an_erasure_deletes_the_copies_that_were_set_aside_a_week_ago() {
    let cluster = Cluster::of(1).with_http().started();
    let (aside, today) = (
        cluster.folder_of(0).join("set-aside"),
        SystemClock.wall() / 1_000_000_000,
    );
    let [old, recent] =
        [8, 6].map(|days| aside.join(format!("{}-core-000", today - days * 86_400)));
    for copy in [&old, &recent] {
        fs::create_dir_all(copy.join("core-000")).expect("room");
    }
    describe_accounts(&cluster);
    assert!(old.exists());
    erase(&cluster);
    cluster
        .log(0)
        .says("was deleted, because it may have had the key");
    assert!(!old.exists() && recent.exists());
}

#[test]
#[ignore = "slow"]
fn the_key_leaves_three_nodes_their_store_and_a_standby_although_a_node_fails() {
    let nodes = Cluster::of(3).flags(&format!("--cold @store {EAGER}"));
    let mut cluster = nodes.with_http().started();
    let (key, shell) = (describe_accounts(&cluster), cluster.local());
    let has_key = |cluster: &Cluster, folder: &str| has_bytes(&cluster.path(folder), &key);
    until("the backup has the key", || {
        has_key(&cluster, "store") && shell.succeeds("backup verify --cold @store")
    });
    // The standby's node is never started, so its address stays unused.
    let successor = "--cluster 99 --node 1 --nodes 1=127.0.0.1:1 --segment 4MiB";
    let follow = format!("backup restore --store @store {successor} --follow --data-dir standby");
    let _standby = shell.spawn(&follow);
    until("the standby has the key", || has_key(&cluster, "standby"));
    erase(&cluster);
    cluster.stop(&[0]);
    until("the other nodes have redacted the store", || {
        let records = cluster.path("store/v2/0000000000000000/redactions");
        records.exists() && !has_key(&cluster, "store")
    });
    until("the standby and those nodes lack the key", || {
        let mut folders = [1, 2].into_iter().map(|node| cluster.folder_of(node));
        !has_key(&cluster, "standby") && !folders.any(|folder| has_bytes(&folder, &key))
    });
    cluster.start(0, "");
    cluster.remote().await_health();
    let kept = Http::of(&cluster, 0).get("/v1/accounts/2?details=true");
    assert_eq!(kept["description"], "Max");
    until("the backup is verified", || {
        shell.succeeds("backup verify --cold @store --replay")
    });
}

/// Returns a node whose store is a mock of an S3 bucket with versioning, and that mock.
fn with_bucket(more_flags: &str) -> (Cluster, Server) {
    let (mut cluster, server) = (Cluster::of(1).with_http().formatted(), Server::start());
    server.bucket().has_locks = true;
    let (mut command, url) = (wrapped(&["env"]), server.url());
    command.envs(server.variables());
    let flags = format!("--cold s3://bucket/x?endpoint={url}&region=here {EAGER} {more_flags}");
    cluster.start_as(command, 0, &flags);
    (cluster, server)
}

#[test]
fn the_key_leaves_the_old_versions_of_a_bucket_and_a_missing_right_is_a_failure() {
    let (cluster, server) = with_bucket("");
    let [key] = describe_accounts(&cluster);
    let versions_with_key = || server.bucket().versions_with(&key);
    until("the bucket has the key", || versions_with_key() > 0);
    server.answers(|request| {
        let destroys = request.method == "DELETE" && request.query.contains_key("versionId");
        destroys.then_some((403, "AccessDenied"))
    });
    erase(&cluster);
    let right = "s3:DeleteObjectVersion";
    let is_named = |status: &_| trouble(status, "erasure_overdue", right).is_some();
    let status = cluster.remote().status_when(is_named);
    assert!(
        status["healthy"] == false && versions_with_key() > 0,
        "{status}"
    );
    server.answers(|_| None);
    until("no version has the key", || versions_with_key() == 0);
    cluster.remote().await_health();
}

#[test]
#[ignore = "slow"]
fn the_key_leaves_the_log_and_a_full_archive_while_the_store_is_away() {
    let (cluster, server) = with_bucket("--log-archive-max 1");
    cluster.remote().await_health();
    server.answers(|request| (request.method == "PUT").then_some((503, "SlowDown")));
    let key = describe_accounts(&cluster);
    until("the archive is full", || {
        !archive_files(&cluster.folder_of(0), "sealed").is_empty()
    });
    erase(&cluster);
    until("no file has the key", || {
        !has_bytes(&cluster.folder_of(0), &key)
    });
    server.answers(|_| None);
    cluster.remote().await_health();
    // An upload that began before the erasure may store the key. The backup then redacts that object.
    until("no version has the key", || {
        let bucket = server.bucket();
        let is_redacted = (bucket.keys().iter()).any(|name| name.contains("/redactions/"));
        is_redacted && bucket.versions_with(&key[0]) == 0
    });
}
