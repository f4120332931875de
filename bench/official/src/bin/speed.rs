//! Measures transfers through the gateway with the official Rust client: the cases of TigerBeetle's
//! own benchmark, one row each.
//!
//! ```text
//! speed                        every case, with as many transfers as in TigerBeetle's run
//! speed --transfers 1000000    at most this many
//! speed c4_10M r3              cases whose name contains a word
//! speed =c4_10M                only the case of this name
//! speed --reserve N            nodes prefault memory for N transfers before the load; 0: none; auto: the nodes' default,
//!                              and the load waits for it [default: for all transfers that may wait, as TigerBeetle does]
//! speed --peer PATH            runs each case with this binary of TigerBeetle, too, for the column "theirs"
//! speed --repeats N            runs each case N times, alternating with the peer; prints the median run and the worst rate
//! speed --data-dir DIR         the folder for the nodes' data
//! speed --list                 the cases
//! ```
//!
//! `QUORATE` names the binary of the nodes. Nodes are processes on this machine with real disks;
//! every acknowledgement is durable on a quorum.
//!
//! - Without `--peer`, the figures named "theirs" are recorded medians of TigerBeetle 0.17.8 (commit
//!   52ad553f9), measured with its own benchmark on a machine with 2 processors (AMD EPYC).
//! - Latencies are those of whole requests, in a closed loop. CPU, bytes and memory are averaged over
//!   the replicas. They are read from `/proc` once the replicas stop writing, so snapshots and chapters
//!   (files of past transfers) that are written after the last answer count as well.
//! - A run fails if the accounts' balances do not add up afterwards.

#![expect(clippy::disallowed_methods, reason = "it measures")]

use std::io::Write;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::sync::{Barrier, Mutex};
use std::time::Instant;

use hdrhistogram::Histogram;
use official::load::{self, BATCH_MAX, Load, Zipf};
use official::peer::Peer;
use official::usage::{self, Usage};
use official::{Cluster, Plan, floor};
use tigerbeetle as tb;

const M: u64 = 1_000_000;

/// The largest number of transfers for which memory is prefaulted before the load.
///
/// A node may keep this many in memory, at 192 bytes each, until it writes them to a chapter (a file of
/// past transfers).
const RESERVED_MAX: u64 = 16 * M;

/// The bytes of log that are always preallocated. A run adds its expected writes, up to the next
/// constant. For comparison, TigerBeetle preallocates 1 GiB when its file is formatted.
const PREALLOCATED: u64 = 256 << 20;
const PREALLOCATED_MAX: u64 = 2 << 30;

/// Returns an upper bound on the bytes that a case writes to the log. Even a small request may take a
/// whole disk sector.
fn logged(case: &Case, transfers: u64) -> u64 {
    transfers * 160.max(4096 / case.batch)
}

/// One benchmark case, which is a row of the printed table.
#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    replicas: usize,
    clients: u64,
    batch: u64,
    accounts: u64,
    transfers: u64,
    kind: Kind,
    /// TigerBeetle's recorded results: thousands of transfers per second, and bytes written per
    /// transfer. They are 0 if the case was not measured.
    theirs: (f64, f64),
}

