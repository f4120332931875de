//! Tests that a corrupt entry in the log of a running node is fetched from its peers and repaired
//! in place.

use shard::setup::RetentionOptions;
use wal::device::memory::{Crash, MemoryDisk};

use crate::corruption_snapshot::{BYTES, is_whole, scrubbing};
use crate::damage::locate;
use crate::sealed_segments::{TINY, is_without_gap, whole_archived_log};
use crate::snapshots::{SMALL, add_many, numbers, payload};
use crate::world::{SECOND, World, WorldOptions};

/// Returns a cluster of three nodes that take no snapshots and scrub their logs at one megabyte per
/// second.
fn plain() -> World {
    scrubbing(World::new(3, 2), 12)
}

/// Returns a cluster of scrubbing nodes with snapshots, chapters and small logs.
fn with_snapshots(nodes: u32) -> World {
    scrubbing(World::with(nodes, 2, SMALL), 12)
}

/// Flips one bit: inside the payload with this number if `before` is 0, and otherwise `before` bytes before that
/// payload.
fn corrupt(disk: &MemoryDisk, number: u32, before: u64) {
    let (slot, at) = locate(disk, &payload(number, BYTES));
    disk.flip(slot, at as u64 + 1_500 * u64::from(before == 0) - before, 3);
}

/// Waits until the node has repaired this many entries, and checks that it did not fall back to a
/// snapshot.
fn wait_for_repair(world: &mut World, node: u32, entries: u64) {
    world.run_until(30 * SECOND, "the repair", |world| {
        world.shard(node).maintenance_counts().entries_repaired >= entries
    });
    let counts = world.shard(node).maintenance_counts();
    assert_eq!(
        (counts.entries_repaired, counts.groups_covered),
        (entries, 0)
    );
}

/// Restarts every node, and checks that none finds damage in its log.
fn starts_sound(world: &mut World) {
    starts_whole(world);
    assert!(world.found.iter().all(Vec::is_empty), "{:?}", world.found);
}

/// Restarts every node, and checks that none has lost entries and that the group still takes
/// writes.
fn starts_whole(world: &mut World) {
    for node in 1..=world.disks.len() as u32 {
        world.restart(node, Crash::Nothing);
        assert!(is_whole(world, node));
    }
    world.elect();
    add_many(world, 12..15, BYTES);
    assert_eq!(numbers(&world.settle(0)), (0..15).collect::<Vec<u32>>());
}

#[test]
fn an_entry_that_is_corrupt_is_asked_of_a_peer_and_written_where_it_lies() {
    // The offsets hit the payload, the record's header and the entry's head.
    for before in [0, 80, 20] {
        for node in 1..=3 {
            let mut world = plain();
            let snapshot = world.disks[node as usize - 1].image();
            corrupt(&world.disks[node as usize - 1], 3, before);
            wait_for_repair(&mut world, node, 1);
            assert_eq!(world.shard(node).maintenance_counts().entries_refetched, 1);
            assert!(is_whole(&world, node), "it went on meanwhile");
            let same = world.disks[node as usize - 1].image();
            let (slot, at) = locate(&world.disks[node as usize - 1], &payload(3, BYTES));
            let around = at - 88..at + BYTES;
            assert_eq!(same[&slot][around.clone()], snapshot[&slot][around]);
            starts_sound(&mut world);
        }
    }
}

#[test]
fn what_is_still_in_memory_is_asked_of_nobody() {
    let mut world = scrubbing(World::new(1, 2), 12);
    corrupt(&world.disks[0], 11, 0);
    wait_for_repair(&mut world, 1, 1);
    assert_eq!(world.shard(1).maintenance_counts().entries_refetched, 0);
    starts_sound(&mut world);
}

#[test]
fn the_corrupt_entry_of_a_leader_reaches_a_follower_that_lacks_everything() {
    let mut world = plain();
    let leader = world.leader(0).expect("it was elected");
    let follower = 1 + leader % 3;
    corrupt(&world.disks[leader as usize - 1], 3, 0);
    world.kill(follower, Crash::Everything);
    world.replace_disk(follower);
    world.rejoining = Some(follower);
    world.start(follower);
    world.run_until(60 * SECOND, "it has everything", |world| {
        world.payloads(follower, 0).len() == 12
    });
    assert_eq!(
        numbers(&world.payloads(follower, 0)),
        (0..12).collect::<Vec<u32>>()
    );
    assert!(world.shard(leader).maintenance_counts().entries_repaired <= 1);
}

