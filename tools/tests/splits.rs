//! Tests `quorate cluster split` and `quorate cluster assign` on real processes.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::{
    Account, ClientError, CreateTransferStatus, Durability, Freshness, GroupId, LedgerClient,
    Transfer,
};
use ledger::instruction::operation::CREATE_TRANSFERS;
use net::request::Status;
use serde_json::{Value, json};
use zerocopy::IntoBytes;

use crate::chain_load::{GROUPS, assert_paid, chain, payee_in, while_paying};
use crate::cluster::{Cluster, EVICTING};
use crate::http::client::Http;
use crate::processes::{CHAPTER_ROWS, copy, objects_below, results_of, until};
use crate::shell::Shell;

const BATCH: u128 = 8_000;

/// The number of chapters after which a node evicts history.
const CHAPTERS: u128 = 26;

/// Creates `group` by splitting the group before it. The ledgers that are meant for `group` and for all
/// later groups move.
fn split_off(shell: &Shell, group: u32) {
    let line = format!(
        "cluster split --ledgers {}..{}",
        payee_in(group).0,
        payee_in(GROUPS - 1).0
    );
    assert_eq!(shell.json(&line)["groups"], group + 1);
}

fn client_of(cluster: &Cluster) -> LedgerClient {
    cluster.remote().await_health();
    LedgerClient::new(cluster.layout()).expect("a client")
}

/// Reads the change stream from after the last of `lines`, and appends the new changes to `lines`.
fn read_on(shell: &Shell, flags: &str, lines: &mut Vec<Value>) {
    let after = lines
        .last()
        .and_then(|last| last["cursor"].as_str())
        .map_or(String::new(), |cursor| format!("--after {cursor}"));
    let text =
        String::from_utf8(shell.output(&format!("changes {flags} {after}")).stdout).expect("text");
    lines.extend(
        text.lines()
            .map(|line| serde_json::from_str::<Value>(line).expect("JSON")),
    );
}

#[test]
fn groups_split_under_chains_and_no_reader_misses_or_repeats_a_change() {
    let mut cluster = Cluster::of(1).cores(2).started();
    let (shell, ledger, last) = (
        cluster.remote(),
        client_of(&cluster),
        payee_in(GROUPS - 1).0,
    );
    let (mut all, mut of_ledger) = (Vec::new(), Vec::new());
    let mut read = |limit: &str| {
        read_on(&shell, &format!("--all {limit}"), &mut all);
        read_on(&shell, &format!("--ledger {last} {limit}"), &mut of_ledger);
        shell.text("export --out lake");
    };
    let paid = while_paying(&ledger, |go_on| {
        for group in 1..GROUPS {
            split_off(&shell, group);
            go_on();
            read("--count 300");
        }
    });
    cluster.start_all("");
    shell.await_health();
    read("");
    let transfers = paid as usize * GROUPS as usize;
    let distinct = BTreeSet::from_iter(all.iter_mut().map(|line| {
        line["cursor"].take();
        line["group"].take();
        line.to_string()
    }));
    assert_eq!(
        [all.len(), distinct.len()],
        [transfers + 2 * GROUPS as usize; 2]
    );
    assert_eq!(
        of_ledger
            .iter()
            .filter(|line| line["ledger"] == last)
            .count(),
        paid as usize
    );
    // The last group has inherited the first changes of the stream, but not the accounts that these
    // changes name in other ledgers.
    let mut again = Vec::new();
    read_on(&shell, &format!("--ledger {last} --count 8"), &mut again);
    let accounts = |lines: &[Value]| {
        Vec::from_iter(
            lines[..8]
                .iter()
                .map(|line| line["debit_account"].to_string()),
        )
    };
    let mut original = Vec::new();
    read_on(&shell, "--count 8", &mut original);
    assert_eq!(accounts(&again), accounts(&original));
    assert!(
        original
            .iter()
            .any(|line| line["ledger"] != last && line["debit_account"]["code"] == 1),
        "{original:?}"
    );
    assert_eq!(crate::export::check(&cluster.path("lake")).len(), transfers);
    assert_paid(&ledger, &mut cluster.client(1), paid);
}

