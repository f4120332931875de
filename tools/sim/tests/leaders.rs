//! Tests that leadership moves to the sites with the lowest commit latency.

use std::path::PathBuf;

use raft::effects::Role;
use sim::atlas::topology;
use sim::plan::Plan;
use sim::verdict::Scope;
use sim::world::World;

use crate::seeds::options;

const SECOND: u64 = 1_000_000_000;

/// Returns two round-trip times to a majority for each cluster: from the current leader, and from the
/// best possible site.
fn commit_times(world: &World) -> Vec<(u64, u64)> {
    let map = &world.plan.asked.topology;
    let of_cluster = |cluster: usize| {
        let sites = &map.clusters[cluster].sites;
        let time = |from: &usize| {
            let mut trips: Vec<u64> = sites.iter().map(|to| 2 * map.way_ns(*from, *to)).collect();
            trips.sort_unstable();
            trips[sites.len() / 2]
        };
        let nodes = world.nodes.iter().filter(|node| node.cluster == cluster);
        let mut replicas = nodes.filter_map(|node| node.replica(Scope { cluster, group: 0 }));
        let leader = replicas.position(|replica| replica.raft.role() == Role::Leader);
        (
            time(&sites[leader.expect("nothing fails")]),
            sites.iter().map(time).min().expect("five sites"),
        )
    };
    (0..map.clusters.len()).map(of_cluster).collect()
}

/// Checks the leader placement of the first `clusters` clusters. Round-trip times come from the
/// folder `QUORATE_RTT` if it is set, and otherwise from the model.
fn check(clusters: usize) {
    let folder = std::env::var_os("QUORATE_RTT").map(PathBuf::from);
    let mut options = options(5, 0);
    options.topology = topology("bank20x5", folder.as_deref(), 1).expect("a good map");
    options.topology.clusters.truncate(clusters);
    (options.faults, options.rate, options.cores) = (Vec::new(), Some(1), Some(1));
    let mut world = World::new(Plan::draw(1, options)).expect("it starts");
    let is_near = |(time, best): &(u64, u64)| *time <= best + best / 10;
    world.run_until(290 * SECOND).expect("no promise is broken");
    assert!(
        !commit_times(&world).iter().all(is_near),
        "nothing is to be moved"
    );
    world.run_until(330 * SECOND).expect("no promise is broken");
    let times = commit_times(&world);
    assert!(times.iter().all(is_near), "{times:?}");
}

#[test]
fn leaders_end_within_a_tenth_of_the_best_commit_time() {
    check(3);
}

#[test]
#[ignore = "simulates 115 nodes for minutes"]
fn so_do_those_of_the_whole_bank() {
    check(usize::MAX);
}
