//! Tests on real processes that the last copy of history evicted from the disk is kept, and that
//! `status` knows where that copy is.

#![allow(
    clippy::unwrap_used,
    reason = "a failed unwrap in a helper fails its test"
)]

use std::fs;
use std::path::{Path, PathBuf};

use bench::options::Io;
use engine::{GroupId, Transfer};
use ledger::instruction::operation::CREATE_TRANSFERS;
use ring::rand::{SecureRandom, SystemRandom};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::export::rows_in;
use crate::processes::{
    count_found, create_accounts, create_transfers, files_below, transfers, until,
};
use crate::shell::trouble;

/// The number of transfers after which the eight chapters (files of transfers) of the first index
/// volume are old history, which may be evicted from the disk.
const TRANSFERS: u128 = 1_640_000;
/// The number of further transfers that cause a snapshot, but add nothing to the old history.
const LATER_TRANSFERS: u128 = 440_000;
const VOLUME_ROWS: u64 = 524_288;
/// The number of transfers in the first volume, whose other two rows have the accounts' attachments.
const VOLUME_TRANSFERS: u128 = VOLUME_ROWS as u128 - 2;

/// Formats a cluster whose nodes take snapshots and truncate their logs early.
fn formatted(nodes: u32) -> Cluster {
    let flags = "--awake-us 0 --snapshot-after 2MiB --log-keep 1MiB";
    Cluster::of(nodes).io(Io::Glommio).flags(flags).formatted()
}

/// Waits until the cluster is healthy. `is_evicted` says whether the oldest index volume must have left
/// the first node's disk.
fn await_health(cluster: &Cluster, is_evicted: bool) {
    cluster.remote().status_when(|status| {
        let away = status["nodes"][0]["history"]["rows_elsewhere"].as_u64();
        status["healthy"] == true && (away > Some(0)) == is_evicted
    });
}

/// Runs the first node until it has evicted the oldest index volume from its disk, and then kills the
/// node.
fn evict_and_stop(cluster: &mut Cluster, stores: &str) {
    cluster.start(0, &format!("{stores} --cold-disk 1MiB"));
    await_health(cluster, true);
    until("the removal", || {
        old_chapters(&cluster.path("node-1")).is_empty()
    });
    cluster.kill(0);
}

/// Waits until the status reports a trouble with these words, and checks that the cluster is never
/// healthy until then.
fn await_trouble(cluster: &Cluster, kind: &str, words: &str) {
    cluster.remote().status_when(|status| {
        assert_ne!(status["healthy"], true, "{status}");
        trouble(status, kind, words).is_some()
    });
}

fn pay(cluster: &Cluster, first: u128, count: u128) {
    let mut client = cluster.client(first + 10);
    for next in (first..first + count).step_by(8_000) {
        create_transfers(&mut client, &transfers(next, 8_000.min(count)));
    }
}

