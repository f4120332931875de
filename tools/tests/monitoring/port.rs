//! Tests that the ledger keeps working while the admin port is misused or standard error is not
//! read.

use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;

use net::client::ClientConnection;
use rustix::process::{Pid, Signal, kill_process};

use super::*;
use crate::processes::{create_accounts, eventually_within, limited, outcome};

#[test]
fn the_port_only_reads_and_has_bounds() {
    let cluster = Cluster::of(1).formatted();
    let node = Node::start(&cluster, 1, "#more");
    node.shows("/ready", &["200 OK", "default-src 'none'", "nosniff"]);
    let query = |line: &str, field: &str| node.send(&format!("{line} HTTP/1.1\r\n{field}\r\n\r\n"));
    for (line, field, status) in [
        ("POST /status", "Host: localhost", "405"),
        ("GET /status", "Host: other.example", "421"),
        ("GET /", &format!("Long: {}", "x".repeat(9_000)), "431"),
        ("GET /node-1.toml", "Host: localhost", "404"),
        ("GET /status/groups?from=x", "Host: localhost", "400"),
    ] {
        assert_eq!(query(line, field).get(9..12), Some(status), "{line}");
    }
    assert!(query("HEAD /live", "Host: localhost").ends_with("\r\n\r\n"));

    let connect = |_| TcpStream::connect(node.admin).expect("it listens");
    let mut slow: Vec<TcpStream> = (0..600).map(connect).collect();
    slow[599].write_all(b"GET /live HT").expect("it is open");
    assert!(query("GET /live", "Host: localhost").contains("200 OK"));
    let is_closed = |mut stream: &TcpStream| {
        stream.set_nonblocking(true).is_ok() && stream.read(&mut [0]).is_ok_and(|read| read == 0)
    };
    assert!(is_closed(&slow[0]), "the oldest has made room");
    assert!(
        !is_closed(&slow[590]),
        "the probe has waited for no timeout"
    );
    let mut payer = cluster.client(1);
    create_accounts(&mut payer);
    pay(&mut payer, 0);
    until_has(&["true"], || slow.iter().all(is_closed).to_string());
    node.shows("/metrics", &["\nquorate_transfers_total 1000\n"]);

    const TOKEN: &str = "sixteen-letters-or-more";
    fs::write(cluster.path("token"), format!("\u{feff}{TOKEN}\r\n")).expect("a file");
    node.reload("#more", "admin_token_file = 'token'");
    node.shows("/metrics", &["401", "Www-Authenticate"]);
    node.shows("/ready", &["200 OK"]);
    let page = until_has(&["admin_token_file", "200 OK"], || {
        query("GET /node", &format!("Authorization: Bearer {TOKEN}"))
    });
    assert!(!(page + &node.log()).contains(TOKEN));
}

#[test]
fn a_node_without_descriptors_still_answers_and_reports_them() {
    let cluster = Cluster::of(1).formatted();
    let node = Node::start_as(limited("ulimit -n 100"), &cluster, 1, "", None);
    node.shows("/ready", &["200 OK"]);
    let trouble = |severity| format!("quorate_troubles{{what=\"descriptors_fill\"}} {severity}\n");
    node.shows("/metrics", &[&trouble(0)]);
    let address = cluster.address(0);
    let connect = || ClientConnection::connect(address, CLUSTER, Duration::from_secs(1)).ok();
    let mut clients = Vec::new();
    until_has(&[&trouble(2), "\nprocess_max_fds 100\n"], || {
        clients.extend(std::iter::from_fn(connect));
        node.send("GET /metrics HTTP/1.0\r\n\r\n")
    });
    node.shows("/live", &["200 OK"]);
    drop(clients);
    node.shows("/metrics", &[&trouble(0)]);
}

#[test]
fn a_port_that_was_asked_for_must_be_free_and_the_error_is_an_event() {
    let cluster = Cluster::of(1).formatted();
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let mut command = quorate(&["start", "--data-dir", "node-1", "--log-format", "json"]);
    let (code, printed) = outcome(command.current_dir(cluster.folder()).env(
        "QUORATE_ADMIN",
        taken.local_addr().expect("bound").to_string(),
    ));
    let event: Value = serde_json::from_str(&printed).expect("one line of JSON");
    assert_eq!(
        (code, event["event"].as_str()),
        (Some(1), Some("node.failed"))
    );
    assert_contains!(printed, "E4001", "QUORATE_ADMIN in the environment");
}

#[test]
#[ignore = "slow"]
fn standard_error_that_nobody_reads_stops_nothing_and_losses_are_counted() {
    let cluster = Cluster::of(1).formatted();
    let (reader, writer) = std::io::pipe().expect("a pipe");
    rustix::pipe::fcntl_setpipe_size(&writer, 4096).expect("a page");
    let node = Node::start_as(quorate(&[]), &cluster, 1, "#more", Some(writer.into()));
    node.shows("/ready", &["200 OK"]);
    // Reload until the node drops log lines. Each reload writes only two lines, so a busy machine needs minutes.
    node.reload("#more", "connections_max = 9");
    eventually_within(Duration::from_secs(600), || {
        for _ in 0..100 {
            kill_process(Pid::from_child(&node.child.0), Signal::HUP).expect("it is ours");
            std::thread::park_timeout(Duration::from_millis(2));
        }
        let has_lost = node.metric("quorate_lines_dropped_total") > 0.0;
        has_lost.then_some(()).ok_or("no line is lost".to_owned())
    });
    let mut payer = cluster.client(1);
    create_accounts(&mut payer);
    pay(&mut payer, 0);
    assert!(
        BufReader::new(reader)
            .lines()
            .any(|line| line.expect("text").contains("lines were lost"))
    );
}

#[test]
fn the_journal_gets_priorities() {
    let cluster = Cluster::of(1).formatted();
    let journal = File::create(cluster.path("node-1.log"))
        .and_then(|file| file.metadata())
        .expect("a file");
    let mut command = quorate(&[]);
    command.env(
        "JOURNAL_STREAM",
        format!("{}:{}", journal.dev(), journal.ino()),
    );
    let node = Node::start_as(command, &cluster, 1, "", None);
    node.logs("node.starting");
    node.reload("log_format = 'json'", "connections_max = 9");
    until_has(
        &["\n<6>the reload changed log_format", "\n<4>only a restart"],
        || node.log(),
    );
}
