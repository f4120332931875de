//! Tests that data folders of earlier versions, with chapters and snapshots, can be opened and
//! upgraded, and that those versions refuse them afterwards.
//!
//! `EARLIER_QUORATES` lists the earlier binaries, separated as in `PATH`, and `OLDER_QUORATE` names
//! a single one. `.ci/older` builds them.
#![expect(clippy::print_stderr, reason = "what runs or is skipped is said")]

use std::path::Path;

use engine::{Client, GroupId};
use ledger::filter::AccountFilter;
use ledger::instruction::operation;
use ledger::transfer::Transfer;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::cluster::Cluster;
use crate::processes::{
    create_accounts, create_transfers, credits, files_below, large_transfers, quorate, until,
};

const BATCH: u128 = 8_000;
/// The number of batches, which fills two chapters and leaves some transfers outside of them.
const BATCHES: u128 = 20;

#[test]
fn folders_of_earlier_programs_open_whole_and_are_upgraded() {
    let list = std::env::var_os("EARLIER_QUORATES").or(std::env::var_os("OLDER_QUORATE"));
    let Some(list) = list else {
        return crate::skipping::skip(
            "OLDER_QUORATE",
            "set it to an older binary, which .ci/older builds",
        );
    };
    std::env::split_paths(&list).for_each(|older| upgrade_from(&older));
}

fn pay(client: &mut Client, batch: u128) {
    create_transfers(client, &large_transfers(1 + batch * BATCH, BATCH));
}

/// Checks the state after `batches` batches: the payee's balance, every transfer by its id, and the
/// payee's ten oldest transfers.
fn check(client: &mut Client, batches: u128) {
    assert_eq!(credits(client), batches * BATCH);
    let mut read = |operation, body: &[u8]| {
        client
            .request(GroupId(0), operation, body.to_vec())
            .expect("an answer")
    };
    let as_sent = |found: &[u8]| -> Vec<Transfer> {
        let found = <[Transfer]>::ref_from_bytes(found)
            .expect("transfers")
            .iter();
        found
            .map(|one| Transfer {
                timestamp: 0.into(),
                ..*one
            })
            .collect()
    };
    for first in (1..batches * BATCH).step_by(BATCH as usize) {
        let ids: Vec<u128> = (first..first + BATCH).collect();
        let found = read(operation::LOOKUP_TRANSFERS, ids.as_bytes());
        assert!(
            as_sent(&found) == large_transfers(first, BATCH),
            "from {first}"
        );
    }
    let mut filter = AccountFilter::new_zeroed();
    // The flags value 3 selects both debits and credits.
    (filter.account_id, filter.limit, filter.flags) = (2.into(), 10.into(), 3.into());
    let oldest = read(operation::GET_ACCOUNT_TRANSFERS, filter.as_bytes());
    assert_eq!(as_sent(&oldest), large_transfers(1, 10));
}

fn has_file(folder: &Path, part: &str) -> bool {
    files_below(folder).iter().any(|path| {
        let path = path.to_string_lossy();
        path.contains(part) && !path.ends_with("partial")
    })
}

fn upgrade_from(older: &Path) {
    eprintln!("from {}", older.display());
    let plan = Cluster::of(3).program(older).flags("--image-after 4MiB");
    let mut cluster = plan.started();
    let mut client = cluster.client(1);
    create_accounts(&mut client);
    (0..BATCHES).for_each(|batch| pay(&mut client, batch));
    until("there are chapters and snapshots", || {
        let mut dirs = (0..3).map(|node| cluster.folder_of(node));
        dirs.all(|dir| has_file(&dir, "chapter") && has_file(&dir, "manifest"))
    });
    cluster.kill_all();

    let [mut first, _second] = [0, 1].map(|at| cluster.start_as(quorate(&[]), at, ""));
    check(&mut client, BATCHES);
    let raised = cluster
        .remote()
        .document("upgrade --without 3 --timeout 2m");
    assert!(!raised.is_null());
    (BATCHES..2 * BATCHES).for_each(|batch| pay(&mut client, batch));
    let state = |cluster: &Cluster, node| cluster.group(node)["digest"].clone();
    if raised["level_before"].as_u64() < raised["level"].as_u64() {
        cluster.start(2, "");
        first.says("protocol versions");
        assert_ne!(
            state(&cluster, 2),
            state(&cluster, 0),
            "it was sent nothing"
        );
    }
    cluster.start_as(quorate(&[]), 2, "");
    until("all have one state", || {
        !state(&cluster, 2).is_null() && state(&cluster, 0) == state(&cluster, 2)
    });
    check(&mut client, 2 * BATCHES);
}
