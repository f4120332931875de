//! Tests the commands that create certificates, TLS between real processes, and the refusal of
//! wrong certificates.

mod commands;
mod lifetimes;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;

use engine::tls::Tls;
use engine::{Client, Layout, LedgerClient, LedgerClientError};
use serde_json::Value;

use crate::caller::Caller;
use crate::ports::free_address;
use crate::processes::{
    CLUSTER, Ends, Nodes, client, create_accounts, create_transfers, layout, quorate, signal,
    transfers, until,
};

/// Makes the certificates of three nodes and of a client, an auditor and an operator.
fn certificates(base: &Path) {
    let cluster = CLUSTER.to_string();
    let new = [
        "cert",
        "new",
        "--domain",
        "bank.example",
        "--cluster",
        &cluster,
        "--nodes",
        "3",
    ];
    run(base, &new);
    run(base, &["cert", "add", "client", "payments"]);
    run(base, &["cert", "add", "auditor", "books"]);
}

/// Runs a command in the folder `base`, asserts that it succeeds, and returns its JSON output.
fn run(base: &Path, arguments: &[&str]) -> Value {
    let (text, told, code) = outcome(base, arguments);
    assert_eq!(code, Some(0), "{arguments:?}: {told}");
    serde_json::from_str(&text).expect("a document")
}

fn outcome(base: &Path, arguments: &[&str]) -> (String, String, Option<i32>) {
    let mut command = quorate(arguments);
    command.args(["--output", "json"]).current_dir(base);
    let output = command.stdout(Stdio::piped()).output();
    let output = output.expect("the binary runs");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    (
        text(output.stdout),
        text(output.stderr),
        output.status.code(),
    )
}

fn tls(base: &Path, holder: &str) -> Tls {
    Tls::open(&base.join("tls").join(holder)).expect("good certificates")
}

fn secured(base: &Path, layout: &Layout, identity: u128) -> Client {
    client(layout, identity).with_tls(tls(base, "client-payments"))
}

fn addresses(layout: &Layout) -> Vec<SocketAddr> {
    layout.nodes.iter().map(|node| node.address).collect()
}

/// Starts each node with its own certificate and these flags.
fn start(base: &Path, folders: &[String], io: &str, more: &[&str]) -> Vec<Nodes> {
    let node = |(id, folder): (usize, &String)| start_one(base, folder, id, io, more);
    (1..).zip(folders).map(node).collect()
}

fn start_one(base: &Path, folder: &String, id: usize, io: &str, more: &[&str]) -> Nodes {
    let tls = base.join(format!("tls/node-{id}")).display().to_string();
    let flags = [&["--tls", &tls], more].concat();
    Nodes::start(std::slice::from_ref(folder), io, &flags)
}

#[test]
fn the_benchmark_proves_a_run_of_random_ids_over_tls() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let load = ["--clients", "2", "--batch", "500", "--accounts", "100"];
    let time = ["--duration", "500ms", "--warmup", "0s", "--data-dir", "."];
    let flags = ["bench", "--tls", "--random-ids", "--io", "threads"];
    let report = run(base.path(), &[&flags[..], &load, &time].concat());
    assert_eq!(report["passed"], true);
    assert_eq!(report["replication"]["tls"], true);
    let headline = report["headline"].as_str().expect("text");
    assert!(headline.contains(", TLS, "), "{headline}");
}

