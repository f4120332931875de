//! Tests clusters whose groups live on some of their nodes (`quorate cluster members --copies`).

mod demands;
mod rebalancing;

use std::collections::BTreeSet;

use engine::{Account, LedgerClient, Transfer};
use net::demand::Durability;
use serde_json::Value;

use crate::caller::{account, transfer};
use crate::chain_load::{GROUPS, assert_paid, while_paying};
use crate::cluster::{Cluster, await_port};
use crate::processes::{CLUSTER, PRODUCTION_CHAPTER_ROWS, results_of, until};
use crate::shell::{Shell, trouble};

/// The first id of the accounts and transfers that are not part of the chains.
const OTHER_IDS: u128 = 1 << 64;

fn site_of(node: usize) -> usize {
    node % 3
}

fn start(cluster: &mut Cluster, node: usize, flags: &str) {
    cluster.start(node, &format!("--location site-{} {flags}", site_of(node)));
}

/// Returns three running nodes at three sites, with addresses for as many as `nodes`.
fn founded(nodes: usize) -> Cluster {
    let plan = Cluster::of(3).groups(GROUPS).with_gateways();
    let mut cluster = plan.chapter_rows(PRODUCTION_CHAPTER_ROWS).formatted();
    (3..nodes).for_each(|_| _ = cluster.add().expect("free ports"));
    (0..3).for_each(|node| start(&mut cluster, node, ""));
    operator(&cluster).await_health();
    cluster
}

/// Returns a shell that knows only one running node.
fn operator(cluster: &Cluster) -> Shell {
    let address = cluster.address(cluster.running().last().expect("a node runs"));
    cluster
        .local()
        .with(&format!("--cluster {CLUSTER} --addresses {address}"))
}

fn change(cluster: &Cluster, flags: &str) -> Value {
    operator(cluster).json(&format!("cluster members --timeout 2m {flags}"))
}

/// Formats a node, and returns the value for `--add` that names it.
fn format_to_join(cluster: &Cluster, node: usize) -> String {
    let peer = cluster.address(cluster.running().next().expect("a node runs"));
    let (id, address) = (node + 1, cluster.address(node));
    cluster.local().text(&format!(
        "format --cluster {CLUSTER} --node {id} --join {peer} --address {address} --data-dir node-{id}"
    ));
    format!("{id}={address}")
}

/// Formats and starts a node, and returns the value for `--add` that names it.
fn join(cluster: &mut Cluster, node: usize, flags: &str) -> String {
    let named = format_to_join(cluster, node);
    start(cluster, node, flags);
    named
}

/// Returns the nodes of each group, counted from 0.
fn holders(report: &Value) -> Vec<BTreeSet<usize>> {
    let nodes = |group: &Value| {
        let ids = group["is_on"].as_array().into_iter().flatten();
        ids.map(|id| id.as_u64().expect("an id") as usize - 1)
            .collect()
    };
    report["assignment"]
        .as_array()
        .expect("a list")
        .iter()
        .map(nodes)
        .collect()
}

/// Pays in every group through the gateway of each running node.
fn pay_through_every_node(cluster: &Cluster) {
    for node in cluster.running() {
        let mut caller = cluster.caller(node, 100 + node as u128);
        for ledger in 1..=GROUPS {
            let id = 9 * OTHER_IDS + 100 * node as u128 + 2 * u128::from(ledger);
            caller.create_accounts(&[account(id, ledger), account(id + 1, ledger)]);
            caller.create_transfers(&[transfer(id, ledger, id, id + 1)]);
            assert_eq!(caller.balance(id + 1), (0, 1));
        }
    }
}

#[test]
fn any_node_serves_any_group_also_after_all_have_restarted() {
    let mut cluster = founded(3);
    let ledger = LedgerClient::new(cluster.layout()).expect("a client");
    let paid = while_paying(&ledger, |await_payments| {
        let report = change(&cluster, "--copies 1");
        assert!(
            (0..3).all(|node| report["nodes"][node]["votes"] == GROUPS / 3),
            "{report:#}"
        );
        assert_eq!(holders(&change(&cluster, "--copies 1")), holders(&report));
        await_payments();
    });
    cluster.kill_all();
    (0..3).for_each(|node| start(&mut cluster, node, ""));
    operator(&cluster).await_health();
    pay_through_every_node(&cluster);
    change(&cluster, "--copies 3");
    cluster.kill(0);
    assert_paid(&ledger, &mut cluster.client(1), paid);
}

