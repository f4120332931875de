//! Tests `quorate members`, `format --join`, `upgrade` and `bench --roll` on real processes.

use std::collections::BTreeMap;
use std::fs;
use std::net::{SocketAddr, TcpStream};

use engine::{Layout, NodeAddress};
use net::handshake::LEVEL_MAX;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::caller::{CLUSTER, Caller, account, transfer};
use crate::ports::free_address;
use crate::processes::{Nodes, client, create_accounts, output_of, quorate, until};

/// A test cluster with two cores and three groups. At first its founding nodes are formatted, but
/// not running.
struct Site {
    running: BTreeMap<usize, Nodes>,
    /// The addresses of core 0 and of the gateway, indexed by node id.
    places: Vec<[SocketAddr; 2]>,
    base: TempDir,
}

/// Runs a `quorate` command, and returns whether it succeeded and the JSON that it printed.
fn run(line: &str, more: &[&str]) -> (bool, Value) {
    let words: Vec<&str> = line.split_whitespace().collect();
    let output = output_of(quorate(&words).args(more).arg("--output=json"));
    let text = if output.stdout.is_empty() {
        output.stderr
    } else {
        output.stdout
    };
    let document =
        serde_json::from_slice(&text).unwrap_or_else(|_| String::from_utf8_lossy(&text).into());
    (output.status.success(), document)
}

#[track_caller]
fn done((is_done, document): (bool, Value)) -> Value {
    assert!(is_done, "{document:#}");
    document
}

#[track_caller]
fn refused((is_done, document): (bool, Value), cause: &str) {
    assert!(
        !is_done && document.to_string().contains(cause),
        "{cause}: {document:#}"
    );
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
    fn found(founders: usize) -> Self {
        let site = Self {
            running: BTreeMap::new(),
            places: (0..=6).map(|_| [2, 1].map(free_address)).collect(),
            base: tempfile::tempdir().expect("a temporary folder"),
        };
        let nodes: Vec<String> = (1..=founders).map(|node| site.named(node)).collect();
        for node in 1..=founders {
            done(site.format(
                node,
                &format!(
                    "--node {node} --cores 2 --groups 3 --segment 4MiB --nodes {}",
                    nodes.join(",")
                ),
            ));
        }
        site
    }

    fn named(&self, node: usize) -> String {
        format!("{node}={}", self.places[node][0])
    }

    fn dir(&self, node: usize) -> String {
        self.base
            .path()
            .join(node.to_string())
            .display()
            .to_string()
    }

    fn at(&self) -> String {
        let all: Vec<String> = self
            .running
            .keys()
            .map(|node| self.places[*node][0].to_string())
            .collect();
        all.join(",")
    }

    fn format(&self, node: usize, flags: &str) -> (bool, Value) {
        run(
            &format!("format --cluster {CLUSTER} {flags} --data-dir"),
            &[&self.dir(node)],
        )
    }

    fn join(&self, node: usize, flags: &str) -> (bool, Value) {
        self.format(
            node,
            &format!(
                "--join {} --address {} {flags}",
                self.at(),
                self.places[node][0]
            ),
        )
    }

    fn start(&mut self, node: usize, more: &[&str]) {
        let gateway = self.places[node][1];
        let flags = [
            "--election-timeout=500ms",
            "--awake-us=0",
            "--tigerbeetle",
            &gateway.to_string(),
        ];
        self.running.remove(&node);
        self.running.insert(
            node,
            Nodes::start(&[self.dir(node)], "threads", &[&flags, more].concat()),
        );
        until("the gateway is open", || {
            TcpStream::connect(gateway).is_ok()
        });
    }

    fn order(&self, line: &str) -> (bool, Value) {
        let timeout = if line.contains("--timeout") {
            ""
        } else {
            "--timeout 2m"
        };
        run(
            &format!("{line} {timeout} --cluster {CLUSTER} --at {}", self.at()),
            &[],
        )
    }

    fn await_states(&self, states: &[&str]) {
        until("the nodes are as expected", || {
            column(&self.order("members").1, "is") == json!(states)
        });
    }

    /// Transfers the amount 1 in each group through the node's gateway, and checks that the
    /// credited balance is then `count`.
    fn pay(&self, node: usize, count: u128) {
        let mut caller = Caller::registered(self.places[node][1], count);
        for ledger in 1..=3 {
            let [debit, credit] = [10, 20].map(|id| id + u128::from(ledger));
            caller.create_accounts(&[account(debit, ledger), account(credit, ledger)]);
            caller.create_transfers(&[transfer(100 * count + debit, ledger, debit, credit)]);
            assert_eq!(caller.balance(credit), (0, count));
        }
    }
}

