//! Tests a group that cannot commit. It must not keep its core's log from recycling segments, and must not lose
//! entries.

use machine::ids::GroupId;
use wal::device::memory::Crash;

use crate::snapshots::{SMALL, add_many, numbers, payload};
use crate::tally::ADD;
use crate::world::{SECOND, World};

/// A single small payload, as its number and its size. The payloads of `LARGE` together exceed an
/// ordinary log block.
const ONE: &[(u32, usize)] = &[(7, 3_000)];
const LARGE: &[(u32, usize)] = &[(4, 45_000), (5, 45_000), (6, 45_000), (7, 45_000)];

/// Returns a cluster of three nodes, and one of its groups. That group's leader was killed after the followers had
/// received these payloads, but before the followers learned of their commit.
///
/// Another group has then written twice the log's capacity.
fn orphaned(payloads: &[(u32, usize)]) -> (World, u64) {
    let mut world = World::with(3, 3, SMALL);
    world.elect();
    add_many(&mut world, 0..10, 1_000);
    world.run_for(SECOND);
    let busy = world.leader(0);
    let group = (1..3)
        .find(|&group| world.leader(group) != busy)
        .expect("leaders are spread");
    let lost = world.leader(group).expect("it was elected");
    let last = |world: &World, node| {
        let held = world.shard(node).log_of(GroupId(group));
        held.map_or(0, |(_, last)| last.0)
    };
    let all = last(&world, lost) + payloads.len() as u64;
    for &(number, bytes) in payloads {
        world.request(lost, group, ADD, &payload(number, bytes), false);
    }
    world.run_until(SECOND, "the others have them", |world| {
        (1..=3).all(|node| last(world, node) >= all)
    });
    world.kill(lost, Crash::Everything);
    let limit = SMALL.segment_bytes * u64::from(SMALL.segments_max);
    let count = u32::try_from(2 * limit / 50_000).expect("small");
    add_many(&mut world, 10..10 + count, 50_000);
    (world, group)
}

fn moved(world: &World) -> u64 {
    let up = (1..=3).filter(|&node| world.is_up(node));
    up.map(|node| world.shard(node).maintenance_counts().entries_relocated)
        .sum()
}

#[test]
fn a_group_without_a_leader_does_not_fill_the_log_of_the_others() {
    for payloads in [ONE, LARGE] {
        let (mut world, group) = orphaned(payloads);
        let moved = moved(&world);
        assert!(
            moved >= payloads.len() as u64,
            "its log was written over meanwhile: {moved}"
        );
        world.add(group, &payload(8, 10));
        let mut all: Vec<u32> = payloads.iter().map(|&(number, _)| number).collect();
        all.push(8);
        assert_eq!(numbers(&world.settle(group)), all, "a majority had them");
    }
}

#[test]
fn what_was_moved_is_there_after_a_crash_of_all() {
    for seed in 0..2 {
        let (mut world, group) = orphaned(if seed % 2 == 0 { ONE } else { LARGE });
        for node in 1..=3 {
            if world.is_up(node) {
                world.kill(node, Crash::Seeded(seed));
            }
        }
        for node in 1..=3 {
            world.start(node);
            assert!(world.shard(node).faults().is_empty(), "seed {seed}");
        }
        world.add(group, &payload(8, 10));
        let found = numbers(&world.settle(group));
        assert!(found.ends_with(&[7, 8]), "seed {seed}: {found:?}");
    }
}
