//! Tests that running replicas notice when their states differ, and that the majority's state survives.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use machine::ids::GroupId;
use machine::state_machine::StateMachine;
use net::request::Status;
use wal::archive::FileKind;
use wal::device::memory::Crash;

use crate::accepted_loss::troubles;
use crate::snapshots::{SMALL, add_many};
use crate::tally::{ADD, BARRIER, LOOK, Tally};
use crate::world::{SECOND, World, WorldOptions};

fn machine(world: &World, node: u32) -> &Tally {
    let machine = world.shard(node).machine_of(GroupId(0)).map(Tally::of);
    machine.expect("it is there")
}

pub(crate) fn flip(world: &World, node: u32, bits: u128) {
    machine(world, node).flipped.set(bits);
}

fn has_diverged(world: &World, node: u32) -> bool {
    troubles(world, node).contains(&"replica_diverged".to_owned())
}

/// Starts three nodes with two groups and some payloads. Returns the world and the leader of group 0.
fn filled(chapter: usize) -> (World, u32) {
    let mut options = WorldOptions::default();
    (options.chapter, options.retention.snapshot_bytes) = (chapter, 2_000);
    let mut world = World::with(3, 2, options);
    for number in 0..40 {
        world.add(number % 2, &[number as u8; 100]);
    }
    world.run_for(5 * SECOND);
    let leader = world.elect();
    (world, leader)
}

#[test]
fn an_outvoted_replica_stops_is_set_aside_and_is_rebuilt() {
    for (chapter, is_leader, is_busy) in [
        (0, true, false),
        (0, false, false),
        (4, true, true),
        (4, false, true),
        (4, true, false),
    ] {
        let (mut world, leader) = filled(chapter);
        let odd = if is_leader { leader } else { 1 + leader % 3 };
        let copies = Arc::new(AtomicU32::new(0));
        let counted = Arc::clone(&copies);
        world.shard_mut(odd).set_aside_with(Box::new(move || {
            // The first attempt to save a copy of the files fails, as on a full disk.
            match counted.fetch_add(1, Ordering::Relaxed) {
                0 => Err("the disk is full".to_owned()),
                _ => Ok(()),
            }
        }));
        flip(&world, odd, 1);
        let end = world.now() + 4 * SECOND;
        while !has_diverged(&world, odd) {
            assert!(world.now() < end, "nobody compares");
            if is_busy {
                world.request(leader, 0, ADD, b"more", false);
            }
            world.run_for(SECOND / 5);
        }
        world.run_for(3 * SECOND);
        assert!(
            world.shard(odd).log_of(GroupId(0)).is_some(),
            "nothing is discarded yet"
        );
        assert_ne!(world.look(odd, 0, true).map(|it| it.0), Some(Status::Ok));
        let other = 1 + odd % 3;
        assert!(!has_diverged(&world, other));
        assert!(
            world
                .shard(other)
                .leader_of(GroupId(0))
                .is_some_and(|it| it.0 != odd)
        );
        let before = world.payloads(other, 0);
        world.run_for(15 * SECOND);
        assert_eq!(troubles(&world, odd), [""; 0]);
        assert_eq!(copies.load(Ordering::Relaxed), 2);
        assert_eq!(world.settle(0), before);
        // The rebuilt replica counts towards the quorum again.
        world.kill(other, Crash::Everything);
        world.add(0, b"after");
    }
}

#[test]
fn a_difference_without_a_majority_is_reported_until_a_third_replica_decides() {
    let (mut world, leader) = filled(0);
    let (odd, absent) = (1 + leader % 3, 1 + (leader + 1) % 3);
    world.kill(absent, Crash::Everything);
    world.add(0, b"without the third");
    flip(&world, odd, 1);
    world.run_for(5 * SECOND);
    assert!(has_diverged(&world, leader) && has_diverged(&world, odd));
    world.start(absent);
    world.run_for(10 * SECOND);
    assert!((1..=3).all(|node| !has_diverged(&world, node)));
    assert_eq!(world.settle(0).len(), 21);
}

#[test]
fn three_different_states_are_all_reported_and_none_is_discarded() {
    let (mut world, _) = filled(0);
    (1..=3).for_each(|node| flip(&world, node, node.into()));
    world.run_for(10 * SECOND);
    assert!((1..=3).all(|node| has_diverged(&world, node) && world.payloads(node, 0).len() == 20));
}

#[test]
fn the_scrub_reaches_damage_in_an_idle_state_and_a_restart_rebuilds_that_state() {
    let (mut world, leader) = filled(4);
    machine(&world, leader).damage_at.set(Some(4 << 20));
    world.run_until(3 * SECOND, "it stops", |it| !it.is_up(leader));
    world.start(leader);
    assert_eq!(world.settle(0).len(), 20);
}

#[test]
fn no_reply_and_no_snapshot_comes_from_a_damaged_state() {
    for operation in [ADD, LOOK, BARRIER] {
        let mut world = World::with(1, 1, SMALL);
        world.elect();
        world.add(0, b"before");
        machine(&world, 1).damage_at.set(Some(usize::MAX));
        // The barrier entries are large enough to trigger a snapshot, and the log is so slow that
        // the snapshot finishes before they are durable.
        world.disks[0].set_latency_ns(SECOND / 50, SECOND / 40);
        let payload = crate::snapshots::noise(1, if operation == BARRIER { 40_000 } else { 8 });
        let id = world.request(1, 0, operation, &payload, false);
        if operation == BARRIER {
            world.request(1, 0, operation, &payload, false);
        }
        world.run_for(SECOND);
        assert!(world.stopped[0], "{operation}");
        assert_eq!(world.status(id), None);
        assert_eq!(world.files(1, FileKind::Manifest), []);
        world.start(1);
        world.run_for(2 * SECOND);
        assert_eq!(world.settle(0)[0], b"before");
    }
}

/// Starts a cluster in which the state machines of these nodes refuse their first chapter.
fn refusing(nodes: u32, refusers: &[u32]) -> World {
    let mut world = World::with(nodes, 1, SMALL);
    world.elect();
    for node in refusers {
        machine(&world, *node).refuses_chapters.set(true);
    }
    add_many(&mut world, 0..24, 100);
    world
}

#[test]
fn a_replica_that_keeps_refusing_its_chapter_is_rebuilt_from_its_peers() {
    let mut world = refusing(3, &[2]);
    world.run_until(10 * SECOND, "it is outvoted", |it| has_diverged(it, 2));
    world.run_for(15 * SECOND);
    assert_eq!(troubles(&world, 2), [""; 0]);
    assert_eq!(
        (machine(&world, 2).chapters(), world.settle(0).len()),
        (1, 24)
    );
}

#[test]
fn no_replica_is_discarded_if_all_refuse_their_chapter() {
    let mut world = refusing(3, &[1, 2, 3]);
    world.run_for(20 * SECOND);
    let is_kept = |node| machine(&world, node).refuses_chapters.get();
    assert!((1..=3).all(|node| has_diverged(&world, node) && is_kept(node)));
}

#[test]
fn a_single_node_that_keeps_refusing_its_chapter_replays_its_log_after_a_pause() {
    let mut world = refusing(1, &[1]);
    world.run_for(500 * SECOND);
    assert!(world.is_up(1));
    world.run_until(200 * SECOND, "it stops", |it| !it.is_up(1));
    world.start(1);
    world.run_for(2 * SECOND);
    assert_eq!(
        (machine(&world, 1).chapters(), world.settle(0).len()),
        (1, 24)
    );
}
