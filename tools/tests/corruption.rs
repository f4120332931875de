//! Corrupts bytes in a log and in a chapter (an immutable file of transfers) of three running nodes,
//! and checks that the damage is reported and repaired from the peers.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use engine::Client;
use serde_json::Value;
use zerocopy::IntoBytes;

use crate::cluster::Cluster;
use crate::processes::{
    archive_files, count_found, create_accounts, create_transfers, eventually, files_below,
    transfers, until,
};

/// The number of transfers in a request, which take about a mebibyte.
const BATCH: u128 = 8_000;
/// The number of requests. Together they exceed what a node keeps in memory for lagging followers.
const BATCHES: u128 = 48;

/// Node flags with which the log is scrubbed several times a second, and never truncated.
const FLAGS: &str = "--snapshot-after 16MiB --log-keep 256MiB --log-max 512MiB --scrub-rate 64MiB";

fn send(admin: &mut Client, nth: u128) {
    create_transfers(admin, &transfers(1 + nth * BATCH, BATCH));
}

/// Flips one bit of a file, even while a node uses the file, and returns the original byte.
pub(crate) fn flip(path: &Path, offset: u64) -> u8 {
    let file = OpenOptions::new().read(true).write(true).open(path);
    let file = file.expect("a file of the node");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("it is there");
    file.write_all_at(&[byte[0] ^ 0x10], offset)
        .expect("it can be written");
    file.sync_all().expect("it reaches the disk");
    byte[0]
}

fn byte_at(path: &Path, offset: u64) -> u8 {
    let bytes = fs::read(path).expect("it is there");
    bytes[usize::try_from(offset).expect("a small file")]
}

/// Waits until the status of a node meets a condition, and returns that status.
#[track_caller]
fn status_when(cluster: &Cluster, node: usize, is_so: impl Fn(&Value) -> bool) -> Value {
    eventually(|| match cluster.status(node) {
        status if is_so(&status) => Ok(status),
        status => Err(format!("{status:#}")),
    })
}

/// Returns the log file and the offset at which a transfer is stored. The transfer must be the last
/// of its batch, because that one is never packed.
pub(crate) fn location_of(dir: &Path, id: u128) -> (PathBuf, u64) {
    let wanted = transfers(id, 1);
    let wanted = wanted.as_bytes();
    for path in files_below(&dir.join("core-000")) {
        if !path.to_string_lossy().contains("archive") {
            let bytes = fs::read(&path).expect("a file of the log");
            if let Some(at) = memchr::memmem::find(&bytes, wanted) {
                return (path, at as u64);
            }
        }
    }
    panic!("transfer {id} is not in the log");
}

#[test]
fn what_is_corrupted_in_logs_and_chapters_is_put_right_by_the_peers() {
    let mut cluster = Cluster::of(3).flags(FLAGS).started();
    let mut admin = cluster.client(1);
    create_accounts(&mut admin);
    (0..BATCHES).for_each(|nth| send(&mut admin, nth));
    let has_counted = |status: &Value, name: &str| status["counters"][name].as_u64() > Some(0);
    let folders = [0, 1, 2].map(|node| cluster.folder_of(node));

    // A different old entry is corrupted in each node's log, which covers leader and followers.
    for (node, folder) in folders.iter().enumerate() {
        let (path, at) = location_of(folder, (3 + node as u128) * BATCH);
        let was = flip(&path, at + 33);
        // The node repairs the entry from a peer, or from its own copy in memory.
        let status = status_when(&cluster, node, |status| {
            has_counted(status, "entries_repaired")
        });
        assert_eq!(
            status["log_damage"][0]["group"], 0,
            "it was named: {status:#}"
        );
        assert_eq!(byte_at(&path, at + 33), was);
    }

    // A chapter is corrupted on each node in turn.
    let mut corrupted = Vec::new();
    for (node, folder) in folders.iter().enumerate() {
        status_when(&cluster, node, |_| {
            archive_files(folder, "chapter-").len() > 1
        });
        let path = archive_files(folder, "chapter-").remove(node % 2);
        let was = flip(&path, 12_345);
        let status = status_when(&cluster, node, |status| {
            has_counted(status, "chapters_repaired")
        });
        assert_eq!(
            status["file_damage"],
            Value::Array(Vec::new()),
            "{status:#}"
        );
        assert_eq!(byte_at(&path, 12_345), was);
        corrupted.push(path);
    }
    send(&mut admin, BATCHES);

    // Corruption while no node runs is found at the start.
    cluster.kill_all();
    let was = flip(&corrupted[2], 54_321);
    cluster.start_all("");
    send(&mut admin, BATCHES + 1);
    status_when(&cluster, 2, |status| {
        status["groups"][0]["damage"] == "none" && byte_at(&corrupted[2], 54_321) == was
    });
    let ids = (0..BATCHES + 2).map(|nth| 1 + nth * BATCH);
    assert_eq!(count_found(&mut admin, ids), BATCHES as usize + 2);
}