#[test]
fn a_sole_founder_with_a_new_disk_does_not_found_its_former_groups_again() {
    let mut cluster = Cluster::of(1).groups(GROUPS).with_gateways().started();
    (1..4).for_each(|_| _ = cluster.add().expect("free ports"));
    operator(&cluster).await_health();
    let ledger = LedgerClient::new(cluster.layout()).expect("a client");
    let paid = while_paying(&ledger, |await_payments| _ = await_payments());
    let new = Vec::from_iter((1..4).map(|node| join(&mut cluster, node, "")));
    let report = change(&cluster, &format!("--copies 3 --add {}", new.join(",")));
    assert!(holders(&report).iter().any(|nodes| !nodes.contains(&0)));
    for flags in ["", "--lost-disk --accept-loss all"] {
        cluster.kill(0);
        cluster.wipe(0).expect("the folder is ours");
        join(&mut cluster, 0, flags);
        operator(&cluster).await_health();
        assert_paid(&ledger, &mut cluster.client(1), paid);
        let log = cluster.log(0).text();
        assert!(!log.contains("no other node has a copy"), "{log}");
    }
}

#[test]
fn a_sole_founder_that_is_formatted_again_does_not_serve_its_lost_group_empty() {
    let mut cluster = Cluster::of(1).groups(2).started();
    cluster.add().expect("free ports");
    operator(&cluster).await_health();
    let new = join(&mut cluster, 1, "");
    await_port(cluster.address(1));
    change(&cluster, &format!("--copies 1 --add {new}"));
    cluster.kill(0);
    cluster.wipe(0).expect("the folder is ours");
    cluster.local().text(&format!(
        "format --cluster {CLUSTER} --node 1 --nodes 1={} --groups 2 --segment 4MiB --data-dir node-1",
        cluster.address(0)
    ));
    cluster.start(0, "");
    let has_withdrawn =
        |_, status: &Value| crate::shell::trouble(status, "replica_diverged", "").is_some();
    let status = format!("status --addresses {}", cluster.address(0));
    cluster.local().until(&status, has_withdrawn);
}

#[test]
fn a_node_with_the_only_copy_of_a_group_on_its_second_core_is_removed() {
    let cluster = Cluster::of(3).groups(3).cores(2).started();
    operator(&cluster).await_health();
    assert_eq!(
        holders(&change(&cluster, "--copies 1"))[1],
        BTreeSet::from([1])
    );
    let after = holders(&change(&cluster, "--remove 2"));
    assert!(
        after
            .iter()
            .all(|nodes| nodes.len() == 1 && !nodes.contains(&1)),
        "{after:?}"
    );
}

#[test]
fn a_group_goes_on_from_its_last_copy_when_the_loss_is_accepted() {
    let mut cluster = founded(4);
    let ledger = LedgerClient::new(cluster.layout()).expect("a client");
    let paid = while_paying(&ledger, |await_payments| _ = await_payments());
    let new = join(&mut cluster, 3, "");
    change(&cluster, &format!("--copies 3 --add {new}"));
    operator(&cluster).await_health();
    // A start without `--accept-loss` clears any record that this flag is used up, so the flag takes effect below.
    start(&mut cluster, 0, "");
    operator(&cluster).await_health();
    // Nodes 2 and 3 are alone at their sites, so they have every group.
    [1, 2].into_iter().for_each(|node| cluster.kill(node));
    for node in [1, 2] {
        cluster.wipe(node).expect("the folder is ours");
        join(&mut cluster, node, "--lost-disk");
    }
    operator(&cluster)
        .status_when(|status| status.to_string().contains("quorate start --accept-loss"));
    for node in [0, 3] {
        cluster.kill(node);
        start(&mut cluster, node, "--accept-loss all");
    }
    operator(&cluster).await_health();
    assert_paid(&ledger, &mut cluster.client(1), paid);
}