#[test]
fn a_cluster_grows_from_one_node_and_outlives_its_founder() {
    let mut site = Site::found(1);
    site.start(1, &[]);
    site.pay(1, 1);
    assert_eq!(done(site.join(2, ""))["node"], 2);
    done(site.join(3, "--node 3"));
    site.start(2, &[]);
    let add = format!(
        "members --add {},3=localhost:{}",
        site.places[2][0],
        site.places[3][0].port()
    );
    refused(
        site.order(&format!("{add} --timeout 1s")),
        "node 3 does not answer",
    );
    let halfway = done(site.order("members"));
    assert_eq!(
        column(&halfway, "to_be"),
        json!(["voter", "voter", "voter"])
    );
    assert!(
        halfway["open"].to_string().contains("node 3"),
        "{halfway:#}"
    );
    site.start(3, &[]);
    done(site.order(&add));
    let rested = done(site.order("members --rest 1"));
    assert_eq!(
        (&rested["nodes"][0]["leads"], &rested["commit"]),
        (&json!(0), &json!(2))
    );
    site.pay(1, 2);

    // Node 2 is down during the change, and returns to find only node 4, which it does not know.
    site.running.remove(&2);
    done(site.join(4, ""));
    site.start(4, &[]);
    let replace = format!("members --replace 1={}", site.named(4));
    let cost = done(site.order(&format!("{replace} --dry-run")))["cost"].to_string();
    assert!(
        cost.contains("no further node may fail until node 4"),
        "{cost}"
    );
    refused(site.order("members --remove 3"), "the cluster would stop");
    for _ in 0..2 {
        assert_eq!(
            column(&done(site.order(&replace)), "node"),
            json!([4, 2, 3])
        );
    }
    site.running.retain(|node, _| *node == 4);
    site.start(2, &[]);
    site.pay(2, 3);
    a_disk_is_lost_and_a_node_moves(site);
}

fn a_disk_is_lost_and_a_node_moves(mut site: Site) {
    fs::remove_dir_all(site.dir(3)).expect("its disk is lost");
    refused(site.join(3, "--node 1"), "node 1 was removed");
    refused(site.join(3, "--node 2"), "node 2 is running");
    done(site.join(3, "--node 3"));
    site.start(3, &["--lost-disk"]);
    site.await_states(&["voter"; 3]);
    site.running.remove(&4);
    site.pay(3, 4);

    let known = [3, 4].map(|id| NodeAddress {
        id,
        address: site.places[id as usize][0],
    });
    site.places[4] = site.places[6];
    done(site.order(&format!("members --add {}", site.named(4))));
    site.start(4, &["--nodes", &site.named(4)]);
    done(site.order("members --rest 2,3"));
    site.pay(3, 5);
    // One client does not know the leader at all, and the other knows only its old address.
    for count in [1, 2] {
        create_accounts(&mut client(
            &Layout::new(CLUSTER, known[..count].to_vec(), 2, 3),
            count as u128,
        ));
    }
    refused(
        site.order(&format!("members --add {}", site.named(1))),
        "cannot be used again",
    );
}