/// Updates the node's record of a chapter's change time to match the file. The node then cannot see
/// that the file was written to, as if the disk had corrupted it silently.
fn hide_the_change(folder: &Path, number: u64, chapter: &Path) {
    const RECORD: usize = 48;
    let notes = folder.join("core-000/archive/unchanged");
    let mut bytes = fs::read(&notes).expect("it is written with the first chapter");
    let file = fs::metadata(chapter).expect("it is there");
    let (seconds, nanos) = (file.ctime(), file.ctime_nsec() as u32);
    let records = bytes.as_chunks_mut::<RECORD>().0.iter_mut().skip(1);
    let mut records = records.filter(|record| record[8..16] == number.to_le_bytes());
    let record = records.next_back().expect("it was noted");
    record[32..40].copy_from_slice(&seconds.to_le_bytes());
    record[40..44].copy_from_slice(&nanos.to_le_bytes());
    let sum = crc32fast::hash(&record[..44]);
    record[44..].copy_from_slice(&sum.to_le_bytes());
    fs::write(&notes, bytes).expect("room for a file");
}

#[test]
fn what_rotted_unseen_before_a_start_is_found_and_put_right_while_the_node_serves() {
    let mut cluster = Cluster::of(3).flags(FLAGS).started();
    let mut admin = cluster.client(1);
    create_accounts(&mut admin);
    (0..BATCHES).for_each(|nth| send(&mut admin, nth));
    let of_node = |node: usize, name: &str| cluster.group(node)[name].as_u64();
    let all_have = |name, least| (0..3).all(|node| of_node(node, name) > least);
    until("every node has chapters", || all_have("chapters", Some(1)));
    // Only a snapshot that begins after this point is certain to refer to these chapters.
    let applied = (0..3).map(|node| of_node(node, "applied"));
    let (applied, mut sent) = (applied.max().flatten(), BATCHES);
    until("every node has a state with chapters", || {
        // The transfers are limited, because more would move the first chapter out of the snapshot and
        // into old history.
        if sent < 3 * BATCHES {
            send(&mut admin, sent);
            sent += 1;
        }
        all_have("image", applied)
    });
    cluster.kill_all();
    let chapter = archive_files(&cluster.folder_of(1), "chapter-").remove(0);
    let was = flip(&chapter, 12_345);
    hide_the_change(&cluster.folder_of(1), 0, &chapter);
    cluster.start_all("");
    send(&mut admin, sent);
    until("the node has repaired its chapter", || {
        cluster.status(1)["counters"]["chapters_repaired"].as_u64() > Some(0)
    });
    assert_eq!(byte_at(&chapter, 12_345), was);
    until("all replicas are level", || {
        let (one, mended) = (cluster.group(0), cluster.group(1));
        !one.is_null() && one["applied"] == mended["applied"] && one["digest"] == mended["digest"]
    });
}
