//! Tests everyday operation from the command line: host names, changed addresses, environment files
//! and log lines.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use engine::{GroupId, Layout, NodeAddress};
use ledger::account::Account;
use ledger::instruction::operation;
use net::client::ClientConnection;
use rustix::process::Signal;
use zerocopy::IntoBytes;

use crate::cluster::{Cluster, Log, Node};
use crate::ports::free_address;
use crate::processes::{CLUSTER, KillOnDrop, create_accounts, filler, outcome, quorate, until};

/// Formats a node's folder with any text for `--nodes`, for lists that the testbed cannot produce.
pub(crate) fn format(dir: &Path, node: &str, nodes: &str) {
    format_as(quorate(&[]), dir, node, nodes);
}

fn format_as(mut command: Command, dir: &Path, node: &str, nodes: &str) {
    let cluster = CLUSTER.to_string();
    let flags = ["--cluster", &cluster, "--node", node, "--segment", "4MiB"];
    command.args(["format", "--nodes", nodes]);
    let (code, printed) = outcome(command.arg("--data-dir").arg(dir).args(flags));
    assert_eq!(code, Some(0), "{printed}");
}

pub(crate) fn lone(address: SocketAddr) -> Layout {
    Layout::new(CLUSTER, vec![NodeAddress { id: 1, address }], 1, 1)
}

#[test]
fn the_log_says_who_and_why_from_the_start_to_the_end() {
    let cluster = Cluster::of(1).started();
    let (mut log, address) = (cluster.log(0), cluster.address(0));
    let start = log.says("starts: version");
    assert_contains!(start, &format!("listens on {address}"));
    log.says(&format!("settings: driver {:?}", cluster.options.io));
    log.says("node 1: core 0 has read its log");
    log.says("node 1, core 0: group 0: this node leads");
    let stranger = ClientConnection::connect(address, CLUSTER + 1, Duration::from_secs(60));
    assert!(stranger.is_err(), "it is for another cluster");
    let refused = log.says("connection from 127.0.0.1 refused");
    assert_contains!(refused, "another cluster");
    cluster.signal(0, Signal::TERM);
    log.says("node 1: has stopped");
}

#[test]
fn status_says_what_it_waits_for_and_the_node_does_not_log_a_command_without_a_cluster() {
    let mut cluster = Cluster::of(1).formatted();
    let line = format!("status --until healthy --addresses {}", cluster.at());
    let (mut command, path) = (cluster.local().command(&line), cluster.path("status.log"));
    command.stderr(std::fs::File::create(&path).expect("a file"));
    let mut waiting = KillOnDrop(command.spawn().expect("the binary runs"));
    let mut progress = Log::new(path);
    let first = progress.says("waiting until healthy: ");
    assert_contains!(first, &cluster.at());
    let mut log = cluster.start(0, "");
    until("the command ends", || {
        let ended = waiting.0.try_wait().expect("it is ours");
        ended.inspect(|status| assert!(status.success())).is_some()
    });
    cluster.signal(0, Signal::TERM);
    log.says("node 1: has stopped");
    assert!(!log.text().contains("another cluster"), "{}", log.text());
}

/// Runs the command `verb` against the node at `address`, and returns its exit code and output.
fn run_at(verb: &str, cluster: u64, address: SocketAddr) -> (Option<i32>, String) {
    let mut command = quorate(&Vec::from_iter(verb.split(' ').chain(["--output", "text"])));
    let (cluster, host) = (cluster.to_string(), format!("localhost:{}", address.port()));
    command.args(["--cluster", &cluster, "--addresses", &host]);
    outcome(&mut command)
}

#[test]
fn a_wrong_cluster_number_is_told_with_its_origin_and_the_right_one() {
    let cluster = Cluster::of(1).started();
    let (mut log, address) = (cluster.log(0), cluster.address(0));
    log.says("this node leads");
    let wrong = CLUSTER + 1;
    for verb in ["status", "debug log"] {
        let (code, printed) = run_at(verb, wrong, address);
        assert_eq!(code, Some(1), "{printed}");
        for part in [
            "error[E4003]: the other end belongs to another cluster".to_owned(),
            format!("the other end belongs to cluster {CLUSTER}\n"),
            format!("where     --cluster {wrong}\n"),
            format!("use --cluster {CLUSTER}\n"),
        ] {
            assert!(
                printed.contains(&part),
                "{verb}: {part} is missing: {printed}"
            );
        }
    }
    let mut command = quorate(&["status", "--addresses", &address.to_string()]);
    command.env("QUORATE_CLUSTER", wrong.to_string());
    let (_, printed) = outcome(&mut command);
    let origin = format!("where     QUORATE_CLUSTER={wrong} in the environment\n");
    assert_contains!(printed, &origin);
}

