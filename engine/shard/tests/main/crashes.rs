//! Tests that a node stops when a write to its log fails.

use wal::device::memory::Fault;

use crate::world::{SECOND, World};

#[test]
fn a_failed_write_stops_the_node_and_the_others_go_on() {
    let mut world = World::new(3, 1);
    let leader = world.elect();
    let sick = leader % 3 + 1;
    world.disks[sick as usize - 1].fault_write(0, Fault::Eio);
    for number in 0..5u8 {
        world.add(0, &[number; 64]);
    }
    assert!(
        world.stopped[sick as usize - 1],
        "a node that cannot keep promises stops"
    );
    let healthy = (1..=3).find(|node| *node != sick).expect("two are left");
    assert_eq!(world.payloads(healthy, 0).len(), 5);
}

#[test]
fn a_node_whose_last_write_failed_stops_though_it_has_nothing_more_to_write() {
    let mut world = World::new(3, 1);
    let leader = world.elect();
    world.add(0, b"before");
    let follower = if leader == 1 { 2 } else { 1 };
    world.run_for(SECOND);
    world.disks[follower as usize - 1].fault_write(0, Fault::Eio);
    world.add(0, b"the last one");
    world.run_for(SECOND);
    assert!(
        world.stopped[follower as usize - 1],
        "it stays without ever acknowledging anything again"
    );
}
