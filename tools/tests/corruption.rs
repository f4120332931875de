//! Corrupts bytes in a log and in a chapter of three running nodes, and checks that the damage is
//! reported and repaired from the peers.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use engine::clock::SystemClock;
use engine::{Client, GroupId};
use ledger::instruction::operation;
use serde_json::Value;
use zerocopy::IntoBytes;

use crate::processes::{
    Nodes, PATIENCE, client, create_accounts, create_transfers, layout, status, transfers,
    try_status, until,
};

/// The number of transfers in a request, which take about a mebibyte.
const BATCH: u128 = 8_000;
/// The number of requests. Together they exceed what a node keeps in memory for lagging followers.
const BATCHES: u128 = 48;

/// Node flags with which the log is scrubbed several times a second, and never truncated.
const FLAGS: [[&str; 2]; 4] = [
    ["--snapshot-after", "16MiB"],
    ["--log-keep", "256MiB"],
    ["--log-max", "512MiB"],
    ["--scrub-rate", "64MiB"],
];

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

/// Returns the sorted paths of the finished files in the subfolders of core 0 whose paths contain
/// `part`.
fn files(dir: &str, part: &str) -> Vec<PathBuf> {
    let core = Path::new(dir).join("core-000");
    let folders = fs::read_dir(core).expect("a core").flatten();
    let inside = folders.filter_map(|folder| fs::read_dir(folder.path()).ok());
    let names = inside.flat_map(|files| files.flatten().map(|file| file.path()));
    let mut found: Vec<PathBuf> = names
        .filter(|path| path.to_string_lossy().contains(part) && path.extension().is_none())
        .collect();
    found.sort_unstable();
    found
}

/// Returns the log file and the offset at which a transfer is stored. The transfer must be the last
/// of its batch, because that one is never packed.
pub(crate) fn place_of(dir: &str, id: u128) -> (PathBuf, u64) {
    let wanted = transfers(id, 1);
    let wanted = wanted.as_bytes();
    let core = Path::new(dir).join("core-000");
    let mut folders = vec![core];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("a folder").flatten() {
            let path = entry.path();
            if path.is_dir() {
                folders.push(path);
            } else if !path.to_string_lossy().contains("archive") {
                let bytes = fs::read(&path).expect("a file of the log");
                let mut places = 0..bytes.len().saturating_sub(wanted.len());
                if let Some(at) = places.find(|at| bytes[*at..].starts_with(wanted)) {
                    return (path, at as u64);
                }
            }
        }
    }
    panic!("transfer {id} is not in the log");
}

#[test]
fn what_is_corrupted_in_logs_and_chapters_is_put_right_by_the_peers() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (layout, folders) = layout(base.path());
    let start = || Nodes::start(&folders, "threads", &FLAGS.concat());
    let mut nodes = start();
    let mut admin = client(&layout, 1);
    create_accounts(&mut admin);
    (0..BATCHES).for_each(|nth| send(&mut admin, nth));
    let deadline = SystemClock.now().plus(3 * PATIENCE.as_nanos() as u64);
    let wait_for = |node: usize, what: &str, is_so: &dyn Fn(&Value) -> bool| {
        loop {
            let said = status(layout.nodes[node].address);
            if is_so(&said) {
                return said;
            }
            assert!(SystemClock.now() < deadline, "{what}: {said:#}");
            std::thread::yield_now();
        }
    };
    let counts = |said: &Value, name: &str| said["counters"][name].as_u64().expect("a counter");

    // A different old entry is corrupted in each node's log, which covers leader and followers.
    for (node, folder) in folders.iter().enumerate() {
        let (path, at) = place_of(folder, (3 + node as u128) * BATCH);
        let was = flip(&path, at + 33);
        // The node repairs the entry from a peer, or from its own copy in memory.
        let said = wait_for(node, "the log's repair", &|said| {
            counts(said, "entries_repaired") > 0
        });
        assert_eq!(said["log_damage"][0]["group"], 0, "it was named: {said:#}");
        assert_eq!(byte_at(&path, at + 33), was);
    }

    // A chapter is corrupted on each node in turn.
    let mut corrupted = Vec::new();
    for (node, folder) in folders.iter().enumerate() {
        wait_for(node, "two chapters", &|_| {
            files(folder, "chapter-").len() > 1
        });
        let path = files(folder, "chapter-")[node % 2].clone();
        let was = flip(&path, 12_345);
        let said = wait_for(node, "the chapter's repair", &|said| {
            counts(said, "chapters_repaired") > 0
        });
        assert_eq!(said["file_damage"], Value::Array(Vec::new()), "{said:#}");
        assert_eq!(byte_at(&path, 12_345), was);
        corrupted.push(path);
    }
    send(&mut admin, BATCHES);

    // Corruption while no node runs is found at the start.
    nodes.kill();
    let was = flip(&corrupted[2], 54_321);
    drop(nodes);
    let _nodes = start();
    send(&mut admin, BATCHES + 1);
    wait_for(2, "the repair after the start", &|said| {
        said["groups"][0]["damage"] == "none" && byte_at(&corrupted[2], 54_321) == was
    });
    let ids = (0..BATCHES + 2).flat_map(|nth| (1 + nth * BATCH).to_le_bytes());
    let found = admin.request(
        GroupId(0),
        operation::LOOKUP_TRANSFERS,
        ids.collect::<Vec<u8>>(),
    );
    assert_eq!(found.expect("a read").len(), (BATCHES as usize + 2) * 128);
}

