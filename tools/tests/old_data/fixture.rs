//! Unpacks a fixture into a cluster of the current program, and takes it through the steps of a test.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Command;

use engine::GroupId;
use machine::levels::{LEVEL_MAX, LEVEL_MIN};
use serde::Deserialize;
use serde_json::Value;

use super::expected::Expected;
use crate::cluster::Cluster;
use crate::processes::{CLUSTER, eventually, files_below, until};

/// The lowest format level at which a cluster with a store keeps a backup.
const BACKUP_LEVEL: u8 = 5;
/// The transfers that a test adds to each group. With 16 rows in a chapter, they move older rows into old history.
const NEW_TRANSFERS: u128 = 400;

/// The part of a fixture's file `facts.json` that describes its nodes.
#[derive(Deserialize)]
struct Facts {
    level: u8,
    groups: u32,
    chapter_rows: usize,
    /// For each node and group, the state that the release reached when the node ran without its peers.
    replicas: Vec<Vec<Replica>>,
}

#[derive(Deserialize)]
struct Replica {
    last: u64,
    applied: u64,
    digest: String,
}

/// The contents of chapters, by the names of their files.
pub(super) type Chapters = BTreeMap<String, Vec<u8>>;

pub(super) struct Fixture {
    pub(super) cluster: Cluster,
    facts: Facts,
    expected: Expected,
}

impl Fixture {
    pub(super) fn unpack(release: &str, name: &str) -> Self {
        let path = format!("tests/old_data/{release}/{name}.tar.xz");
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
        let folder = tempfile::tempdir().expect("a folder");
        let mut tar = Command::new("tar");
        tar.args(["--no-same-owner", "--touch", "-xJf"])
            .arg(archive);
        let status = tar.current_dir(&folder).status();
        assert!(status.expect("tar is there").success(), "tar needs xz");

        let file = |name| fs::read(folder.path().join(name)).expect("every fixture has it");
        let facts: Facts = serde_json::from_slice(&file("facts.json")).expect("facts");
        let mut expected: Expected = serde_json::from_slice(&file("facts.json")).expect("facts");
        expected.add_answers(&file("answers"));
        let plan = Cluster::of(facts.replicas.len() as u32).groups(facts.groups);
        let cluster = plan.chapter_rows(facts.chapter_rows).unformatted();
        for entry in fs::read_dir(&folder).expect("it exists").flatten() {
            let target = cluster.folder().join(entry.file_name());
            fs::rename(entry.path(), target).expect("both are temporary folders");
        }
        fs::create_dir_all(cluster.path("store")).expect("a folder");
        Self {
            cluster,
            facts,
            expected,
        }
    }

    /// Starts the cluster with its store, checks it, writes more transfers, restarts it and restores it. `keys` is the
    /// flag for the key file, or empty.
    pub(super) fn use_further(&mut self, keys: &str) {
        // The unpacked folders count as copies, and still do if a node is killed in its first second. So every start
        // needs `--take-over`.
        let flags = format!("--cold @store --take-over {keys}");
        self.start_all(&flags);
        self.check();
        let written = self.write_on();
        self.start_all(&flags);
        self.check();
        self.check_restore(Some(written), keys);
        self.post_pending();
        self.await_equal_replicas();
    }

    /// Posts the pending transfers that the release left open. No check may follow.
    pub(super) fn post_pending(&self) {
        self.expected.post_pending(&mut self.cluster.client(1));
    }

    /// Starts a node at the addresses that this test has, instead of those in its folder.
    pub(super) fn start(&mut self, node: usize, flags: &str) {
        let addresses = (1..).zip(self.cluster.addresses());
        let nodes = Vec::from_iter(addresses.map(|(id, address)| format!("{id}={address}")));
        let flags = format!("--nodes {} --snapshot-after 32KiB {flags}", nodes.join(","));
        self.cluster.start(node, &flags);
    }

    /// Kills the running nodes, and starts all nodes.
    pub(super) fn start_all(&mut self, flags: &str) {
        self.cluster.kill_all();
        (0..self.cluster.count()).for_each(|node| self.start(node, flags));
    }

    /// Waits until the cluster has raised its format level and resolved its open chains, and then checks all its
    /// answers.
    pub(super) fn check(&mut self) {
        check(&self.cluster, LEVEL_MIN, &mut self.expected);
    }

    /// Books new transfers in every group, and returns the last timestamp.
    pub(super) fn write_on(&mut self) -> u64 {
        let (mut client, groups) = (self.cluster.client(1), self.groups());
        let write = |group| self.expected.write_on(&mut client, group, NEW_TRANSFERS);
        groups.into_iter().map(write).max().expect("a group")
    }