/// Sends invalid transfers, which create no rows, until the log's first file is truncated. The
/// history compresses so well that the node could otherwise rebuild every lost row from its own
/// log.
pub(crate) fn drop_start_of_log(cluster: &Cluster) {
    let mut client = cluster.client(3);
    let mut send_a_megabyte = || {
        let mut body = vec![0; 8_000 * size_of::<Transfer>()];
        for event in body.as_chunks_mut::<{ size_of::<Transfer>() }>().0 {
            // The id stays 0, which makes the transfer invalid.
            SystemRandom::new().fill(&mut event[16..]).unwrap();
        }
        client.request(GroupId(0), CREATE_TRANSFERS, body).unwrap();
        cluster.group(0)
    };
    let beyond_first_file = [(); 5].map(|()| send_a_megabyte()["applied"].as_u64())[4];
    until("a shortened log", || {
        send_a_megabyte()["log_first"].as_u64() > beyond_first_file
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

fn chapter(store: &Path, number: u64) -> PathBuf {
    store.join(backup::name::history_block(0, number, 0, 0))
}

/// The steps share one history, because it takes seconds to make.
#[test]
#[ignore = "slow"]
fn evicted_history_survives_an_operators_slips_and_its_loss_can_be_accepted() {
    let mut cluster = formatted(1);
    cluster.start(0, "--cold @store --cold-disk 1GiB");
    drop_start_of_log(&cluster);
    create_accounts(&mut cluster.client(1));
    for command in [
        "account describe 1 --description Savings",
        "account describe 2 --description Private",
        "export --to lake",
    ] {
        cluster.remote().json(command);
    }
    pay(&cluster, 1, TRANSFERS);
    let history = |status: &Value, name: &str| status["nodes"][0]["history"][name].as_u64();
    cluster
        .remote()
        .status_when(|status| history(status, "rows_below_horizon") == Some(VOLUME_ROWS));
    // Chapters count against the disk's limit only when no snapshot needs them.
    pay(&cluster, TRANSFERS + 1, LATER_TRANSFERS);
    cluster.remote().status_when(|status| {
        history(status, "rows_stored") >= Some(VOLUME_ROWS)
            && history(status, "disk_bytes") > Some(1 << 20)
    });
    the_store_gets_back_what_it_has_lost_before_the_disk_lets_go(&mut cluster);
    no_slip_at_a_start_looks_healthy(&mut cluster);
    a_move_is_healthy_only_when_the_new_store_has_every_row(&mut cluster);
    after_an_accepted_loss_there_is_a_backup_again(&mut cluster);
    the_exports_copy_of_a_lost_attachment_moves_with_its_account(&cluster);
}

fn the_store_gets_back_what_it_has_lost_before_the_disk_lets_go(cluster: &mut Cluster) {
    cluster.kill(0);
    let store = cluster.path("store");
    fs::remove_file(chapter(&store, 0)).unwrap();
    fs::copy(chapter(&store, 2), chapter(&store, 1)).unwrap();
    let damaged = fs::OpenOptions::new().write(true).open(chapter(&store, 3));
    damaged.unwrap().set_len(200_000).unwrap();
    evict_and_stop(cluster, "--cold @store");
    cluster.start(0, "--cold @store --cold-disk 1MiB");
    assert!((0..4).all(|chapter| finds(cluster, chapter * 65_536 + 60_000)));
}

fn no_slip_at_a_start_looks_healthy(cluster: &mut Cluster) {
    evict_and_stop(cluster, "--cold @store");
    cluster.start(0, "");
    await_trouble(cluster, "history_missing", "no node and no store");

    fs::rename(cluster.path("store"), cluster.path("unmounted")).unwrap();
    fs::create_dir(cluster.path("store")).unwrap();
    cluster.start(0, "--cold @store --cold-disk 1MiB");
    await_trouble(cluster, "store_fails", "is gone");
    fs::remove_dir(cluster.path("store")).expect("nothing was written into the mount point");
    fs::rename(cluster.path("unmounted"), cluster.path("store")).unwrap();
    cluster.remote().await_health();

    cluster.start(0, "--cold @store");
    await_health(cluster, false);
    evict_and_stop(cluster, "--cold @store");
}

fn a_move_is_healthy_only_when_the_new_store_has_every_row(cluster: &mut Cluster) {
    cluster.start(0, "--cold @next --cold-disk 1MiB");
    await_trouble(cluster, "history_missing", "rows cannot be read");
    evict_and_stop(cluster, "--cold @next --cold-previous @store");
    fs::remove_dir_all(cluster.path("store")).unwrap();
    cluster.start(0, "--cold @next --cold-disk 1MiB");
    assert!(finds(cluster, 5) && finds(cluster, VOLUME_TRANSFERS));
}

fn after_an_accepted_loss_there_is_a_backup_again(cluster: &mut Cluster) {
    evict_and_stop(cluster, "--cold @next");
    cluster.start(0, "--cold @last --cold-previous @typo --cold-disk 1MiB");
    await_trouble(cluster, "history_missing", "rows cannot be read");
    let accept = format!("cold accept-loss --rows {VOLUME_ROWS}");
    let (is_done, refusal) = cluster.remote().report(&accept);
    let is_explained = refusal.to_string().contains("typo in --cold-previous");
    assert!(!is_done && is_explained, "{refusal}");

    cluster.start(0, "--cold @last --cold-disk 1MiB");
    await_trouble(cluster, "history_missing", "rows cannot be read");
    let shown = cluster.remote().output("cold accept-loss --output json");
    let report: Value = serde_json::from_slice(&shown.stdout).unwrap();
    let (rows, loss) = (report["rows_lost"].as_u64().unwrap(), &report["losses"][0]);
    assert_eq!((shown.status.code(), rows), (Some(3), VOLUME_ROWS));
    assert!(
        loss["id_min"] == "1" && loss["id_max"] == "524286",
        "{loss}"
    );
    cluster.remote().refused("cold accept-loss --rows 1", &[]);
    cluster.remote().json(&accept);

    cluster.remote().await_health();
    until("a backup", || {
        cluster
            .local()
            .succeeds("cold verify --cold @last --replay")
    });
    cluster.remote().json("account describe 2 --erase");
    let exported = cluster.remote().document("export --to lake");
    assert_eq!(exported["rows_lost"]["0"], rows, "{exported}");
    assert_eq!(
        exported["transfers"],
        (TRANSFERS + LATER_TRANSFERS - VOLUME_TRANSFERS) as u64
    );
    // The export keeps its copy of the lost attachment, but not of the erased one.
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
    cluster.remote().document("export --to lake");
    assert_eq!(exported_descriptions(cluster, 0), [""; 0]);
    assert_eq!(exported_descriptions(cluster, 1), ["\"Savings\""]);
}

#[test]
fn a_cluster_that_was_formatted_again_leaves_its_forerunners_store_alone() {
    let mut cluster = formatted(1);
    cluster.start(0, "--cold @store");
    create_accounts(&mut cluster.client(1));
    pay(&cluster, 1, 10);
    until("an identity", || cluster.path("store/identity").exists());
    cluster.kill(0);
    let segments =
        |cluster: &Cluster| cluster.local().document("cold ls --cold @store")["segments"].clone();
    let before = segments(&cluster);

    cluster.format(0);
    cluster.start(
        0,
        "--cold @store --cold-retention expire:1s --cold-chores-every 1s",
    );
    create_accounts(&mut cluster.client(1));
    pay(&cluster, 1, 100);
    cluster
        .remote()
        .status_when(|status| trouble(status, "store_fails", "another cluster 5").is_some());
    assert_eq!(segments(&cluster), before);
}

#[test]
#[ignore = "slow"]
fn nodes_that_have_different_stores_are_a_trouble() {
    let mut cluster = formatted(3);
    cluster.start_all("--cold @store");
    await_health(&cluster, false);
    until("an identity", || cluster.path("store/identity").exists());
    fs::create_dir(cluster.path("copy")).unwrap();
    for name in ["owner", "identity"] {
        fs::copy(
            cluster.path("store").join(name),
            cluster.path("copy").join(name),
        )
        .unwrap();
    }
    for (flags, words) in [
        ("--cold @copy", "a copy"),
        ("--cold @other", "empty"),
        ("", "none"),
    ] {
        let status = cluster.remote().status_when(|status| {
            status["leaders"]
                .as_object()
                .is_some_and(|it| it.len() == 1)
        });
        let follower = (0..3)
            .rfind(|node: &usize| status["leaders"][(node + 1).to_string()].is_null())
            .unwrap();
        cluster.start(follower, flags);
        cluster.remote().status_when(|status| {
            trouble(status, "stores_differ", words).is_some() && status["healthy"] == false
        });
        cluster.start(follower, "--cold @store");
        await_health(&cluster, false);
    }
}