/// Updates the archive's record of a chapter's change time to match the file. The node then cannot
/// see that the file was written to, as if the disk had corrupted it silently.
fn hide_the_change(folder: &str, number: u64, chapter: &Path) {
    const RECORD: usize = 48;
    let notes = Path::new(folder).join("core-000/archive/unchanged");
    let mut bytes = fs::read(&notes).expect("it is written with the first chapter");
    let file = fs::metadata(chapter).expect("it is there");
    let (seconds, nanos) = (file.ctime(), file.ctime_nsec() as u32);
    let records = bytes.chunks_exact_mut(RECORD).skip(1);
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
    let base = tempfile::tempdir().expect("a temporary folder");
    let (layout, folders) = layout(base.path());
    let mut nodes = Nodes::start(&folders, "threads", &FLAGS.concat());
    let mut admin = client(&layout, 1);
    create_accounts(&mut admin);
    (0..BATCHES).for_each(|nth| send(&mut admin, nth));
    let of_node =
        |node: usize, name: &str| status(layout.nodes[node].address)["groups"][0][name].as_u64();
    let all_have = |name, least| (0..folders.len()).all(|node| of_node(node, name) > least);
    until("every node has chapters", || all_have("chapters", Some(1)));
    // Only a snapshot that begins after this point is certain to refer to these chapters.
    let applied = (0..folders.len()).map(|node| of_node(node, "applied"));
    let (applied, mut sent) = (applied.max().flatten(), BATCHES);
    until("every node has a state with chapters", || {
        // With more transfers, the horizon would pass the first chapter.
        if sent < 3 * BATCHES {
            send(&mut admin, sent);
            sent += 1;
        }
        all_have("image", applied)
    });
    nodes.kill();
    let chapter = files(&folders[1], "chapter-")[0].clone();
    let was = flip(&chapter, 12_345);
    hide_the_change(&folders[1], 0, &chapter);
    drop(nodes);
    let _nodes = Nodes::start(&folders, "threads", &FLAGS.concat());
    send(&mut admin, sent);
    until("the node has repaired its chapter", || {
        let said = try_status(layout.nodes[1].address);
        said.is_some_and(|said| said["counters"]["chapters_repaired"].as_u64() > Some(0))
    });
    assert_eq!(byte_at(&chapter, 12_345), was);
    until("all replicas are level", || {
        let group = |node: usize| status(layout.nodes[node].address)["groups"][0].clone();
        let (one, mended) = (group(0), group(1));
        one["applied"] == mended["applied"] && one["digest"] == mended["digest"]
    });
}