#[test]
#[ignore = "slow"]
fn a_move_that_an_accepted_loss_has_discarded_does_not_return_with_an_old_disk() {
    let mut cluster = Cluster::of(3).groups(4).formatted();
    cluster.add().expect("free ports");
    (0..3).for_each(|node| _ = cluster.start(node, "--location one"));
    operator(&cluster).await_health();
    let replace_disk = |cluster: &mut Cluster, node| {
        cluster.kill(node);
        cluster.wipe(node).expect("the folder is ours");
        operator(cluster).until("cluster members", |is_done, _| is_done);
        format_to_join(cluster, node);
        cluster.start(node, "--lost-disk --location one");
    };
    let new = format_to_join(&cluster, 3);
    cluster.start(3, "--location one");
    await_port(cluster.address(3));
    // A clean stop records that the cluster's founding entry is committed.
    operator(&cluster).json("cluster upgrade");
    cluster.stop(&[2]);
    change(&cluster, &format!("--copies 3 --add {new}"));
    // Node 3 has missed the move, and the groups continue from its disk.
    cluster.kill_all();
    cluster.start(2, "--accept-loss all --location one");
    replace_disk(&mut cluster, 1);
    let led = |status: &Value, node: &str| status["leaders"][node].as_u64().unwrap_or(0);
    operator(&cluster).status_when(|status| led(status, "2") + led(status, "3") == 4);
    // Until a group has committed something, the longer log of node 1 could still win.
    for ledger in 1..=4 {
        operator(&cluster).json(&format!("account create {ledger} --ledger {ledger}"));
    }
    cluster.start(0, "--location one");
    operator(&cluster).status_when(|status| trouble(status, "replica_diverged", "").is_some());
    let has_no_move = |_, report: &Value| {
        report["nodes"].as_array().map(Vec::len) == Some(3) && report["assignment"].is_null()
    };
    operator(&cluster).until("cluster members", has_no_move);
    replace_disk(&mut cluster, 0);
    operator(&cluster).await_health();
    assert!(has_no_move(true, &change(&cluster, "")));
}

#[test]
fn an_impossible_assignment_is_refused_with_its_cause_and_changes_nothing() {
    let mut cluster = founded(4);
    // The client checks a durability demand against the cluster's present members, not against the members at the time
    // when it connected.
    let client = LedgerClient::connect_by_name(CLUSTER, &[cluster.address(0).into()], None)
        .expect("a client");
    let before = holders(&change(&cluster, "--copies 2"));
    let absent = format!("--add 4={}", cluster.address(3));
    let demands = [
        Durability::Copies(2),
        Durability::Copies(3),
        Durability::CopyOn(1),
    ];
    assert_eq!(
        demands.map(|demand| client.with_durability(demand).is_ok()),
        [true, false, false]
    );
    cluster.kill(0);
    for (flags, cause) in [
        ("--copies 4", "4 copies of each group need 4 nodes"),
        ("--remove 1,2", "give --copies 1"),
        ("--commit 3", "do not fit 2 nodes"),
        (&absent, "node 4 does not answer; start it first"),
        ("--remove 1", "and only 1 of them answer"),
    ] {
        let (code, printed) =
            operator(&cluster).run(&format!("cluster members --output json {flags}"));
        assert!(code != Some(0) && printed.contains(cause), "{printed}");
    }
    start(&mut cluster, 0, "");
    operator(&cluster).await_health();
    assert_eq!(holders(&change(&cluster, "")), before);
}

#[test]
fn no_copy_is_added_beside_one_whose_site_is_unknown() {
    let mut cluster = founded(4);
    change(&cluster, "--copies 3");
    let new = join(&mut cluster, 3, "");
    (0..3).for_each(|node| cluster.kill(node));
    (0..2).for_each(|node| start(&mut cluster, node, ""));
    let line = format!(
        "cluster members --copies 4 --add {new} --dry-run --addresses {}",
        cluster.address(0)
    );
    cluster.local().until(&line, |_, report| {
        report.to_string().contains("the site of node 3 is unknown")
    });
}
