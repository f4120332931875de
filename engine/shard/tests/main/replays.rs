//! Tests that snapshots keep the replay at a start short.

use shard::setup::RetentionOptions;
use wal::device::memory::Crash;

use crate::snapshots::add_many;
use crate::tally::{APPLY_NS, PIECE_NS};
use crate::world::{SECOND, World, WorldOptions};

/// Returns a cluster whose log never grows by enough bytes for a snapshot.
fn roomy(nodes: u32, groups: u64) -> World {
    let options = WorldOptions {
        chapter: 10_000,
        ..WorldOptions::default()
    };
    World::with(nodes, groups, options)
}

/// Starts a node, and returns the number of payloads that its groups have replayed.
fn replayed_at_start(world: &mut World, node: u32) -> usize {
    APPLY_NS.set(0);
    world.start(node);
    world.elect();
    world.run_for(SECOND);
    let replicas = world.shard(node).replicas().iter();
    replicas.map(|replica| replica.machine.levels.len()).sum()
}

/// Adds payloads to all groups in turn. Each takes a tenth of a second to apply.
fn add_slowly(world: &mut World, count: u64) {
    APPLY_NS.set(SECOND / 10);
    (0..count).for_each(|number| world.add(number % world.groups, b"slow"));
    world.run_for(SECOND);
}

fn snapshots(world: &World) -> u64 {
    world.shard(1).maintenance_counts().snapshots
}

#[test]
fn a_crash_leaves_a_few_seconds_to_replay_in_all_groups_of_a_core_together() {
    for groups in [1, 8] {
        let mut world = roomy(1, groups);
        add_slowly(&mut world, 35);
        assert_eq!(snapshots(&world), 0);
        add_slowly(&mut world, 115);
        assert!((2 * groups..=5 * groups).contains(&snapshots(&world)));
        world.kill(1, Crash::Everything);
        assert!(replayed_at_start(&mut world, 1) <= 40);
    }
}

#[test]
fn a_costly_snapshot_waits_until_it_saves_many_times_its_cost() {
    let mut world = roomy(1, 1);
    PIECE_NS.set(SECOND);
    add_slowly(&mut world, 180);
    assert_eq!(snapshots(&world), 1);
    add_slowly(&mut world, 40);
    world.run_for(2 * SECOND);
    assert_eq!(snapshots(&world), 2);
}

#[test]
fn what_a_start_has_replayed_counts_towards_the_next_snapshot() {
    let mut world = roomy(1, 1);
    add_many(&mut world, 0..40, 50_000);
    world.kill(1, Crash::Everything);
    assert_eq!(replayed_at_start(&mut world, 1), 40);
    APPLY_NS.set(4 * SECOND - SECOND / 100);
    world.add(0, b"just short of the limit");
    world.run_for(SECOND);
    assert_eq!(snapshots(&world), 1);
}

#[test]
fn no_replay_causes_a_snapshot_if_snapshots_are_off() {
    let mut world = without_snapshots();
    add_slowly(&mut world, 60);
    assert_eq!(snapshots(&world), 0);
}

fn without_snapshots() -> World {
    let options = WorldOptions {
        retention: RetentionOptions {
            snapshot_bytes: 0,
            ..RetentionOptions::default()
        },
        chapter: 10_000,
        ..WorldOptions::default()
    };
    World::with(1, 1, options)
}