    /// Restores the store's backup into a new cluster, and checks that cluster. With a `time`, it first waits until the
    /// backup covers that time.
    pub(super) fn check_restore(&mut self, time: Option<u64>, keys: &str) {
        let plan = Cluster::of(1).id(CLUSTER + 1).groups(self.facts.groups);
        let mut restored = plan.chapter_rows(self.facts.chapter_rows).unformatted();
        let store = format!("file://{}", self.cluster.path("store").display());
        let flags = Vec::from_iter(keys.split_whitespace());
        let restore = || restored.restore(&store, time, &flags);
        match time {
            Some(_) => eventually(|| restore().map_err(|error| error.to_string())),
            None => restore().expect("the backup is complete"),
        };
        restored.start(0, keys);
        // A restored cluster is a new one, so it begins at the highest level.
        check(&restored, LEVEL_MAX, &mut self.expected);
        self.expected.post_pending(&mut restored.client(1));
    }

    /// Reads every object of the store, and compares a replay of its log with the recorded digests.
    pub(super) fn verify_store(&self, keys: &str) {
        let line = format!("backup verify --cold @store --replay {keys}");
        self.cluster.local().text(&line);
    }

    /// Checks that a node has the digests that the release had after the same entries.
    pub(super) fn assert_old_digests(&self, node: usize) {
        let old = &self.facts.replicas[node];
        let replicas = eventually(|| {
            let replicas = self.cluster.groups(node).ok_or("it does not answer")?;
            let is_behind =
                |(one, old): (&Value, &Replica)| one["applied"].as_u64() < Some(old.applied);
            match replicas.iter().zip(old).any(is_behind) {
                true => Err(format!("it has not applied its log: {replicas:?}")),
                false => Ok(replicas),
            }
        });
        for (replica, old) in replicas.iter().zip(old) {
            assert_eq!(replica["digest"], old.digest, "{}: {replica}", old.applied);
        }
    }

    pub(super) fn await_equal_replicas(&self) {
        let digests = |node| {
            let replicas = self.cluster.groups(node)?.into_iter();
            Some(Vec::from_iter(replicas.map(|one| one["digest"].clone())))
        };
        until("all replicas have the same digests", || {
            let first = digests(0);
            first.is_some() && (1..self.cluster.count()).all(|node| digests(node) == first)
        });
    }

    /// Waits until a node has all these chapters, and checks that their bytes are the same.
    pub(super) fn await_chapters(&self, node: usize, chapters: &Chapters) {
        let found = eventually(|| {
            let found = self.chapters(node);
            match chapters.keys().find(|name| !found.contains_key(*name)) {
                Some(name) => Err(format!("{name} is missing")),
                None => Ok(found),
            }
        });
        for (name, bytes) in chapters {
            assert!(found[name] == *bytes, "{name} differs");
        }
    }

    /// Returns a node's chapters of all tiers. The files of volumes have numbers from 2^63 on, and are
    /// left out.
    pub(super) fn chapters(&self, node: usize) -> Chapters {
        let files = files_below(&self.cluster.folder_of(node)).into_iter();
        let chapters = files.filter_map(|path| {
            let name = path.file_name()?.to_str()?;
            let (_, number) = name.strip_prefix("chapter-")?.split_once('-')?;
            number.parse::<i64>().ok()?;
            Some((name.to_owned(), fs::read(&path).ok()?))
        });
        chapters.collect()
    }

    /// Returns the status of every replica that answers.
    pub(super) fn replicas(&self) -> Vec<Value> {
        replicas(&self.cluster)
    }

    /// Returns the highest index that any node had in each group's log.
    pub(super) fn old_log_ends(&self) -> Vec<u64> {
        let end = |group: usize| self.facts.replicas.iter().map(|it| it[group].last).max();
        (0..self.facts.groups as usize).filter_map(end).collect()
    }

    pub(super) fn groups(&self) -> Vec<GroupId> {
        (0..self.facts.groups.into()).map(GroupId).collect()
    }

    pub(super) fn has_backup(&self) -> bool {
        self.facts.level >= BACKUP_LEVEL
    }
}

fn replicas(cluster: &Cluster) -> Vec<Value> {
    let nodes = cluster.running().filter_map(|node| cluster.groups(node));
    nodes.flatten().collect()
}

fn check(cluster: &Cluster, level: u8, expected: &mut Expected) {
    until("every replica has risen", || {
        let mut replicas = replicas(cluster);
        replicas.retain(|one| one["level"] == level);
        replicas.len() == cluster.count() * cluster.target.groups as usize
    });
    until("no chain is open", || cluster.have_ended_all_chains());
    expected.check(&mut cluster.client(1));
}
