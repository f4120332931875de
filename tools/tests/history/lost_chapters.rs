//! Deletes the only copy of an old chapter (a file of transfers), and checks the commands, a restore and the node
//! itself.
//!
//! The tests of a loss are slow, because a node waits 15 s for the missing part of the stored log before it reports the
//! loss.

use std::fs;
use std::path::PathBuf;

use backup::name;
use engine::GroupId;
use ledger::instruction::operation;
use serde_json::json;
use zerocopy::IntoBytes;

use crate::cluster::{Cluster, EVICTING};
use crate::http::client::{Http, JSON};
use crate::http::{flagged, transfer};
use crate::ports::free_address;
use crate::processes::{
    CHAPTER_ROWS, archive_files, create_accounts, create_transfers, files_below, flip, transfers,
    until,
};
use crate::rules::Office;

/// The chapter that is lost, and a transfer in it.
const CHAPTER: u64 = 2;
const OLD_ID: u128 = CHAPTER as u128 * CHAPTER_ROWS + 100;

/// The store's address, followed by the flag for the keys.
const STORE: &str = "@store --keys file:key";

/// Returns a stopped node whose oldest eight chapters are only in the store. The store also has a later snapshot.
/// `begin` may write the first rows.
fn with_evicted_history(begin: impl FnOnce(&Cluster)) -> Cluster {
    let flags = format!("{EVICTING} --cold {STORE}");
    let mut cluster = Cluster::of(1).with_http().flags(&flags).formatted();
    cluster.local().text("keys new key");
    cluster.start(0, "");
    let (mut client, mut firsts) = (cluster.client(1), (1..).step_by(CHAPTER_ROWS as usize));
    create_accounts(&mut client);
    begin(&cluster);
    let mut pay = |count| {
        let first = firsts.next().expect("it has no end");
        create_transfers(&mut client, &transfers(first, count));
    };
    (0..26).for_each(|_| pay(CHAPTER_ROWS));
    cluster.await_eviction();
    cluster.kill(0);
    // Delete the stored snapshots, because a node that finds none in the store uploads a new one at
    // once.
    let states = cluster.path("store").join(name::states_of(0));
    if states.exists() {
        fs::remove_dir_all(&states).expect("no node uses it");
    }
    cluster.start(0, "");
    until("a moment follows a new state", || {
        pay(1);
        let listed = cluster.local().run(&format!("backup ls --cold {STORE}")).1;
        listed.contains("snapshot at") && !listed.contains("for 0 B of snapshots")
    });
    cluster.kill(0);
    cluster
}

/// Deletes a chapter from the store, and from the node's disk.
///
/// The disk may have the chapter again, because a node that is killed before it has recorded an eviction fetches the
/// files back. The node would then upload that copy.
fn lose_chapter(cluster: &Cluster, chapter: u64) {
    let object = name::history_block(0, chapter, 0, 0);
    fs::remove_file(cluster.path("store").join(object)).expect("it was stored");
    let mut copies = files_below(&cluster.folder_of(0));
    copies.retain(|path| path.ends_with(format!("chapter-00000000-{chapter:020}")));
    for copy in copies {
        fs::remove_file(copy).expect("no node uses it");
    }
}

/// Deletes the start of the stored log, from which lost chapters could be rebuilt.
fn delete_the_first_segment(cluster: &Cluster) {
    let segments = cluster.path("store").join(cold::name::segments_of(0));
    for segment in fs::read_dir(segments).expect("a log").flatten() {
        let first = format!("{:020}-", 1);
        if segment.file_name().to_string_lossy().starts_with(&first) {
            fs::remove_file(segment.path()).expect("it is there");
        }
    }
}

#[test]
fn the_only_replica_fetches_the_damaged_chapters_of_its_snapshot_from_the_store() {
    let mut cluster = with_evicted_history(Cluster::truncate_log);
    let is_stored = |path: &PathBuf| {
        let number = path.to_string_lossy().rsplit('-').next().map(str::parse);
        let object = |number| name::history_block(0, number, 0, 0);
        matches!(number, Some(Ok(number)) if cluster.path("store").join(object(number)).exists())
    };
    // Damage every local chapter that the store has too, so that the node cannot fall back to an older snapshot.
    let mut chapters = archive_files(&cluster.folder_of(0), "chapter-");
    chapters.retain(is_stored);
    for chapter in &chapters {
        flip(chapter, 1_234);
    }

    cluster.start(0, "");
    until("a chapter is repaired", || {
        cluster.status(0)["counters"]["chapters_repaired"].as_u64() > Some(0)
    });
    create_transfers(&mut cluster.client(2), &transfers(1 << 40, 1));
}