fn a_cluster_serves_over_tls_and_nobody_else(io: &str) {
    let base = tempfile::tempdir().expect("a temporary folder");
    let base = base.path();
    certificates(base);
    let (layout, folders) = layout(base);
    let nodes = start(base, &folders, io, &[]);
    let mut client = secured(base, &layout, 1);
    create_accounts(&mut client);

    let places = addresses(&layout);
    let ledger = LedgerClient::connect_with_tls(CLUSTER, &places, tls(base, "client-payments"));
    let ledger = ledger.expect("the nodes answer");
    let created = ledger
        .create_transfers(&transfers(1, 10))
        .expect("room")
        .wait();
    assert_eq!(created.expect("they are carried out").len(), 10);
    let auditor = LedgerClient::connect_with_tls(CLUSTER, &places, tls(base, "auditor-books"));
    let auditor = auditor.expect("the nodes answer");
    let read = auditor.lookup_transfers(&[1, 2]).expect("room").wait();
    assert_eq!(read.expect("auditors read").len(), 2);
    let moved = auditor
        .create_transfers(&transfers(11, 1))
        .expect("room")
        .wait();
    assert!(
        matches!(moved, Err(LedgerClientError::NoNode(_))),
        "{moved:?}"
    );
    let read = ledger.lookup_transfers(&[11]).expect("room").wait();
    assert_eq!(read.expect("clients read").len(), 0, "nothing was moved");

    let named: Vec<String> = places.iter().map(ToString::to_string).collect();
    let (named, cluster) = (named.join(","), CLUSTER.to_string());
    let status = ["status", "--cluster", &cluster, "--addresses", &named];
    let operator = [&status[..], &["--tls", "tls/operator-admin"]].concat();
    until("all is well", || outcome(base, &operator).2 == Some(0));
    let told = run(base, &operator);
    let of_node = &told["nodes"][1]["beside"]["tls"];
    assert_eq!(
        of_node["name"],
        format!("spiffe://bank.example/quorate/{CLUSTER}/node/2")
    );
    for (flags, part) in [
        (&[][..], "requires TLS"),
        (&["--tls", "tls/client-payments"][..], "not allowed"),
    ] {
        let (text, _, code) = outcome(base, &[&status[..], flags].concat());
        assert!(text.contains("E4011") && text.contains(part), "{text}");
        assert_eq!(code, Some(1));
    }

    drop(nodes);
    let (text, _, code) = outcome(base, &["start", "--data-dir", &folders[0]]);
    assert!(text.contains("E4009"), "{text}");
    assert_eq!(code, Some(2));
    let foreign = ["start", "--data-dir", &folders[0], "--tls", "tls/node-2"];
    let (text, _, _) = outcome(base, &foreign);
    assert!(text.contains("E4010") && text.contains("node/2"), "{text}");
}

#[test]
fn a_cluster_serves_over_tls_and_nobody_else_under_threads() {
    a_cluster_serves_over_tls_and_nobody_else("threads");
}

#[test]
fn a_cluster_serves_over_tls_and_nobody_else_under_glommio() {
    a_cluster_serves_over_tls_and_nobody_else("glommio");
}

/// Sends one transfer, and asserts that the request succeeds.
fn transfer(client: &mut Client, id: u128) {
    create_transfers(client, &transfers(id, 1));
}

#[test]
fn a_cluster_changes_over_to_tls_node_by_node_and_no_request_fails() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let base = base.path();
    let (layout, folders) = layout(base);
    let start_plain = |folder: &String| Nodes::start(std::slice::from_ref(folder), "threads", &[]);
    let mut nodes: Vec<Nodes> = folders.iter().map(start_plain).collect();
    let mut plain = client(&layout, 1);
    create_accounts(&mut plain);
    certificates(base);
    let mut id = 0;
    for (round, more) in [&["--plain-too"][..], &[]].into_iter().enumerate() {
        let mut secured = secured(base, &layout, 2);
        for node in 0..3 {
            let client = if round == 0 { &mut plain } else { &mut secured };
            std::thread::scope(|scope| {
                let restart = scope.spawn(|| {
                    signal(nodes[node].pid(1), "-TERM");
                    nodes[node].end().for_each(drop);
                    nodes[node] = start_one(base, &folders[node], node + 1, "threads", more);
                });
                // The number of transfers is bounded so that a single lookup can read them all
                // back.
                for _ in (0..1_000).take_while(|_| !restart.is_finished()) {
                    id += 1;
                    transfer(client, id);
                }
            });
            for _ in 0..20 {
                id += 1;
                transfer(client, id);
            }
        }
    }
    let tls = tls(base, "client-payments");
    let ledger = LedgerClient::connect_with_tls(CLUSTER, &addresses(&layout), tls);
    let ids: Vec<u128> = (1..=id).collect();
    let read = ledger
        .expect("it answers")
        .lookup_transfers(&ids)
        .expect("room")
        .wait();
    assert_eq!(read.expect("clients read").len() as u128, id);
}