#[test]
fn quorums_change_and_what_cannot_work_is_refused() {
    let mut site = Site::found(4);
    (1..=4).for_each(|node| site.start(node, &[]));
    until("all have met", || {
        site.order("members").1["level"] == LEVEL_MAX
    });
    let sizes = |line| {
        let report = done(site.order(line));
        json!([report["election"], report["commit"]])
    };
    assert_eq!(sizes("members --commit 3"), json!([3, 3]));
    for (line, to_be) in [
        ("members --rest 4", "resting"),
        ("members --resume 4", "voter"),
    ] {
        assert_eq!(column(&done(site.order(line)), "to_be")[3], to_be);
    }
    assert_eq!(sizes("members --election 4"), json!([4, 2]));
    for (flags, cause) in [
        ("--remove 4", "do not fit 3 nodes"),
        ("--election 2", "do not fit 4 nodes"),
        ("--remove 9", "node 9 is not a member"),
        ("--remove 1,2,3,4", "0 nodes would be left"),
        ("--rest 1,2,3,4", "none lead"),
        ("--add 5", "5=HOST:PORT"),
        ("--replace 2=2", "--lost-disk"),
        ("--add 4,4", "two new nodes have the id 4"),
        (
            &format!("--add 5={}", site.places[1][0]),
            "node 1 listens at",
        ),
        (
            &format!("--add {}", site.places[5][0]),
            "no node answers at",
        ),
    ] {
        refused(site.order(&format!("members {flags}")), cause);
    }
    assert_eq!(sizes("members --remove 4 --quorums auto"), json!([2, 2]));
    site.pay(1, 1);
    site.running.remove(&4);
    until("it is healthy", || {
        run(
            &format!("status --cluster {CLUSTER} --addresses {}", site.at()),
            &[],
        )
        .0
    });
}

#[test]
fn folders_of_an_older_program_keep_their_level_until_the_upgrade() {
    let mut site = Site::found(3);
    for node in 1..=3 {
        let path = format!("{}/quorate.toml", site.dir(node));
        let text = fs::read_to_string(&path).expect("formatted");
        let is_kept = |line: &&str| {
            !["# level", "# founders", "# crc32"]
                .iter()
                .any(|new| line.starts_with(new))
        };
        let text: String = text.split_inclusive('\n').filter(is_kept).collect();
        fs::write(
            path,
            format!("{text}# crc32 {:08x}\n", crc32fast::hash(text.as_bytes())),
        )
        .expect("writable");
        site.start(node, &[]);
    }
    site.await_states(&["voter"; 3]);
    site.pay(1, 1);
    done(site.order("upgrade --dry-run"));
    refused(site.order("members --rest 1"), "its level is 0");
    site.running.remove(&3);
    refused(site.order("upgrade"), "does not answer");
    assert_eq!(done(site.order("upgrade --without 3"))["level_before"], 0);
    site.running.clear();
    (2..=3).for_each(|node| site.start(node, &[]));
    site.pay(3, 2);
    assert_eq!(done(site.order("members"))["level"], LEVEL_MAX);
}

#[test]
fn an_address_for_a_node_that_the_cluster_never_had_is_warned_of() {
    let site = Site::found(1);
    let flags = ["--nodes", &site.named(4)];
    crate::operator::Node::start(site.dir(1).as_ref(), &flags).says("node 4 is not in the layout");
}

fn roll(more: &[&str], last: &str) {
    let load = "--io threads --groups 2 --rate 5000 --batch 100 --accounts 100 --duration 3s";
    let report = done(run(&format!("bench --roll {load}"), more));
    assert!(
        report["requests"].as_u64() > Some(0) && report["events"].to_string().contains(last),
        "{report:#}"
    );
}

#[test]
fn all_nodes_are_replaced_under_load() {
    roll(
        &["--start-flag=--snapshot-after=256KiB"],
        "node 3 is removed",
    );
}

#[test]
fn an_older_program_is_replaced_under_load() {
    match std::env::var("OLDER_QUORATE") {
        Ok(older) => roll(&["--from", &older], "the level is raised"),
        Err(_) => crate::skipping::skip(
            "OLDER_QUORATE",
            "set it to an older binary, which .ci/older builds",
        ),
    }
}