#[test]
fn a_new_ledger_is_assigned_and_an_impossible_order_changes_nothing() {
    let cluster = Cluster::of(1).groups(2).started();
    let (shell, ledger) = (cluster.remote(), client_of(&cluster));
    let open = |id, number| {
        assert!(results_of(ledger.create_accounts(&[Account::new(id, number, 1)]))[0].is_created())
    };
    open(1, 2);
    let plan = shell.json("cluster split --ledgers 2,20 --dry-run");
    assert_eq!(
        plan["split"],
        json!({ "from": 0, "to": 2, "ledgers": [2, 20] })
    );
    assert_eq!(plan["without_accounts"], json!([20]));
    for line in ["assign --ledgers 4 --group 1", "split --ledgers 7,9"].repeat(2) {
        shell.text(&format!("cluster {line}"));
    }
    for (line, cause) in [
        ("assign --ledgers 2 --group 1", "has accounts"),
        ("assign --ledgers 6 --group 3", "no group 3"),
        ("assign --ledgers 4 --group 0", "never returns"),
        ("split --ledgers 1,2", "ledger 2 is in group 0"),
        ("split --ledgers 1,2 --dry-run", "ledger 2 is in group 0"),
        ("split --ledgers 1..4000000000", "fewer ledgers"),
    ] {
        shell.ends(
            &format!("cluster {line} --output json"),
            1,
            &["E4043", cause],
        );
    }
    for line in ["assign --ledgers 11 --group 2", "split --ledgers 7,9"] {
        shell.text(&format!("cluster {line}"));
    }
    assert_eq!(
        shell.json("cluster assign")["reassigned"],
        json!([{ "group": 1, "ledgers": [4] }, { "group": 2, "ledgers": [7, 9, 11] }])
    );
    [(2, 2), (3, 4), (4, 9)]
        .into_iter()
        .for_each(|(id, number)| open(id, number));
    let limits = shell.json("cluster limits");
    assert_eq!(
        [0, 1, 2].map(|group| limits["groups"][group]["accounts"].clone()),
        [2, 1, 1]
    );
}

#[test]
fn a_reader_cannot_resume_an_assigned_ledger_at_a_number_of_its_former_group() {
    let cluster = Cluster::of(1).groups(2).started();
    let (shell, ledger) = (cluster.remote(), client_of(&cluster));
    let pay = |id: u128, number| {
        let accounts = [id, id + 1].map(|id| Account::new(id, number, 1));
        results_of(ledger.create_accounts(&accounts));
        let transfer = Transfer::new(id, number, 1).between(id, id + 1);
        assert!(results_of(ledger.create_transfers(&[transfer.with_amount(1)]))[0].is_created());
    };
    pay(10, 2);
    let mut lines = Vec::new();
    read_on(&shell, "--ledger 4", &mut lines);
    let cursor = lines.last().expect("a change")["cursor"].as_str();
    shell.text("cluster assign --ledgers 4 --group 1");
    pay(20, 4);
    shell.refused("changes --ledger 4 --first 1", &["was assigned"]);
    let resumed = format!("changes --ledger 4 --after {}", cursor.expect("text"));
    shell.refused(&resumed, &["E3014"]);
    assert!(!shell.text("changes --ledger 4 --first 0").is_empty());
}

#[test]
fn a_chain_stays_whole_in_the_changes_after_its_ledgers_have_moved() {
    let cluster = Cluster::of(1).groups(2).started();
    let (shell, ledger) = (cluster.remote(), client_of(&cluster));
    let accounts = [(1, 3), (2, 3), (3, 4), (4, 4)].map(|(id, own)| Account::new(id, own, 1));
    results_of(ledger.create_accounts(&accounts));
    let linked = engine::TransferFlags::LINKED;
    let legs = [
        Transfer::new(1, 3, 1).between(1, 2).with_flags(linked),
        Transfer::new(2, 4, 1).between(3, 4),
    ];
    // The last leg of this chain is posted before the second one.
    let again = [
        Transfer::new(3, 4, 1).between(3, 4).with_flags(linked),
        Transfer::new(4, 3, 1).between(1, 2).with_flags(linked),
        Transfer::new(5, 4, 1).between(3, 4),
    ];
    for chain in [&legs[..], &again] {
        assert!(results_of(ledger.create_transfers(chain))[0].is_created());
    }
    for moving in [3, 4] {
        shell.text(&format!("cluster split --ledgers {moving}"));
    }
    let mut lines = Vec::new();
    read_on(&shell, "--all", &mut lines);
    let ends = lines
        .iter()
        .filter_map(|line| line["ends_transaction"].as_bool());
    assert_eq!(Vec::from_iter(ends), [false, true, false, false, true]);
}

