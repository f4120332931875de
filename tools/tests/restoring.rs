//! Tests `quorate backup restore` and its standby against the backup of a real node.

#![allow(
    clippy::unwrap_used,
    reason = "a failed unwrap in a helper fails its test"
)]

use std::collections::BTreeMap;
use std::fs;
use std::io::BufRead;
use std::ops::Deref;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use bench::testbed::Process;
use engine::{Client, GroupId, Layout, NodeAddress};
use ledger::instruction::operation;
use ledger::transfer::Transfer;
use rustix::process::Signal;
use serde_json::Value;
use zerocopy::{FromBytes, IntoBytes};

use crate::cluster::{Cluster, Log, Node};
use crate::ports::free_nodes;
use crate::processes::{
    CHAPTER_ROWS, CLUSTER, client, copy, create_accounts, create_transfers, credits, files_below,
    objects_below, transfers, until,
};
use crate::shell::{Shell, trouble};

/// The cluster id that every restored cluster gets.
const NEW: u64 = 6;

/// A running node with two groups, the store that holds its backup, and a shell in the folder of both.
struct Site {
    old: Cluster,
    shell: Shell,
    client: Client,
    /// The flags that name the store and its keys.
    from: String,
}

impl Deref for Site {
    type Target = Shell;

    fn deref(&self) -> &Shell {
        &self.shell
    }
}

