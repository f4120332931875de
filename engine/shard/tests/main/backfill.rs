//! Tests that a node which returns with an empty disk rebuilds its copy of the archived log from
//! its peers.

use machine::ids::GroupId;
use shard::group::sealed_segments::History;
use wal::device::memory::Crash;

use crate::sealed_segments::{TINY, is_without_gap, whole_archived_log};
use crate::snapshots::{SMALL, add_many, noise};
use crate::world::{SECOND, World};

const ADDED: u32 = 160;

fn add_all(world: &mut World) {
    add_many(world, 0..ADDED, 50_000);
}

/// Returns a cluster of three nodes that archive their logs, and the one node whose disk was then
/// replaced by an empty one.
fn emptied(archived_log: History, add: impl FnOnce(&mut World)) -> (World, u32) {
    let mut world = World::retention(3, 1, SMALL, Some(archived_log), None);
    let leader = world.elect();
    add(&mut world);
    world.settle(0);
    world.run_for(SECOND);
    let node = 1 + leader % 3;
    empty(&mut world, node);
    (world, node)
}

/// Replaces the node's disk by an empty one, and waits until the node has fetched the state from
/// its peers.
fn empty(world: &mut World, node: u32) {
    let added = world.payloads(node, 0).len();
    world.kill(node, Crash::Everything);
    world.replace_disk(node);
    world.rejoining = Some(node);
    world.start(node);
    world.rejoining = None;
    world.run_until(60 * SECOND, "it is given the state", |world| {
        world.payloads(node, 0).len() == added
    });
}

/// Returns the first index of the node's log, and the index up to which its archived log has no
/// gap.
fn log_and_reach(world: &World, node: u32) -> (u64, u64) {
    let shard = world.shard(node);
    let sealed = shard.sealed_of(GroupId(0)).expect("a group");
    let snapshot = || shard.replicas()[0].files.snapshot_index().0 + 1;
    let begins = shard
        .log_of(GroupId(0))
        .map_or_else(snapshot, |(first, _)| first.0);
    (begins, sealed.reach(1))
}

fn await_backfill(world: &mut World, node: u32) {
    world.run_until(60 * SECOND, "its past has no gap", |world| {
        let (begins, reach) = log_and_reach(world, node);
        reach + 1 >= begins
    });
}

#[test]
fn an_emptied_node_is_a_copy_of_the_history_again() {
    let (mut world, node) = emptied(TINY, add_all);
    await_backfill(&mut world, node);
    let backfilled = world.shard(node).maintenance_counts().entries_backfilled;
    assert!(backfilled > 20, "{backfilled} entries were fetched");
    let found = whole_archived_log(&world, node, 0);
    assert!(
        found.len() as u64 >= backfilled / 2 && is_without_gap(&found),
        "{backfilled} recalled: {found:?}"
    );
    let other = whole_archived_log(&world, 1 + node % 3, 0);
    assert!(other.iter().all(|number| *number < ADDED) && other[..20] == found[..20]);

    // The node does not fetch the entries again, not even after a restart.
    world.restart(node, Crash::Nothing);
    world.run_for(10 * SECOND);
    assert_eq!(world.shard(node).maintenance_counts().entries_backfilled, 0);
    assert_eq!(whole_archived_log(&world, node, 0), found);
}

#[test]
fn its_copy_is_as_good_when_those_that_it_had_it_from_are_gone() {
    let (mut world, node) = emptied(TINY, add_all);
    await_backfill(&mut world, node);
    let next = 1 + node % 3;
    let found = whole_archived_log(&world, node, 0);
    empty(&mut world, next);
    // Stop the third node, so that the backfilled node is the only source of the archived log.
    let third = 1 + next % 3;
    world.kill(third, Crash::Nothing);
    await_backfill(&mut world, next);
    let again = whole_archived_log(&world, next, 0);
    assert!(
        is_without_gap(&again) && again[..20] == found[..20],
        "{again:?}"
    );
}

#[test]
fn what_no_peer_keeps_is_passed_over_and_no_more_is_fetched_than_there_is_room_for() {
    let archived_log = History {
        bytes_max: 400 << 10,
        ..TINY
    };
    let (mut world, node) = emptied(archived_log, |world| {
        for number in 0..600 {
            world.add(0, &noise(number + 1, 9_000));
        }
    });
    world.run_for(20 * SECOND);
    let shard = world.shard(node);
    let sealed = shard.sealed_of(GroupId(0)).expect("a group");
    let oldest = sealed.entry(1).expect("sound files");
    assert!(oldest.is_none(), "the oldest went everywhere");
    let (first, last) = (sealed.files()[0].first, sealed.reach(1));
    assert!(first > 100 && last > first, "{first}, {last}");
    // A file ends only after the entry that fills it, so the limit can be exceeded slightly.
    assert!(sealed.bytes() <= archived_log.bytes_max + archived_log.file_bytes / 2);
    let backfilled = shard.maintenance_counts().entries_backfilled;
    assert!(backfilled >= last - first, "{backfilled}");
    world.run_for(20 * SECOND);
    assert_eq!(
        world.shard(node).maintenance_counts().entries_backfilled,
        backfilled
    );
}
