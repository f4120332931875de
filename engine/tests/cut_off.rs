//! Tests of an object store that stays unreachable until the disk or the log is full.
//!
//! Writes must be refused with the reason, nothing may be lost, and the node must continue by
//! itself when the store is back.
//!
//! The disk is a small private file system (`full_disks.rs`). The store is a folder elsewhere, and
//! a plain file in place of its objects' folder makes every request fail.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use engine::archive::{ArchiveOptions, ColdOptions, Compression};
use engine::{ByteSize, Client, ClientError, GroupId, Io};
use ledger::instruction::operation;
use zerocopy::IntoBytes;

use crate::cluster::{Cluster, small_layout, wait_until};
use crate::counter::much;
use crate::full_disks::{small_disk, write_until_full};
use crate::gateway::caller::{account, transfer};
use crate::machines::bank;

/// The number of transfers per request, which makes almost a mebibyte.
const BATCH: u128 = 7_000;
const DISK_MIB: usize = 140;
const BALLAST_MIB: u64 = 60;

/// Formats a single node on this disk. Its archived log may use up to `archive_bytes` of the disk.
fn single_node(io: Io, disk: Option<&Path>, store: &Path, archive_bytes: u64) -> Cluster {
    let mut layout = small_layout(1, 1, 1);
    layout.limits.accounts_max = 100;
    layout.limits.transfers_max = 2_000_000;
    let mut cluster = Cluster::new(io, layout, disk, bank);
    cluster.options.image_after_bytes = ByteSize(4 << 20);
    cluster.options.log_keep_bytes = ByteSize(4 << 20);
    cluster.options.log_bytes_max = ByteSize(24 << 20);
    cluster.options.history = Some(ArchiveOptions {
        bytes_max: ByteSize(archive_bytes),
        compression: Compression::None,
        cold: Some(ColdOptions::at(format!("file://{}", store.display()))),
    });
    cluster
}

/// Writes the batch with this number. Its first transfer moves the amount 1. The others are random
/// bytes, which the ledger refuses but which fill the log.
fn write(client: &mut Client, nth: u128) -> Result<(), ClientError> {
    let first = transfer(1 + nth * BATCH, 1, 1, 2);
    let mut body = much(nth as u64, BATCH as usize * size_of_val(&first));
    body[..size_of_val(&first)].copy_from_slice(first.as_bytes());
    client
        .request(GroupId(0), operation::CREATE_TRANSFERS, body)
        .map(drop)
}

/// Returns how many of the first `batches` batches are in the ledger, by looking up the first
/// transfer of each.
fn found(client: &mut Client, batches: u128) -> usize {
    let ids: Vec<u8> = (0..batches)
        .flat_map(|nth| (1 + nth * BATCH).to_le_bytes())
        .collect();
    let found = client.request(GroupId(0), operation::LOOKUP_TRANSFERS, ids);
    found.expect("a read").len() / size_of::<ledger::transfer::Transfer>()
}

/// Checks that the log has no gap from its first entry on, and contains every batch.
fn read_back(client: &mut Client, batches: u128) {
    let (mut next, mut seen) = (1, BTreeSet::new());
    loop {
        let page = client.history(GroupId(0), next).expect("it is kept");
        if page.entries.is_empty() {
            assert!(next > page.applied, "entry {next} is kept nowhere");
            break;
        }
        for entry in &page.entries {
            assert_eq!(entry.index, next, "in order");
            next += 1;
            if entry.operation == operation::CREATE_TRANSFERS {
                let id = u128::from_le_bytes(*entry.payload.first_chunk().expect("an id"));
                seen.insert((id - 1) / BATCH);
            }
        }
    }
    assert!(seen.into_iter().eq(0..batches), "every batch is in the log");
}

/// Writes with an unreachable store until writes are refused, then restores the store and checks
/// the recovery. `come_back` is called at that time to free disk space.
fn comes_back(io: Io, disk: Option<&Path>, archive_bytes: u64, come_back: impl FnOnce()) {
    let store = tempfile::tempdir().expect("a folder elsewhere");
    let barrier = store.path().join("v1");
    let mut alone = single_node(io, disk, store.path(), archive_bytes);
    // Start the cluster without a store first, because a new cluster that has a store waits for it to answer.
    let history = alone.options.history.take();
    alone.start(1);
    found(&mut alone.client(), 1);
    alone.stop(1);
    alone.options.history = history;
    fs::write(&barrier, b"not a folder").expect("written");
    alone.start(1);
    let mut client = alone.client();
    let accounts = [account(1, 1), account(2, 1)].as_bytes().to_vec();
    let made = client.request(GroupId(0), operation::CREATE_ACCOUNTS, accounts);
    made.expect("acknowledged");
    // Write until storage is full. Sealed segments cannot be uploaded, so they pile up.
    let (acknowledged, _) = write_until_full(&alone, |client, nth| write(client, nth.into()));
    let mut acknowledged = u128::from(acknowledged);
    let status = alone.await_status(|status| {
        status["storage"] == "full" && status["store"]["last_error"].is_string()
    });
    assert!(
        status["sealed"]["local_only_bytes"].as_u64() > Some(1 << 20),
        "{status:#}"
    );
    assert_eq!(status["sealed"]["stored_entries"], 0, "{status:#}");
    assert!(status["store"]["failed"].as_u64() > Some(0), "{status:#}");
    let mut reader = alone.client();
    assert!(
        found(&mut reader, acknowledged) >= acknowledged as usize,
        "reads go on"
    );

    fs::remove_file(&barrier).expect("it is there");
    come_back();
    for _ in 0..15 {
        wait_until("writes go on", || write(&mut client, acknowledged).is_ok());
        acknowledged += 1;
    }
    assert_eq!(found(&mut reader, acknowledged), acknowledged as usize);
    read_back(&mut reader, acknowledged);
    let status = alone.await_status(|status| {
        status["storage"] == "ok" && status["sealed"]["stored_entries"].as_u64() > Some(20)
    });
    assert_eq!(status["counters"]["history_gaps"], 0, "{status:#}");
    alone.stop(1);
    // A restart must not lose anything either.
    alone.start(1);
    assert_eq!(found(&mut reader, acknowledged), acknowledged as usize);
    read_back(&mut reader, acknowledged);
    alone.stop(1);
}

#[test]
fn a_full_disk_and_a_store_out_of_reach_lose_nothing_and_come_back() {
    let Some(disk) = small_disk(DISK_MIB) else {
        return;
    };
    let ballast = disk.join("ballast");
    let bytes = vec![1; (BALLAST_MIB << 20) as usize];
    fs::write(&ballast, bytes).expect("there is room at first");
    comes_back(Io::Glommio, Some(&disk), 1 << 30, || {
        fs::remove_file(&ballast).expect("it is there");
    });
}

/// The archive has reached its size limit, so the log is not truncated and fills up. The upload
/// receipts that would allow truncation must be written to that same full log.
#[test]
fn a_log_that_is_full_since_its_history_cannot_leave_goes_on_when_the_store_is_back() {
    comes_back(Io::Threads, None, 8 << 20, || {});
}
