//! Pauses a replica while its sockets stay open, and checks that the others continue with bounded
//! resources and that the replica catches up afterwards.

use bench::options::Io;
use engine::Client;
use rustix::process::Signal;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::processes::{create_accounts, create_transfers, transfers, until};

/// The number of transfers in a request, which take about a megabyte.
const BATCH: u128 = 8_000;
/// The number of requests in a load. Together they exceed a peer's send queue plus the kernel's
/// socket buffers.
const BATCHES: u128 = 40;

fn load(client: &mut Client, first_batch: u128) {
    for batch in first_batch..first_batch + BATCHES {
        create_transfers(client, &transfers(1 + batch * BATCH, BATCH));
    }
}

fn goes_on_without_the_stopped(io: Io) {
    let cluster = Cluster::of(3).io(io).started();
    let mut admin = cluster.client(1);
    create_accounts(&mut admin);
    load(&mut admin, 0);
    let leader =
        (0..3).find_map(|node| cluster.group(node)["leader"].as_u64().filter(|id| *id != 0));
    let leader = leader.expect("it took transfers") as usize - 1;
    let stopped = usize::from(leader == 0);
    cluster.signal(stopped, Signal::STOP);
    load(&mut admin, BATCHES);
    until("it is seen to be silent", || {
        let seen = cluster.status(leader);
        let peers = seen["peers"].as_array().expect("a list");
        let is_deaf = |peer: &&Value| peer["node"] == cluster.id(stopped) && peer["alive"] == false;
        peers.iter().find(is_deaf).is_some()
    });
    cluster.signal(stopped, Signal::CONT);
    until("it has all", || {
        let (one, other) = (cluster.group(leader), cluster.group(stopped));
        let is_level = one["applied"] == other["applied"];
        if is_level {
            assert_eq!(one["digest"], other["digest"]);
        }
        is_level
    });
}

#[test]
fn a_replica_that_stops_reading_stops_nobody_under_glommio() {
    goes_on_without_the_stopped(Io::Glommio);
}

#[test]
fn a_replica_that_stops_reading_stops_nobody_under_threads() {
    goes_on_without_the_stopped(Io::Threads);
}
