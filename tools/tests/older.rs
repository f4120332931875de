//! Tests that data folders of earlier versions, with chapters and snapshots, can be opened and
//! upgraded, and that those versions refuse them afterwards.
//!
//! `EARLIER_QUORATES` lists the earlier binaries, separated as in `PATH`, and `OLDER_QUORATE` names
//! a single one. `.ci/older` builds them.
#![expect(clippy::print_stderr, reason = "what runs or is skipped is said")]

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use engine::{Client, GroupId, Layout, NodeAddress};
use ledger::account::Account;
use ledger::filter::AccountFilter;
use ledger::instruction::operation;
use ledger::transfer::Transfer;
use serde_json::Value;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::operator::{Node, format_as};
use crate::ports::free_address;
use crate::processes::{
    CLUSTER, client, create_accounts, create_transfers, large_transfers, output_of, quorate,
    try_status, until,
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
    let mut read = |operation, body: &[u8]| {
        client
            .request(GroupId(0), operation, body.to_vec())
            .expect("an answer")
    };
    let payee = read(operation::LOOKUP_ACCOUNTS, 2_u128.as_bytes());
    let payee = Account::read_from_bytes(&payee).expect("the account");
    assert_eq!(payee.credits_posted, batches * BATCH);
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
    std::fs::read_dir(folder)
        .into_iter()
        .flatten()
        .flatten()
        .any(|entry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            name.contains(part) && !name.ends_with("partial") || has_file(&entry.path(), part)
        })
}

fn upgrade_from(older: &Path) {
    eprintln!("from {}", older.display());
    let base = tempfile::tempdir().expect("a temporary folder");
    let nodes = [1, 2, 3].map(|id| NodeAddress {
        id,
        address: free_address(1),
    });
    let dirs: [PathBuf; 3] = nodes.map(|node| base.path().join(node.id.to_string()));
    let program = |is_older: bool| {
        let mut command = if is_older {
            Command::new(older)
        } else {
            quorate(&[])
        };
        command.env("QUORATE_ADMIN", "none").stdout(Stdio::null());
        command
    };
    let start = |at: usize, is_older| {
        Node::start_as(program(is_older), &dirs[at], &["--image-after", "4MiB"])
    };
    let named = nodes
        .map(|node| format!("{}={}", node.id, node.address))
        .join(",");
    for (node, dir) in nodes.iter().zip(&dirs) {
        format_as(program(true), dir, &node.id.to_string(), &named, &[]);
    }
    let mut client = client(&Layout::new(CLUSTER, nodes.to_vec(), 1, 1), 1);
    let running = [0, 1, 2].map(|at| start(at, true));
    create_accounts(&mut client);
    (0..BATCHES).for_each(|batch| pay(&mut client, batch));
    until("there are chapters and snapshots", || {
        dirs.iter()
            .all(|dir| has_file(dir, "chapter") && has_file(dir, "manifest"))
    });
    drop(running);

    let [mut first, _second] = [0, 1].map(|at| start(at, false));
    check(&mut client, BATCHES);
    let addresses = nodes.map(|node| node.address.to_string()).join(",");
    let line = format!(
        "upgrade --without 3 --timeout 2m --output json --cluster {CLUSTER} --addresses {addresses}"
    );
    let words: Vec<&str> = line.split(' ').collect();
    let raised = output_of(&mut quorate(&words));
    let raised: Value = serde_json::from_slice(&raised.stdout).expect("a document");
    (BATCHES..2 * BATCHES).for_each(|batch| pay(&mut client, batch));
    let state =
        |at: usize| try_status(nodes[at].address).map(|told| told["groups"][0]["digest"].clone());
    if raised["level_before"].as_u64() < raised["level"].as_u64() {
        let _late = start(2, true);
        first.says("protocol versions");
        assert_ne!(state(2), state(0), "it was sent nothing");
    }
    let _third = start(2, false);
    until("all have one state", || {
        state(2).is_some_and(|own| state(0) == Some(own))
    });
    check(&mut client, 2 * BATCHES);
}
