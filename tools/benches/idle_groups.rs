//! Measures the CPU time that a thousand idle groups cost in a cluster of three processes.
#![expect(clippy::print_stdout, reason = "a measurement is printed")]

use std::thread::park_timeout;
use std::time::Duration;

use bench::clock::Clock;
use bench::host::process_cpu_ns;
use bench::options::{Io, Options};
use bench::testbed::{Cluster, report_of};

const CLUSTER: u64 = 1;
const GROUPS: u32 = 1000;
/// The time allowed after the elections for leadership to move to the nodes that the layout
/// prefers.
const SETTLE: Duration = Duration::from_secs(12);
const WATCH: Duration = Duration::from_secs(20);
/// The time within which all groups must have a leader.
const TIMEOUT: Duration = Duration::from_secs(60);

fn main() {
    for io in [Io::Glommio, Io::Threads] {
        measure(io);
    }
}

fn measure(io: Io) {
    let options = Options {
        groups: GROUPS,
        io,
        program: Some(env!("CARGO_BIN_EXE_quorate").into()),
        preallocate: Some(0),
        ..Options::default()
    };
    let mut cluster = Cluster::new(&options, CLUSTER).expect("a folder and ports");
    cluster.format_all(&[]).expect("they are formatted");
    cluster.start_all(&[]).expect("three replicas start");
    let is_whole = |cluster: &Cluster| report_of(&mut cluster.remote_command(&["status"])).ok();
    let found = cluster.until("leaders", TIMEOUT, |cluster| is_whole(cluster));
    found.expect("all groups have leaders");
    let nodes = &cluster.target.nodes;
    park_timeout(SETTLE);
    let spent = || -> u64 {
        let of_node = |pid| process_cpu_ns(pid).expect("it runs");
        nodes.iter().filter_map(|node| node.pid).map(of_node).sum()
    };
    let clock = Clock::start();
    let before = spent();
    park_timeout(WATCH);
    let (spent, elapsed) = (spent() - before, clock.now());
    assert!(is_whole(&cluster).is_some(), "the groups are still led");
    println!(
        "{}: {GROUPS} idle groups, 3 replicas: {:.2} % of a core over all three, {:.1} ms in {:.1} s",
        io.as_str(),
        100.0 * spent as f64 / elapsed as f64,
        spent as f64 / 1e6,
        elapsed as f64 / 1e9,
    );
    cluster.close().expect("they end in order");
}
