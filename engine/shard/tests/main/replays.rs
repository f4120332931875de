//! Tests that snapshots limit how much log a restart has to replay.

use net::request::Status;
use shard::setup::RetentionOptions;
use wal::archive::FileKind;
use wal::device::memory::Crash;

use crate::snapshots::add_many;
use crate::tally::{ADD, APPLY_NS, PIECE_NS, Tally};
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
    replicas
        .map(|replica| Tally::of(&*replica.machine).levels.len())
        .sum()
}

/// Adds payloads to all groups in turn. Each payload takes a sixteenth of a second to apply.
fn add_slowly(world: &mut World, count: u64) {
    APPLY_NS.set(SECOND / 16);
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
    PIECE_NS.set(SECOND * 10 / 16);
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
    APPLY_NS.set(SECOND * 5 / 2 - SECOND / 100);
    world.add(0, b"just short of the limit");
    world.run_for(SECOND);
    assert_eq!(snapshots(&world), 1);
}

#[test]
fn neither_a_long_replay_nor_a_stop_causes_a_snapshot_if_snapshots_are_off() {
    let mut world = without_snapshots();
    add_slowly(&mut world, 60);
    stop_within(&mut world, 1, SECOND / 10);
    assert!(world.files(1, FileKind::Snapshot).is_empty());
}

#[test]
fn a_clean_stop_leaves_nothing_to_replay() {
    for nodes in [1, 3] {
        let mut world = roomy(nodes, 4);
        (0..20).for_each(|number| world.add(number % 4, b"payload"));
        world.run_for(SECOND);
        stop_within(&mut world, 1, SECOND);
        assert_eq!(replayed_at_start(&mut world, 1), 0);
        assert!((0..4).all(|group| world.payloads(1, group).len() == 5));
    }
}

#[test]
fn a_stop_gives_up_its_snapshots_if_the_disk_is_full_or_slow() {
    for (is_full, limit_ns) in [(true, SECOND / 10), (false, 6 * SECOND)] {
        let mut world = roomy(1, 1);
        add_many(&mut world, 0..5, 100);
        match is_full {
            true => world.stores[0].set_full(true),
            false => world.stores[0].set_latency_ns(60 * SECOND, 61 * SECOND),
        }
        stop_within(&mut world, 1, limit_ns);
        world.stores[0].set_full(false);
        world.stores[0].set_latency_ns(50_000, 500_000);
        assert_eq!(replayed_at_start(&mut world, 1), 5);
    }
}

#[test]
fn during_its_final_snapshots_a_lone_node_refuses_writes_and_a_follower_redirects_them() {
    for (nodes, status) in [(1, Status::Busy), (3, Status::NotLeader)] {
        let mut world = roomy(nodes, 1);
        world.add(0, b"payload");
        world.run_for(SECOND);
        world.stores[0].set_latency_ns(60 * SECOND, 61 * SECOND);
        world.stop(1);
        world.run_for(2 * SECOND);
        let id = world.request(1, 0, ADD, b"late", false);
        assert_eq!(world.await_reply(SECOND, id).0.status, status);
    }
}

#[test]
fn damage_that_a_final_snapshot_finds_does_not_fail_the_stop() {
    let mut world = roomy(1, 2);
    (0..2).for_each(|group| world.add(group, b"payload"));
    for replica in world.shard(1).replicas() {
        Tally::of(&*replica.machine).damage_at.set(Some(usize::MAX));
    }
    stop_within(&mut world, 1, SECOND / 10);
    assert_eq!(replayed_at_start(&mut world, 1), 2);
}

/// Stops a node cleanly, and checks that it ends in time and without an error.
fn stop_within(world: &mut World, node: u32, limit_ns: u64) {
    let deadline = world.now() + limit_ns;
    world.stop(node);
    world.run_until(limit_ns, "it ends", |world| !world.is_up(node));
    assert!(world.now() <= deadline && !world.stopped[node as usize - 1]);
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