#[test]
#[ignore = "slow"]
fn the_log_replaces_a_lost_chapter_and_without_it_only_an_accepted_loss_is_restored() {
    let mut cluster = with_evicted_history(|_| {});
    let shell = cluster.local();
    let object = name::history_block(0, CHAPTER, 0, 0);
    let new = format!("--cluster 8 --node 1 --nodes 1={}", free_address(1));
    let restore = format!("backup restore --store {STORE} {new} --segment 4MiB --data-dir");
    let (ls, verify) = (
        format!("backup ls --cold {STORE}"),
        format!("backup verify --cold {STORE}"),
    );
    shell.ends(&verify, 0, &["0 missing; each was read"]);
    lose_chapter(&cluster, CHAPTER);
    shell.ends(&ls, 3, &[&object, "1 missing", "can be restored"]);
    shell.ends(&format!("{restore} whole"), 0, &[&object, "does without"]);

    cluster.start(0, "").says(&format!(
        "chapter {CHAPTER} of group 0 is rebuilt and stored"
    ));
    let mut client = cluster.client(2);
    until("the old transfer answers again", || {
        let id = OLD_ID.as_bytes().to_vec();
        let found = client.request(GroupId(0), operation::LOOKUP_TRANSFERS, id);
        found.is_ok_and(|row| row.starts_with(OLD_ID.as_bytes()))
    });
    until("the replay's files are gone", || {
        !cluster.path("node-1/rebuilding").exists()
    });
    cluster.kill(0);

    lose_chapter(&cluster, CHAPTER);
    delete_the_first_segment(&cluster);
    shell.ends(&verify, 3, &[&object, "NOT A BACKUP"]);
    for flags in ["", " --in-place"] {
        let words = ["E6211", &object, "--in-place --accept-loss"];
        shell.ends(&format!("{restore} lacking{flags}"), 3, &words);
    }
    let accepting = format!("{restore} lacking --in-place --accept-loss");
    shell.ends(&accepting, 0, &["LOST: the chapters 2 to 2 of group 0"]);
    cluster
        .start(0, "")
        .says(&format!("chapter {CHAPTER} of group 0 was not rebuilt"));
}

#[test]
#[ignore = "slow"]
fn old_details_are_compared_and_their_loss_stops_no_payment_and_no_read() {
    let hold = |description: &str| {
        let mut hold = flagged(transfer(1 << 40, 1, 2, 5, 1), "pending");
        hold["description"] = description.into();
        hold
    };
    let describe = |http: &mut Http| {
        http.request(
            "PUT /v1/accounts/1/attachment",
            JSON,
            r#"{"description": "Till"}"#,
        )
        .0
    };
    let mut cluster = with_evicted_history(|cluster| {
        let mut http = Http::of(cluster, 0);
        assert_eq!(http.pay(&[hold("Hotel")]), ["created"]);
        assert_eq!(describe(&mut http), 200);
    });
    cluster.start(0, "");
    assert_eq!(
        Http::of(&cluster, 0).pay(&["Hotel", "Motel"].map(hold)),
        ["exists", "exists_with_different_attachment"]
    );

    cluster.kill(0);
    lose_chapter(&cluster, 0);
    delete_the_first_segment(&cluster);
    cluster
        .start(0, "")
        .says("chapter 0 of group 0 was not rebuilt");
    let mut http = Http::of(&cluster, 0);
    let open_hold = http.post("/v1/lookup/transfers", &json!([1_u64 << 40]));
    assert_eq!(open_hold[0]["amount"], "5");
    let leg = json!({ "debit_account_id": 1, "credit_account_id": 2, "amount": 1 });
    assert_eq!(
        http.post("/v1/transactions", &json!({ "id": "@new", "legs": [leg] }))["status"],
        "booked"
    );
    cluster.remote().ends(
        &format!("backup accept-loss --rows {CHAPTER_ROWS}"),
        0,
        &["given up", "descriptions"],
    );
    assert!(http.get("/v1/accounts/1?details=true")["description"].is_null());
    assert_eq!(http.pay(&[hold("Hotel")]), ["exists"]);
    assert_eq!(http.pay(&[transfer(100, 1, 2, 1, 1)]), ["outcome_lost"]);
    let lost = json!({ "id": 101, "legs": [leg] }).to_string();
    assert_eq!(http.request("POST /v1/transactions", JSON, &lost).0, 409);
    assert_eq!(describe(&mut http), 200);
    assert_eq!(
        http.get("/v1/accounts/1?details=true")["description"],
        "Till"
    );
}

