//! Tests the commands that create certificates, TLS between real processes, and the refusal of
//! wrong certificates.

mod commands;
mod lifetimes;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use bench::options::Io;
use engine::tls::Tls;
use engine::{Client, LedgerClient, LedgerClientError};
use rustix::process::Signal;

use crate::caller::Caller;
use crate::cluster::{Builder, Cluster, caller_at, usual_driver};
use crate::ports::free_address;
use crate::processes::{
    CLUSTER, KillOnDrop, copy, create_accounts, create_transfers, results_of, transfers, until,
    wrapped,
};
use crate::shell::{Shell, trouble};

/// Makes the certificates of three nodes and of a client, an auditor and an operator.
fn certificates(base: &Path) {
    let shell = Shell::new(base);
    shell.json(&format!(
        "cert new --domain bank.example --cluster {CLUSTER} --node-count 3"
    ));
    shell.json("cert add client payments");
    shell.json("cert add auditor books");
}

fn tls(base: &Path, holder: &str) -> Tls {
    Tls::open(&base.join("tls").join(holder)).expect("good certificates")
}

fn secured(cluster: &Cluster, identity: u128) -> Client {
    let tls = tls(cluster.folder(), "client-payments");
    cluster.client(identity).with_tls(tls)
}

/// Makes the certificates, and starts each node with its own. Returns the cluster and its folder.
fn start(plan: Builder) -> (Cluster, PathBuf) {
    let mut cluster = plan.formatted();
    let base = cluster.folder().to_owned();
    certificates(&base);
    cluster.start_all("--tls tls/node-#");
    (cluster, base)
}

#[test]
fn the_benchmark_proves_a_run_of_random_ids_over_tls() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let load = "--clients 2 --batch 500 --accounts 100";
    let line = format!("bench --with-tls --random-ids --data-dir . {load}");
    let report = Shell::new(base.path()).measure(&line, &["/claim/accepted"]);
    assert_eq!(report["passed"], true);
    assert_eq!(report["replication"]["tls"], true);
    let headline = report["headline"].as_str().expect("text");
    assert_contains!(headline, ", TLS, ");
}

fn a_cluster_serves_over_tls_and_nobody_else(io: Io) {
    let (mut cluster, ref base) = start(Cluster::of(3).io(io));
    let mut client = secured(&cluster, 1);
    create_accounts(&mut client);

    let addresses = cluster.addresses();
    let ledger = LedgerClient::connect_with_tls(CLUSTER, &addresses, tls(base, "client-payments"));
    let ledger = ledger.expect("the nodes answer");
    let created = results_of(ledger.create_transfers(&transfers(1, 10)));
    assert_eq!(created.len(), 10);
    let auditor = LedgerClient::connect_with_tls(CLUSTER, &addresses, tls(base, "auditor-books"));
    let auditor = auditor.expect("the nodes answer");
    assert_eq!(results_of(auditor.lookup_transfers(&[1, 2])).len(), 2);
    let moved = auditor
        .create_transfers(&transfers(11, 1))
        .expect("room")
        .wait();
    assert!(
        matches!(moved, Err(LedgerClientError::NoNode(_))),
        "{moved:?}"
    );
    let read = results_of(ledger.lookup_transfers(&[11]));
    assert_eq!(read.len(), 0, "nothing was moved");

    let status = cluster
        .remote()
        .until("status --tls tls/operator-admin", |is_healthy, _| {
            is_healthy
        });
    let of_node = &status["nodes"][1]["beside"]["tls"];
    assert_eq!(
        of_node["name"],
        format!("spiffe://bank.example/quorate/{CLUSTER}/node/2")
    );
    for (flags, part) in [
        ("", "requires TLS"),
        ("--tls tls/client-payments", "not allowed"),
    ] {
        cluster.remote().ends(
            &format!("status {flags} --output json"),
            1,
            &["E4011", part],
        );
    }

    cluster.kill_all();
    let (shell, start) = (cluster.local(), "start --data-dir node-1 --output json");
    shell.ends(&format!("{start} --trust-network"), 2, &["E4009"]);
    let (_, text) = shell.run(&format!("{start} --tls tls/node-2"));
    assert_contains!(text, "E4010", "node/2");
}

