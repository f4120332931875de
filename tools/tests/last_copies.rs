//! Tests on real processes that `status` reports the loss of the last copy of old history, and that an
//! operator can accept that loss.

#![allow(
    clippy::unwrap_used,
    reason = "a failed unwrap in a helper fails its test"
)]

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::cluster::{Cluster, EVICTING};
use crate::export::rows_in;
use crate::processes::{
    CHAPTER_ROWS, archive_files, count_found, create_accounts, create_transfers, eventually,
    files_below, transfers, until,
};
use crate::shell::trouble;

/// After this many transfers, the first eight chapters (files of transfers) are old enough to be evicted from the disk.
/// These eight share one index, which is called a volume.
const TRANSFERS: u128 = 26 * CHAPTER_ROWS;
const VOLUME_ROWS: u64 = 8 * CHAPTER_ROWS as u64;
/// The number of transfers in the first volume. Its other four rows hold the two attachments and their changes.
const VOLUME_TRANSFERS: u128 = VOLUME_ROWS as u128 - 4;

/// Waits until the status reports a trouble with these words, and checks that the cluster is never
/// healthy until then.
fn await_trouble(cluster: &Cluster, kind: &str, words: &str) {
    cluster.remote().status_when(|status| {
        assert_ne!(status["healthy"], true, "{status}");
        trouble(status, kind, words).is_some()
    });
}

fn finds(cluster: &Cluster, id: u128) -> bool {
    count_found(&mut cluster.client(2), [id]) == 1
}

/// Returns the chapters of the oldest volume in a folder and below it.
fn old_chapters(folder: &Path) -> Vec<PathBuf> {
    let name = |number: u32| format!("chapter-00000000-{number:020}");
    let mut paths = files_below(folder);
    paths.retain(|path| (0..8).any(|number| path.ends_with(name(number))));
    paths
}

/// Returns a node that has evicted its oldest volume. Both the volume and the log from which it could be rebuilt are
/// only in the object store `store`.
fn with_evicted_history() -> Cluster {
    let mut cluster = Cluster::of(1).formatted();
    cluster.start(0, &format!("--cold @store {EVICTING}"));
    let mut client = cluster.client(1);
    create_accounts(&mut client);
    for command in [
        "account describe 1 --description Savings",
        "account describe 2 --description Private",
        "export --out lake",
    ] {
        cluster.remote().json(command);
    }
    for batch in transfers(1, TRANSFERS).chunks(8_000) {
        create_transfers(&mut client, batch);
    }
    cluster.await_eviction();
    until("the removal", || {
        old_chapters(&cluster.path("node-1")).is_empty()
    });
    cluster.truncate_log();
    // A sealed segment that is still on the disk would be uploaded to the next store.
    let first = format!("sealed-00000000-{:020}", 1);
    until("the start of the log has left the disk", || {
        let sealed = archive_files(&cluster.folder_of(0), "sealed");
        !sealed.iter().any(|path| path.ends_with(&first))
    });
    cluster
}

#[test]
#[ignore = "slow"]
fn a_change_to_a_third_store_is_unhealthy_until_the_first_one_was_read() {
    let mut cluster = with_evicted_history();
    for stores in ["@second", "@third --cold-previous @second"] {
        cluster.start(0, &format!("--cold {stores} {EVICTING}"));
        await_trouble(&cluster, "history_missing", "rows cannot be read");
    }
    cluster.start(
        0,
        &format!("--cold @third --cold-previous @store {EVICTING}"),
    );
    cluster.remote().await_health();
    cluster.start(0, &format!("--cold @third {EVICTING}"));
    cluster.remote().await_health();
    assert!(finds(&cluster, 1));
}

#[test]
#[ignore = "slow"]
fn the_loss_of_evicted_history_is_reported_and_can_be_accepted() {
    let mut cluster = with_evicted_history();
    after_an_accepted_loss_there_is_a_backup_again(&mut cluster);
    the_exports_copy_of_a_lost_attachment_moves_with_its_account(&cluster);
}

