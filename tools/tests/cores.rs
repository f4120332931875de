//! Tests that a node restarts with another number of cores, and that the nodes of a cluster may differ.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use engine::{Account, GroupId, Transfer};
use ledger::instruction::operation;
use zerocopy::IntoBytes;

use crate::cluster::Cluster;
use crate::processes::{
    CHAPTER_ROWS, copy, count_found, create_accounts, create_transfers, files_below,
    large_transfers, transfers, until,
};

/// Returns the inodes of the chapters in a data folder, by file name.
fn chapters(folder: &Path) -> BTreeMap<String, u64> {
    let named = |path: PathBuf| {
        let name = path.file_name()?.to_str()?.to_owned();
        let is_chapter = name.starts_with("chapter-") && path.extension().is_none();
        is_chapter.then_some((name, path.metadata().ok()?.ino()))
    };
    files_below(folder).into_iter().filter_map(named).collect()
}

/// Returns a stopped node with two groups on one core, and a little more than a chapter in group 1.
fn node_with_a_chapter(flags: &str) -> Cluster {
    let mut cluster = Cluster::of(1).groups(2).flags(flags).formatted();
    cluster.local().text("keys new node.keys");
    cluster.start(0, "");
    let mut client = cluster.client(1);
    let accounts = [1, 2].map(|id| Account::new(id, 1, 1)).as_bytes().to_vec();
    client
        .request(GroupId(1), operation::CREATE_ACCOUNTS, accounts)
        .expect("two accounts");
    // A restarted node keeps a chapter file only if its log shows that the chapter's transfers are committed.
    // The commit index reaches the disk with the next log entry, so the test repeats one request at the end.
    for first in [1, 1 + CHAPTER_ROWS / 2, 1 + CHAPTER_ROWS, 1] {
        let body = large_transfers(first, CHAPTER_ROWS / 2).as_bytes().to_vec();
        client
            .request(GroupId(1), operation::CREATE_TRANSFERS, body)
            .expect("it is acknowledged");
    }
    until("a chapter is written", || {
        !chapters(&cluster.folder_of(0)).is_empty()
    });
    cluster.stop(&[0]);
    cluster
}

#[track_caller]
fn assert_has_all_transfers(cluster: &Cluster) {
    let ids = [
        1,
        CHAPTER_ROWS,
        CHAPTER_ROWS * 3 / 2,
        CHAPTER_ROWS * 3 / 2 + 1,
    ]
    .as_bytes()
    .to_vec();
    let found = (cluster.client(2)).request(GroupId(1), operation::LOOKUP_TRANSFERS, ids);
    assert_eq!(found.expect("an answer").len(), 3 * size_of::<Transfer>());
}

#[test]
fn an_encrypted_node_renames_its_chapters_and_keeps_foreign_files() {
    let mut cluster = node_with_a_chapter("--keys file:node.keys --snapshot-after 16KiB");
    let folder = cluster.folder_of(0);
    let before = chapters(&folder);
    fs::write(folder.join("core-000/notes.txt"), "mine").expect("room");
    cluster
        .start(0, "--cores 2")
        .says("has 2 cores; the change took");
    assert_has_all_transfers(&cluster);
    cluster.stop(&[0]);
    assert_eq!(chapters(&folder.join("core-001")), before);
    assert!(
        folder
            .join("core-000/from-earlier-cores/core-000/notes.txt")
            .exists()
    );
    cluster.local().text("debug inspect --data-dir node-1");
    cluster
        .local()
        .refused("start --data-dir node-1", &["E3051"]);
}

/// The test builds the state that a crash would leave after each step, from copies of the data folder
/// before and after a change of the number of cores.
#[test]
fn a_start_completes_or_discards_a_change_that_a_crash_has_interrupted() {
    let mut cluster = node_with_a_chapter("--snapshot-after 16KiB");
    let (folder, before, after) = (
        cluster.folder_of(0),
        cluster.path("before"),
        cluster.path("after"),
    );
    copy(&folder, &before);
    cluster.start(0, "--cores 2");
    assert_has_all_transfers(&cluster);
    cluster.stop(&[0]);
    copy(&folder, &after);
    let rename =
        |from: &str, to: &str| fs::rename(folder.join(from), folder.join(to)).expect("it is there");
    for step in 1..=4 {
        fs::remove_dir_all(&folder).expect("it is ours");
        copy(&after, &folder);
        let staged = if step < 4 {
            "cores-2.new"
        } else {
            "cores-2.filled"
        };
        fs::create_dir(folder.join(staged)).expect("room");
        rename("core-001", &format!("{staged}/core-001"));
        if step < 4 {
            rename("core-000", "cores-2.new/core-000");
            copy(before.join("core-000"), folder.join("core-000"));
            fs::remove_dir_all(folder.join("core-000/archive")).expect("it has one");
        }
        if step < 3 {
            rename("cores-2.new/core-001/archive", "core-000/archive");
        }
        if step == 1 {
            fs::remove_dir_all(&folder).expect("it is ours");
            copy(&before, &folder);
            fs::create_dir_all(folder.join("cores-2.new/core-000")).expect("room");
        }
        cluster.start(0, "");
        assert_has_all_transfers(&cluster);
        assert_eq!(
            cluster.status(0)["cores"],
            1 + u8::from(step > 1),
            "step {step}"
        );
        assert!(!folder.join(staged).exists(), "step {step}");
        cluster.stop(&[0]);
    }
}

