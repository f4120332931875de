//! Tests that when the scrub of a running node finds corrupt entries, the node covers them with a snapshot, so that a
//! restart loses nothing.

use raft::config::Damage;
use shard::setup::RetentionOptions;
use wal::device::memory::Crash;

use crate::damage::locate;
use crate::snapshots::{SMALL, add_many, numbers, payload};
use crate::world::{SECOND, World, WorldOptions};

pub(crate) const BYTES: usize = 3_000;

/// Returns a cluster with `count` payloads whose nodes scrub their logs at one megabyte per second.
fn scrubbed(nodes: u32, count: u32) -> World {
    scrubbing(World::with(nodes, 2, SMALL), count)
}

/// Restarts the cluster's nodes with a scrub rate of one megabyte per second, and adds `count`
/// payloads.
pub(crate) fn scrubbing(mut world: World, count: u32) -> World {
    world.scrub = 1 << 20;
    for node in 1..=world.disks.len() as u32 {
        world.restart(node, Crash::Everything);
    }
    world.elect();
    add_many(&mut world, 0..count, BYTES);
    world.settle(0);
    world.run_for(SECOND);
    world
}

pub(crate) fn is_whole(world: &World, node: u32) -> bool {
    let replicas = world.shard(node).replicas();
    replicas.iter().all(|one| one.raft.damage() == Damage::None)
}

#[test]
fn a_node_alone_outlives_corruption_that_was_found_while_it_ran() {
    outlives_corruption(scrubbed(1, 12));
}

#[test]
fn a_node_that_takes_no_snapshots_takes_one_for_what_is_corrupt() {
    let retention = RetentionOptions {
        snapshot_bytes: 0,
        ..SMALL.retention
    };
    let terms = WorldOptions { retention, ..SMALL };
    let world = scrubbing(World::with(1, 2, terms), 12);
    assert_eq!(world.shard(1).maintenance_counts().snapshots, 0);
    outlives_corruption(world);
}

fn outlives_corruption(mut world: World) {
    let (slot, at) = locate(&world.disks[0], &payload(7, BYTES));
    world.disks[0].flip(slot, at as u64 + 1_500, 3);
    world.run_until(20 * SECOND, "it is repaired", |world| {
        world.shard(1).maintenance_counts().groups_covered > 0
    });
    world.run_for(SECOND);
    world.restart(1, Crash::Everything);
    assert!(is_whole(&world, 1), "nothing depends on what is corrupt");
    world.elect();
    add_many(&mut world, 12..15, BYTES);
    assert_eq!(numbers(&world.settle(0)), (0..15).collect::<Vec<u32>>());
}

#[test]
fn corruption_that_nobody_looked_for_is_missed_by_the_next_start() {
    let mut world = World::with(1, 2, SMALL);
    world.elect();
    add_many(&mut world, 0..12, BYTES);
    world.run_for(SECOND);
    let (slot, at) = locate(&world.disks[0], &payload(7, BYTES));
    world.disks[0].flip(slot, at as u64 + 1_500, 3);
    world.run_for(20 * SECOND);
    world.restart(1, Crash::Everything);
    assert!(
        !is_whole(&world, 1),
        "the test above would show nothing else"
    );
}

#[test]
fn a_block_without_names_has_every_group_covered() {
    let mut world = scrubbed(3, 12);
    let (slot, at) = locate(&world.disks[2], &payload(5, BYTES));
    // Corrupt the three pages around the payload, including the record headers.
    for page in 0..3_u64 {
        let begin = (at as u64 & !4_095).saturating_sub(4_096) + page * 4_096;
        for byte in 0..4_096 {
            world.disks[2].flip(slot, begin + byte, 6);
        }
    }
    world.run_until(20 * SECOND, "they are repaired", |world| {
        world.shard(3).maintenance_counts().groups_covered > 0
    });
    world.run_for(2 * SECOND);
    world.restart(3, Crash::Everything);
    world.elect();
    add_many(&mut world, 12..15, BYTES);
    assert_eq!(numbers(&world.settle(0)), (0..15).collect::<Vec<u32>>());
    assert_eq!(numbers(&world.payloads(3, 0)).len(), 15);
}

#[test]
fn a_crash_before_the_snapshot_is_durable_finds_the_damage_as_ever_and_peers_repair_it() {
    for delay in 0..12_u64 {
        let mut world = scrubbed(3, 12);
        let (slot, at) = locate(&world.disks[2], &payload(7, BYTES));
        world.disks[2].flip(slot, at as u64 + 1_500, 3);
        let before = world.shard(3).maintenance_counts().snapshots;
        world.run_until(20 * SECOND, "it is found", |world| {
            world.shard(3).damage_found() > 0
                || world.shard(3).maintenance_counts().snapshots > before
        });
        world.run_for(delay * 200_000);
        world.restart(3, Crash::Seeded(delay));
        world.run_until(20 * SECOND, "it is whole", |world| is_whole(world, 3));
        add_many(&mut world, 12..14, BYTES);
        assert_eq!(numbers(&world.settle(0)).len(), 14, "delay {delay}");
    }
}