impl Site {
    fn new(is_encrypted: bool) -> Self {
        let mut old = Cluster::of(1).groups(2).formatted();
        let (shell, mut client) = (old.local(), old.client(1));
        let mut store = format!("file://{}", old.path("store").display());
        if is_encrypted {
            shell.text("keys new key");
            store += &format!(" --keys file:{}", old.path("key").display());
        }
        old.start(0, &format!("--cold-every 100ms --cold {store}"));
        create_accounts(&mut client);
        let from = format!("--store {store}");
        Self {
            old,
            shell,
            client,
            from,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.old.path(name)
    }

    /// Returns the command that restores a node, without its time and folder.
    fn restore(&self, node: u32, nodes: &[NodeAddress]) -> String {
        let (from, nodes) = (&self.from, list(nodes));
        format!(
            "backup restore {from} --cluster {NEW} --node {node} --nodes {nodes} --segment 4MiB"
        )
    }

    /// Makes the transfers up to the id `last`, waits until the backup has them, and returns the time of the last one.
    fn pay(&mut self, first: u128, last: u128) -> String {
        for batch in transfers(first, last + 1 - first).chunks(8_000) {
            create_transfers(&mut self.client, batch);
        }
        let time = backup::catalog::utc(timestamp(&mut self.client, last));
        let probe = format!(
            "{} --at {time} --data-dir probe",
            self.restore(1, &free_nodes(1, 1))
        );
        until("the backup has the transfers", || self.succeeds(&probe));
        fs::remove_dir_all(self.path("probe")).unwrap();
        time
    }

    /// Returns the inode and the time of the last change of every file below a folder.
    fn files(&self, folder: &str) -> BTreeMap<PathBuf, (u64, i64)> {
        let paths = files_below(&self.path(folder)).into_iter();
        let found = paths.filter_map(|path| Some((path.metadata().ok()?, path)));
        found
            .map(|(about, path)| (path, (about.ino(), about.mtime_nsec())))
            .collect()
    }

    /// Starts the only node of a restored cluster, and returns the balance of its second account.
    fn paid_in(&self, dir: &str, nodes: &[NodeAddress], flags: &str) -> u128 {
        let _node = Node::start(&self.path(dir), flags);
        credits(&mut client(&Layout::new(NEW, nodes.to_vec(), 1, 2), 2))
    }
}

fn list(nodes: &[NodeAddress]) -> String {
    let nodes = nodes
        .iter()
        .map(|node| format!("{}={}", node.id, node.address));
    Vec::from_iter(nodes).join(",")
}

/// Returns the last time that an error message suggests for `--at`.
fn offered_time(printed: &str) -> &str {
    let rest = printed.split("--at ").last().unwrap();
    rest.split_whitespace().next().unwrap()
}

fn timestamp(client: &mut Client, id: u128) -> u64 {
    let found = client.request(
        GroupId(0),
        operation::LOOKUP_TRANSFERS,
        id.as_bytes().to_vec(),
    );
    Transfer::read_from_bytes(&found.unwrap())
        .unwrap()
        .timestamp
        .get()
}

/// Checks that the third node's log and the status both explain its refusal: it was restored to a different time than
/// its peers.
fn is_refused_for_its_time(site: &Site, mut third: Node, nodes: &[NodeAddress], time: &str) {
    third.log.says("not restored to the same time");
    let both = format!("--addresses {},{}", nodes[0].address, nodes[2].address);
    let cause = format!("because that was restored from cluster {CLUSTER} at {time}");
    (site.with(&both)).status_when(|status| trouble(status, "not_connected", &cause).is_some());
}

#[test]
fn restored_nodes_form_a_cluster_that_refuses_other_histories_and_takes_new_disks() {
    let mut site = Site::new(false);
    let (early, late) = (site.pay(1, 10), site.pay(11, 20));
    let changes = site
        .output(&format!("changes --addresses {}", site.old.at()))
        .stdout;
    let cursors = changes
        .lines()
        .map(|line| serde_json::from_str::<Value>(&line.unwrap()));
    let cursors =
        Vec::from_iter(cursors.map(|it| it.unwrap()["cursor"].as_str().unwrap().to_owned()));
    site.old.kill(0);
    let (stored, mut nodes) = (site.files("store"), free_nodes(4, 2));
    let (spare, first) = (nodes.pop().unwrap().address, nodes[0].address);
    let restored = site.json(&format!(
        "{} --cores 2 --at {early} --data-dir 1",
        site.restore(1, &nodes)
    ));
    let second = restored["other_nodes"][0].as_str().unwrap();
    let second = second.replace("quorate ", "").replace("DIR", "2");
    assert_eq!(site.json(&second)["state"], restored["state"]);
    for (time, dir) in [(&early, "lost"), (&late, "late")] {
        let restore = site.restore(3, &nodes);
        site.json(&format!("{restore} --cores 2 --at {time} --data-dir {dir}"));
    }
    let flags = format!("--cluster {NEW} --node 3 --segment 4MiB");
    site.json(&format!(
        "format {flags} --nodes {} --cores 2 --groups 2 --data-dir empty",
        list(&nodes)
    ));

    let start = |dir: &str| Node::start(&site.path(dir), "");
    let (mut one, two, lost) = (start("1"), start("2"), start("lost"));
    one.log
        .says(&format!("restored from cluster {CLUSTER} at {early}"));
    let mut new = client(&Layout::new(NEW, nodes.clone(), 2, 2), 1);
    assert_eq!(credits(&mut new), 10);
    drop(lost);
    is_refused_for_its_time(&site, start("late"), &nodes, &late);
    start("empty").log.says("not restored to the same time");
    create_transfers(&mut new, &transfers(11, 10));
    assert_eq!(credits(&mut new), 20, "lost ones can be sent again");

    let changes = format!("changes --addresses {first}");
    site.refused(&format!("{changes} --cluster {CLUSTER}"), &["E4"]);
    site.refused(&format!("{changes} --after {}", cursors[10]), &["restored"]);
    let after_the_cut = site.output(&format!("{changes} --after {}", cursors[9]));
    assert_eq!(after_the_cut.stdout.lines().count(), 10);

    let join = format!("format --join {first} --segment 4MiB");
    site.json(&format!(
        "{join} --node 3 --address {} --data-dir 3",
        nodes[2].address
    ));
    site.json(&format!("{join} --node 4 --address {spare} --data-dir 4"));
    let (_three, _four) = (start("3"), start("4"));
    // The node with the new disk votes only once it has caught up.
    site.text(&format!("status --addresses {first} --until replicated"));
    site.json(&format!(
        "cluster members --addresses {first} --replace 2=4={spare} --timeout 2m"
    ));
    drop((one, two));
    // Only the node with the replaced disk and the new member are left.
    (nodes[1].id, nodes[1].address) = (4, spare);
    assert_eq!(credits(&mut client(&Layout::new(NEW, nodes, 2, 2), 2)), 20);
    assert_eq!(site.files("store"), stored);
}

#[test]
fn bad_input_is_refused_with_its_cause_and_creates_nothing() {
    let (mut site, nodes) = (Site::new(false), free_nodes(1, 1));
    site.pay(1, 10);
    let restore = format!("{} --data-dir new", site.restore(1, &nodes));
    fs::create_dir(site.path("store-empty")).unwrap();
    for (line, words) in [
        (
            format!("{restore} --at 2020-01-01"),
            ["E6202", "the oldest time"],
        ),
        (
            format!("{restore} --at 2200-01-01"),
            ["E6202", "the newest time"],
        ),
        (format!("{restore} --at someday"), ["E1", "--at"]),
        (
            format!("{restore} --from-cluster 9"),
            ["E6204", "cluster 5"],
        ),
        (
            restore.replace("--cluster 6", "--cluster 5"),
            ["E6203", "cluster 5"],
        ),
        (restore.replace("--node 1", "--node 2"), ["E1", "not among"]),
        (
            restore.replace("/store", "/store-empty"),
            ["E6202", "is empty"],
        ),
        (
            restore.replace("/store", "/missing"),
            ["E6001", "no folder"],
        ),
        (
            restore.replace("dir new", "dir node-1"),
            ["E3003", "not empty"],
        ),
        (
            "backup restore --take-over --data-dir new".to_owned(),
            ["E6207", "no standby"],
        ),
    ] {
        site.refused(&line, &words);
        assert!(
            !site.path("new").exists() && !site.path("missing").exists(),
            "{line}"
        );
    }
}

#[test]
fn a_restored_cluster_has_a_backup_of_its_own_which_no_standby_mistakes_for_the_old_one() {
    let (mut site, nodes) = (Site::new(false), free_nodes(1, 1));
    site.pay(1, 10);
    let restore = site.restore(1, &nodes);
    let saved = Standby::start(&site, &nodes, "standby").says("the standby has saved ");
    site.json(&format!(
        "{} --data-dir 8",
        restore.replace("--cluster 6", "--cluster 8")
    ));
    let store = format!("file://{}", site.path("store-8").display());
    let eight = Node::start(
        &site.path("8"),
        &format!("--cold {store} --cold-every 100ms"),
    );
    let restore = restore.replace(&site.from, &format!("--store {store}"));
    let again = format!("{restore} --from-cluster 8 --data-dir again");
    until("the restored cluster has a backup", || {
        site.succeeds(&again)
    });
    drop(eight);
    site.refused(
        &format!("{restore} --data-dir standby"),
        &["E6205", "another cluster"],
    );
    assert_eq!(site.paid_in("again", &nodes, ""), 10);

    // Taking over at the time that the standby has reached needs the store only if the standby's
    // snapshot is damaged.
    let mut snapshots = site.files("standby");
    snapshots.retain(|path, _| path.to_string_lossy().contains("/image-"));
    fs::write(snapshots.keys().next().unwrap(), "damage").unwrap();
    site.json(&format!(
        "backup restore --take-over --at {saved} --data-dir standby"
    ));
    assert_eq!(site.paid_in("standby", &nodes, ""), 10);
}

#[test]
fn a_damaged_object_leaves_nothing_that_starts_and_the_offered_time_works() {
    let mut site = Site::new(false);
    let (early, nodes) = (site.pay(1, 10), free_nodes(1, 1));
    let before = objects_below(&site.path("store"));
    let late = site.pay(11, 20);
    site.old.kill(0);
    let restore = format!("{} --data-dir new", site.restore(1, &nodes));
    // Only the replay finds this damage, after the restore has begun to write the data folder.
    let mut newer = objects_below(&site.path("store"));
    newer.retain(|path| !before.contains(path) && path.to_string_lossy().contains("/segments/"));
    for path in &newer {
        let mut bytes = fs::read(path).unwrap();
        *bytes.iter_mut().nth_back(9).unwrap() ^= 1;
        fs::write(path, bytes).unwrap();
    }
    let printed = site.refused(
        &format!("{restore} --at {late}"),
        &["E6003", "/segments/", "damaged"],
    );
    site.refused("start --data-dir new", &["E6201"]);
    let format = format!(
        "format --data-dir new --cluster 6 --node 1 --nodes {}",
        list(&nodes)
    );
    site.refused(&format, &["E6201"]);
    site.refused(
        &format!("{restore} --at {early} --cores 2"),
        &["E6205", "1 cores"],
    );
    let nearest = offered_time(&printed);
    site.json(&format!("{restore} --at {nearest}"));
    site.refused(&restore, &["E6206"]);
    assert_eq!(site.paid_in("new", &nodes, ""), 10);
}

/// A running `quorate backup restore --follow`.
struct Standby(Process, Log);

impl Standby {
    fn start(site: &Site, nodes: &[NodeAddress], dir: &str) -> Self {
        let line = format!("{} --follow --data-dir {dir}", site.restore(1, nodes));
        let log = site.path(&format!("{dir}.log"));
        let process = Process::spawn(site.command(&line).env("QUORATE_LOG", "debug"), log.clone());
        Self(process.unwrap(), Log::new(log))
    }