#[test]
fn status_and_the_log_say_that_the_log_is_full() {
    // Without snapshots the log is never truncated, so it fills its four files.
    let cluster = Cluster::of(1)
        .flags("--snapshot-after 0 --log-max 16MiB")
        .started();
    let (mut log, address) = (cluster.log(0), cluster.address(0));
    let mut writer = cluster.client(1);
    create_accounts(&mut writer);
    writer.set_patience(Duration::from_secs(1));
    until("a write is refused", || {
        let answer = writer.request(GroupId(0), operation::CREATE_TRANSFERS, filler(1_000_000));
        answer.is_err() && log.text().contains("the log is full")
    });
    let full = log.says("the log is full, writes are refused");
    assert!(
        full.starts_with("error") && full.contains("--log-max"),
        "{full}"
    );
    let (code, printed) = run_at("status", CLUSTER, address);
    assert_eq!(code, Some(3), "{printed}");
    assert_contains!(
        printed,
        "node 1: the log is full, writes are refused",
        "do: free disk space, or raise the log",
    );
    let reply = cluster.remote().document("status");
    let trouble = &reply["troubles"][0];
    assert_eq!(trouble["what"], "log_full", "{reply}");
    assert!(trouble["since_ns"].as_u64() > Some(0), "{reply}");
}

#[test]
fn status_says_what_is_wrong_since_when_and_what_to_do() {
    let cluster = Cluster::of(1).format_flags("--accounts-max 2").started();
    let (mut log, address) = (cluster.log(0), cluster.address(0));
    log.says("this node leads");
    let status = || run_at("status", CLUSTER, address);
    until("it is healthy", || {
        status().1.starts_with("healthy: a single node")
    });
    create_accounts(&mut cluster.client(1));
    let full = log.says("2 of at most 2 accounts, more are refused");
    assert!(full.starts_with("error"), "{full}");
    let (code, printed) = status();
    assert_eq!(code, Some(3), "{printed}");
    assert_contains!(
        printed,
        "degraded: ",
        "node 1: group 0: 2 of at most 2 accounts, more are refused, for ",
        "do: raise the limit",
    );
    let reply = cluster.remote().document("status");
    let trouble = &reply["troubles"][0];
    assert_eq!(
        (&reply["healthy"], &trouble["what"]),
        (&false.into(), &"table_full".into())
    );
    let since = trouble["since_ns"].as_u64().expect("since when");
    // The time is also given as a string, because it has more digits than JavaScript keeps.
    assert_eq!(trouble["since_ns_text"], since.to_string());
    let third = Account::new(3, 1, 1);
    let refused = cluster.client(2).request(
        GroupId(0),
        operation::CREATE_ACCOUNTS,
        third.as_bytes().to_vec(),
    );
    assert!(refused.is_err(), "as status says");
    cluster.remote().text("cluster limits --accounts-max 9");
    let (_, limits) = run_at("cluster limits", CLUSTER, address);
    assert!(
        limits.starts_with("group 0: 2 of 9 accounts, 0 of 281474976710656 transfers"),
        "{limits}"
    );
    until("it is healthy again", || status().0 == Some(0));
}

