//! Tests that after an operator accepts a loss of data, the group continues from the most up-to-date log, and
//! overwrites nothing without saving a copy.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use machine::ids::{NodeId, Time};
use raft::target::{Sizes, Target};
use shard::metrics::report::CoreReport;
use shard::setup::Accepted;
use shard::shard::orders::{CORE, ORDER, order_body};
use wal::device::memory::Crash;

use crate::disks::{await_whole, locate, payload, whole};
use crate::world::{SECOND, World};

/// Returns a cluster with one group, in which every node has applied `count` payloads.
pub(crate) fn filled(nodes: u32, count: u8) -> World {
    let mut world = World::new(nodes, 1);
    (0..count).for_each(|number| world.add(0, &payload(number)));
    world.settle(0);
    world.run_for(SECOND);
    world
}

pub(crate) fn troubles(world: &World, node: u32) -> Vec<String> {
    let mut report = CoreReport::default();
    world.shard(node).report(&mut report, Time(world.now()), 1);
    report
        .troubles
        .into_iter()
        .map(|trouble| trouble.what)
        .collect()
}

/// Checks that the group takes a write, and that all running nodes then have the same payloads.
pub(crate) fn continues_with(world: &mut World, count: u8) {
    world.run_until(30 * SECOND, "a leader", |world| world.leader(0).is_some());
    world.add(0, b"after");
    let mut expected: Vec<Vec<u8>> = (0..count).map(payload).collect();
    expected.push(b"after".to_vec());
    assert_eq!(world.settle(0), expected);
}

fn replace_disks(world: &mut World, nodes: &[u32]) {
    for &node in nodes {
        world.kill(node, Crash::Everything);
        world.replace_disk(node);
    }
    for &node in nodes {
        world.rejoining = Some(node);
        world.start(node);
    }
    world.rejoining = None;
}

fn accept_on(world: &mut World, nodes: &[u32]) {
    world.accepts = Accepted::Everything;
    for &node in nodes {
        world.restart(node, Crash::Everything);
    }
    world.accepts = Accepted::Nothing;
}

#[test]
fn the_survivor_wins_on_whichever_nodes_the_loss_is_accepted() {
    for accepting in [&[3][..], &[1], &[1, 2], &[1, 2, 3]] {
        let mut world = filled(3, 6);
        replace_disks(&mut world, &[1, 2]);
        world.run_for(10 * SECOND);
        assert!(!whole(&world, 1), "nothing happens without an operator");
        accept_on(&mut world, accepting);
        await_whole(&mut world, 30 * SECOND);
        continues_with(&mut world, 6);
        world.kill_all(Crash::Everything);
        (1..=2).for_each(|node| world.start(node));
        world.add(0, b"later");
        assert_eq!(
            world.settle(0).len(),
            8,
            "{accepting:?}: the new disks count"
        );
    }
}

#[test]
fn a_survivor_that_only_one_node_reaches_still_wins() {
    let mut world = filled(3, 6);
    replace_disks(&mut world, &[1, 2]);
    accept_on(&mut world, &[1, 2]);
    world.run_for(SECOND / 100);
    world.wire.cut(1, 3);
    world.run_until(30 * SECOND, "node 2 has it all", |world| {
        world.payloads(2, 0).len() == 6
    });
    world.wire.heal(1, 3);
    world.reconnect(1);
    continues_with(&mut world, 6);
}

#[test]
fn a_leader_that_outlives_the_disks_of_all_others_is_continued_from() {
    for nodes in [2, 3] {
        let mut world = filled(nodes, 6);
        let leader = world.elect();
        let others: Vec<u32> = (1..=nodes).filter(|node| *node != leader).collect();
        replace_disks(&mut world, &others);
        world.run_for(10 * SECOND);
        assert_eq!(troubles(&world, leader), ["writes_stall"]);
        accept_on(&mut world, &others[..1]);
        await_whole(&mut world, 30 * SECOND);
        continues_with(&mut world, 6);
    }
}

