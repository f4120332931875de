//! Tests the example application `Books` under the faults that a cluster meets in its life.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use node::client::members::{self, Progress, Target};
use node::{FormatOptions, NodeId};
use quorate_app::{Layout, Losses};

use crate::books::Books;
use crate::cluster::{CLUSTER, Cluster, audit, pay, quick, wait_until};
use crate::ports::free_address;

/// The environment variable that makes the test binary run a node. Its value is the node's folder.
const FOLDER: &str = "QUORATE_TEST_FOLDER";
const TIMEOUT: Duration = Duration::from_secs(2);

/// A node in a process of its own, which is killed when this is dropped.
struct Process(Child);

impl Process {
    fn start(folder: &Path) -> Self {
        let child = Command::new(std::env::current_exe().expect("the program has a path"))
            .args([
                "--exact",
                "faults::each_payment_is_booked_once_although_leaders_are_killed",
            ])
            .env(FOLDER, folder)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn();
        Self(child.expect("the program starts"))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

/// Asks a node for this change of members, and returns its view of the members afterwards.
fn progress(address: std::net::SocketAddr, change: Option<&Target>) -> Option<Progress> {
    let mut core =
        node::client::connect(address, CLUSTER, &Default::default(), TIMEOUT, None).ok()?;
    members::progress(&mut core, change.map(|target| (u64::MAX, target)), TIMEOUT).ok()?
}

fn leader(layout: &Layout) -> u32 {
    let mut leader = None;
    wait_until("a node leads", || {
        let mut nodes = layout.nodes.iter();
        leader = nodes.find(|node| progress(node.address, None).is_some_and(|it| it.leads > 0));
        leader.is_some()
    });
    leader.expect("it was found").id
}

/// Stops the payments when the test ends, even if it panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn each_payment_is_booked_once_although_leaders_are_killed() {
    if let Some(folder) = std::env::var_os(FOLDER) {
        let _host = quick::<Books>(Path::new(&folder))
            .start()
            .expect("the node starts");
        // The pipe closes when the test's process ends, for whatever reason.
        let _ = std::io::stdin().read(&mut [0]);
        return;
    }
    let cluster = Cluster::new(3, 1);
    let mut processes = BTreeMap::new();
    for node in 1..=3 {
        let options = FormatOptions::new(cluster.layout.clone(), node);
        node::format(&cluster.folder(node), &options).expect("it is formatted");
        processes.insert(node, Process::start(&cluster.folder(node)));
    }
    let client = cluster.connect::<Books>();
    let (paid, is_stopped) = (AtomicU64::new(0), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_stopped);
        let payer = scope.spawn(|| {
            while !is_stopped.load(Ordering::Relaxed) {
                let first = paid.load(Ordering::Relaxed);
                pay(&client, first..first + 5);
                paid.store(first + 5, Ordering::Relaxed);
            }
        });
        for round in 0..5 {
            let goal = paid.load(Ordering::Relaxed) + 100;
            wait_until("payments go on", || {
                payer.is_finished() || paid.load(Ordering::Relaxed) > goal
            });
            if round < 4 {
                let node = leader(&cluster.layout);
                drop(processes.remove(&node));
                processes.insert(node, Process::start(&cluster.folder(node)));
            }
        }
    });
    audit(&client, paid.into_inner());
}

/// Formats the folder of a new node, and returns the change that makes it a voter in place of node 1.
pub(crate) fn prepare_to_replace_the_first(cluster: &Cluster, node: u32) -> Target {
    let (address, mut known) = (free_address(1), None);
    wait_until("node 2 reports", || {
        known = progress(cluster.layout.nodes[1].address, None);
        known.is_some()
    });
    let known = known.expect("it was found");
    let options = FormatOptions::new(cluster.layout.clone(), node);
    let folder = cluster.folder(node);
    members::format_joining(&folder, options, &address.into(), &known.nodes, None)
        .expect("it is formatted");
    Target {
        number: 1 + known.nodes.order,
        level: known.level,
        voters: [node, 2, 3].map(NodeId).to_vec(),
        addresses: vec![(NodeId(node), address.to_string())],
        ..Target::default()
    }
}

/// Repeats the request for a membership change until nodes 2 and 3 have completed the change.
pub(crate) fn change_members(cluster: &Cluster, target: &Target) {
    wait_until("the members have changed", || {
        let nodes = cluster.layout.nodes.iter();
        let reports = Vec::from_iter(nodes.map(|node| progress(node.address, Some(target))));
        let is_done = |it: &Progress| it.nodes.order == target.number && it.reached == it.groups;
        reports[1..]
            .iter()
            .all(|report| report.as_ref().is_some_and(is_done))
    });
}

#[test]
fn a_node_with_a_new_disk_and_a_new_member_carry_the_books_alone() {
    let cluster = Cluster::new(3, 1);
    let mut hosts = cluster.start_all::<Books>();
    let client = hosts[&2].client();
    (0..10).for_each(|round| pay(&client, round * 200..(round + 1) * 200));

    drop(hosts.remove(&3));
    std::fs::remove_dir_all(cluster.folder(3)).expect("the disk is lost");
    pay(&client, 2_000..2_100);
    let builder = cluster
        .builder(3)
        .losses(Losses::default().with_lost_disk(true));
    hosts.insert(3, builder.start().expect("the node starts"));
    let address = cluster.layout.nodes[2].address;
    wait_until("node 3 votes again", || {
        progress(address, None).is_some_and(|it| it.votes == 1)
    });

    let target = prepare_to_replace_the_first(&cluster, 4);
    hosts.insert(
        4,
        quick(&cluster.folder(4)).start().expect("the node starts"),
    );
    change_members(&cluster, &target);
    pay(&client, 2_100..2_200);

    hosts.retain(|node, _| *node > 2);
    let client = hosts[&4].client();
    pay(&client, 2_200..2_300);
    audit(&client, 2_300);
}
