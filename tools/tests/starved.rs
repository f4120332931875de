//! Starves a leader's process of processor time, and checks that another node soon takes over and
//! keeps the leadership.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use engine::{GroupId, Layout};
use ledger::instruction::operation;
use zerocopy::IntoBytes;

use crate::processes::{
    Nodes, client, create_accounts, layout, signal, transfers, try_status, until,
};

/// The time for which the starved process runs in each half second. Its peers hear from it often
/// enough that they start no election.
const RUNS: Duration = Duration::from_millis(10);
const STANDS: Duration = Duration::from_millis(490);
/// The number of further requests during which the starved node must not regain the leadership.
const REQUESTS: u128 = 300;

/// A guard that stops the starving thread when it is dropped, even if the test panics.
struct Over<'a>(&'a AtomicBool);

impl Drop for Over<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Returns the leader's id as reported by a node other than `starved`.
fn leader(layout: &Layout, starved: Option<u64>) -> Option<u64> {
    let others = layout.nodes.iter();
    let mut others = others.filter(|node| Some(u64::from(node.id)) != starved);
    others.find_map(|node| {
        let told = try_status(node.address)?;
        let leader = told["groups"][0]["leader"].as_u64();
        leader.filter(|node| *node != 0)
    })
}

fn gives_way(io: &str) {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (layout, folders) = layout(base.path());
    let nodes = Nodes::start(&folders, io, &[]);
    let mut admin = client(&layout, 1);
    create_accounts(&mut admin);
    let starved = leader(&layout, None).expect("it took accounts");
    let pid = nodes.pid(u32::try_from(starved).expect("a node"));
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                signal(pid, "-STOP");
                thread::park_timeout(STANDS);
                signal(pid, "-CONT");
                thread::park_timeout(RUNS);
            }
        });
        let mut nth = 0;
        let mut send = || {
            let body = transfers(1 + nth, 1).as_bytes().to_vec();
            let sent = admin.request(GroupId(0), operation::CREATE_TRANSFERS, body);
            nth += 1;
            sent.expect("a quorum is well");
        };
        let is_led_elsewhere = || leader(&layout, Some(starved)).is_some_and(|now| now != starved);
        let _over = Over(&is_over);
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
    gives_way("glommio");
}

#[test]
fn a_starved_leader_gives_way_under_threads() {
    gives_way("threads");
}
