//! Tests that replicas fill each other's gaps, and that a crash during such a repair neither loses
//! entries nor halts the group.

use machine::ids::Index;
use raft::config::Damage;
use shard::mutants::{Mutant, plant};
use wal::device::memory::Crash;

use crate::disks::{locate, payload};
use crate::world::{SECOND, World, WorldOptions};

/// Returns a cluster of three nodes that have applied `entries` payloads.
fn written(entries: u8, terms: WorldOptions) -> World {
    let mut world = World::with(3, 1, terms);
    world.elect();
    (0..entries).for_each(|number| world.add(0, &payload(number)));
    world.settle(0);
    world
}

fn cut_power(world: &mut World) {
    for node in 1..=3 {
        world.kill(node, Crash::Nothing);
        world.disks[node as usize - 1].lose_power();
    }
}

/// Damages one entry on each of the stopped nodes, and starts them.
fn damage(world: &mut World, numbers: [u8; 3]) {
    for (node, number) in (1..=3).zip(numbers) {
        let (slot, at) = locate(world, node, number);
        world.disks[node as usize - 1].flip(slot, at as u64 + 7, 1);
    }
    world.start_all();
}

fn assert_goes_on(world: &mut World, entries: u8) {
    world.add(0, b"after");
    let found = world.settle(0);
    let expected = (0..entries).map(payload).chain([b"after".to_vec()]);
    assert!(found.iter().cloned().eq(expected), "{}", found.len());
}

fn with_snapshots() -> WorldOptions {
    WorldOptions {
        chapter: 1_000,
        segment_bytes: 128 << 10,
        segments_max: 64,
        ..WorldOptions::default()
    }
}

/// Damages all three logs, kills all nodes as soon as a leader is elected, and restarts only that
/// leader.
fn first_leader(damaged: [u8; 3]) -> (World, u32) {
    let mut world = written(200, with_snapshots());
    world.kill_all(Crash::Everything);
    damage(&mut world, damaged);
    world.run_until(10 * SECOND, "a leader", |world| world.leader(0).is_some());
    let leader = world.leader(0).expect("just seen");
    world.kill_all(Crash::Nothing);
    world.start(leader);
    (world, leader)
}

/// Before the leader overwrites the other logs, the old holes in its own log must be covered by a
/// snapshot, and the recent holes must be filled on its disk.
#[test]
fn the_first_leader_after_damage_on_all_replicas_has_everything_on_its_disk() {
    for (damaged, snapshots) in [([1, 3, 5], true), ([199, 198, 197], false)] {
        let (mut world, leader) = first_leader(damaged);
        let replica = &world.shard(leader).replicas()[0];
        assert_eq!(replica.raft.damage(), Damage::None, "{damaged:?}");
        assert_eq!(replica.files.manifest.is_some(), snapshots, "{damaged:?}");
        (1..=3)
            .filter(|node| *node != leader)
            .for_each(|node| world.start(node));
        assert_goes_on(&mut world, 200);
    }
    plant(Some(Mutant::RepairNotStored));
    let (world, leader) = first_leader([199, 198, 197]);
    plant(None);
    let damage = world.shard(leader).replicas()[0].raft.damage();
    assert_eq!(damage, Damage::Entries, "the planted fault is noticed");
}

/// Starts the nodes on damaged disks, cuts the power `nanos` nanoseconds later, and restarts them.
fn interrupted(nanos: u64, damaged: [u8; 3]) -> World {
    let mut world = written(10, WorldOptions::default());
    world.run_for(SECOND);
    cut_power(&mut world);
    damage(&mut world, damaged);
    world.run_for(nanos);
    cut_power(&mut world);
    world.start_all();
    world
}

#[test]
fn a_power_failure_at_any_moment_of_the_repair_halts_nothing() {
    for damaged in [[1, 3, 5], [9, 8, 7]] {
        for nanos in (0..12).map(|step| 100_000 << step).chain([0, SECOND]) {
            assert_goes_on(&mut interrupted(nanos, damaged), 10);
        }
    }
    plant(Some(Mutant::LostEndUnwritten));
    let mut world = interrupted(SECOND / 100, [1, 3, 5]);
    plant(None);
    world.run_for(20 * SECOND);
    assert_eq!(world.leader(0), None, "the planted fault is noticed");
}

/// No node knows that the first lost entry is committed, and the entries after each hole have other
/// terms.
#[test]
fn neighbouring_holes_at_changes_of_term_are_filled() {
    let mut world = written(1, WorldOptions::default());
    let restart = |world: &mut World| {
        world.kill_all(Crash::Everything);
        world.start_all();
        world.elect();
        world.settle(0);
    };
    (0..3).for_each(|_| restart(&mut world));
    world.add(0, &payload(1));
    world.settle(0);
    restart(&mut world);
    world.run_for(SECOND);
    // Entry 2 is the first payload, and entries 3, 4 and 5 are the empty entries of three leaders.
    let term = world.shard(1).replicas()[0].raft.term_at(Index(3));
    let header = [0, 3, term.expect("it is in the log").0].map(u64::to_le_bytes);
    world.kill_all(Crash::Everything);
    let damaged = [&payload(0), header.as_flattened(), header.as_flattened()];
    for (disk, bytes) in world.disks.iter().zip(damaged) {
        let (slot, at) = crate::damage::locate(disk, bytes);
        disk.flip(slot, at as u64 + 7, 1);
    }
    world.start_all();
    assert_goes_on(&mut world, 2);
}