#[test]
fn an_id_stays_used_when_a_ledger_is_assigned_to_another_group() {
    use CreateTransferStatus as S;
    let cluster = Cluster::of(1).groups(2).started();
    let (early, late) = (client_of(&cluster), client_of(&cluster));
    let open = |ids: [u128; 2], number| {
        results_of(late.create_accounts(&ids.map(|id| Account::new(id, number, 1))));
    };
    let pay = |client: &LedgerClient, id, number, debit| {
        let transfer = Transfer::new(id, number, 1).between(debit, debit + 1);
        results_of(client.create_transfers(&[transfer]))[0].transfer_status()
    };
    open([1, 2], 2);
    // In group 0, one id is used by a booked transfer, and another by a failed transfer in the ledger that will be
    // split off.
    assert_eq!(pay(&early, 1, 2, 1), Some(S::Created));
    assert_eq!(pay(&early, 2, 4, 3), Some(S::DebitAccountNotFound));
    cluster
        .remote()
        .text("cluster assign --ledgers 4 --group 1");
    open([3, 4], 4);
    assert_eq!(pay(&late, 3, 4, 3), Some(S::Created));
    let differs = Some(S::ExistsWithDifferentDebitAccountId);
    for client in [&early, &late] {
        assert_eq!(pay(client, 1, 4, 3), differs);
        assert_eq!(pay(client, 2, 4, 3), Some(S::IdAlreadyFailed));
        assert_eq!(pay(client, 3, 2, 1), differs);
        assert_eq!(pay(client, 3, 4, 3), Some(S::Exists));
    }
}

#[test]
fn a_client_that_knows_no_split_posts_a_hold_of_the_new_group_without_its_ledger() {
    let cluster = Cluster::of(1).started();
    let ledger = client_of(&cluster);
    cluster.remote().text("cluster split --ledgers 2");
    results_of(ledger.create_accounts(&[1, 2].map(|id| Account::new(id, 2, 1))));
    results_of(ledger.create_transfers(&[Transfer::new(1, 2, 1).between(1, 2).pending(0)]));
    let results =
        results_of(client_of(&cluster).create_transfers(&[Transfer::new(2, 0, 0).posting(1)]));
    assert_eq!(
        results[0].transfer_status(),
        Some(CreateTransferStatus::Created)
    );
}

#[test]
fn a_node_without_a_leader_serves_stale_reads_to_a_client_that_knows_no_split() {
    let mut cluster = Cluster::of(3).cores(2).started();
    let ledger = client_of(&cluster);
    cluster.remote().text("cluster split --ledgers 2");
    let writer = ledger
        .with_durability(Durability::Copies(3))
        .expect("a client");
    assert!(results_of(writer.create_accounts(&[Account::new(1, 2, 1)]))[0].is_created());
    let read = || {
        results_of(
            ledger
                .with_freshness(Freshness::WithinMs(600_000))
                .expect("a client")
                .lookup_accounts(&[1]),
        )
        .len()
    };
    assert_eq!(read(), 1);
    // A new client tries the nodes in turn, so node 2 has served that lookup. Kill the other two.
    cluster.kill(0);
    cluster.kill(2);
    until("node 2 knows no leader", || {
        cluster.group(1)["leader"].as_u64().unwrap_or(0) == 0
    });
    assert_eq!(read(), 1);
}

