//! Tests that a leader which cannot do some part of its work hands its groups over to the other nodes.

use machine::ids::{NodeId, Time};
use net::request::Status;
use raft::change::Change;
use shard::metrics::report::CoreReport;

use crate::tally::{ADD, WAITING_MAX};
use crate::world::{SECOND, World, WorldOptions};

fn with_chapters(nodes: u32) -> World {
    WAITING_MAX.set(16);
    let options = WorldOptions {
        chapter: 4,
        ..WorldOptions::default()
    };
    let mut world = World::with(nodes, 1, options);
    world.elect();
    world.run_for(3 * SECOND);
    world
}

fn is_stalled(world: &World, node: u32) -> bool {
    let mut report = CoreReport::default();
    world.shard(node).report(&mut report, Time(world.now()), 1);
    report.groups[0].is_stalled
}

#[test]
fn a_leader_whose_chapters_fail_hands_over_although_the_next_node_has_no_vote() {
    for demotes in [false, true] {
        let mut world = with_chapters(4);
        assert_eq!(world.leader(0), Some(1));
        if demotes {
            assert!(world.change(1, 0, vec![Change::learner(NodeId(2))]));
        }
        world.stores[0].set_full(true);
        (0..100).for_each(|number| world.add(0, &[number]));
        let leader = world.leader(0).expect("somebody leads");
        assert_ne!(leader, 1);
        world.run_for(5 * SECOND);
        assert!(is_stalled(&world, 1) && !is_stalled(&world, leader));
        world.stores[0].set_full(false);
        assert_eq!(world.settle(0).len(), 100);
    }
}

#[test]
fn nodes_whose_chapters_all_fail_are_ready_only_while_they_take_writes() {
    let mut world = with_chapters(3);
    world.stores.iter().for_each(|store| store.set_full(true));
    (0..8).for_each(|number| world.add(0, &[number]));
    world.run_for(5 * SECOND);
    assert!((1..=3).all(|node| !is_stalled(&world, node)));
    (8..16).for_each(|number| world.add(0, &[number]));
    world.run_for(5 * SECOND);
    let leader = world.elect();
    let id = world.request(leader, 0, ADD, b"more", false);
    assert_eq!(world.await_reply(SECOND, id).0.status, Status::Busy);
    assert!((1..=3).all(|node| is_stalled(&world, node)));
}
