//! Tests that a group reaches the format level with which it was formatted, and no higher one
//! without an upgrade command.

use raft::config::Damage;
use raft::ids::{GroupId, NodeId, Time};
use raft::target::Target;
use shard::entry::LEVEL;
use shard::mutants::{Mutant, plant};
use wal::device::memory::Crash;

use crate::world::{SECOND, World};

/// Returns, for each node, the group's format level and the level that was passed to its state machine.
fn levels(world: &World) -> [(u8, u8); 3] {
    [1, 2, 3].map(|node| {
        let replica = &world.shard(node).replicas()[0];
        (replica.writes, replica.level)
    })
}

/// Starts the third node of a new cluster after the election. No client writes afterwards.
fn with_late_node(writes_before: bool) -> World {
    let mut world = World::new(3, 1);
    world.kill(3, Crash::Everything);
    world.elect();
    if writes_before {
        world.add(0, b"early");
    }
    world.run_for(SECOND);
    assert_eq!(
        world.shard(1).replicas()[0].writes,
        0,
        "node 3 may be older"
    );
    world.start(3);
    world.run_for(2 * SECOND);
    world
}

#[test]
fn a_late_founder_brings_an_idle_group_to_its_level() {
    for writes_before in [false, true] {
        let mut world = with_late_node(writes_before);
        assert_eq!(levels(&world), [(LEVEL, LEVEL); 3]);
        let last = world.shard(1).replicas()[0].raft.last_index();
        world.run_for(2 * SECOND);
        assert_eq!(world.shard(1).replicas()[0].raft.last_index(), last);
    }
}

#[test]
fn the_mutant_that_waits_for_a_command_leaves_the_machines_behind() {
    plant(Some(Mutant::LateNodeHoldsLevel));
    assert!(levels(&with_late_node(false)).iter().all(|one| one.1 == 0));
}

fn restart_all(world: &mut World, formatted_at: u8) {
    world.kill_all(Crash::Everything);
    for node in 1..=3 {
        world.start(node);
        world.shard_mut(node).hold_level(formatted_at);
    }
    world.add(0, b"after the restart");
    world.run_for(2 * SECOND);
}

/// Founds a cluster at an older format level, and replaces its disks one by one with newly formatted
/// ones.
fn with_new_disks(level: u8, declares_loss: bool) -> World {
    let mut world = World::new(3, 1);
    (1..=3).for_each(|node| world.shard_mut(node).hold_level(level));
    world.add(0, b"first");
    world.run_for(2 * SECOND);
    assert_eq!(levels(&world), [(level, level); 3]);
    for node in 1..=3 {
        world.kill(node, Crash::Everything);
        world.replace_disk(node);
        world.rejoining = declares_loss.then_some(node);
        world.start(node);
        world.rejoining = None;
        world.run_for(3 * SECOND);
        world.add(0, b"more");
        world.run_for(2 * SECOND);
        assert_eq!(world.shard(node).replicas()[0].raft.damage(), Damage::None);
    }
    world
}

#[test]
fn new_disks_keep_the_level_until_it_is_ordered_to_rise() {
    for (level, declares_loss) in [(0, false), (0, true), (4, false), (4, true)] {
        let mut world = with_new_disks(level, declares_loss);
        assert_eq!(levels(&world), [(level, level); 3]);
        restart_all(&mut world, LEVEL);
        assert_eq!(levels(&world), [(level, level); 3]);
        let target = Target {
            number: 1,
            level: LEVEL,
            voters: [1, 2, 3].map(NodeId).into(),
            ..Target::default()
        };
        let (leader, now) = (world.elect(), Time(world.now()));
        let ordered = world.shard_mut(leader).order(GroupId(0), &target, now);
        ordered.expect("the order is valid");
        world.run_for(2 * SECOND);
        assert_eq!(levels(&world), [(LEVEL, LEVEL); 3]);
    }
}

#[test]
fn a_group_that_has_a_level_keeps_it_even_if_its_founders_allow_more() {
    let mut world = World::new(3, 1);
    restart_all(&mut world, 4);
    restart_all(&mut world, LEVEL);
    assert_eq!(levels(&world), [(4, 4); 3]);
}

#[test]
fn the_mutant_that_trusts_new_disks_raises_the_level() {
    plant(Some(Mutant::NewDisksRaiseLevel));
    for level in [0, 4] {
        assert_eq!(levels(&with_new_disks(level, true)), [(LEVEL, LEVEL); 3]);
    }
}