#[test]
fn an_export_has_the_moved_ledgers_and_is_refused_by_a_cluster_without_their_group() {
    let (split, other) = (Cluster::of(1).started(), Cluster::of(1).started());
    let (ledger, line) = (
        client_of(&split),
        format!("export --out {}", split.path("lake").display()),
    );
    let pay = |ids: std::ops::Range<u128>| {
        results_of(ledger.create_transfers(&Vec::from_iter(
            ids.map(|id| Transfer::new(id, 2, 1).between(1, 2)),
        )))
    };
    results_of(ledger.create_accounts(&[1, 2].map(|id| Account::new(id, 2, 1))));
    pay(1..BATCH);
    split.remote().text("cluster split --ledgers 2");
    pay(BATCH..BATCH + 1);
    assert_eq!(split.remote().json(&line)["transfers"], BATCH as u64);
    std::fs::remove_dir_all(split.path("lake/transfers/group=0")).expect("it is ours");
    assert_eq!(other.remote().report(&line).1["error"]["code"], "E3014");
}

#[test]
fn a_node_that_skips_a_split_by_a_snapshot_votes_in_the_new_group() {
    let mut cluster = Cluster::of(3)
        .cores(2)
        .flags("--snapshot-after 1MiB --log-keep 0")
        .started();
    let ledger = client_of(&cluster);
    cluster.kill(2);
    cluster.remote().text("cluster split --ledgers 7");
    cluster.truncate_log();
    cluster.kill(1);
    cluster.start(2, "");
    assert!(results_of(ledger.create_accounts(&[Account::new(1 << 90, 7, 1)]))[0].is_created());
    until("the snapshot is installed", || {
        cluster.status(2)["counters"]["installs"].as_u64() > Some(0)
    });
}

#[test]
fn a_group_that_has_lost_its_step_of_a_split_or_an_assignment_repeats_it() {
    let mut cluster = Cluster::of(1).groups(3).cores(4).started();
    let lost_steps = [
        (0, 4, "split"),
        (0, 7, "assign --group 2"),
        (1, 10, "assign --group 2"),
        (2, 13, "assign --group 2"),
        (1, 16, "split"),
    ];
    for (core, number, verb) in lost_steps {
        let (folder, earlier) = (
            cluster.folder_of(0).join(format!("core-00{core}")),
            cluster.path("earlier"),
        );
        cluster.remote().await_health();
        cluster.stop(&[0]);
        copy(&folder, &earlier);
        cluster.start(0, "");
        cluster.remote().await_health();
        let directory = cluster
            .remote()
            .json(&format!("cluster {verb} --ledgers {number}"));
        cluster.stop(&[0]);
        std::fs::remove_dir_all(&folder)
            .and_then(|()| std::fs::rename(earlier, &folder))
            .expect("it is ours");
        cluster.start(0, "");
        cluster
            .remote()
            .until("cluster assign", |_, now| *now == directory);
        let ledger = client_of(&cluster);
        assert!(
            results_of(ledger.create_accounts(&[Account::new(number.into(), number, 1)]))[0]
                .is_created()
        );
        assert_eq!(
            results_of(ledger.lookup_accounts(&[number.into()])).len(),
            1
        );
    }
}

#[test]
fn two_lost_splits_are_repeated_although_the_group_of_the_first_has_vanished() {
    let mut cluster = Cluster::of(1).cores(3).started();
    cluster.remote().await_health();
    cluster.remote().text("account create 1 2 --ledger 7");
    cluster.remote().text("account create 3 4 --ledger 8");
    cluster.stop(&[0]);
    let lost =
        ["core-000", "core-001"].map(|core| (cluster.folder_of(0).join(core), cluster.path(core)));
    lost.iter()
        .for_each(|(folder, earlier)| copy(folder, earlier));
    cluster.start(0, "");
    cluster.remote().await_health();
    cluster.remote().text("cluster split --ledgers 7");
    let directory = cluster.remote().json("cluster split --ledgers 8");
    let kept = Transfer::new(2, 8, 1).between(3, 4).with_amount(5);
    assert!(results_of(client_of(&cluster).create_transfers(&[kept]))[0].is_created());
    cluster.stop(&[0]);
    for (folder, earlier) in lost {
        std::fs::remove_dir_all(&folder).expect("it is ours");
        std::fs::rename(earlier, folder).expect("it was copied");
    }
    cluster.start(0, "");
    (cluster.remote()).until("cluster assign", |_, now| *now == directory);
    let paid = results_of(client_of(&cluster).create_transfers(&[moved_payment(), kept]));
    assert!(paid[0].is_created());
    assert_eq!(
        paid[1].transfer_status(),
        Some(CreateTransferStatus::Exists)
    );
}