#[test]
fn copies_with_one_corrupt_entry_each_are_repaired_out_of_one_another() {
    let mut world = plain();
    for (node, number) in [(0, 1), (1, 3), (2, 5), (0, 7), (1, 8)] {
        corrupt(&world.disks[node], number, 0);
    }
    wait_for_repair(&mut world, 1, 2);
    wait_for_repair(&mut world, 2, 2);
    wait_for_repair(&mut world, 3, 1);
    starts_sound(&mut world);
}

#[test]
fn what_no_peer_has_either_is_covered_by_a_snapshot() {
    let mut world = with_snapshots(3);
    for disk in &world.disks {
        corrupt(disk, 3, 0);
    }
    world.run_until(60 * SECOND, "they are repaired", |world| {
        (1..=3).all(|node| world.shard(node).maintenance_counts().groups_covered > 0)
    });
    assert_eq!(world.shard(1).maintenance_counts().entries_repaired, 0);
    world.run_for(2 * SECOND);
    starts_whole(&mut world);
}

#[test]
fn peers_out_of_reach_are_asked_in_vain_and_a_snapshot_stands_in() {
    let mut world = with_snapshots(3);
    let node = 1 + world.leader(0).expect("it was elected") % 3;
    corrupt(&world.disks[node as usize - 1], 3, 0);
    world.wire.isolate(node);
    world.run_until(60 * SECOND, "it is repaired", |world| {
        world.shard(node).maintenance_counts().groups_covered > 0
    });
    assert_eq!(world.shard(node).maintenance_counts().entries_repaired, 0);
    world.reconnect(node);
    world.run_for(2 * SECOND);
    starts_whole(&mut world);
}

#[test]
fn a_crash_at_any_moment_of_a_repair_leaves_the_damage_or_nothing() {
    let (mut repaired, mut missed) = (0, 0);
    for delay in 0..24_u64 {
        let mut world = plain();
        corrupt(&world.disks[2], 3, 0);
        world.run_until(30 * SECOND, "it is found", |world| {
            world.shard(3).damage_found() > 0
        });
        world.run_for(delay * 100_000);
        world.restart(3, Crash::Seeded(delay));
        if is_whole(&world, 3) {
            repaired += 1;
        } else {
            missed += 1;
        }
        world.run_until(20 * SECOND, "it is whole", |world| is_whole(world, 3));
        add_many(&mut world, 12..14, BYTES);
        assert_eq!(numbers(&world.settle(0)).len(), 14, "delay {delay}");
    }
    assert!(repaired > 0 && missed > 0, "{repaired}, {missed}");
}

#[test]
fn sealing_waits_for_the_repair_and_leaves_nothing_out() {
    let retention = RetentionOptions {
        log_bytes: 4 << 20,
        ..SMALL.retention
    };
    let terms = WorldOptions {
        retention,
        segments_max: 40,
        ..SMALL
    };
    let mut world = World::retention(3, 1, terms, Some(TINY), None);
    world.scrub = 256 << 10;
    for node in 1..=3 {
        world.restart(node, Crash::Everything);
    }
    world.elect();
    add_many(&mut world, 0..60, 50_000);
    world.settle(0);
    let (slot, at) = locate(&world.disks[2], &payload(20, 50_000));
    world.disks[2].flip(slot, at as u64 + 1_500, 3);
    // Sealing works from the beginning of the log, so it reaches the corrupt entry before the scrub
    // does.
    add_many(&mut world, 60..200, 50_000);
    world.settle(0);
    world.run_until(60 * SECOND, "the repair", |world| {
        world.shard(3).maintenance_counts().entries_repaired > 0
    });
    world.run_for(5 * SECOND);
    assert_eq!(world.shard(3).seal_counts().unsealable_entries, 0);
    assert_eq!(world.shard(3).maintenance_counts().entries_repaired, 1);
    let sealed = whole_archived_log(&world, 3, 0);
    assert!(sealed.len() > 40 && is_without_gap(&sealed), "{sealed:?}");
}
