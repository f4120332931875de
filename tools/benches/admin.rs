//! Measures the cost of monitoring a node.
//!
//! It times a core's status report and a request for `/metrics`. It also measures the ledger's
//! throughput while the admin port is busy, and while nobody reads standard error. Throughput is
//! compared in many short alternating slices, because entire runs differ from each other by more
//! than these effects.
#![expect(clippy::print_stdout, reason = "a measurement is printed")]

use std::error::Error;
use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, park_timeout};
use std::time::Duration;

use bench::Options;
use bench::clock::Clock;
use bench::testbed::Cluster;
use engine::LedgerClient;
use ledger::account::Account;
use ledger::status::CreateTransferStatus;
use ledger::transfer::Transfer;
use rustix::process::Signal;
use serde_json::Value;

type Outcome<T> = Result<T, Box<dyn Error>>;

const PAIRS: usize = 200;
const SLICE_NS: u64 = 50_000_000;
const BATCH: usize = 100;
const LOOK: Duration = Duration::from_millis(100);

struct Node {
    cluster: Cluster,
    admin: SocketAddr,
    /// The reading end of the pipe that is the node's standard error.
    _stderr: File,
}

impl Node {
    /// Starts a node whose standard error is a pipe that nobody reads.
    fn start(groups: u32) -> Outcome<Self> {
        let options = Options {
            replicas: 1,
            groups,
            program: Some(env!("CARGO_BIN_EXE_quorate").into()),
            ..Options::default()
        };
        let mut cluster = Cluster::new(&options, 1)?;
        let (admin, log) = (cluster.ports[0].admin, cluster.log_of(0));
        let config = cluster.folder().join("node.toml");
        std::fs::write(&config, "")?;
        rustix::fs::mkfifoat(rustix::fs::CWD, &log, rustix::fs::Mode::RWXU)?;
        // Opening a named pipe only for reading would wait for a writer.
        let _stderr = File::options().read(true).write(true).open(log)?;
        cluster.format_all(&[])?;
        let config = format!("--config={}", config.display());
        cluster.start(0, &[&config, &format!("--admin={admin}")])?;
        let node = Self {
            cluster,
            admin,
            _stderr,
        };
        let mut looks = (0..600).inspect(|_| park_timeout(LOOK));
        assert!(looks.any(|_| node.get("/ready").is_ok()), "it starts");
        Ok(node)
    }

    fn send(&self, head: &str) -> io::Result<String> {
        let (mut stream, mut answer) = (TcpStream::connect(self.admin)?, String::new());
        stream.write_all(format!("{head}\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut answer).map(|_| answer)
    }

    fn get(&self, path: &str) -> Outcome<String> {
        let answer = self.send(&format!("GET {path} HTTP/1.0"))?;
        match answer.split_once("\r\n\r\n") {
            Some((head, body)) if head.contains("200 OK") => Ok(body.to_owned()),
            _ => Err(answer.into()),
        }
    }

    /// Sends `SIGHUP`, so that the node reloads its configuration and writes a log line.
    fn reload(&self) {
        self.cluster.signal(0, Signal::HUP).expect("it runs");
    }
}

struct Payer {
    client: LedgerClient,
    ids: std::ops::RangeFrom<u128>,
}

impl Payer {
    fn of(node: &Node) -> Outcome<Self> {
        let client = LedgerClient::connect(1, &node.cluster.addresses())?;
        let accounts = [1_u128, 2].map(|id| Account::new(id, 1, 1));
        client.create_accounts(&accounts)?.wait()?;
        Ok(Self { client, ids: 1.. })
    }

    /// Sends transfers for one slice, and returns the requests per nanosecond.
    fn rate(&mut self) -> Outcome<f64> {
        let transfer = |id: u128| Transfer::new(id, 1, 1).between(1, 2).with_amount(1);
        let (clock, mut requests) = (Clock::start(), 0.0);
        while clock.now() < SLICE_NS {
            let batch: Vec<Transfer> = self.ids.by_ref().take(BATCH).map(transfer).collect();
            let results = self.client.create_transfers(&batch)?.wait()?;
            assert_eq!(
                results[0].transfer_status(),
                Some(CreateTransferStatus::Created)
            );
            requests += 1.0;
        }
        Ok(requests / clock.now() as f64)
    }

    /// Prints how throughput changes while `disturb` runs. The flag that `disturb` receives is set
    /// when its slice ends.
    fn compare(&mut self, what: &str, disturb: impl Fn(&AtomicBool) + Sync) -> Outcome<()> {
        let mut changes = Vec::new();
        for _ in 0..PAIRS {
            let (plain, is_over) = (self.rate()?, AtomicBool::new(false));
            let disturbed = thread::scope(|scope| {
                scope.spawn(|| disturb(&is_over));
                let rate = self.rate();
                is_over.store(true, Relaxed);
                rate
            })?;
            changes.push(100.0 * (disturbed / plain - 1.0));
        }
        changes.sort_by(f64::total_cmp);
        // These ranks bound the 95 % confidence interval of the median.
        let (middle, doubt) = (PAIRS / 2, PAIRS.isqrt());
        let [low, median, high] = [middle - doubt, middle, middle + doubt].map(|at| changes[at]);
        println!("rate, {what}: {median:+.1} % ({low:+.1} to {high:+.1})");
        Ok(())
    }
}

fn report_and_metrics(groups: u32) -> Outcome<()> {
    let (node, mut times) = (Node::start(groups)?, Vec::new());
    for _ in 0..31 {
        park_timeout(LOOK);
        let clock = Clock::start();
        node.get("/metrics")?;
        times.push(clock.now() / 1_000);
    }
    times.sort_unstable();
    let status: Value = serde_json::from_str(&node.get("/status")?)?;
    let of_core = |name: &str| {
        status["cores"][0][name]
            .to_string()
            .trim_matches('"')
            .parse::<u64>()
    };
    let report = of_core("reporting_ns")? / of_core("heartbeats")? / 1_000;
    let metrics = times[times.len() / 2];
    println!("{groups} groups: a core's report {report} µs, /metrics {metrics} µs");
    Ok(())
}

fn main() -> Outcome<()> {
    report_and_metrics(16)?;
    report_and_metrics(10_000)?;
    let node = Node::start(1)?;
    let mut payer = Payer::of(&node)?;
    payer.compare("20 scrapes a second", |_| {
        node.get("/metrics").expect("it answers");
    })?;
    let long = format!("GET / HTTP/1.0\r\nLong: {}", "x".repeat(9_000));
    let bad = [
        "POST / HTTP/1.0",
        "GET /status HTTP/1.1\r\nHost: other.example",
        &long,
    ];
    payer.compare("bad requests without a pause", |is_over| {
        for head in bad.iter().cycle().take_while(|_| !is_over.load(Relaxed)) {
            assert!(
                node.send(head)
                    .is_ok_and(|answer| answer.get(9..10) == Some("4"))
            );
        }
    })?;
    let clock = Clock::start();
    while node
        .get("/metrics")?
        .contains("\nquorate_lines_dropped_total 0\n")
    {
        assert!(clock.now() < 60_000_000_000, "standard error fills up");
        for _ in 0..200 {
            node.reload();
            park_timeout(Duration::from_millis(1));
        }
    }
    payer.compare("20 lines a second for a full standard error", |_| {
        node.reload()
    })
}