#[test]
#[ignore = "slow"]
fn an_idle_ledger_keeps_its_reports_and_its_rules_can_change_after_a_loss() {
    let mut office = None;
    let mut cluster = with_evicted_history(|cluster| {
        let mut http = Http::of(cluster, 0);
        let mut accounts = [3, 4].map(|id| json!({ "id": id, "ledger": 2, "code": id }));
        accounts[0]["flags"] = json!(["debits_must_not_exceed_credits"]);
        assert_eq!(http.write("/v1/accounts", &json!(accounts)), ["created"; 2]);
        let limit = json!([{ "id": 1_u64 << 40, "account_id": 3, "ledger": 2, "amount": 20 }]);
        assert_eq!(http.write("/v1/credit-limits", &limit), ["created"]);
        assert_eq!(http.pay(&[transfer(1 << 41, 3, 4, 7, 2)]), ["created"]);
        office.insert(Office::of(cluster)).put(1, "");
    });
    lose_chapter(&cluster, 0);
    delete_the_first_segment(&cluster);
    cluster
        .start(0, "")
        .says("chapter 0 of group 0 was not rebuilt");
    let office = office.expect("it was opened");
    office.put(
        2,
        "[[rule]]\nname = \"large\"\nwhen = { amount_above = 10 }\nrefuse = true\n",
    );
    (cluster.remote()).ends(
        &format!("backup accept-loss --rows {CHAPTER_ROWS}"),
        0,
        &["given up"],
    );

    office.expect(
        "transfer make --id 99999999999 --debit 3 --credit 4 --amount 11",
        1,
        "",
    );
    office.expect("rules why 99999999999", 0, "large");
    office.expect("rules log", 0, "neither shown nor verified");
    office.expect("rules show 1", 1, "has lost");

    let mut http = Http::of(&cluster, 0);
    assert_eq!(http.get("/v1/accounts/3/available")["available"], "13");
    assert_eq!(http.get("/v1/ledgers/2/trial-balance")["debit"], "7");
    let now = http.get("/v1/transfers?reversed=true&limit=1")[0]["timestamp"].take();
    let path = format!(
        "/v1/accounts/4/statement?timestamp_min={}",
        now.as_str().expect("a number")
    );
    let balances = |http: &mut Http| {
        let page = http.get(&path);
        ["opening_balance", "closing_balance"].map(|name| page[name].clone())
    };
    assert_eq!(balances(&mut http), ["7", "7"]);
    assert_eq!(http.pay(&[transfer(1 << 42, 3, 4, 5, 2)]), ["created"]);
    assert_eq!(balances(&mut http), ["7", "12"]);
}

#[test]
#[ignore = "slow"]
fn a_transaction_whose_reversal_may_be_lost_is_not_reversed_again() {
    let leg = json!({ "debit_account_id": 1, "credit_account_id": 2, "amount": 1 });
    let mut cluster = with_evicted_history(|cluster| {
        let booked =
            Http::of(cluster, 0).post("/v1/transactions", &json!({ "id": "@old", "legs": [leg] }));
        assert_eq!(booked["status"], "booked");
    });
    lose_chapter(&cluster, CHAPTER);
    delete_the_first_segment(&cluster);
    cluster.start(0, "").says("was not rebuilt");
    (cluster.remote()).ends(
        &format!("backup accept-loss --rows {CHAPTER_ROWS}"),
        0,
        &["given up"],
    );

    let mut http = Http::of(&cluster, 0);
    assert_eq!(http.get("/v1/transactions/@old")["may_be_reversed"], true);
    assert_eq!(
        http.request("POST /v1/transactions/@old/reversal", JSON, "")
            .0,
        409
    );
}
