//! Tests that the key of an erased attachment leaves the archived log, and that other attachments stay.

use serde_json::json;

use super::client::{Http, JSON};
use crate::cluster::Cluster;
use crate::processes::{eventually, files_below, until};
use crate::rules::border::has_bytes;

/// Creates the account 1 with a description, and returns its key. Then creates the account 2 with another.
fn describe_accounts(cluster: &Cluster) -> [[u8; 16]; 1] {
    cluster.remote().await_health();
    let create = |id: u32, text: &str| {
        let account = json!([{ "id": id, "ledger": 1, "code": 1, "description": text }]);
        let statuses = Http::of(cluster, 0).write("/v1/accounts", &account);
        assert_eq!(statuses, ["created"]);
    };
    create(1, "Erika");
    // The piece with the key ends with the ledger, the length 0, the flag `linked` and the tag of all pieces.
    let end = [1, 1 << 16, 0, 0xDE7A_1150].map(u32::to_le_bytes).concat();
    let key_in = |log: Vec<u8>| {
        let at = memchr::memmem::find(&log, &end)?;
        log[at - 24..].first_chunk::<16>().copied()
    };
    let key = eventually(|| {
        let files = files_below(&cluster.folder_of(0));
        let key = (files.iter()).find_map(|file| key_in(std::fs::read(file).ok()?));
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
    // The store comes later, so that its first snapshot has the key too.
    cluster.kill(0);
    let flags = "--cold @store --cold-compression none --cold-every 50ms";
    cluster.start(
        0,
        &format!("{flags} --cold-chores-every 200ms --cold-grace 2s"),
    );
    let has_key = |folder: &str| has_bytes(&cluster.path("store").join(folder), &key);
    cluster.remote().await_health();
    let mut id = 2;
    until("the log and a snapshot have the key", || {
        // Only a group that changes stores a snapshot.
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
    let flags = "--log-archive-max 1GiB --cold-compression none";
    let cluster = Cluster::of(1).flags(flags).with_http().started();
    let key = describe_accounts(&cluster);
    erase(&cluster);
    until("no file has the key", || {
        !has_bytes(&cluster.folder_of(0), &key)
    });
    cluster.remote().await_health();
    let kept = Http::of(&cluster, 0).get("/v1/accounts/2?details=true");
    assert_eq!(kept["description"], "Max");
}