#[test]
fn a_cluster_serves_over_tls_and_nobody_else_under_threads() {
    a_cluster_serves_over_tls_and_nobody_else(Io::Threads);
}

#[test]
fn a_cluster_serves_over_tls_and_nobody_else_under_glommio() {
    a_cluster_serves_over_tls_and_nobody_else(usual_driver());
}

/// Sends one transfer, and asserts that the request succeeds.
fn transfer(client: &mut Client, id: u128) {
    create_transfers(client, &transfers(id, 1));
}

#[test]
fn a_cluster_changes_over_to_tls_node_by_node_and_no_request_fails() {
    let mut cluster = Cluster::of(3).started();
    let base = &cluster.folder().to_owned();
    let mut plain = cluster.client(1);
    create_accounts(&mut plain);
    certificates(base);
    let mut id = 0;
    for (round, more) in ["--plain-too", ""].into_iter().enumerate() {
        let mut secured = secured(&cluster, 2);
        for node in 0..3 {
            let client = if round == 0 { &mut plain } else { &mut secured };
            std::thread::scope(|scope| {
                let restart = scope.spawn(|| {
                    cluster.signal(node, Signal::TERM);
                    cluster.wait(node).expect("it is ours");
                    cluster.start(node, &format!("--tls tls/node-# {more}"));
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
    let ledger = LedgerClient::connect_with_tls(CLUSTER, &cluster.addresses(), tls);
    let ids: Vec<u128> = (1..=id).collect();
    let ledger = ledger.expect("it answers");
    let read = results_of(ledger.lookup_transfers(&ids));
    assert_eq!(read.len() as u128, id);
}

#[test]
fn a_node_that_also_accepts_plain_connections_stays_on_the_loopback() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let shell = Shell::new(base.path());
    certificates(base.path());
    // The start is refused before the node opens its port.
    for (folder, address, flags) in [
        ("far", "192.0.2.1:4000", ""),
        ("near", "127.0.0.1:4000", "--listen [::]:4000"),
    ] {
        crate::operator::format(&base.path().join(folder), "1", "1=127.0.0.1:4000");
        let start = format!("start --data-dir {folder} --nodes 1={address} {flags}");
        let parts = ["E1007", "not with --plain-too", "--trust-network"];
        shell.ends(&format!("{start} --tls tls/node-1 --plain-too"), 2, &parts);
    }
}

#[test]
fn the_api_of_the_first_node_with_tls_reaches_a_leader_without_it() {
    let mut cluster = Cluster::of(3).with_http().started();
    create_accounts(&mut cluster.client(1));
    certificates(cluster.folder());
    // Node 3 is the least preferred leader, so it does not lead after its restart.
    cluster.signal(2, Signal::TERM);
    cluster.wait(2).expect("it is ours");
    cluster.start(2, "--tls tls/node-# --plain-too");
    let mut http = crate::http::roles::connect_to(
        "node-3.bank.example",
        cluster.ports[2].http,
        &cluster.path("tls"),
        Some("client-payments"),
    );
    assert_eq!(
        http.pay(&[crate::http::transfer(1, 1, 2, 5, 1)]),
        ["created"]
    );
    assert_contains!(http.get("/v1/changes").to_string(), "single_phase");
}

#[test]
fn a_stolen_certificate_is_revoked_while_the_nodes_run() {
    let (cluster, ref base) = start(Cluster::of(3));
    create_accounts(&mut secured(&cluster, 1));
    let stolen = base.join("stolen");
    copy(base.join("tls/client-payments"), &stolen);
    let connect = |dir: &Path| {
        let tls = Tls::open(dir).expect("they fit together");
        LedgerClient::connect_with_tls(CLUSTER, &cluster.addresses(), tls)
    };
    let thief = connect(&stolen).expect("it is believed");
    let reads = |client: &LedgerClient| client.lookup_accounts(&[1]).expect("room").wait();
    reads(&thief).expect("it is believed");

    cluster.local().json("cert renew tls/client-payments");
    let revoked = cluster.local().json("cert revoke tls/client-payments");
    assert_eq!(revoked["revoked"].as_array().map(Vec::len), Some(2));
    let serial = cluster.local().json("cert renew tls/client-payments");
    assert!(
        !revoked
            .to_string()
            .contains(&serial["certificates"][0]["serial"].to_string())
    );
    until("its open connection ends", || reads(&thief).is_err());
    assert!(connect(&stolen).is_err(), "nobody answers it");
    let client = connect(&base.join("tls/client-payments")).expect("the new one is believed");
    reads(&client).expect("the new one is believed");
}

#[test]
fn a_revocation_outlasts_the_loss_of_its_list() {
    let (mut cluster, ref base) = start(Cluster::of(1));
    let (list, status) = (
        base.join("tls/node-1/revoked.txt"),
        "status --tls tls/operator-admin",
    );
    cluster.remote().until(status, |is_healthy, _| is_healthy);
    copy(base.join("tls/operator-admin"), base.join("stolen"));
    cluster.local().json("cert revoke tls/operator-admin");
    cluster.local().json("cert renew tls/operator-admin");
    let remembered = cluster.folder_of(0).join("revoked-certificates");
    until("the node has read the list", || remembered.exists());
    for older in [None, Some("client/old 01\n")] {
        cluster.kill(0);
        let replaced = older.map_or_else(
            || std::fs::remove_file(&list),
            |it| std::fs::write(&list, it),
        );
        replaced.expect("it is ours");
        cluster.start(0, "--tls tls/node-1");
        cluster.remote().until(status, |is_healthy, _| is_healthy);
        cluster
            .remote()
            .ends("status --tls stolen --output json", 1, &["E4011"]);
    }
}

#[test]
fn a_revocation_at_one_node_reaches_the_others_and_a_new_disk() {
    let mut cluster = Cluster::of(3).with_http().formatted();
    let (shell, flags) = (
        cluster.local(),
        "--tls node-#-tls --http-tokens node-#-tls/tokens.toml",
    );
    certificates(cluster.folder());
    let token = shell.text("cert token add operator admin");
    copy(cluster.path("tls/operator-admin"), cluster.path("stolen"));
    // The command `cert revoke` does not reach these copies.
    for id in 1..=3 {
        let own = cluster.path(&format!("node-{id}-tls"));
        copy(cluster.path(&format!("tls/node-{id}")), &own);
        copy(cluster.path("tokens.toml"), &own);
    }
    cluster.start_all(flags);
    let is_healthy = |is_healthy, _: &_| is_healthy;
    cluster.remote().until("status --tls stolen", is_healthy);
    let headers = format!("Authorization: Bearer {}\r\n", token.trim());
    let refuses = |cluster: &Cluster| {
        let line = format!(
            "cluster members --addresses {} --tls stolen",
            cluster.address(2)
        );
        let (api, tls) = (cluster.ports[2].http, cluster.path("tls"));
        let mut http = crate::http::roles::connect_to("node-3.bank.example", api, &tls, None);
        let (status, _) = http.request("GET /v1/groups/0/limits", &headers, "");
        [shell.run(&line).1.contains("E4011"), status == 401]
    };
    assert_eq!(refuses(&cluster), [false; 2]);

    shell.json("cert revoke tls/operator-admin");
    for list in ["tls/authority/revoked.txt", "tokens.toml"] {
        copy(cluster.path(list), cluster.path("node-1-tls"));
    }
    until("node 3 refuses both", || refuses(&cluster) == [true; 2]);
    cluster.kill(2);
    cluster.format(2);
    cluster.start(2, flags);
    assert_eq!(refuses(&cluster), [true; 2]);
}

#[test]
fn a_holder_that_one_node_refuses_is_refused_by_all_until_that_node_admits_it() {
    let mut cluster = Cluster::of(3).with_http().formatted();
    let token = cluster.local().text("cert token add client shop");
    let listed = std::fs::read_to_string(cluster.path("tokens.toml")).expect("it is ours");
    let files = [1, 2, 3].map(|id| cluster.path(&format!("tokens-{id}.toml")));
    let write = |node: usize, text: &str| std::fs::write(&files[node], text).expect("it is ours");
    (0..3).for_each(|node| write(node, &listed));
    let flags = "--http-tokens tokens-#.toml";
    cluster.start_all(flags);
    let headers = format!("Authorization: Bearer {}\r\n", token.trim());
    let read = |cluster: &Cluster| {
        crate::http::client::Http::of(cluster, 2).request("GET /v1/accounts", &headers, "")
    };
    until("node 3 serves the holder", || read(&cluster).0 == 200);
    write(0, &format!("refused = ['client/shop']\n{listed}"));
    let remembered = cluster.folder_of(2).join("refused-holders");
    until("node 3 knows the refusal", || remembered.exists());
    cluster.kill(0);
    cluster.start(2, flags);
    let (status, problem) = read(&cluster);
    assert!(
        status == 401 && problem.to_string().contains("node 1"),
        "{problem}"
    );
    write(0, &listed);
    cluster.start(0, flags);
    until("node 3 serves it again", || read(&cluster).0 == 200);
}

#[test]
fn a_node_that_others_reach_has_no_authority_and_sends_no_admin_token_in_clear() {
    let mut cluster = Cluster::of(1).formatted();
    certificates(cluster.folder());
    std::fs::write(cluster.path("token"), "sixteen-letters-or-more").expect("a file");
    let settings = "data_dir = 'node-1'\nadmin_token_file = 'token'\n";
    let refuses = |more: &str, parts: &[&str]| {
        std::fs::write(cluster.path("node.toml"), format!("{settings}{more}")).expect("a file");
        // A check opens no port.
        let mut check = cluster.local().command("config check --config node.toml");
        let (code, printed) = crate::processes::outcome(check.env_remove("QUORATE_ADMIN"));
        let has_parts = parts.iter().all(|part| printed.contains(part));
        assert!(code != Some(0) && has_parts, "{printed}");
    };
    refuses("admin = '0.0.0.0:1'", &["E1060", "could read the token"]);
    let open = "admin = 'none'\nlisten = '0.0.0.0:1'\ntls =";
    refuses(
        &format!("{open} 'tls/node-1'"),
        &["E4010", "authority/nodes.key"],
    );
    copy(cluster.path("tls/node-1"), cluster.path("alone"));
    copy(
        cluster.path("tls/authority/clients.key"),
        cluster.path("alone/clients.key"),
    );
    refuses(&format!("{open} 'alone'"), &["E4010", "alone/clients.key"]);
    cluster.start(0, "--tls alone").says("is running");
}

#[test]
fn a_client_of_tigerbeetle_reaches_a_node_through_the_proxy() {
    let (cluster, _) = start(Cluster::of(3).with_gateways());
    create_accounts(&mut secured(&cluster, 1));
    let to = Vec::from_iter(cluster.ports.iter().map(|ports| ports.gateway.to_string())).join(",");
    let listen = free_address(3);
    let line = format!("proxy --gateways {to} --listen {listen} --tls tls/client-payments");
    let _proxy = cluster.local().spawn(&line);
    let mut caller = caller_at(listen, CLUSTER, 9);
    let created = caller.create_transfers(&transfers(1, 3));
    assert_eq!(created.len(), 3);
}

#[test]
fn renewed_certificates_are_taken_up_and_bad_ones_are_told() {
    let (cluster, ref base) = start(Cluster::of(3));
    let mut client = secured(&cluster, 1);
    create_accounts(&mut client);
    let flags = format!("--cluster {CLUSTER} --addresses {}", cluster.address(0));
    let status = || {
        cluster
            .local()
            .document(&format!("status {flags} --tls tls/operator-admin"))
    };
    let renewed = cluster.local().json("cert renew tls/node-1");
    let serial = &renewed["certificates"][0]["serial"];
    until("the new certificate is in force", || {
        status()["nodes"][0]["beside"]["tls"]["serial"] == *serial
    });
    transfer(&mut client, 1);
    std::fs::write(base.join("tls/node-1/cert.pem"), "half a fi").expect("it is ours");
    until("the bad one is told", || {
        trouble(&status(), "certificate_not_taken", "").is_some()
    });
    transfer(&mut client, 2);
    assert_eq!(status()["nodes"][0]["beside"]["tls"]["serial"], *serial);
}

/// Runs a script, whose `$0` is `quorate`, in a network namespace of its own.
fn run_in_own_network(script: &str, folder: &Path) -> std::io::Result<std::process::Output> {
    let mut command = wrapped(&["unshare", "-rn", "bash", "-c", script]);
    command.env_remove("QUORATE_TIGERBEETLE");
    command.current_dir(folder).output()
}

#[test]
fn a_node_that_others_reach_starts_without_certificates_only_on_a_trusted_network() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let script = r#"ip link set lo up || exit
        "$0" format --data-dir n --cluster 7 --node 1 --nodes 1=127.0.0.1:4000 --segment 4MiB
        "$0" start --data-dir n --listen 0.0.0.0:4000 --reserve-transfers 0 2>log
        "$0" start --data-dir n --listen 0.0.0.0:4000 --reserve-transfers 0 --trust-network &
        "$0" status --cluster 7 --addresses 127.0.0.1:4000 --until healthy >status
        kill $!; wait"#;
    // The node runs in its own network namespace, so that nothing can actually reach it.
    let output = run_in_own_network(script, base.path());
    if !base.path().join("status").exists() {
        return crate::skipping::skip("namespaces", format!("{output:?}"));
    }
    let read = |file| std::fs::read_to_string(base.path().join(file)).expect("text");
    assert_contains!(
        read("log"),
        "E1007",
        "0.0.0.0:4000",
        "--cluster 7 --node-count 1"
    );
    assert_contains!(read("status"), "healthy");
}

#[test]
fn a_gateway_on_all_addresses_asks_for_tls_except_from_its_own_user_on_the_loopback() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let script = r#"ip link set lo up && ip address add 192.0.2.1/32 dev lo || exit
        "$0" cert new --domain bank.example --cluster 7 --node-count 1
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
    let output = run_in_own_network(script, base.path());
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
}

#[test]
fn the_admin_port_takes_its_token_from_another_machine_only_over_tls() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let script = r#"ip link set lo up && ip address add 192.0.2.1/32 dev lo && ip address add 192.0.2.2/32 dev lo || exit
        "$0" cert new --domain bank.example --cluster 7 --node-count 1
        "$0" format --data-dir n --cluster 7 --node 1 --nodes 1=127.0.0.1:4000 --segment 4MiB
        echo sixteen-letters-or-more >token
        "$0" start --data-dir n --tls tls/node-1 --admin 0.0.0.0:9640 --admin-token-file token --reserve-transfers 0 &
        "$0" status --addresses 127.0.0.1:4000 --tls tls/operator-admin --until healthy
        ask() {
            curl -s -m 10 -o /dev/null -w '%{http_code} ' --noproxy '*' --interface 192.0.2.2 \
                --cacert tls/node-1/nodes.pem --resolve node-1.bank.example:9640:192.0.2.1 \
                -H "authorization: Bearer $3" $1://node-1.bank.example:9640/$2
        }
        { ask http live; ask http status $(cat token); ask https status; ask https status $(cat token); } >answers
        "$0" debug profile --admin 192.0.2.1:9640 --admin-token-file token --tls tls/operator-admin --slowest
        kill $!; wait"#;
    // The node runs in its own network namespace, so that nothing can actually reach it.
    let output = run_in_own_network(script, base.path());
    let Ok(answers) = std::fs::read_to_string(base.path().join("answers")) else {
        return crate::skipping::skip("namespaces", format!("{output:?}"));
    };
    assert_eq!(answers, "200 403 401 200 ", "{output:?}");
    assert!(
        base.path().join("quorate-trace.json").exists(),
        "{output:?}"
    );
}
