//! Tests `quorate cluster members`, `format --join`, `upgrade` and `bench roll` on real processes.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use engine::{Layout, NodeAddress};

use serde_json::{Value, json};

use crate::caller::{account, transfer};
use crate::cluster::{Cluster, Log};
use crate::processes::{CLUSTER, client, create_accounts, until};
use crate::shell::Shell;

/// A cluster with two cores and three groups, and spare addresses up to the id 6. Its methods take the
/// ids of nodes. At first the founding nodes are formatted, but not running.
struct Site(Cluster);

struct Outcome {
    is_done: bool,
    document: Value,
}

#[track_caller]
fn done(outcome: Outcome) -> Value {
    assert!(outcome.is_done, "{:#}", outcome.document);
    outcome.document
}

#[track_caller]
fn refused(outcome: Outcome, cause: &str) {
    let text = outcome.document.to_string();
    assert!(!outcome.is_done && text.contains(cause), "{cause}: {text}");
}

fn column(report: &Value, name: &str) -> Value {
    report["nodes"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|node| node[name].clone())
        .collect()
}

impl Site {
    fn found(founders: u32) -> Self {
        let plan = Cluster::of(founders).cores(2).groups(3).with_gateways();
        let mut cluster = plan.formatted();
        (founders..6).for_each(|_| _ = cluster.add().expect("free ports"));
        Self(cluster)
    }

    fn address(&self, node: usize) -> SocketAddr {
        self.0.address(node - 1)
    }

    fn named(&self, node: usize) -> String {
        format!("{node}={}", self.address(node))
    }

    /// Returns the addresses of the running nodes.
    fn at(&self) -> String {
        let addresses = self.0.running().map(|node| self.0.address(node));
        Vec::from_iter(addresses.map(|address| address.to_string())).join(",")
    }

    fn run(&self, line: &str) -> Outcome {
        let (is_done, document) = self.0.local().report(line);
        Outcome { is_done, document }
    }

    fn join(&self, node: usize, flags: &str) -> Outcome {
        let (at, address) = (self.at(), self.address(node));
        self.run(&format!(
            "format --cluster {CLUSTER} --join {at} --address {address} {flags} --data-dir node-{node}"
        ))
    }

    fn start(&mut self, node: usize, flags: &str) -> Log {
        self.0.start(node - 1, flags)
    }

    fn kill(&mut self, node: usize) {
        self.0.kill(node - 1);
    }

    fn command(&self, line: &str) -> Outcome {
        let timeout = if line.contains("--timeout") {
            ""
        } else {
            "--timeout 2m"
        };
        let line = format!(
            "{line} {timeout} --cluster {CLUSTER} --addresses {}",
            self.at()
        );
        self.run(&line)
    }

    fn await_states(&self, states: &[&str]) {
        until("the nodes are as expected", || {
            column(&self.command("cluster members").document, "is") == json!(states)
        });
    }

    /// Transfers the amount 1 in each group through the node's gateway, and checks that the
    /// credited balance is then `count`.
    fn pay(&self, node: usize, count: u128) {
        let mut caller = self.0.caller(node - 1, count);
        for ledger in 1..=3 {
            let [debit, credit] = [10, 20].map(|id| id + u128::from(ledger));
            caller.create_accounts(&[account(debit, ledger), account(credit, ledger)]);
            caller.create_transfers(&[transfer(100 * count + debit, ledger, debit, credit)]);
            assert_eq!(caller.balance(credit), (0, count));
        }
    }
}

#[test]
fn a_sole_founder_that_is_formatted_again_does_not_bring_its_own_ledger_into_the_cluster() {
    let mut site = Site::found(1);
    site.start(1, "");
    site.pay(1, 1);
    for node in [2, 3] {
        done(site.join(node, &format!("--node {node}")));
        site.start(node, "");
    }
    done(site.command(&format!(
        "cluster members --add {},{}",
        site.named(2),
        site.named(3)
    )));
    site.0.kill_all();
    fs::remove_dir_all(site.0.path("node-1")).expect("it is ours");
    let founder = site.named(1);
    done(site.run(&format!(
        "format --cluster {CLUSTER} --node 1 --nodes {founder} --cores 2 --groups 3 --segment 4MiB --data-dir node-1"
    )));
    let mut log = site.start(1, "");
    site.pay(1, 1);
    for node in [2, 3] {
        site.start(node, "");
    }
    log.says("was formatted as a new cluster of one node");
    until("the node stays out of all groups", || {
        let status = site.0.remote().document("status").to_string();
        status.contains("replica_diverged") && status.contains("--join")
    });
    site.pay(2, 2);

    site.kill(1);
    fs::remove_dir_all(site.0.path("node-1")).expect("it is ours");
    done(site.join(1, "--node 1"));
    site.start(1, "--lost-disk");
    site.pay(1, 3);
}

