//! Runs three nodes with a retention of a few seconds in the object store, and checks that expired
//! segments are deleted and that readers see a gap.

use engine::clock::SystemClock;
use engine::{ClientError, GroupId};
use ledger::instruction::operation;
use serde_json::Value;
use zerocopy::IntoBytes;

use crate::cluster::Cluster;

use crate::processes::{
    PRODUCTION_CHAPTER_ROWS, TIMEOUT, count_found, create_accounts, eventually, large_transfers,
    status,
};
use crate::shell::Shell;

/// The number of transfers in a request, which take almost a mebibyte.
const BATCH: u128 = 7_000;

#[test]
#[ignore = "slow"]
fn what_is_over_expires_from_the_store_and_its_objects_go() {
    let flags = "--cold @cold --cold-retention expire:8s --cold-chores-every 1s --cold-grace 12s \
                 --cold-compression none --snapshot-after 4MiB --log-keep 4MiB --log-max 64MiB";
    let cluster = Cluster::of(3)
        .chapter_rows(PRODUCTION_CHAPTER_ROWS)
        .flags(flags)
        .started();
    let mut admin = cluster.client(1);
    create_accounts(&mut admin);
    let deadline = SystemClock.now().plus(2 * TIMEOUT.as_nanos() as u64);
    let mut sent = 0_u128;
    let mut send = |admin: &mut engine::Client| {
        // A full log refuses writes until the store has accepted more, so the request is retried.
        loop {
            let body = large_transfers(1 + sent * BATCH, BATCH).as_bytes().to_vec();
            match admin.request(GroupId(0), operation::CREATE_TRANSFERS, body) {
                Ok(_) => break,
                Err(ClientError::Refused(_) | ClientError::Unavailable(_))
                    if SystemClock.now() < deadline => {}
                Err(error) => panic!("acknowledged in the end: {error}"),
            }
        }
        sent += 1;
        sent
    };
    // The test writes until the oldest segment has reached the store.
    let is_there = || cluster.path("cold").join("v1").is_dir();
    let oldest = loop {
        send(&mut admin);
        if let Some(oldest) = is_there()
            .then(|| stored(&cluster))
            .and_then(|all| all.first().copied())
        {
            break oldest;
        }
        assert!(SystemClock.now() < deadline, "nothing is stored");
    };
    // The leader counts the segments that expire and are deleted while newer ones are stored.
    let counters = |name: &str| -> u64 {
        let nodes = cluster.addresses().into_iter().map(status);
        nodes
            .map(|status: Value| status["store"][name].as_u64().expect("a counter"))
            .sum()
    };
    let objects = || {
        let segments = cluster.path("cold/v1/0000000000000000/segments");
        let named = segments.read_dir().expect("a folder").flatten();
        Vec::from_iter(named.map(|object| object.file_name().to_string_lossy().into_owned()))
    };
    let first = format!("{:020}-{:020}-", oldest.0, oldest.1);
    let is_gone = || {
        let is_named = stored(&cluster)
            .first()
            .is_some_and(|now| now.0 <= oldest.0);
        !is_named && !objects().iter().any(|name| name.starts_with(&first))
    };
    while !is_gone() || counters("expired_segments") == 0 || counters("swept_objects") == 0 {
        assert!(
            SystemClock.now() < deadline,
            "{oldest:?} stays: {:?}, {:?}",
            stored(&cluster),
            objects()
        );
        send(&mut admin);
    }
    // Once no node has the first entry, a reader gets a gap and the index at which to continue.
    let reply = loop {
        let reply = admin.history(GroupId(0), 1).expect("it is answered");
        if reply.entries.is_empty() {
            break reply;
        }
        assert!(
            SystemClock.now() < deadline,
            "copies of what is stored stay"
        );
        send(&mut admin);
    };
    assert!(
        reply.next > oldest.1 && reply.next <= reply.applied,
        "{reply:?}"
    );
    // The rest of the archived log can be read to the end, although more of it may expire
    // meanwhile.
    let (mut next, mut read) = (reply.next, 0);
    while next <= reply.applied {
        let reply = admin.history(GroupId(0), next).expect("it is answered");
        assert!(
            reply.entries.iter().all(|entry| entry.index >= next),
            "{reply:?}"
        );
        // A new leader may not have applied this far yet, so a read may make no progress.
        assert!(
            reply.next > next || SystemClock.now() < deadline,
            "{reply:?}"
        );
        (next, read) = (reply.next, read + reply.entries.len());
    }
    assert!(read > 0, "the newest entries are in the log at least");
    // Only log entries expire. The transfers themselves can still be looked up.
    let count = send(&mut admin);
    let found = count_found(&mut admin, (0..count).map(|nth| 1 + nth * BATCH));
    assert_eq!(found, count as usize);
    check_commands(&cluster.remote(), || _ = send(&mut admin));
}

/// Checks that `quorate status` shows the store's counters as text and JSON, and that
/// `quorate debug log` shows the gap.
fn check_commands(shell: &Shell, mut write: impl FnMut()) {
    let report = shell.document("status");
    let sum = |of: &dyn Fn(&Value) -> Option<u64>| -> u64 {
        let nodes = report["nodes"].as_array().expect("a list").iter();
        nodes.map(|node| of(node).expect("a number")).sum()
    };
    assert!(
        sum(&|node| node["store"]["uploaded_bytes"].as_u64()) > 0,
        "{report:#}"
    );
    assert!(
        sum(&|node| node["store"]["expired_segments"].as_u64()) > 0,
        "{report:#}"
    );
    assert!(
        sum(&|node| node["sealed"]["stored_entries"].as_u64()) > 0,
        "{report:#}"
    );
    let text = shell.run("status").1;
    assert_contains!(
        text,
        "entries stored",
        "bytes stored",
        "repeated",
        "hits",
        "unused",
    );
    // The command may query a follower that still has the first entry. A follower keeps a segment until the store has
    // all of its entries, and the leader uploads more only after further writes.
    let report = eventually(|| {
        write();
        let report = shell.report("debug log --count 1").1;
        match report["gaps"][0].is_object() {
            true => Ok(report),
            false => Err(format!("no gap: {report}")),
        }
    });
    let gap = &report["gaps"][0];
    assert_eq!(gap["first"], 1, "{report}");
    assert!(gap["last"].as_u64() > Some(1), "{report}");
}

/// Returns the first and last index of each segment in the object store's manifest.
fn stored(cluster: &Cluster) -> Vec<(u64, u64)> {
    let report = cluster.local().document("backup ls --cold @cold");
    let segments = report["segments"].as_array().expect("a list").iter();
    let number = |value: &Value| value.as_u64().expect("an index");
    segments
        .map(|one| (number(&one["first"]), number(&one["last"])))
        .collect()
}
