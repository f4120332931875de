//! Kills three nodes with SIGKILL while they seal and upload segments, and checks that every entry
//! remains readable, also from the object store.

mod last_restore_point;
mod lost_chapters;
mod other_stores;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use engine::clock::SystemClock;
use engine::{Client, GroupId};
use ledger::instruction::operation;
use serde_json::Value;
use zerocopy::IntoBytes;

use crate::cluster::Cluster;
use crate::processes::{
    TIMEOUT, archive_files, count_found, create_accounts, create_transfers, document_of,
    eventually, large_transfers, quorate, status, until,
};
use crate::shell::words;

/// The number of transfers in a request, which take about a mebibyte.
const BATCH: u128 = 8_000;
const ROUNDS: usize = 3;

pub(crate) fn json(arguments: &[&str]) -> Value {
    document_of(quorate(arguments).args(["--output", "json"]))
}

/// Returns the first and last index of each segment in the object store's manifest.
pub(crate) fn stored(cold: &str) -> Vec<(u64, u64)> {
    let report = json(&["cold", "ls", "--cold", cold]);
    let segments = report["segments"].as_array().expect("a list").iter();
    let number = |value: &Value| value.as_u64().expect("an index");
    segments
        .map(|one| (number(&one["first"]), number(&one["last"])))
        .collect()
}

/// Returns the first and last index of each sealed segment on a node's disk.
fn sealed(dir: &Path) -> BTreeMap<u64, u64> {
    let whole = archive_files(dir, "sealed-").into_iter();
    let open = |path: std::path::PathBuf| {
        let bytes = std::fs::read(&path).expect("it is there");
        let segment = sealed::SegmentReader::open(bytes).expect("it is sound");
        (segment.first(), segment.last())
    };
    whole.map(open).collect()
}

/// The cluster of one test run, with the address of its object store and the path of its key file.
struct KillTest {
    cluster: Cluster,
    cold: String,
    keys: String,
}

impl KillTest {
    /// Starts a cluster with the store at this address, which may have the short form of [`words`].
    fn start(cold: &str) -> Self {
        let flags = format!(
            "--cold {cold} --cold-keys keys --cold-compression lz4 --cold-chores-every 1s \
             --snapshot-after 4MiB --log-keep 4MiB --log-max 64MiB"
        );
        let mut cluster = Cluster::of(3).flags(&flags).formatted();
        let keys = cluster.path("keys").display().to_string();
        std::fs::write(&keys, format!("first {}\n", "3c".repeat(32))).expect("a file");
        cluster.start_all("");
        let cold = words(cluster.folder(), cold).concat();
        Self {
            cluster,
            cold,
            keys,
        }
    }

    /// Runs several rounds that write until another segment is stored, kill all nodes with SIGKILL,
    /// check their files and restart them. Then reads the entire log back.
    fn go(&mut self, is_there: &dyn Fn() -> bool) {
        let mut admin = self.cluster.client(1);
        create_accounts(&mut admin);
        // A store without a restore point is no backup yet, and `cold verify` says so.
        until("the first moment", || {
            is_there() && verify(&self.cold, &self.keys)["intact"] == true
        });
        let mut sent = 0_u128;
        for round in 1..=ROUNDS {
            let count = || {
                if is_there() {
                    stored(&self.cold).len()
                } else {
                    0
                }
            };
            let mut seen = count();
            // The kill comes right after a segment is stored, so it may interrupt any later step.
            let mut requests = 0;
            loop {
                create_transfers(&mut admin, &large_transfers(1 + sent * BATCH, BATCH));
                (sent, requests) = (sent + 1, requests + 1);
                let now = count();
                if requests >= 10 && now > seen {
                    break;
                }
                // Merging reduces the number of stored segments.
                seen = seen.min(now);
                if requests >= 400 {
                    // Enough has been written, so the test only waits for a slow store.
                    await_more(&count, seen, round);
                    break;
                }
            }
            self.cluster.kill_all();
            check(&self.cold, &self.keys, &self.cluster);
            self.cluster.start_all("");
        }
        let ids: Vec<u128> = (0..sent).map(|batch| 1 + batch * BATCH).collect();
        assert_eq!(count_found(&mut admin, ids.clone()), ids.len());
        self.read_back(&mut admin, &ids);
        let sent = self.copies_go(&mut admin, sent);
        self.read_from_store(&mut admin, sent);
        self.cluster.kill_all();
        check(&self.cold, &self.keys, &self.cluster);
    }

    /// Reads the log from its first entry, and checks that it has no gap and contains every
    /// acknowledged batch.
    fn read_back(&self, admin: &mut Client, ids: &[u128]) {
        let (mut next, mut found) = (1, BTreeSet::new());
        loop {
            let reply = admin.history(GroupId(0), next).expect("it is kept");
            if reply.entries.is_empty() {
                assert!(
                    next > reply.applied,
                    "entry {next} is kept nowhere: {reply:?}"
                );
                break;
            }
            for entry in &reply.entries {
                assert_eq!(entry.index, next, "in order");
                next += 1;
                if entry.operation == operation::CREATE_TRANSFERS {
                    let id = entry.payload.first_chunk().expect("an id");
                    found.insert(u128::from_le_bytes(*id));
                }
            }
        }
        assert!(
            ids.iter().all(|id| found.contains(id)),
            "{ids:?}, {found:?}"
        );
        // `quorate debug log` also reads the log from its first entry.
        let report = self.cluster.remote().document("history --count 5");
        assert_eq!(
            report["entries"].as_array().map(Vec::len),
            Some(5),
            "{report}"
        );
        assert_eq!(report["next"], 6, "{report}");
    }