#[test]
fn a_folder_from_before_the_change_and_a_new_disk_are_recognized() {
    let mut cluster = Cluster::of(3).groups(2).started();
    let mut client = cluster.client(1);
    create_accounts(&mut client);
    cluster.remote().await_health();
    cluster.stop(&[0]);
    // The files keep their inodes, so only the peers can tell that this folder is outdated.
    let (folder, original) = (cluster.folder_of(0), cluster.path("original"));
    fs::create_dir(&original).expect("room");
    for path in files_below(&folder) {
        let link = original.join(path.strip_prefix(&folder).expect("it is below"));
        fs::create_dir_all(link.parent().expect("it is below")).expect("room");
        fs::hard_link(path, link).expect("it is one file system");
    }
    cluster.start(0, "--cores 2");
    let mut paid = 0;
    until("the node has told its peers of its new logs", || {
        paid += 1;
        create_transfers(&mut client, &transfers(paid, 1));
        cluster.status(0)["running_ns"].as_u64() > Some(3_000_000_000)
    });
    // The peers, which know that the folder is outdated, change their numbers of cores too.
    for node in [1, 2] {
        cluster.stop(&[node]);
        cluster.start(node, "--cores 3");
        cluster.remote().await_health();
    }
    cluster.kill(0);
    fs::remove_dir_all(&folder)
        .and_then(|()| fs::rename(&original, &folder))
        .expect("both are ours");
    cluster.start(0, "--cores 4").says("lost its votes");
    cluster.remote().await_health();
    cluster.kill(1);
    cluster.format(1);
    cluster.start(1, "--cores 2").says("lost its votes");
    cluster.remote().await_health();
    assert_eq!(count_found(&mut client, 1..=paid), paid as usize);
}

/// Starts the first node with these flags, and checks that it refuses and leaves its folder as it was.
#[track_caller]
fn assert_refused(cluster: &Cluster, flags: &str, parts: &[&str]) {
    let contents = || {
        let files = files_below(&cluster.folder_of(0)).into_iter();
        let files = files.filter(|path| !path.ends_with("LOCK") && !path.ends_with("lock"));
        BTreeMap::from_iter(files.map(|path| {
            (
                path.clone(),
                crc32fast::hash(&fs::read(path).expect("readable")),
            )
        }))
    };
    let before = contents();
    (cluster.local()).refused(&format!("start --data-dir node-1 {flags}"), parts);
    assert_eq!(contents(), before);
}

#[test]
fn an_impossible_change_is_refused_with_its_cause_and_changes_nothing() {
    let mut cluster = Cluster::of(1).groups(2).formatted();
    cluster.start(0, "");
    create_accounts(&mut cluster.client(1));
    cluster.stop(&[0]);

    let second_port = cluster.target.address(0, 1);
    let taken = TcpListener::bind(second_port).expect("the testbed has left it free");
    assert_refused(
        &cluster,
        "--cores 2",
        &["core 1 cannot listen", &second_port.to_string()],
    );
    drop(taken);
    assert_refused(
        &cluster,
        "--cores 2 --cpus 0",
        &["1 CPUs are named for 2 cores"],
    );

    let (folder, moved) = (cluster.folder_of(0), cluster.path("moved"));
    fs::rename(&folder, &moved).expect("it is ours");
    std::os::unix::fs::symlink(moved.join("core-000"), cluster.path("link")).expect("room");
    copy(&moved, &folder);
    fs::remove_dir_all(folder.join("core-000")).expect("it is ours");
    fs::rename(cluster.path("link"), folder.join("core-000")).expect("it is ours");
    assert_refused(&cluster, "--cores 2", &["E3017", "core-000 is a link"]);
    fs::write(
        cluster.path("node.toml"),
        "data_dir = \"node-1\"\ncores = 2\n",
    )
    .expect("room");
    (cluster.local()).refused("config check --config node.toml", &["core-000 is a link"]);
    fs::remove_dir_all(&folder)
        .and_then(|()| fs::rename(&moved, &folder))
        .expect("both are ours");

    cluster.start(0, "--cores 2").says("has 2 cores");
    create_transfers(&mut cluster.client(2), &transfers(1, 1));
}

#[test]
fn a_node_that_returns_to_the_formatted_cores_has_its_first_description() {
    let mut cluster = Cluster::of(1).groups(2).formatted();
    let description = cluster.folder_of(0).join("quorate.toml");
    let formatted = fs::read(&description).expect("readable");
    for cores in [2, 1] {
        cluster.start(0, &format!("--cores {cores}"));
        create_accounts(&mut cluster.client(cores));
        cluster.stop(&[0]);
    }
    assert_eq!(fs::read(&description).expect("readable"), formatted);
}
