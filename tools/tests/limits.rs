//! Fills the tables of a real node, and checks the early warning, the automatic growth of limits,
//! and transactions that wait for capacity.

use std::ops::Range;

use engine::{Client, GroupId};
use ledger::account::Account;
use ledger::capacity::Capacity;
use ledger::instruction::operation::{CREATE_ACCOUNTS, GET_LIMITS};
use ledger::transfer::TransferFlags;
use net::tigerbeetle::operation::CREATE_TRANSFERS;
use zerocopy::{FromBytes, IntoBytes};

use crate::caller::{account, batch, statuses, transfer};
use crate::cluster::Cluster;
use crate::processes::{PRODUCTION_CHAPTER_ROWS, until};
use crate::shell::trouble;

fn open(client: &mut Client, ids: Range<u128>) {
    let accounts: Vec<Account> = ids.map(|id| account(id, 1)).collect();
    for accounts in accounts.chunks(8_000) {
        let body = accounts.as_bytes().to_vec();
        client
            .request(GroupId(0), CREATE_ACCOUNTS, body)
            .expect("room");
    }
}

fn capacity(client: &mut Client) -> Capacity {
    let reply = client.request(GroupId(0), GET_LIMITS, Vec::new());
    Capacity::read_from_bytes(&reply.expect("an answer")).expect("the limits")
}

fn is_troubled(cluster: &Cluster, what: &str) -> bool {
    trouble(&cluster.remote().document("status"), what, "").is_some()
}

#[test]
fn a_table_that_is_nearly_full_is_told_in_log_and_status() {
    let cluster = Cluster::of(1).format_flags("--accounts-max 100").started();
    let mut client = cluster.client(1);
    open(&mut client, 1..51);
    assert!(!is_troubled(&cluster, "table_fills"));
    open(&mut client, 51..96);
    cluster.log(0).says("95 of at most 100 accounts");
    until("status says so", || is_troubled(&cluster, "table_fills"));
    assert_eq!(
        capacity(&mut client).most.accounts,
        100,
        "a limit that was given stays"
    );
}

#[test]
#[ignore = "slow"]
fn without_a_limit_accounts_go_beyond_a_million() {
    const FIRST: u64 = 1 << 20;
    let mut cluster = Cluster::of(1)
        .chapter_rows(PRODUCTION_CHAPTER_ROWS)
        .formatted();
    // With `--accounts-dir`, the accounts spill to disk, so the test needs little memory.
    cluster.start(0, "--accounts-dir node-1");
    let mut client = cluster.client(1);
    open(&mut client, 1..u128::from(FIRST) + 2);
    let grown = capacity(&mut client);
    assert_eq!(grown.used.accounts, FIRST + 1);
    cluster.start(0, "");
    assert_eq!(capacity(&mut client), grown, "the limit is in the log");
}

#[test]
fn a_chain_over_groups_waits_at_a_full_table_and_goes_on() {
    let plan = Cluster::of(1).groups(2).format_flags("--transfers-max 4");
    let cluster = plan.with_gateways().started();
    cluster.log(0).says("this node leads");
    let mut caller = cluster.caller(0, 1);
    caller
        .create_accounts(&[(1, 1), (2, 1), (3, 2), (4, 2)].map(|(id, ledger)| account(id, ledger)));
    // Two transfers fill the table of four rows, because the creation of each account has taken a row
    // too.
    let filling = [transfer(8, 1, 1, 2), transfer(9, 1, 1, 2)];
    assert_eq!(caller.create_transfers(&filling), [u32::MAX; 2]);
    let mut chain = [transfer(1, 1, 1, 2), transfer(2, 2, 3, 4)];
    chain[0].flags = TransferFlags::LINKED.0.into();
    caller.send(&caller.bytes_of(
        caller.number + 1,
        CREATE_TRANSFERS,
        &batch(chain.as_bytes(), 128),
    ));
    until("status says that it is full", || {
        is_troubled(&cluster, "table_full")
    });
    cluster
        .remote()
        .text("cluster limits --transfers-max 100 --pendings-max 100");
    assert_eq!(statuses(&caller.reply().1), [u32::MAX; 2]);
}