    /// Waits until the nodes have deleted their local copies of all stored segments. It keeps
    /// writing, because a node deletes a copy only after it has applied the upload receipt for it.
    /// Returns the new number of requests that were sent.
    fn copies_go(&self, admin: &mut Client, mut sent: u128) -> u128 {
        let deadline = SystemClock.now().plus(TIMEOUT.as_nanos() as u64);
        loop {
            let upto = stored(&self.cold).last().map_or(0, |one| one.1);
            let kept = |node| {
                sealed(&self.cluster.folder_of(node))
                    .values()
                    .any(|last| *last <= upto)
            };
            if !(0..3).any(kept) {
                return sent;
            }
            assert!(
                SystemClock.now() < deadline,
                "copies of what is stored stay"
            );
            let body = large_transfers(1 + sent * BATCH, 1).as_bytes().to_vec();
            let moved = admin.request(GroupId(0), operation::CREATE_TRANSFERS, body);
            assert_eq!(moved.expect("acknowledged in the end").len(), 16);
            sent += 1;
        }
    }

    /// Reads the first entry until it comes from the store. It keeps writing, because the replica
    /// that answers may still have that entry in its log.
    fn read_from_store(&self, admin: &mut Client, sent: u128) {
        let deadline = SystemClock.now().plus(TIMEOUT.as_nanos() as u64);
        for sent in sent.. {
            let reply = admin.history(GroupId(0), 1).expect("it is kept");
            assert_eq!(reply.entries.first().map(|entry| entry.index), Some(1));
            let reports = Vec::from_iter(self.cluster.addresses().into_iter().map(status));
            let sum = |part: &str, name: &str| -> u64 {
                let of = |report: &Value| report[part][name].as_u64().expect("a counter");
                reports.iter().map(of).sum()
            };
            assert_eq!(sum("counters", "history_gaps"), 0);
            if sum("counters", "history_from_store") > 0 && sum("store", "downloaded_bytes") > 0 {
                return;
            }
            assert!(SystemClock.now() < deadline, "{reports:?}");
            create_transfers(admin, &large_transfers(1 + sent * BATCH, BATCH));
        }
    }
}

/// Waits until the number of stored segments rises above `seen`, or above a lower number left by a
/// merge.
fn await_more(count: &impl Fn() -> usize, mut seen: usize, round: usize) {
    eventually(|| {
        let now = count();
        seen = seen.min(now);
        (now > seen)
            .then_some(())
            .ok_or(format!("round {round}: nothing reaches the store"))
    });
}

#[test]
#[ignore = "slow"]
fn a_kill_while_nodes_seal_and_store_leaves_every_entry_within_reach() {
    let mut run = KillTest::start("@cold");
    let store = run.cluster.path("cold");
    run.go(&|| store.is_dir());
}

/// Runs the kill test against every S3 server in `QUORATE_S3`, with the credentials from the
/// environment.
#[test]
fn a_kill_while_nodes_seal_and_store_in_a_bucket_leaves_every_entry_within_reach() {
    let Ok(servers) = std::env::var("QUORATE_S3") else {
        crate::skipping::skip("QUORATE_S3", "it names no servers");
        return;
    };
    for server in servers.split_whitespace() {
        println!("at {server}");
        let (address, options) = server.split_once('?').unwrap_or((server, ""));
        let cold = format!("{address}/nodes-{}?{options}", std::process::id());
        KillTest::start(&cold).go(&|| true);
    }
}

fn verify(cold: &str, keys: &str) -> Value {
    json(&["cold", "verify", "--cold", cold, "--cold-keys", keys])
}

/// Checks that the stored segments are intact and contiguous from index 1, and that each node's
/// sealed segments and log continue them without a gap.
fn check(cold: &str, keys: &str, cluster: &Cluster) {
    let report = verify(cold, keys);
    assert_eq!(report["intact"], true, "{report}");
    let stored = stored(cold);
    assert_eq!(stored.first().map(|one| one.0), Some(1), "{stored:?}");
    assert!(
        stored.windows(2).all(|pair| pair[0].1 + 1 == pair[1].0),
        "{stored:?}"
    );
    for node in 0..3 {
        let dir = &cluster.folder_of(node).display().to_string();
        let report = json(&["inspect", "integrity", dir]);
        assert_eq!(report["intact"], true, "{report}");
        let mut next = stored.last().map_or(1, |one| one.1 + 1);
        for (first, last) in sealed(Path::new(dir)) {
            if first <= next {
                next = next.max(last + 1);
            }
        }
        let report = json(&["inspect", "wal", "--data-dir", dir]);
        let first = report["cores"][0]["groups"]["0"]["first_index"].as_u64();
        let first = first.unwrap_or_else(|| panic!("{report}"));
        assert!(
            first <= next,
            "{dir}: the log begins at {first}, {next} is nowhere"
        );
    }
}