    /// Reads the log up to a line with `part`, and returns the rest of that line.
    #[track_caller]
    fn says(&mut self, part: &str) -> String {
        self.1.says(part).split_once(part).unwrap().1.to_owned()
    }

    fn reaches(&mut self, time: &str) {
        let parse = |text: &str| text.parse::<jiff::Timestamp>().unwrap();
        while parse(self.says("the standby is at ").split(',').next().unwrap()) < parse(time) {}
    }
}

#[test]
fn an_encrypted_standby_outlives_kills_and_outages_and_takes_over_with_or_without_the_store() {
    let (mut site, nodes) = (Site::new(true), free_nodes(1, 1));
    let keys = format!("file:{}", site.path("key").display());
    site.pay(1, CHAPTER_ROWS);
    let without_keys = site
        .restore(1, &nodes)
        .replace(&format!("--keys {keys}"), "");
    site.refused(&format!("{without_keys} --data-dir none"), &["E6004"]);
    let mut standbys = ["running", "killed", "alone"].map(|dir| Standby::start(&site, &nodes, dir));
    let saved = standbys
        .each_mut()
        .map(|one| one.says("the standby has saved "));
    let chapters = || {
        let mut files = site.files("running");
        files.retain(|path, _| path.to_string_lossy().contains("/chapter-"));
        files
    };
    let fetched = chapters();
    assert_eq!(fetched.len(), 1);
    let second = format!("{} --follow --data-dir running", site.restore(1, &nodes));
    site.refused(&second, &["E3004"]);
    site.refused("start --data-dir running", &["E6201"]);
    drop(standbys);

    fs::rename(site.path("store"), site.path("away")).unwrap();
    site.old.signal(0, Signal::STOP);
    // The node may have recreated the store's folder before it was stopped.
    drop(fs::remove_dir_all(site.path("store")));
    let mut running = Standby::start(&site, &nodes, "running");
    running.says("cannot follow");
    let take_over = format!("backup restore --take-over --keys {keys} --data-dir");
    site.refused(
        &format!("{take_over} alone"),
        &["E6002", &format!("--at {}", saved[2])],
    );
    site.json(&format!("{take_over} alone --at {}", saved[2]));
    fs::rename(site.path("away"), site.path("store")).unwrap();
    site.old.signal(0, Signal::CONT);

    running.reaches(&site.pay(CHAPTER_ROWS + 1, CHAPTER_ROWS + 10));
    site.old.kill(0);
    site.refused(&format!("{take_over} running --at 2020-01-01"), &["E6202"]);
    site.refused("backup restore --take-over --data-dir running", &["E6004"]);
    assert!(
        running.0.child.try_wait().unwrap().is_none(),
        "a refused take-over stops no standby"
    );
    let taken = site.json(&format!("{take_over} running"));
    assert!(running.0.child.wait().unwrap().success());
    assert_eq!(
        site.json(&format!("{take_over} killed"))["state"],
        taken["state"]
    );
    let fresh = site.json(&format!("{} --data-dir fresh", site.restore(1, &nodes)));
    assert_eq!(
        (&fresh["time"], &fresh["state"]),
        (&taken["time"], &taken["state"])
    );
    let mut kept = site.files("running");
    kept.retain(|path, _| fetched.contains_key(path));
    assert_eq!(kept, fetched);

    site.refused("start --data-dir running", &["--keys"]);
    let flags = format!("--keys {keys}");
    assert_eq!(site.paid_in("running", &nodes, &flags), CHAPTER_ROWS + 10);
    assert_eq!(site.paid_in("alone", &nodes, &flags), CHAPTER_ROWS);
}

#[test]
fn a_standby_goes_back_to_an_older_store_only_if_told_and_follows_no_other_history() {
    let (mut site, nodes) = (Site::new(false), free_nodes(1, 1));
    site.pay(1, 10);
    site.old.signal(0, Signal::STOP);
    copy(site.path("store"), site.path("older"));
    site.old.signal(0, Signal::CONT);
    site.pay(11, 20);
    site.old.kill(0);
    let saved = Standby::start(&site, &nodes, "standby").says("the standby has saved ");
    copy(site.path("standby"), site.path("spare"));

    // Another cluster with the same number has a longer log and later restore points.
    let mut other = Site::new(false);
    (0..4).for_each(|nth| _ = other.pay(1 + 10 * nth, 10 + 10 * nth));
    other.old.kill(0);
    let follow = format!("{} --follow --data-dir standby", site.restore(1, &nodes));
    let take_over = "backup restore --take-over --data-dir";
    let words = ["E6205", "another cluster with the number"];
    site.refused(&follow.replace(&site.from, &other.from), &words);
    site.refused(&format!("{take_over} standby {}", other.from), &words);

    fs::remove_dir_all(site.path("store")).unwrap();
    fs::rename(site.path("older"), site.path("store")).unwrap();
    Standby::start(&site, &nodes, "standby").says("(E6210): this standby is at");
    let from = format!("{take_over} standby {}", site.from);
    let printed = site.refused(&from, &["E6210", &format!("--at {saved}")]);
    let stored = offered_time(&printed);
    site.json(&format!("{take_over} spare --at {stored}"));
    assert_eq!(site.paid_in("spare", &nodes, ""), 10);
    site.json(&format!("{from} --at {saved}"));
    assert_eq!(site.paid_in("standby", &nodes, ""), 20);
}

#[test]
fn a_restore_or_an_export_that_cannot_reach_the_newest_moment_is_no_success() {
    let (mut site, nodes) = (Site::new(false), free_nodes(1, 1));
    site.pay(1, 10);
    site.pay(11, 20);
    site.old.kill(0);
    let newest = objects_below(&site.path("store/v2/moments")).remove(0);
    fs::write(newest, "damage").unwrap();
    let restore = format!("{} --data-dir new", site.restore(1, &nodes));
    let printed = site.refused(&restore, &["E6209", "the newest restore point", "damaged"]);
    assert!(!site.path("new").exists());
    let ls = format!("backup ls {}", site.from.replace("--store", "--cold"));
    for line in [ls, format!("export --out lake {}", site.from)] {
        let output = site.output(&line);
        let is_reported = String::from_utf8_lossy(&output.stdout).contains("INCOMPLETE");
        assert!(output.status.code() == Some(3) && is_reported, "{output:?}");
    }
    let nearest = offered_time(&printed);
    site.json(&format!("{restore} --at {nearest}"));
}