/// Returns a stopped cluster of two nodes in which group 0 has forgotten that ledger 7 was split off.
///
/// The files of group 0 on both nodes are copies from before the split. The second node's copy is older than the first
/// node remembers, so the group halts until the loss is accepted. With `is_child_halted`, the second node has also lost
/// the new group.
fn with_lost_split(is_child_halted: bool) -> Cluster {
    let mut cluster = Cluster::of(2).cores(2).started();
    let mut lost = [0, 1].map(|node| cluster.folder_of(node).join("core-000"));
    if is_child_halted {
        lost[1] = cluster.folder_of(1);
    }
    let earlier = ["first", "second"].map(|name| cluster.path(name));
    for (node, line) in [
        (1, "account create 1 2 --ledger 7"),
        (0, "cluster split --ledgers 7"),
    ] {
        cluster.remote().await_health();
        cluster.stop(&[node]);
        copy(&lost[node], &earlier[node]);
        cluster.start(node, "");
        cluster.remote().await_health();
        cluster.remote().text(line);
    }
    cluster.stop(&[0, 1]);
    for (folder, earlier) in lost.iter().zip(earlier) {
        std::fs::remove_dir_all(folder).expect("it is ours");
        std::fs::rename(earlier, folder).expect("it was copied");
    }
    cluster
}

fn moved_payment() -> Transfer {
    Transfer::new(1, 7, 1).between(1, 2).with_amount(5)
}

fn assert_only_the_new_group_books(cluster: &Cluster) {
    let (mut client, body) = (cluster.client(1), moved_payment().as_bytes().to_vec());
    until("group 0 answers the payment with UnknownGroup", || {
        let outcome = client.request(GroupId(0), CREATE_TRANSFERS, body.clone());
        let refusal = outcome.expect_err("the ledger has moved");
        matches!(refusal, ClientError::Refused(Status::UnknownGroup))
    });
    let paid = results_of(client_of(cluster).create_transfers(&[moved_payment()]));
    assert!(paid[0].is_created());
}

#[test]
fn a_group_that_has_lost_its_split_books_nothing_in_the_moved_ledger() {
    let mut cluster = with_lost_split(false);
    cluster.start(1, "");
    cluster.start(0, "--accept-loss 0");
    assert_only_the_new_group_books(&cluster);
}

/// Returns a cluster whose group 0 has forgotten its split. It refuses payments, because the new group is halted.
fn waiting_for_the_new_group() -> Cluster {
    let mut cluster = with_lost_split(true);
    cluster.start(1, "");
    cluster.start(0, "--accept-loss 0");
    let (mut client, body) = (cluster.client(1), moved_payment().as_bytes().to_vec());
    client.set_patience(Duration::from_millis(200));
    until("group 0 reports that it waits for group 1", || {
        let outcome = client.request(GroupId(0), CREATE_TRANSFERS, body.clone());
        outcome.expect_err("the payment would vanish");
        let status = |node| cluster.status(node).to_string();
        (status(0) + &status(1)).contains("group 1, which was split off it")
    });
    cluster
}

#[test]
fn a_group_that_has_lost_its_split_books_nothing_while_the_new_group_is_halted() {
    waiting_for_the_new_group();
}

#[test]
fn a_group_that_has_lost_its_split_books_nothing_after_the_second_accepted_loss() {
    let mut cluster = waiting_for_the_new_group();
    cluster.stop(&[0]);
    cluster.start(0, "--accept-loss 1");
    assert_only_the_new_group_books(&cluster);
}

/// Checks that the backup is intact and has no gap, and that it has the oldest chapter only once.
fn check_store(cluster: &Cluster) {
    cluster
        .local()
        .text("backup verify --replay --cold @cold --keys file:keys");
    cluster
        .local()
        .text("backup verify --without-keys --cold @cold");
    assert_eq!(
        cluster
            .local()
            .text("backup ls --cold @cold --keys file:keys")
            .matches("can be restored:")
            .count(),
        1
    );
    let is_first_chapter = |path: &&std::path::PathBuf| {
        path.to_string_lossy()
            .contains(&format!("/chapters/{0:012x}/{0:020}-0-", 0))
    };
    assert_eq!(
        objects_below(&cluster.path("cold"))
            .iter()
            .filter(is_first_chapter)
            .count(),
        1
    );
}

