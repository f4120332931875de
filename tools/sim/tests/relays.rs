//! Tests that relays let log entries cross a long link only once for each site.

use sim::faults::Kind;
use sim::plan::Plan;
use sim::topology::Topology;
use sim::world::World;

use crate::seeds::{check, options, seeds};

const SECOND: u64 = 1_000_000_000;

/// Runs a cluster with nodes at these sites. Returns the bytes sent from the leader (node 0) to
/// node 1, from the leader to node 2, and from node 1 to node 2.
fn carried(sites: &[usize]) -> [u64; 3] {
    let mut options = options(5, 20);
    options.topology = Topology::three_sites(1);
    options.topology.clusters[0].sites = sites.to_vec();
    (options.faults, options.rate, options.cores) = (Vec::new(), Some(200), Some(1));
    let mut world = World::new(Plan::draw(1, options)).expect("it starts");
    let [before, after] = [10, 13].map(|seconds| {
        world
            .run_until(seconds * SECOND)
            .expect("no promise is broken");
        [(0, 1), (0, 2), (1, 2)].map(|(from, to)| world.network.carried(from, to))
    });
    [0, 1, 2].map(|at| after[at] - before[at])
}

#[test]
fn a_site_gets_one_copy_unless_commits_depend_on_it() {
    let bytes @ [relay, neighbour, passed_on] = carried(&[0, 1, 1, 2, 2]);
    assert!(2 * neighbour < relay && 2 * passed_on > relay, "{bytes:?}");
    let bytes @ [one, other, between] = carried(&[0, 1, 1]);
    assert!(
        10 * one.abs_diff(other) < one && 4 * between < one,
        "{bytes:?}"
    );
}

#[test]
fn relays_that_fail_break_no_promise() {
    let mut options = options(5, 25);
    options.topology = Topology::three_sites(2);
    options.faults = vec![
        Kind::Crash,
        Kind::Pause,
        Kind::Reset,
        Kind::Bridge,
        Kind::Transfer,
    ];
    for seed in 0..seeds(2) {
        check(seed, &options);
    }
}