#[test]
fn a_stolen_certificate_is_revoked_while_the_nodes_run() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let base = base.path();
    certificates(base);
    let (layout, folders) = layout(base);
    let nodes = start(base, &folders, "threads", &[]);
    create_accounts(&mut secured(base, &layout, 1));
    let stolen = base.join("stolen");
    copy(&base.join("tls/client-payments"), &stolen);
    let connect = |dir: &Path| {
        let tls = Tls::open(dir).expect("they fit together");
        LedgerClient::connect_with_tls(CLUSTER, &addresses(&layout), tls)
    };
    let thief = connect(&stolen).expect("it is believed");
    let reads = |client: &LedgerClient| client.lookup_accounts(&[1]).expect("room").wait();
    reads(&thief).expect("it is believed");

    run(base, &["cert", "renew", "tls/client-payments"]);
    let revoked = run(base, &["cert", "revoke", "tls/client-payments"]);
    assert_eq!(revoked["revoked"].as_array().map(Vec::len), Some(2));
    let serial = run(base, &["cert", "renew", "tls/client-payments"]);
    assert!(
        !revoked
            .to_string()
            .contains(&serial["certificates"][0]["serial"].to_string())
    );
    until("its open connection ends", || reads(&thief).is_err());
    assert!(connect(&stolen).is_err(), "nobody answers it");
    let client = connect(&base.join("tls/client-payments")).expect("the new one is believed");
    reads(&client).expect("the new one is believed");
    drop(nodes);
}

/// Copies the files of a folder.
fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).expect("a new folder");
    for entry in std::fs::read_dir(from).expect("it is there") {
        let path = entry.expect("it is there").path();
        let name = path.file_name().expect("a file");
        std::fs::copy(&path, to.join(name)).expect("a copy, with its permissions");
    }
}

#[test]
fn a_client_of_tigerbeetle_reaches_a_node_through_the_proxy() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let base = base.path();
    certificates(base);
    let (layout, folders) = layout(base);
    let gateways: Vec<String> = (0..3).map(|_| free_address(1).to_string()).collect();
    let start = |(at, gateway): (usize, &String)| {
        let more = ["--tigerbeetle", gateway];
        start_one(base, &folders[at], at + 1, "threads", &more)
    };
    let nodes: Vec<Nodes> = gateways.iter().enumerate().map(start).collect();
    create_accounts(&mut secured(base, &layout, 1));
    let listen = free_address(3);
    let (to, at) = (gateways.join(","), listen.to_string());
    let flags = ["proxy", "--to", &to, "--listen", &at];
    let mut proxy = quorate(&[&flags[..], &["--tls", "tls/client-payments"]].concat());
    let _proxy = Ends(proxy.current_dir(base).spawn().expect("the binary runs"));
    until("the proxy listens", || {
        std::net::TcpStream::connect(listen).is_ok()
    });
    let mut caller = Caller::connect(listen, 9);
    caller.envelope.cluster = CLUSTER.into();
    caller.register();
    let created = caller.create_transfers(&transfers(1, 3));
    assert_eq!(created.len(), 3);
    drop(nodes);
}

#[test]
fn renewed_certificates_are_taken_up_and_bad_ones_are_told() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let base = base.path();
    certificates(base);
    let (layout, folders) = layout(base);
    let nodes = start(base, &folders, "threads", &[]);
    let mut client = secured(base, &layout, 1);
    create_accounts(&mut client);
    let place = layout.nodes[0].address.to_string();
    let cluster = CLUSTER.to_string();
    let status = ["status", "--cluster", &cluster, "--addresses", &place];
    let status = [&status[..], &["--tls", "tls/operator-admin"]].concat();
    let told = || serde_json::from_str::<Value>(&outcome(base, &status).0).expect("a document");
    let renewed = run(base, &["cert", "renew", "tls/node-1"]);
    let serial = &renewed["certificates"][0]["serial"];
    until("the new certificate is in force", || {
        told()["nodes"][0]["beside"]["tls"]["serial"] == *serial
    });
    transfer(&mut client, 1);
    std::fs::write(base.join("tls/node-1/cert.pem"), "half a fi").expect("it is ours");
    until("the bad one is told", || {
        let troubles = told()["troubles"].as_array().cloned().unwrap_or_default();
        let is_it = |trouble: &Value| trouble["what"] == "certificate_not_taken";
        troubles.iter().any(is_it)
    });
    transfer(&mut client, 2);
    assert_eq!(told()["nodes"][0]["beside"]["tls"]["serial"], *serial);
    drop(nodes);
}

