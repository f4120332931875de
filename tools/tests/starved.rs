//! Starves a leader's process of processor time, and checks that another node soon takes over and
//! keeps the leadership.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use bench::options::Io;
use rustix::process::Signal;

use crate::cluster::Cluster;
use crate::processes::{SetOnDrop, create_accounts, create_transfers, transfers, until};

/// The time for which the starved process runs in each half second. Its peers receive messages from
/// it so often that they start no election.
const RUNS: Duration = Duration::from_millis(10);
const STANDS: Duration = Duration::from_millis(490);
/// The number of further requests during which the starved node must not regain the leadership.
const REQUESTS: u128 = 300;

/// Returns the leader's id as reported by a node other than `starved`.
fn leader(cluster: &Cluster, starved: Option<u64>) -> Option<u64> {
    let mut others = (0..3).filter(|node| Some(cluster.id(*node).into()) != starved);
    others.find_map(|node| cluster.group(node)["leader"].as_u64().filter(|id| *id != 0))
}

fn gives_way(io: Io) {
    let cluster = Cluster::of(3).io(io).started();
    let mut admin = cluster.client(1);
    create_accounts(&mut admin);
    let starved = leader(&cluster, None).expect("it took accounts");
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                cluster.signal(starved as usize - 1, Signal::STOP);
                thread::park_timeout(STANDS);
                cluster.signal(starved as usize - 1, Signal::CONT);
                thread::park_timeout(RUNS);
            }
        });
        let mut nth = 0;
        let mut send = || {
            nth += 1;
            create_transfers(&mut admin, &transfers(nth, 1));
        };
        let is_led_elsewhere = || leader(&cluster, Some(starved)).is_some_and(|now| now != starved);
        let _over = SetOnDrop(&is_over);
        until("another node leads", || {
            send();
            is_led_elsewhere()
        });
        for _ in 0..REQUESTS {
            send();
            assert!(is_led_elsewhere(), "it stays away");
        }
    });
}

#[test]
fn a_starved_leader_gives_way_under_glommio() {
    gives_way(Io::Glommio);
}

#[test]
fn a_starved_leader_gives_way_under_threads() {
    gives_way(Io::Threads);
}