#[test]
#[ignore = "slow"]
fn a_cluster_grows_from_one_node_and_outlives_its_founder() {
    let mut site = Site::found(1);
    site.start(1, "");
    site.pay(1, 1);
    assert_eq!(done(site.join(2, ""))["node"], 2);
    done(site.join(3, "--node 3"));
    site.start(2, "");
    let add = format!(
        "cluster members --add {},3=localhost:{}",
        site.address(2),
        site.address(3).port()
    );
    refused(
        site.command(&format!("{add} --timeout 1s")),
        "node 3 does not answer",
    );
    let halfway = done(site.command("cluster members"));
    assert_eq!(
        column(&halfway, "to_be"),
        json!(["voter", "voter", "voter"])
    );
    assert!(
        halfway["open"].to_string().contains("node 3"),
        "{halfway:#}"
    );
    site.start(3, "");
    done(site.command(&add));
    let rested = done(site.command("cluster members --rest 1"));
    assert_eq!(
        (&rested["nodes"][0]["leads"], &rested["commit"]),
        (&json!(0), &json!(2))
    );
    site.pay(1, 2);

    // Node 2 is down during the change. When it returns, the only running peer is node 4, which it has never heard of.
    site.kill(2);
    done(site.join(4, ""));
    site.start(4, "");
    let replace = format!("cluster members --replace 1={}", site.named(4));
    let cost = done(site.command(&format!("{replace} --dry-run")))["cost"].to_string();
    assert_contains!(cost, "no further node may fail until node 4");
    refused(
        site.command("cluster members --remove 3"),
        "the cluster would stop",
    );
    for _ in 0..2 {
        assert_eq!(
            column(&done(site.command(&replace)), "node"),
            json!([4, 2, 3])
        );
    }
    (1..=3).for_each(|node| site.kill(node));
    site.start(2, "");
    site.pay(2, 3);
    a_disk_is_lost_and_a_node_moves(site);
}

fn a_disk_is_lost_and_a_node_moves(mut site: Site) {
    site.0.wipe(2).expect("its disk is lost");
    refused(site.join(3, "--node 1"), "node 1 was removed");
    refused(site.join(3, "--node 2"), "node 2 is running");
    done(site.join(3, "--node 3"));
    site.start(3, "--lost-disk");
    site.await_states(&["voter"; 3]);
    site.kill(4);
    site.pay(3, 4);

    let known = [3, 4].map(|id| NodeAddress {
        id,
        address: site.address(id as usize),
    });
    site.0.target.nodes[3].base = site.address(6);
    site.0.ports[3] = site.0.ports[5];
    done(site.command(&format!("cluster members --add {}", site.named(4))));
    site.start(4, &format!("--nodes {}", site.named(4)));
    done(site.command("cluster members --rest 2,3"));
    site.pay(3, 5);
    // One client does not know the leader at all, and the other knows only its old address.
    for count in [1, 2] {
        create_accounts(&mut client(
            &Layout::new(CLUSTER, known[..count].to_vec(), 2, 3),
            count as u128,
        ));
    }
    refused(
        site.command(&format!("cluster members --add {}", site.named(1))),
        "cannot be used again",
    );
}

#[test]
fn quorums_change_and_what_cannot_work_is_refused() {
    let mut site = Site::found(4);
    (1..=4).for_each(|node| _ = site.start(node, ""));
    site.await_states(&["voter"; 4]);
    let sizes = |line| {
        let report = done(site.command(line));
        json!([report["election"], report["commit"]])
    };
    assert_eq!(sizes("cluster members --commit 3"), json!([3, 3]));
    for (line, to_be) in [
        ("cluster members --rest 4", "resting"),
        ("cluster members --resume 4", "voter"),
    ] {
        assert_eq!(column(&done(site.command(line)), "to_be")[3], to_be);
    }
    assert_eq!(sizes("cluster members --election 4"), json!([4, 2]));
    for (flags, cause) in [
        ("--remove 4", "do not fit 3 nodes"),
        ("--election 2", "do not fit 4 nodes"),
        ("--remove 9", "node 9 is not a member"),
        ("--remove 1,2,3,4", "0 nodes would be left"),
        ("--rest 1,2,3,4", "none lead"),
        ("--add 5", "5=HOST:PORT"),
        ("--replace 2=2", "--lost-disk"),
        ("--add 4,4", "two new nodes have the id 4"),
        (&format!("--add 5={}", site.address(1)), "node 1 listens at"),
        (&format!("--add {}", site.address(5)), "no node answers at"),
    ] {
        refused(site.command(&format!("cluster members {flags}")), cause);
    }
    assert_eq!(
        sizes("cluster members --remove 4 --quorums auto"),
        json!([2, 2])
    );
    site.pay(1, 1);
    site.kill(4);
    let status = format!("status --cluster {CLUSTER} --addresses {}", site.at());
    until("it is healthy", || site.0.local().succeeds(&status));
}

#[test]
fn an_address_for_a_node_that_the_cluster_never_had_is_warned_of() {
    let mut site = Site::found(1);
    site.start(1, &format!("--nodes {}", site.named(4)))
        .says("node 4 is not in the layout");
}

fn roll(more: &str, last: &str) {
    let load = "--groups 2 --rate 5000 --batch 100 --accounts 100 --duration 3s";
    let report = Shell::new(Path::new(".")).json(&format!("bench roll {load} {more}"));
    assert!(
        report["requests"].as_u64() > Some(0) && report["events"].to_string().contains(last),
        "{report:#}"
    );
}

#[test]
#[ignore = "slow"]
fn all_nodes_are_replaced_under_load() {
    roll("--start-flag=--snapshot-after=256KiB", "node 3 is removed");
}

#[test]
#[ignore = "slow"]
fn an_older_program_is_replaced_under_load() {
    match std::env::var("OLDER_QUORATE") {
        Ok(older) => roll(&format!("--older {older}"), "the upgrade is complete"),
        Err(_) => crate::skipping::skip(
            "OLDER_QUORATE",
            "set it to the binary of the last release, which .ci/older builds",
        ),
    }
}
