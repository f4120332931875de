//! Tests that the stream of `quorate changes` can be interrupted and resumed, and delivers every
//! change exactly once.

use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};

use engine::GroupId;
use ledger::account::{Account, AccountFlags};
use ledger::instruction::operation;
use ledger::transfer::{Transfer, TransferFlags};
use serde_json::Value;
use zerocopy::IntoBytes;

use crate::cluster::{Cluster, Node};
use crate::processes::{
    CLUSTER, client, copy, create_accounts, create_transfers, quorate, signal, transfers,
};

fn reader(addresses: &str, more: &[&str]) -> Command {
    let cluster = CLUSTER.to_string();
    let arguments = ["changes", "--cluster", &cluster, "--addresses", addresses];
    let mut command = quorate(&[&arguments[..], more].concat());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn read_changes(addresses: &str, more: &[&str]) -> Vec<Value> {
    let output = reader(addresses, more).output().expect("the binary runs");
    assert!(output.status.success(), "{output:?}");
    let text = String::from_utf8(output.stdout).expect("text");
    let lines = text.lines().map(serde_json::from_str);
    lines.collect::<Result<_, _>>().expect("a document a line")
}

#[test]
fn changes_go_on_where_they_were_interrupted() {
    let cluster = Cluster::of(1).started();
    let mut admin = cluster.client(1);
    create_accounts(&mut admin);
    let mut sent = transfers(1, 6_000);
    sent[10].flags = TransferFlags::PENDING.0.into();
    sent[11].user_data_128 = u128::MAX.into();
    let reply = admin.request(
        GroupId(0),
        operation::CREATE_TRANSFERS,
        sent.as_bytes().to_vec(),
    );
    assert_eq!(reply.expect("they are created").len(), 6_000 * 16);
    let addresses = cluster.at();
    let first = read_changes(&addresses, &["--count", "3500"]);
    assert_eq!(first.len(), 3_500);
    let rest = read_changes(&addresses, &["--first", "3500", "--ledger", "1"]);
    let all: Vec<&Value> = first.iter().chain(&rest).collect();
    assert_eq!(all.len(), 6_000, "none is missing and none comes twice");
    for (number, change) in all.iter().enumerate() {
        assert_eq!(change["number"], number);
        assert_eq!(change["transfer"]["id"], number + 1);
        assert_eq!(change["debit_account"]["id"], 1);
    }
    assert_eq!(all[10]["type"], "two_phase_pending");
    assert_eq!(all[9]["type"], "single_phase");
    // Numbers that a JSON parser could round are written as strings.
    assert_eq!(all[11]["transfer"]["user_data_128"], u128::MAX.to_string());
    assert!(all[11]["timestamp"].is_string());
    assert!(read_changes(&addresses, &["--first", "6000"]).is_empty());
    assert_eq!(
        read_changes(&addresses, &["--after", cursor(all[3_499])]),
        rest
    );
}

fn cursor(line: &Value) -> &str {
    line["cursor"].as_str().expect("every line has one")
}

#[track_caller]
fn assert_ahead(output: std::io::Result<Output>, cause: &str) {
    let output = output.expect("the binary runs");
    let error = String::from_utf8_lossy(&output.stderr);
    assert_contains!(error, "E3014", cause);
    assert_eq!((output.status.code(), output.stdout.len()), (Some(1), 0));
}

#[test]
fn a_reader_that_is_ahead_of_a_restored_ledger_gets_an_error() {
    let mut cluster = Cluster::of(1).started();
    let (folder, backup, layout) = (
        cluster.folder_of(0),
        cluster.path("backup"),
        cluster.layout(),
    );
    let pay = |transfers: &[Transfer]| {
        let mut client = client(&layout, transfers[0].id.get() + 1);
        create_transfers(&mut client, transfers);
    };
    let mut failing = transfers(500, 1);
    failing[0].debit_account_id = 99.into();
    create_accounts(&mut cluster.client(1));
    pay(&transfers(1, 10));
    cluster.kill(0);
    copy(&folder, &backup);
    cluster.start(0, "");
    pay(&[transfers(11, 9), failing.clone()].concat());
    let addresses = cluster.at();
    let seen = read_changes(&addresses, &[]);
    let follow = |start: [&str; 2]| {
        let child = reader(&addresses, &start)
            .args(["--follow", "--timeout", "2m"])
            .spawn();
        let mut child = child.expect("the binary runs");
        let lines = BufReader::new(child.stdout.as_mut().expect("it is piped")).lines();
        assert_eq!(lines.take(1).count(), 1);
        child
    };
    let follower = follow(["--first", "19"]);
    let sleeper = follow(["--after", cursor(&seen[18])]);
    signal(sleeper.id(), "-STOP");

    cluster.kill(0);
    let _node = Node::start(&backup, "");
    assert_ahead(follower.wait_with_output(), "only 10 changes");
    assert_ahead(
        reader(&addresses, &["--first", "11"]).output(),
        "only 10 changes",
    );

    // The ledger grows past the readers' cursors again. Change 19 records the same failed id as before, although
    // earlier changes differ.
    pay(&[transfers(101, 9), failing, transfers(201, 5)].concat());
    signal(sleeper.id(), "-CONT");
    assert_ahead(sleeper.wait_with_output(), "up to number 19 are not those");
    for number in [10, 19] {
        let output = reader(&addresses, &["--after", cursor(&seen[number])]).output();
        assert_ahead(output, &format!("up to number {number} are not those"));
    }
    let new = read_changes(&addresses, &["--after", cursor(&seen[9])]);
    assert_eq!((new.len(), &new[0]["transfer"]["id"]), (15, &101.into()));
    assert_eq!(
        read_changes(&addresses, &["--after", cursor(&new[9])]),
        new[10..]
    );
}

#[test]
fn a_credit_limit_is_set_shown_and_told_among_the_changes() {
    let cluster = Cluster::of(1).started();
    let mut admin = cluster.client(1);
    let account = Account::new(7, 3, 1).with_flags(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS);
    let body = account.as_bytes().to_vec();
    let reply = admin.request(GroupId(0), operation::CREATE_ACCOUNTS, body);
    reply.expect("it is created");
    let limit = |more: &str| {
        cluster
            .remote()
            .document(&format!("account credit --ledger 3 --account {more}"))
    };
    assert_eq!(limit("7")["limit"], 0);
    assert_eq!(limit("7 --set 500 --id 90")["limit"], 500);
    let reply = limit("7 --set 200");
    assert_eq!(
        (&reply["limit"], &reply["changes"][1]["id"]),
        (&200.into(), &90.into())
    );
    assert_eq!(limit("8 --set 1")["error"]["cause"], "account_not_found");
    let changes = read_changes(&cluster.at(), &[]);
    assert_eq!(changes[0]["type"], "credit_limit");
    assert_eq!(
        (&changes[0]["limit"], &changes[1]["limit"]),
        (&500.into(), &200.into())
    );
    let long = limit("7 --set 9007199254740993");
    assert_eq!(long["limit"], 9_007_199_254_740_993_u64);
    assert_eq!(long["limit_text"], "9007199254740993");
    assert_eq!(long["changes"][0]["limit_text"], "9007199254740993");
}