impl Case {
    fn matches(&self, word: &str) -> bool {
        word.strip_prefix('=')
            .map_or_else(|| self.name.contains(word), |name| self.name == name)
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    /// Transfers have increasing ids, and their accounts are chosen uniformly and keep a balance
    /// history.
    Plain,
    /// Like `Plain`, but the accounts keep no balance history.
    Bare,
    RandomIds,
    /// 30 % of the transfers are pending or post a pending transfer.
    TwoPhase,
    /// Accounts are chosen from a Zipf distribution with the exponent 0.99.
    Zipf,
    /// Clients only look up accounts, which measures the path of a request without a durable write.
    Looks,
}

/// Makes a case from its numbers of replicas, clients and transfers per batch, and of accounts and transfers.
const fn case(
    name: &'static str,
    load: (usize, u64, u64),
    sizes: (u64, u64),
    kind: Kind,
    theirs: (f64, f64),
) -> Case {
    let ((replicas, clients, batch), (accounts, transfers)) = (load, sizes);
    Case {
        name,
        replicas,
        clients,
        batch,
        accounts,
        transfers,
        kind,
        theirs,
    }
}

#[rustfmt::skip]
const CASES: &[Case] = &[
    case("c1_1M", (1, 1, BATCH_MAX), (10_000, M), Kind::Plain, (340.5, 768.0)),
    case("c4_1M", (1, 4, BATCH_MAX), (10_000, M), Kind::Plain, (345.5, 760.0)),
    case("c1_10M", (1, 1, BATCH_MAX), (10_000, 10 * M), Kind::Plain, (221.7, 2354.0)),
    case("c4_10M", (1, 4, BATCH_MAX), (10_000, 10 * M), Kind::Plain, (252.6, 2350.0)),
    case("c4_60M", (1, 4, BATCH_MAX), (10_000, 60 * M), Kind::Plain, (0.0, 0.0)),
    case("c32_10M", (1, 32, BATCH_MAX), (10_000, 10 * M), Kind::Plain, (299.2, 1840.0)),
    case("nohist_c4_10M", (1, 4, BATCH_MAX), (10_000, 10 * M), Kind::Bare, (272.9, 1653.0)),
    case("acct1M_c4_10M", (1, 4, BATCH_MAX), (M, 10 * M), Kind::Plain, (130.2, 2421.0)),
    case("pending_c4_10M", (1, 4, BATCH_MAX), (10_000, 10 * M), Kind::TwoPhase, (188.2, 2465.0)),
    case("randid_c4_10M", (1, 4, BATCH_MAX), (10_000, 10 * M), Kind::RandomIds, (90.3, 2006.0)),
    case("zipf_c4_10M", (1, 4, BATCH_MAX), (10_000, 10 * M), Kind::Zipf, (0.0, 0.0)),
    case("look1_c1", (1, 1, 1), (10_000, 50_000), Kind::Looks, (0.0, 0.0)),
    case("b1_c1", (1, 1, 1), (10_000, 50_000), Kind::Plain, (1.9, 16081.0)),
    case("b1_c32", (1, 32, 1), (10_000, 200_000), Kind::Plain, (2.2, 18963.0)),
    case("b100_c32_1M", (1, 32, 100), (10_000, M), Kind::Plain, (78.2, 1455.0)),
    case("b1000_c32_2M", (1, 32, 1000), (10_000, 2 * M), Kind::Plain, (204.3, 2515.0)),
    case("r3_c1_10M", (3, 1, BATCH_MAX), (10_000, 10 * M), Kind::Plain, (88.8, 1479.0)),
    case("r3_c4_10M", (3, 4, BATCH_MAX), (10_000, 10 * M), Kind::Plain, (124.6, 1488.0)),
    case("r3_c32_10M", (3, 32, BATCH_MAX), (10_000, 10 * M), Kind::Plain, (0.0, 0.0)),
    case("r3_acct1M_c4_10M", (3, 4, BATCH_MAX), (M, 10 * M), Kind::Plain, (0.0, 0.0)),
    case("r3_pending_c4_10M", (3, 4, BATCH_MAX), (10_000, 10 * M), Kind::TwoPhase, (0.0, 0.0)),
    case("r3_randid_c4_10M", (3, 4, BATCH_MAX), (10_000, 10 * M), Kind::RandomIds, (0.0, 0.0)),
    case("r3_zipf_c4_10M", (3, 4, BATCH_MAX), (10_000, 10 * M), Kind::Zipf, (0.0, 0.0)),
    case("r3_b1_c32", (3, 32, 1), (10_000, 100_000), Kind::Plain, (0.238, 18964.0)),
    case("r3_b100_c32", (3, 32, 100), (10_000, M), Kind::Plain, (17.5, 1226.0)),
    case("r3_b1000_c32", (3, 32, 1000), (10_000, 2 * M), Kind::Plain, (0.0, 0.0)),
];

struct Options {
    transfers_max: u64,
    repeats: NonZeroUsize,
    reserve: Reserve,
    peer: Option<PathBuf>,
    data_dir: PathBuf,
    words: Vec<String>,
}

#[derive(Clone, Copy, PartialEq)]
enum Reserve {
    /// Nodes prefault memory for the case's number of transfers, up to `RESERVED_MAX`.
    Case,
    Transfers(u64),
    /// Nodes prefault their default amount of memory.
    Auto,
}

impl Reserve {
    fn parse(word: &str) -> Self {
        match word {
            "auto" => Self::Auto,
            _ => Self::Transfers(word.parse().expect("--reserve takes a number or auto")),
        }
    }
}

fn main() {
    let mut options = Options {
        transfers_max: u64::MAX,
        repeats: NonZeroUsize::MIN,
        reserve: Reserve::Case,
        peer: None,
        data_dir: PathBuf::new(),
        words: Vec::new(),
    };
    let mut arguments = std::env::args().skip(1);
    while let Some(word) = arguments.next() {
        match word.as_str() {
            "--transfers" => {
                let count = arguments.next().and_then(|count| count.parse().ok());
                options.transfers_max = count.expect("--transfers takes a number");
            }
            "--repeats" => {
                let count = arguments.next().and_then(|count| count.parse().ok());
                options.repeats = count.expect("--repeats takes a number from 1");
            }
            "--reserve" => options.reserve = Reserve::parse(&arguments.next().unwrap_or_default()),
            "--peer" => {
                let binary = arguments.next().expect("--peer takes a binary");
                options.peer = Some(binary.into());
            }
            "--data-dir" => {
                let folder = arguments.next().expect("--data-dir takes a folder");
                options.data_dir = folder.into();
            }
            "--list" => return CASES.iter().for_each(|case| say(case.name)),
            _ => options.words.push(word),
        }
    }
    say(
        "| case | transfers | tx/s | theirs | times | p50 ms | p99 ms | p99/p50 | max ms | CPU us/tx | written B/tx | theirs | MiB | worst tx/s |",
    );
    say("|---|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|---:|");
    let wanted = |case: &&Case| {
        options.words.is_empty() || options.words.iter().any(|word| case.matches(word))
    };
    let stolen = usage::stolen_seconds();
    for case in CASES.iter().filter(wanted) {
        measure(case, &options);
    }
    let (machine, stolen) = (usage::machine(), usage::stolen_seconds() - stolen);
    say(&format!("\n{machine}; the host took {stolen:.1} s of them"));
    match floor::write(&options.data_dir).and_then(|write| Ok((write, floor::wake_ups()?))) {
        Ok((write, wake_ups)) => say(&format!(
            "floor of b1_c1: a bare write {write:.0?}, two bare wake-ups {wake_ups:.0?}"
        )),
        Err(error) => say(&format!("floor of b1_c1: not measured: {error}")),
    }
}

struct Run {
    moved: u64,
    seconds: f64,
    times: Histogram<u64>,
    before: Usage,
    after: Usage,
}

impl Run {
    fn thousands(&self) -> f64 {
        self.moved as f64 / self.seconds / 1e3
    }