fn after_an_accepted_loss_there_is_a_backup_again(cluster: &mut Cluster) {
    cluster.start(0, &format!("--cold @last --cold-previous @typo {EVICTING}"));
    await_trouble(cluster, "history_missing", "rows cannot be read");
    let accept = format!("backup accept-loss --rows {VOLUME_ROWS}");
    // The command also refuses while a busy leader is slow to answer, so each call is repeated.
    cluster.remote().until(&accept, |is_done, refusal| {
        assert!(!is_done, "{refusal}");
        refusal.to_string().contains("typo in --cold-previous")
    });

    cluster.start(0, &format!("--cold @last {EVICTING}"));
    await_trouble(cluster, "history_missing", "rows cannot be read");
    let shown = eventually(|| {
        let shown = cluster.remote().output("backup accept-loss --output json");
        let text = String::from_utf8_lossy(&shown.stdout).into_owned();
        (!text.contains("E6020")).then_some(shown).ok_or(text)
    });
    let report: Value = serde_json::from_slice(&shown.stdout).unwrap();
    let (rows, loss) = (report["rows_lost"].as_u64().unwrap(), &report["losses"][0]);
    assert_eq!((shown.status.code(), rows), (Some(3), VOLUME_ROWS));
    assert!(
        loss["id_min"] == "1" && loss["id_max"] == VOLUME_TRANSFERS.to_string(),
        "{loss}"
    );
    cluster.remote().refused("backup accept-loss --rows 1", &[]);
    cluster.remote().until(&accept, |is_done, _| is_done);

    cluster.remote().await_health();
    until("a backup", || {
        cluster
            .local()
            .succeeds("backup verify --cold @last --replay")
    });
    cluster.remote().json("account describe 2 --erase");
    let exported = cluster.remote().document("export --out lake");
    assert_eq!(exported["rows_lost"]["0"], rows, "{exported}");
    assert_eq!(exported["transfers"], (TRANSFERS - VOLUME_TRANSFERS) as u64);
    // The export keeps its copy of the lost attachment, but drops its copy of the erased attachment.
    assert_eq!(exported_descriptions(cluster, 0), ["\"Savings\""]);
    cluster.kill(0);
    cluster.wipe(0).unwrap();
    cluster.target.cluster = 6;
    let store = format!("file://{}", cluster.path("last").display());
    cluster.restore(&store, None, &["--segment=4MiB"]).unwrap();
    cluster.start(0, "");
    cluster.remote().await_health();
    assert!(!finds(cluster, VOLUME_TRANSFERS) && finds(cluster, VOLUME_TRANSFERS + 1));
}

fn exported_descriptions(cluster: &Cluster, group: u64) -> Vec<String> {
    let file = format!("lake/account_details/group={group}/accounts.parquet");
    Vec::from_iter(rows_in(&cluster.path(&file)).map(|row| row["description"].to_string()))
}

fn the_exports_copy_of_a_lost_attachment_moves_with_its_account(cluster: &Cluster) {
    cluster.remote().json("cluster split --ledgers 1");
    cluster.remote().document("export --out lake");
    assert_eq!(exported_descriptions(cluster, 0), [""; 0]);
    assert_eq!(exported_descriptions(cluster, 1), ["\"Savings\""]);
}

#[test]
fn a_cluster_that_was_formatted_again_leaves_its_forerunners_store_alone() {
    let mut cluster = Cluster::of(1).formatted();
    cluster.start(0, "--cold @store");
    create_accounts(&mut cluster.client(1));
    create_transfers(&mut cluster.client(2), &transfers(1, 10));
    until("an identity", || cluster.path("store/identity").exists());
    cluster.kill(0);
    let segments =
        |cluster: &Cluster| cluster.local().document("backup ls --cold @store")["segments"].clone();
    let before = segments(&cluster);

    // Found a new cluster with the same number. Its first start has no store, because the node would refuse to found a
    // cluster on the old cluster's store.
    cluster.format(0);
    cluster.start(0, "");
    create_accounts(&mut cluster.client(1));
    cluster.start(
        0,
        "--cold @store --cold-retention expire:1s --cold-chores-every 1s",
    );
    create_transfers(&mut cluster.client(2), &transfers(1, 100));
    cluster
        .remote()
        .status_when(|status| trouble(status, "store_fails", "another cluster 5").is_some());
    assert_eq!(segments(&cluster), before);
}