#[test]
fn encrypted_and_evicted_history_is_shared_and_the_times_around_a_split_are_restored() {
    let flags = format!("--keys file:keys --cold @cold {EVICTING}");
    let mut cluster = Cluster::of(1).flags(&flags).formatted();
    cluster.local().text("keys new keys");
    cluster.start_all("");
    let (shell, ledger, (number, payee)) = (cluster.remote(), client_of(&cluster), payee_in(1));
    let paid = while_paying(&ledger, |go_on| _ = go_on());
    let old = |at: u128| {
        Transfer::new((1 << 64) + at, number, 1)
            .between(payee - 1, payee)
            .with_amount(1)
    };
    for batch in 0..CHAPTERS {
        results_of(ledger.create_transfers(&Vec::from_iter(
            (batch * CHAPTER_ROWS..(batch + 1) * CHAPTER_ROWS).map(old),
        )));
    }
    cluster.await_eviction();
    let pay = |nth: u64| {
        results_of(ledger.create_transfers(&chain(paid as u64 + nth)))
            .iter()
            .map(|one| one.timestamp.get())
            .max()
    };
    let check = |ledger: &LedgerClient, chains: u128| {
        assert_eq!(
            results_of(ledger.create_transfers(&[old(5)]))[0].transfer_status(),
            Some(CreateTransferStatus::Exists)
        );
        assert_eq!(
            results_of(ledger.lookup_accounts(&[payee]))[0].credits_posted,
            paid + chains + CHAPTERS * CHAPTER_ROWS
        );
    };
    let before = pay(0);
    split_off(&shell, 1);
    let after = pay(1);
    check(&ledger, 2);
    shell.status_when(|status| status["backup"]["newest_ns"].as_u64() >= after);
    check_store(&cluster);
    // The restores must rebuild the shared chapter from the old group's log.
    cluster.kill(0);
    std::fs::remove_file(&objects_below(&cluster.path("cold/v2/0000000000000000/chapters"))[0])
        .expect("it is ours");
    let (store, keys) = (
        format!("file://{}", cluster.path("cold").display()),
        format!("--keys=file:{}", cluster.path("keys").display()),
    );
    for (groups, time) in [(1, before), (2, after)] {
        let mut restored = Cluster::of(1)
            .id(90 + groups)
            .cores(2)
            .flags(&keys)
            .unformatted();
        restored
            .restore(&store, time, &[&keys, "--segment=4MiB"])
            .expect("it is restored");
        restored.start_all("");
        check(&client_of(&restored), groups.into());
        assert_eq!(restored.remote().json("cluster assign")["groups"], groups);
    }
}

#[test]
#[ignore = "slow"]
fn the_benchmark_grows_and_shrinks_a_cluster_and_proves_every_transfer() {
    let folder = tempfile::tempdir().expect("a folder");
    let report = Shell::new(folder.path()).json(
        "bench grow --rate 200 --accounts 100 --duration 8s --preallocate 0 --html growth.html",
    );
    assert_eq!(
        (&report["failed"], &report["faults"]),
        (&json!(0), &json!([]))
    );
    assert!(
        ["log_bytes", "accounts"]
            .iter()
            .all(|name| report["shares"][name]
                .as_f64()
                .is_some_and(|share| share < 0.8)),
        "{report}"
    );
    assert!(
        std::fs::read_to_string(folder.path().join("growth.html"))
            .expect("a page")
            .contains("Latency over time")
    );
}

