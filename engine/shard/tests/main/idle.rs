//! Tests that upload receipts, which an idle group gets whenever its core's log is truncated, neither hold up the backup
//! nor continue by themselves.

use machine::ids::GroupId;
use net::request::Status;
use shard::mutants::{Mutant, plant};

use crate::digests::flip;
use crate::sealed_segments::TINY;
use crate::snapshots::{SMALL, payload};
use crate::tally::BARRIER;
use crate::vault::Vault;
use crate::world::{SECOND, WALL, World};

/// Writes a backup barrier that requests a snapshot into group 0.
fn request_snapshot(world: &mut World) {
    let leader = world.elect();
    let id = world.request(leader, 0, BARRIER, &[1], false);
    assert_eq!(world.await_reply(SECOND, id).0.status, Status::Ok);
}

/// Returns three nodes whose logs keep a single segment, so that a little load truncates them.
fn crowded(groups: u64, vault: &Vault) -> World {
    let mut terms = SMALL;
    terms.retention.log_bytes = terms.segment_bytes;
    let mut world = World::retention(3, groups, terms, Some(TINY), Some(vault.clone()));
    world.elect();
    world.run_for(3 * SECOND);
    world
}

/// Returns the index of the last entry that node 1 has applied in each group.
fn applied(world: &World) -> Vec<u64> {
    let of_group = |group| {
        world
            .shard(1)
            .digest_of(GroupId(group))
            .expect("it is there")
    };
    Vec::from_iter((0..world.groups).map(|group| of_group(group).0.0))
}

/// Writes to group 1 for this many seconds. Each truncation uploads the last receipt of the idle group 0, which then
/// gets another receipt.
fn crowd_out(world: &mut World, seconds: u32) {
    for half_second in 0..2 * seconds {
        let before = applied(world)[0];
        for number in 0..25 {
            world.add(1, &payload(25 * half_second + number, 30_000));
            world.run_for(SECOND / 50);
        }
        assert!(applied(world)[0] > before, "group 0 gets receipts");
    }
}

#[test]
fn a_snapshot_is_stored_while_its_group_gets_nothing_but_receipts() {
    /// The period whose first timestamped entry is followed by a sample of the digest.
    const SAMPLING_NS: u64 = 1 << 31;
    for mutant in [None, Some(Mutant::ReceiptsNotSampled)] {
        plant(mutant);
        let vault = Vault::default();
        let mut world = crowded(2, &vault);
        // The barrier must not be the first entry of its period, or its own sample would confirm the snapshot.
        world.run_for(SAMPLING_NS - (WALL + world.now()) % SAMPLING_NS + SECOND / 10);
        world.add(0, b"first");
        request_snapshot(&mut world);
        crowd_out(&mut world, 4);
        let is_stalled = vault.states().is_empty();
        assert_eq!(is_stalled, mutant.is_some(), "{mutant:?}");
        world.run_until(5 * SECOND, "a state", |_| !vault.states().is_empty());
    }
    plant(None);
}

#[test]
fn the_logs_of_an_idle_cluster_stop_growing_even_if_its_backup_stands_still() {
    for stall in ["nothing", "the snapshot", "the confirmation", "the log"] {
        let vault = Vault::default();
        let mut world = crowded(4, &vault);
        (0..4).for_each(|group| world.add(group, b"first"));
        world.run_for(SECOND / 5);
        let leader = world.elect();
        match stall {
            "the snapshot" => vault.hold_states(true),
            // With three different digests, no replica is confirmed or outvoted.
            "the confirmation" => (1..=3).for_each(|node| flip(&world, node, node.into())),
            _ => {}
        }
        request_snapshot(&mut world);
        crowd_out(&mut world, 1);
        if stall == "the log" {
            world.run_until(5 * SECOND, "a state", |_| !vault.states().is_empty());
            vault.cut(&[leader.into()]);
            request_snapshot(&mut world);
        }
        world.run_for(10 * SECOND);
        let settled = applied(&world);
        world.run_for(60 * SECOND);
        assert_eq!(applied(&world), settled, "{stall} stands still");
        let lacks_snapshot = matches!(stall, "the snapshot" | "the confirmation");
        assert_eq!(vault.states().is_empty(), lacks_snapshot, "{stall}");
    }
}

#[test]
fn the_receipts_of_many_idle_groups_do_not_push_each_other_out_of_a_short_log() {
    const GROUPS: u64 = 96;
    let vault = Vault::default();
    let mut terms = SMALL;
    (terms.retention.log_bytes, terms.segments_max) = (terms.segment_bytes, 32);
    let mut world = World::retention(1, GROUPS, terms, Some(TINY), Some(vault.clone()));
    (0..GROUPS).for_each(|group| world.add(group, b"first"));
    (0..150).for_each(|number| world.add(1, &payload(number, 30_000)));
    world.run_for(20 * SECOND);
    assert!((0..GROUPS).all(|group| !vault.files(group).is_empty()));
    let settled = (applied(&world), vault.steps());
    world.run_for(20 * SECOND);
    assert_eq!((applied(&world), vault.steps()), settled);
}