#[test]
fn nodes_are_found_by_name_and_at_changed_addresses() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let old: Vec<SocketAddr> = (0..3).map(|_| free_address(1)).collect();
    let moved = free_address(1);
    let dirs: Vec<_> = (1..=3).map(|id| base.path().join(id.to_string())).collect();
    // The list names node 1 by host name, and has spaces as people type them. Node 2 moves later.
    let nodes = format!("1=localhost:{}, 2={}, 3={}", old[0].port(), old[1], old[2]);
    for (dir, id) in dirs.iter().zip(["1", "2", "3"]) {
        format(dir, id, &nodes);
    }
    let names = std::fs::read_to_string(dirs[0].join("addresses.toml"));
    assert!(names.expect("it has a name").contains("localhost"));
    let moves = format!("--nodes 2=localhost:{}", moved.port());
    let flags = [&moves, &format!("{moves} --listen {moved}"), &moves];
    let mut running = [0, 1, 2].map(|node| Node::start(&dirs[node], flags[node]));
    running[0].log.says("node 2 is connected");
    running[2].log.says("node 2 is connected");
    let addresses = format!("localhost:{}, {moved} ,{}", old[0].port(), old[2]);
    until("all are there", || {
        let mut command = quorate(&["status"]);
        // The values keep the quotes and carriage returns of a Windows environment file.
        command.env("QUORATE_CLUSTER", format!("\"{CLUSTER}\"\r"));
        command.env("QUORATE_ADDRESSES", format!("'{addresses}'\r"));
        command.env("QUORATE_OUTPUT", "");
        let (_, printed) = outcome(&mut command);
        assert!(!printed.contains("error["), "{printed}");
        printed.starts_with("healthy: 1 more node(s) may fail\n")
    });
}

/// Returns a command that runs `quorate` in a mount namespace in which `hosts` replaces
/// `/etc/hosts`. Every name lookup reads that file again, and none uses DNS.
fn with_hosts(hosts: &Path) -> Command {
    let script = "mount --bind \"$1\" /etc/hosts || exit 99
        mount --bind \"$1.only\" /etc/nsswitch.conf || exit 99
        shift; exec \"$0\" \"$@\"";
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private", "sh", "-c", script]);
    command.arg(env!("CARGO_BIN_EXE_quorate")).arg(hosts);
    command.stdin(Stdio::null()).stdout(Stdio::null());
    command
}

#[test]
fn a_node_whose_name_gets_another_address_is_found_by_nodes_that_go_on_running() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let hosts = base.path().join("hosts");
    let name = |second: &str| {
        let text = format!("127.0.0.1 localhost one.test three.test\n{second} two.test\n");
        std::fs::write(&hosts, text).expect("room for a file");
    };
    name("127.0.0.2");
    std::fs::write(base.path().join("hosts.only"), "hosts: files\n").expect("room for a file");
    let tried = with_hosts(&hosts).arg("--version").output();
    if !tried.is_ok_and(|tried| tried.status.success()) {
        crate::skipping::skip("namespaces", "this process may mount nothing");
        return;
    }
    let ports: Vec<u16> = (0..3).map(|_| free_address(1).port()).collect();
    let names = ["one.test", "two.test", "three.test"].iter().zip(&ports);
    let nodes = (1..)
        .zip(names)
        .map(|(id, (name, port))| format!("{id}={name}:{port}"));
    let nodes = nodes.collect::<Vec<_>>().join(",");
    let start = |dir: &Path| Node::start_as(with_hosts(&hosts), dir, "--reserve-transfers 0");
    let dirs: Vec<_> = (1..=3).map(|id| base.path().join(id.to_string())).collect();
    for (dir, id) in dirs.iter().zip(["1", "2", "3"]) {
        format_as(with_hosts(&hosts), dir, id, &nodes);
    }
    let mut running: Vec<Node> = dirs.iter().map(|dir| start(dir)).collect();
    running[0].log.says("node 2 is connected");
    running[2].log.says("node 2 is connected");
    // Node 2 restarts at another IP address, as a rescheduled container does.
    drop(running.remove(1));
    name("127.0.0.3");
    let mut moved = start(&dirs[1]);
    moved
        .log
        .says(&format!("listens on 127.0.0.3:{}", ports[1]));
    for node in &mut running {
        node.log.says("node 2 is connected");
    }
}

#[test]
fn the_version_names_the_commit_when_there_is_one() {
    let (_, version) = outcome(&mut quorate(&["--version"]));
    let usual = format!("quorate {}", env!("CARGO_PKG_VERSION"));
    let rest = version.strip_prefix(&usual).expect("its name and number");
    match option_env!("QUORATE_COMMIT") {
        Some(commit) => assert_eq!(rest, format!(" ({commit})\n")),
        None => assert_eq!(rest, "\n"),
    }
}