#[test]
fn a_reader_that_names_no_ledger_follows_all_ledgers_through_splits() {
    let cluster = Cluster::of(1).started();
    let (shell, client) = (cluster.remote(), client_of(&cluster));
    let account = |ledger: u32, side: u128| 10 * u128::from(ledger) + side;
    let pay = |round: u128| {
        let transfers = [1, 2, 3].map(|ledger| {
            let id = 10 * round + u128::from(ledger);
            Transfer::new(id, ledger, 1).between(account(ledger, 0), account(ledger, 1))
        });
        results_of(client.create_transfers(&transfers));
    };
    for ledger in 1..=3 {
        results_of(
            client.create_accounts(
                &[0, 1].map(|side| Account::new(account(ledger, side), ledger, 1)),
            ),
        );
    }
    let ids = |lines: &[Value]| {
        let mut ids = Vec::from_iter(
            lines
                .iter()
                .filter_map(|line| line["transfer"]["id"].as_u64()),
        );
        ids.sort_unstable();
        ids
    };
    let mut resumed = Vec::new();
    pay(1);
    read_on(&shell, "--count 2", &mut resumed);
    let mut follower = shell.command("changes --follow --count 9");
    let follower = follower
        .stdout(std::process::Stdio::piped())
        .spawn()
        .expect("it starts");
    for (round, ledgers) in [(2, "2,3"), (3, "3")] {
        shell.text(&format!("cluster split --ledgers {ledgers}"));
        pay(round);
        read_on(&shell, "", &mut resumed);
    }
    let all = [11, 12, 13, 21, 22, 23, 31, 32, 33];
    assert_eq!(ids(&resumed), all);
    let parse = |text: &str| {
        Vec::from_iter(
            text.lines()
                .filter_map(|line| serde_json::from_str::<Value>(line).ok()),
        )
    };
    let followed = follower.wait_with_output().expect("it ends").stdout;
    assert_eq!(ids(&parse(&String::from_utf8_lossy(&followed))), all);
    assert_eq!(ids(&parse(&shell.text("changes --first 3"))), all[3..]);
    let last = resumed.iter().find(|line| line["transfer"]["id"] == 31);
    let after_the_split = last
        .and_then(|line| line["number"].as_u64())
        .expect("it was printed")
        + 1;
    shell.refused(
        &format!("changes --first {after_the_split}"),
        &["was split", "--after"],
    );
}

#[test]
fn the_groups_of_many_splits_assign_disjoint_timestamps() {
    // With 33 groups, each split halves one group's share of the timestamps. The third split takes the share of a
    // group that is not involved in it.
    let cluster = Cluster::of(1).groups(33).started();
    let (shell, client) = (cluster.remote(), client_of(&cluster));
    let ledgers = [33, 66, 99, 132];
    for ledger in &ledgers[1..] {
        shell.text(&format!("cluster split --ledgers {ledger}"));
    }
    let mut remainders = BTreeSet::new();
    for ledger in ledgers {
        let ids = Vec::from_iter((0..4).map(|id| u128::from(10 * ledger + id)));
        let accounts = Vec::from_iter(ids.iter().map(|id| Account::new(*id, ledger, 1)));
        results_of(client.create_accounts(&accounts));
        let transfers = ids
            .iter()
            .map(|id| Transfer::new(*id, ledger, 1).between(ids[0], ids[1]));
        results_of(client.create_transfers(&Vec::from_iter(transfers)));
        let stored = results_of(client.lookup_transfers(&ids));
        let own = BTreeSet::from_iter(stored.iter().map(|one| one.timestamp.get() % (4 * 33)));
        assert_eq!(own.len(), 1, "ledger {ledger}");
        remainders.extend(own);
    }
    assert_eq!(remainders.len(), ledgers.len());
}

#[test]
fn a_cursor_that_no_url_can_hold_is_accepted_as_a_header() {
    // The cursor names groups that the cluster lacks, so the answer is a conflict if the request gets as far as reading
    // the stream.
    let cluster = Cluster::of(1).groups(300).with_http().started();
    let group = |group| format!("{group}_120000-0-5f3c09d1a2b47e66_1798520000000000000-1a2b3c4d");
    let cursor = Vec::from_iter((0..2_400).map(group)).join(".");
    assert!(cursor.len() > 128 << 10);
    let header = format!("Last-Event-ID: {cursor}\r\n");
    let (status, problem) = Http::of(&cluster, 0).request("GET /v1/changes", &header, "");
    assert!(
        status == 409 && problem.to_string().contains("group 300"),
        "{problem}"
    );
}
