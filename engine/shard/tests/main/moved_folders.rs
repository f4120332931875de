//! Tests that a node whose data folder was copied to another disk counts in quorums again if, and
//! only if, nothing is lost.

use raft::mutants::Mutant;
use wal::device::memory::Crash;

use crate::accepted_loss::{continues_with, filled, troubles};
use crate::disks::{payload, whole};
use crate::tally::ADD;
use crate::world::{SECOND, World};

fn move_folder(world: &World, node: u32) {
    let disk = &world.disks[node as usize - 1];
    disk.exchange_all(disk.image(), disk.marks());
}

#[test]
fn a_cluster_goes_on_whichever_of_its_folders_were_moved() {
    for (nodes, moved) in [(3, 1), (3, 2), (3, 3), (2, 1), (5, 3), (5, 4)] {
        let mut world = filled(nodes, 4);
        world.kill_all(Crash::Everything);
        (1..=moved).for_each(|node| move_folder(&world, node));
        world.start_all();
        continues_with(&mut world, 4);
        world.run_until(10 * SECOND, "all count again", |world| {
            (1..=nodes).all(|node| world.shard(node).remembers_all())
        });
    }
}

/// Peers exchange their log positions only four times a second. The shorter delays in this test are below that
/// interval, so the exchanged positions do not reveal that the copied folders are outdated.
#[test]
fn old_copies_on_a_majority_never_win_against_a_node_that_has_more() {
    let mut has_continued = false;
    for delay in [0, SECOND / 10, SECOND] {
        let mut world = filled(3, 4);
        let copies = [0, 1].map(|at| (world.disks[at].image(), world.disks[at].marks()));
        world.add(0, &payload(4));
        world.settle(0);
        world.run_for(delay);
        world.kill_all(Crash::Everything);
        for (disk, (slots, watermarks)) in world.disks.iter().zip(copies) {
            disk.exchange_all(slots, watermarks);
        }
        world.start_all();
        world.run_for(10 * SECOND);
        match world.leader(0) {
            Some(_) => continues_with(&mut world, 5),
            None => assert_eq!(troubles(&world, 1), ["replica_damaged"]),
        }
        has_continued |= world.leader(0).is_some();
    }
    assert!(
        has_continued,
        "some copies were too recent for the positions"
    );
}

#[test]
fn copies_that_were_made_at_different_times_halt_the_group() {
    let mut world = filled(3, 4);
    let copies = [0, 1, 2].map(|at| {
        world.add(0, &payload(4 + at as u8));
        world.settle(0);
        world.run_for(SECOND);
        (world.disks[at].image(), world.disks[at].marks())
    });
    world.kill_all(Crash::Everything);
    for (disk, (slots, watermarks)) in world.disks.iter().zip(copies) {
        disk.exchange_all(slots, watermarks);
    }
    world.start_all();
    world.run_for(10 * SECOND);
    assert_eq!(world.leader(0), None);
    assert_eq!(troubles(&world, 1), ["replica_damaged"]);
}

/// Lets a copy of a follower acknowledge writes, and then restarts the original follower, which lacks those writes.
/// Stops the other follower, and returns the cluster and its leader.
fn after_a_copy_has_stood_in() -> (World, u32) {
    let mut world = filled(3, 4);
    let leader = world.elect();
    let (node, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let at = node as usize - 1;
    world.kill(node, Crash::Everything);
    let copy = world.disks[at].after_crash(Crash::Everything);
    copy.set_latency_ns(50_000, 150_000);
    let original = std::mem::replace(&mut world.disks[at], copy);
    move_folder(&world, node);
    world.start(node);
    (4..8).for_each(|number| world.add(0, &payload(number)));
    world.run_until(10 * SECOND, "the copy counts", |world| whole(world, node));
    world.settle(0);
    world.run_for(SECOND);
    world.kill(node, Crash::Everything);
    world.disks[at] = original;
    world.start(node);
    world.kill(other, Crash::Everything);
    (world, leader)
}

#[test]
fn an_original_catches_up_after_its_copy_has_taken_its_place_for_a_while() {
    continues_with(&mut after_a_copy_has_stood_in().0, 8);
}

#[test]
fn a_leader_that_insists_on_the_acknowledgements_of_the_copy_stands_still_and_says_so() {
    let (mut world, leader) = after_a_copy_has_stood_in();
    world.shard_mut(leader).plant(Mutant::MatchedNeverFalls);
    let id = world.request(leader, 0, ADD, b"waits", false);
    world.run_for(5 * SECOND);
    assert_eq!((world.leader(0), world.reply(id)), (Some(leader), None));
    assert_eq!(troubles(&world, leader), ["writes_stall"]);
}

#[test]
fn a_group_whose_disks_hang_reports_that_writes_stall() {
    let mut world = filled(3, 1);
    let leader = world.elect();
    world.disks.iter().for_each(|disk| disk.hold(true));
    world.request(leader, 0, ADD, b"waits", false);
    world.run_for(5 * SECOND);
    let stalls = |world: &World| {
        (1..=3).any(|node| troubles(world, node).contains(&"writes_stall".to_owned()))
    };
    assert!(stalls(&world));
    world.disks.iter().for_each(|disk| disk.hold(false));
    world.run_for(5 * SECOND);
    assert!(!stalls(&world));
}