#[test]
fn a_late_replica_joins_the_acceptance_although_every_commit_needs_it() {
    let mut world = filled(3, 6);
    let target = Target {
        number: 1,
        level: machine::levels::LEVEL_MIN,
        voters: (1..=3).map(NodeId).collect(),
        sizes: Sizes::Fixed {
            election: 2,
            commit: 3,
        },
        ..Target::default()
    };
    let leader = world.elect();
    world.request(leader, CORE, ORDER, &order_body(1, &target), false);
    world.run_for(5 * SECOND);
    let quorum = world.shard(3).replicas()[0].raft.membership().quorum();
    assert_eq!(quorum.commit(), 3);

    world.kill(2, Crash::Everything);
    replace_disks(&mut world, &[1]);
    accept_on(&mut world, &[3]);
    world.run_for(10 * SECOND);
    world.replace_disk(2);
    world.rejoining = Some(2);
    world.start(2);
    await_whole(&mut world, 30 * SECOND);
    continues_with(&mut world, 6);
}

#[test]
fn the_order_on_one_empty_node_gives_up_no_survivor_that_is_down() {
    let mut world = filled(3, 6);
    world.kill(3, Crash::Everything);
    replace_disks(&mut world, &[1, 2]);
    accept_on(&mut world, &[1]);
    world.run_for(20 * SECOND);
    assert_eq!(world.leader(0), None);
    world.start(3);
    continues_with(&mut world, 6);
}

#[test]
fn a_survivor_that_returns_too_late_keeps_its_entries_and_says_so() {
    for later in [1, 20] {
        let mut world = filled(3, 6);
        world.kill(3, Crash::Everything);
        replace_disks(&mut world, &[1, 2]);
        accept_on(&mut world, &[1, 2]);
        (0..later).for_each(|_| world.add(0, b"without it"));
        world.start(3);
        world.run_for(10 * SECOND);
        assert_eq!(troubles(&world, 3), ["replica_diverged"]);
        // The operator follows the advice in the status, and makes the group continue from the log of
        // the diverged replica.
        replace_disks(&mut world, &[1, 2]);
        accept_on(&mut world, &[3]);
        continues_with(&mut world, 6);
    }
}

#[test]
fn a_needless_order_changes_nothing() {
    let mut world = filled(3, 6);
    accept_on(&mut world, &[1, 2, 3]);
    continues_with(&mut world, 6);
    world.run_for(10 * SECOND);
    assert!(
        world.shard(1).replicas()[0].raft.term().0 < 10,
        "no era has begun"
    );
    // The operator's acceptance of a loss expired once the group was working, so it does not cover a
    // later loss.
    replace_disks(&mut world, &[1, 2]);
    world.run_for(20 * SECOND);
    assert!(!whole(&world, 1));
}

#[test]
fn entries_behind_a_lost_one_are_not_overwritten_before_they_are_set_aside() {
    let mut world = filled(3, 6);
    for (node, lost) in [(1, &[1, 4][..]), (2, &[4]), (3, &[2, 4])] {
        world.kill(node, Crash::Everything);
        for &number in lost {
            let (slot, at) = locate(&world, node, number);
            world.disks[node as usize - 1].flip(slot, at as u64 + 7, 1);
        }
    }
    world.start_all();
    accept_on(&mut world, &[1]);
    let (has_space, copies) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicU32::new(0)),
    );
    for node in 1..=3 {
        let (has_space, copies) = (Arc::clone(&has_space), Arc::clone(&copies));
        world.shard_mut(node).set_aside_with(Box::new(move || {
            if !has_space.load(Ordering::Relaxed) {
                return Err("the disk is full".to_owned());
            }
            copies.fetch_add(1, Ordering::Relaxed);
            Ok(())
        }));
    }
    world.run_for(30 * SECOND);
    assert_eq!(world.leader(0), None);
    assert!(troubles(&world, 2).contains(&"loss_waits".to_owned()));
    has_space.store(true, Ordering::Relaxed);
    continues_with(&mut world, 4);
    assert_eq!(copies.load(Ordering::Relaxed), 3, "one copy on each node");
}