#[test]
fn a_node_that_others_reach_without_certificates_starts_and_says_so() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let script = r#"ip link set lo up || exit
        "$0" format --data-dir n --cluster 7 --node 1 --nodes 1=127.0.0.1:4000 --segment 4MiB
        "$0" start --data-dir n --listen 0.0.0.0:4000 --reserve-transfers 0 2>log &
        for _ in $(seq 600); do "$0" status --cluster 7 --addresses 127.0.0.1:4000 >status && break; sleep 0.1; done
        kill $!; wait"#;
    // The node runs in its own network namespace, so that nothing can actually reach it.
    let mut command = std::process::Command::new("unshare");
    command.args([
        "--user",
        "--map-root-user",
        "--net",
        "sh",
        "-c",
        script,
        env!("CARGO_BIN_EXE_quorate"),
    ]);
    let output = command
        .env_remove("QUORATE_TIGERBEETLE")
        .current_dir(&base)
        .output();
    if !base.path().join("status").exists() {
        return crate::skipping::skip("namespaces", format!("{output:?}"));
    }
    for file in ["log", "status"] {
        let said = std::fs::read_to_string(base.path().join(file)).expect("text");
        assert!(
            said.contains("0.0.0.0:4000 can read") && said.contains("quorate cert new"),
            "{said}"
        );
    }
}

#[test]
fn a_gateway_on_all_addresses_asks_for_tls_except_from_its_own_user_on_the_loopback() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let script = r#"ip link set lo up && ip address add 192.0.2.1/32 dev lo || exit
        "$0" cert new --domain bank.example --cluster 7 --nodes 1
        "$0" format --data-dir n --cluster 7 --node 1 --nodes 1=127.0.0.1:4000 --segment 4MiB
        "$0" start --data-dir n --tls tls/node-1 --tigerbeetle 0.0.0.0:3000 --reserve-transfers 0 2>log &
        held() { { head -c 256 /dev/zero; cat >/dev/null; } <>/dev/tcp/$1/3000 >&0; }
        closed() { kill -STOP $!; head -c 256 /dev/zero >/dev/tcp/$1/3000; kill -CONT $!; }
        repeat() { for _ in $(seq 600); do $1 $2; grep -q "client at $2.*$3" log && break; sleep 0.1; done; }
        repeat held 127.0.0.1
        repeat closed 127.0.0.1 refused
        repeat held 192.0.2.1
        kill $!; wait"#;
    // The node runs in its own network namespace, so that nothing can actually reach it.
    let mut command = std::process::Command::new("unshare");
    command.args(["--user", "--map-root-user", "--net", "bash", "-c", script]);
    let output = command
        .arg(env!("CARGO_BIN_EXE_quorate"))
        .current_dir(&base)
        .output();
    let Ok(log) = std::fs::read_to_string(base.path().join("log")) else {
        return crate::skipping::skip("namespaces", format!("{output:?}"));
    };
    for parts in [
        ["client at 127.0.0.1", "it sent no valid message"],
        ["client at 192.0.2.1", "does not use TLS"],
        ["client at 127.0.0.1", "closed before its user was known"],
    ] {
        let has_both = |line: &str| parts.iter().all(|part| line.contains(part));
        assert!(log.lines().any(has_both), "{parts:?}: {log}");
    }
    assert!(!log.contains("every user of this machine"), "{log}");
}