    fn written(&self) -> f64 {
        (self.after.written_bytes - self.before.written_bytes) / self.moved as f64
    }
}

fn measure(case: &Case, options: &Options) {
    let transfers = case.transfers.min(options.transfers_max);
    let load = Load {
        batch: case.batch,
        accounts: case.accounts,
        per_client: transfers / case.clients,
        has_random_ids: case.kind == Kind::RandomIds,
        pending_percent: if case.kind == Kind::TwoPhase { 30 } else { 0 },
        zipf: (case.kind == Kind::Zipf).then(|| Zipf::new(case.accounts, 0.99)),
    };
    let plan = Plan {
        accounts_max: case.accounts + 1,
        transfers_max: transfers + transfers / 10 + 10_000,
        reserve_transfers: match options.reserve {
            // TigerBeetle also allocates all of its memory before the load.
            Reserve::Case => Some(transfers.min(RESERVED_MAX)),
            Reserve::Transfers(transfers) => Some(transfers),
            Reserve::Auto => None,
        },
        preallocate_bytes: PREALLOCATED + logged(case, transfers).min(PREALLOCATED_MAX),
        data_dir: options.data_dir.clone(),
        ..Plan::new(case.replicas)
    };
    let awaits_memory = options.reserve != Reserve::Transfers(0);
    let (mut ours, mut peers) = (Vec::new(), Vec::new());
    for _ in 0..options.repeats.get() {
        let cluster = Cluster::start(plan.clone());
        let (addresses, pids) = (cluster.addresses(), cluster.pids());
        ours.push(run(case, &load, &addresses, &pids, awaits_memory));
        drop(cluster);
        if let Some(binary) = &options.peer {
            let peer = Peer::start(binary, case.replicas, &options.data_dir);
            peers.push(run(case, &load, &peer.addresses(), &peer.pids(), false));
            peer.end();
        }
    }
    let (theirs, theirs_bytes) = match options.peer {
        Some(_) => print(&format!("{}, theirs", case.name), peers, 0.0, 0.0),
        None => case.theirs,
    };
    print(case.name, ours, theirs, theirs_bytes);
}

/// Runs the load against the servers at `addresses`, and then verifies the balances.
fn run(case: &Case, load: &Load, addresses: &str, pids: &[u32], awaits_memory: bool) -> Run {
    let setup = load::connect(addresses);
    let flags = if case.kind == Kind::Bare {
        tb::AccountFlags::default()
    } else {
        tb::AccountFlags::History
    };
    load::create_accounts(&setup, case.accounts, flags);
    // TigerBeetle serves at most 32 connections, and the load may need all of them.
    drop(setup);
    if awaits_memory {
        usage::await_memory(pids);
    }
    let before = Usage::mean(pids);
    let all = Mutex::new(Histogram::<u64>::new(3).expect("three digits"));
    // All clients open their sessions before the measurement starts.
    let start = Barrier::new(case.clients as usize + 1);
    let began = std::thread::scope(|scope| {
        for client in 0..case.clients {
            let (all, start) = (&all, &start);
            scope.spawn(move || {
                let connection = load::connect(addresses);
                start.wait();
                let own = match case.kind {
                    Kind::Looks => load.look(client, &connection),
                    _ => load.run(client, &connection),
                };
                all.lock()
                    .expect("no client failed")
                    .add(own)
                    .expect("the same digits");
            });
        }
        start.wait();
        Instant::now()
    });
    let seconds = began.elapsed().as_secs_f64();
    let moved = load.per_client * case.clients;
    load::prove(
        &load::connect(addresses),
        if case.kind == Kind::Looks { 0 } else { moved },
        load,
    );
    Run {
        moved,
        seconds,
        times: all.into_inner().expect("no client failed"),
        before,
        after: Usage::settled(pids),
    }
}

/// Prints the table row of the median run.
///
/// Returns that run's rate, in thousands of transfers per second, and its bytes written per transfer.
/// The last two arguments are the same figures for TigerBeetle.
fn print(name: &str, mut runs: Vec<Run>, theirs: f64, theirs_bytes: f64) -> (f64, f64) {
    runs.sort_by(|one, other| other.seconds.total_cmp(&one.seconds));
    let (run, worst) = (&runs[(runs.len() - 1) / 2], runs[0].thousands());
    let (moved, times) = (run.moved, &run.times);
    let ms = |nanos: u64| nanos as f64 / 1e6;
    let (p50, p99) = (
        ms(times.value_at_quantile(0.5)),
        ms(times.value_at_quantile(0.99)),
    );
    let thousands = run.thousands();
    let or_dash = |value: f64, words: String| if value == 0.0 { "-".to_owned() } else { words };
    say(&format!(
        "| {name} | {moved} | {thousands:.1} k | {} | {} | {p50:.2} | {p99:.2} | {:.1} | {:.1} | {:.2} | {:.0} | {} | {:.0} | {worst:.1} k |",
        or_dash(theirs, format!("{theirs:.1} k")),
        or_dash(theirs, format!("{:.1}", thousands / theirs)),
        p99 / p50,
        ms(times.max()),
        (run.after.cpu_seconds - run.before.cpu_seconds) * 1e6 / moved as f64,
        run.written(),
        or_dash(theirs_bytes, format!("{theirs_bytes:.0}")),
        run.after.resident_bytes / f64::from(1 << 20),
    ));
    (thousands, run.written())
}

fn say(line: &str) {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{line}").expect("somebody listens");
    out.flush().expect("somebody listens");
}
