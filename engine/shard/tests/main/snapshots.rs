//! Tests snapshots, chapters and truncation, and that a restart finds a complete state after a
//! crash at any time.

use machine::state_machine::RestoreError;
use shard::group::manifest::{FileId, chapter_name};
use shard::limits::STRAYS_NS;
use shard::recovery::open::OpenError;
use shard::setup::RetentionOptions;
use shard::snapshot::restoring::{Fault, FaultKind};
use wal::archive::FileKind;
use wal::device::memory::Crash;

use crate::tally::{IS_CREDULOUS, IS_OLDER, OVERTAKING, WAITING_MAX};
use crate::world::{SECOND, World, WorldOptions};

/// The settings for a cluster with a small log, frequent snapshots and small chapters.
pub(crate) const SMALL: WorldOptions = WorldOptions {
    retention: RetentionOptions {
        snapshot_bytes: 64 << 10,
        log_bytes: 512 << 10,
        fetch_bytes_per_second: 0,
        serve_bytes_per_second: 0,
    },
    chapter: 16,
    segment_bytes: 256 << 10,
    segments_max: 12,
    spares: 0,
};

/// Adds one payload of `bytes` bytes for each of these numbers to group 0. Each payload begins with
/// its number.
pub(crate) fn add_many(world: &mut World, numbers: std::ops::Range<u32>, bytes: usize) {
    for number in numbers {
        world.add(0, &payload(number, bytes));
    }
}

pub(crate) fn payload(number: u32, bytes: usize) -> Vec<u8> {
    // The pattern compresses well, but its period of 131 bytes defeats the packing that shrinks the
    // payloads of log entries.
    let pattern = noise(u64::from(number) + 1, 131);
    let mut payload = pattern.repeat(bytes.div_ceil(pattern.len()));
    payload.truncate(bytes);
    payload[..4].copy_from_slice(&number.to_le_bytes());
    payload
}

/// Returns pseudo-random bytes that do not compress.
pub(crate) fn noise(seed: u64, bytes: usize) -> Vec<u8> {
    let mut random = seed;
    let roll = |_| {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        random as u8
    };
    (0..bytes).map(roll).collect()
}

/// Returns the numbers of these payloads, and panics if one differs from the payload that was added
/// under its number.
pub(crate) fn numbers(found: &[Vec<u8>]) -> Vec<u32> {
    let number = |found: &Vec<u8>| {
        let number = u32::from_le_bytes(*found.first_chunk().expect("a number"));
        assert!(*found == payload(number, found.len()), "payload {number}");
        number
    };
    found.iter().map(number).collect()
}

fn count_to(end: u32) -> Vec<u32> {
    (0..end).collect()
}

#[test]
fn a_run_of_many_times_the_log_goes_on_and_its_space_comes_back() {
    for nodes in [1, 3] {
        let mut world = World::with(nodes, 1, SMALL);
        world.elect();
        let limit = SMALL.segment_bytes * u64::from(SMALL.segments_max);
        let count = u32::try_from(4 * limit / 50_000).expect("small");
        add_many(&mut world, 0..count, 50_000);
        assert_eq!(numbers(&world.settle(0)), count_to(count));
        world.run_for(SECOND);
        for node in 1..=nodes {
            let counts = world.shard(node).maintenance_counts();
            assert!(counts.snapshots > 10 && counts.chapters > 10, "{counts:?}");
            assert!(world.shard(node).log_bytes() <= limit * 3 / 4);
            let snapshots = world.files(node, FileKind::Snapshot).len();
            assert_eq!(snapshots, 1, "older snapshots are removed");
        }
    }
}

#[test]
fn a_restart_reads_the_snapshot_the_chapters_and_the_tail() {
    let mut world = World::with(3, 1, SMALL);
    world.elect();
    add_many(&mut world, 0..300, 3_000);
    let before = numbers(&world.settle(0));
    world.kill_all(Crash::Nothing);
    for node in 1..=3 {
        world.start(node);
        assert!(world.shard(node).faults().is_empty());
    }
    world.elect();
    add_many(&mut world, 300..310, 3_000);
    assert_eq!(before, count_to(300));
    assert_eq!(numbers(&world.settle(0)), count_to(310));
    for node in 1..=3 {
        assert_eq!(
            world.shard(node).maintenance_counts().installs,
            0,
            "nobody needs another's state"
        );
    }
}

#[test]
fn a_restart_takes_over_the_chapters_after_the_snapshot_up_to_a_damaged_one() {
    for (damaged, taken) in [(None, 5), (Some(3), 3), (Some(0), 0)] {
        let mut world = World::with(1, 1, SMALL);
        world.elect();
        add_many(&mut world, 0..100, 100);
        world.run_for(SECOND);
        let counts = world.shard(1).maintenance_counts();
        assert_eq!((counts.snapshots, counts.chapters), (0, 5));
        world.kill(1, Crash::Nothing);
        if let Some(number) = damaged {
            assert!(world.stores[0].edit(chapter_name(0, number), |bytes| bytes[40] ^= 1));
        }
        world.start(1);
        assert_eq!(world.shard(1).replicas()[0].files.chapters.len(), taken);
        world.elect();
        world.run_for(SECOND);
        assert_eq!(
            world.shard(1).maintenance_counts().chapters,
            5 - taken as u64
        );
        // A later snapshot refers to the reused chapters, so they must survive the deletion of
        // unused files.
        add_many(&mut world, 100..200, 1_000);
        world.run_for(STRAYS_NS + SECOND);
        assert!(world.shard(1).maintenance_counts().snapshots > 0);
        world.restart(1, Crash::Nothing);
        assert!(world.shard(1).faults().is_empty());
        world.elect();
        add_many(&mut world, 200..201, 100);
        assert_eq!(numbers(&world.settle(0)), count_to(201));
    }
}

#[test]
fn chapters_are_made_during_a_snapshot() {
    for most in [10_000, 40] {
        WAITING_MAX.set(most);
        let mut world = World::with(1, 1, SMALL);
        for life in 1..=8 {
            world.elect();
            world.stores[0].set_latency_ns(SECOND / 100, SECOND / 50);
            add_many(&mut world, (life - 1) * 70..life * 70, 3_000);
            assert_eq!(numbers(&world.settle(0)), count_to(life * 70));
            world.restart(1, Crash::Nothing);
            assert!(world.shard(1).faults().is_empty());
        }
        assert!(OVERTAKING.take() > 0);
    }
}

/// A single node repeatedly writes, is killed after a varying number of file operations, and
/// restarts.
#[test]
fn a_crash_at_any_step_of_snapshots_manifests_and_removals_loses_nothing() {
    for seed in 0..2_u64 {
        let mut world = World::with(1, 1, SMALL);
        world.elect();
        let mut added = 0;
        for crash in 0..40_u64 {
            let until = world.stores[0].steps() + 1 + (crash * 7 + seed) % 23;
            while world.stores[0].steps() < until {
                world.add(0, &payload(added, 9_000));
                added += 1;
            }
            world.restart(1, Crash::Seeded(seed * 1000 + crash));
            let faults = world.shard(1).faults();
            assert!(faults.is_empty(), "seed {seed}, crash {crash}: {faults:?}");
            world.elect();
            world.add(0, &payload(added, 9_000));
            added += 1;
            let found = numbers(&world.payloads(1, 0));
            assert_eq!(found, count_to(added), "seed {seed}, crash {crash}");
        }
        world.run_for(90 * SECOND);
        let left = [FileKind::Snapshot, FileKind::Manifest].map(|kind| world.files(1, kind).len());
        assert_eq!(left, [1, 1], "nothing is left behind");
        assert!(world.shard(1).maintenance_counts().archive_failures == 0);
    }
}

/// An older version cannot read the files of a newer one. It reports that, and leaves all files
/// unchanged.
#[test]
fn a_state_of_another_version_is_refused_and_kept() {
    let mut world = World::with(1, 1, SMALL);
    world.elect();
    add_many(&mut world, 0..200, 9_000);
    world.restart(1, Crash::Everything);
    world.run_for(90 * SECOND);
    let names = world.stores[0].names();
    world.kill(1, Crash::Everything);
    IS_OLDER.set(true);
    for _ in 0..2 {
        let refused = world.try_start(1).err();
        let is_named = |fault: &Fault| fault.why == FaultKind::Machine(RestoreError::Version(9));
        assert!(
            matches!(&refused, Some(OpenError::Version(fault)) if is_named(fault)),
            "{refused:?}"
        );
        assert_eq!(world.stores[0].names(), names, "nothing is gone");
        world.disks[0].crash(Crash::Everything);
    }
    IS_OLDER.set(false);
    world.start(1);
    assert!(world.shard(1).faults().is_empty());
    world.elect();
    world.add(0, &payload(200, 9_000));
    assert_eq!(numbers(&world.settle(0)), count_to(201));
}

#[test]
fn what_the_disk_refuses_is_made_anew() {
    let mut world = World::with(1, 1, SMALL);
    world.elect();
    for step in [0, 3, 5, 8, 20, 31] {
        world.stores[0].fail_step(step);
    }
    add_many(&mut world, 0..100, 9_000);
    world.stores[0].set_full(true);
    add_many(&mut world, 100..130, 9_000);
    world.run_for(SECOND);
    world.stores[0].set_full(false);
    world.run_for(2 * SECOND);
    let before = world.shard(1).maintenance_counts();
    assert!(before.archive_failures >= 6, "{before:?}");
    add_many(&mut world, 130..400, 9_000);
    world.run_for(SECOND);
    let counts = world.shard(1).maintenance_counts();
    assert!(counts.snapshots > before.snapshots, "{counts:?}");
    world.restart(1, Crash::Everything);
    assert!(world.shard(1).faults().is_empty());
    world.elect();
    add_many(&mut world, 400..401, 9_000);
    assert_eq!(numbers(&world.settle(0)), count_to(401));
}

#[test]
fn a_chapter_in_pieces_begins_again_after_a_failed_write() {
    IS_CREDULOUS.set(true);
    // With an odd chapter size, the test state machine produces the chapter in pieces, without the archive's thread.
    // This chapter is larger than the archive's queue.
    let mut terms = crate::backup::ROOMY;
    (terms.chapter, terms.segments_max) = (81, 200);
    let mut world = World::with(1, 1, terms);
    world.elect();
    world.stores[0].fail_step(1);
    add_many(&mut world, 0..122, 60_000);
    world.run_for(2 * SECOND);
    let counts = world.shard(1).maintenance_counts();
    assert_eq!((counts.archive_failures, counts.chapters), (1, 1));
    let written = world.shard(1).replicas()[0].files.chapters[0];
    assert_eq!(written.length, 81 * 60_004 + 4);
    assert_eq!(numbers(&world.payloads(1, 0)), count_to(122));
}

#[test]
fn a_start_verifies_the_chapters_of_a_machine_that_does_not() {
    IS_CREDULOUS.set(true);
    let mut world = World::with(1, 1, SMALL);
    world.elect();
    add_many(&mut world, 0..100, 9_000);
    world.run_for(SECOND);
    world.kill(1, Crash::Nothing);
    let name = chapter_name(0, 1);
    assert!(world.stores[0].edit(name, |bytes| bytes[40] ^= 1));
    world.start(1);
    let why = FaultKind::Hash;
    assert_eq!(world.shard(1).faults(), [Fault { name, why }]);
}

#[test]
fn a_chapter_that_a_start_misreads_once_is_listed_with_its_true_hash() {
    let mut world = World::with(1, 1, SMALL);
    world.elect();
    add_many(&mut world, 0..30, 100);
    world.run_for(SECOND);
    let written: Vec<FileId> = world.shard(1).replicas()[0].files.chapters.clone();
    assert_eq!(written.len(), 1);
    world.kill(1, Crash::Nothing);
    world.stores[0].misread(800);
    world.start(1);
    assert_eq!(world.shard(1).replicas()[0].files.chapters, written);
}

#[test]
fn a_machine_without_snapshots_keeps_its_log() {
    let mut terms = SMALL;
    terms.chapter = 0;
    let mut world = World::with(1, 1, terms);
    world.elect();
    add_many(&mut world, 0..20, 50_000);
    world.run_for(SECOND);
    let counts = world.shard(1).maintenance_counts();
    assert_eq!((counts.snapshots, counts.entries_released), (0, 0));
    assert!(world.stores[0].names().is_empty());
}

#[test]
fn a_follower_that_makes_no_chapters_falls_behind_instead_of_growing() {
    WAITING_MAX.set(40);
    let mut terms = SMALL;
    terms.chapter = 8;
    let mut world = World::with(3, 1, terms);
    let follower = world.elect() % 3 + 1;
    let files = world.stores[follower as usize - 1].clone();
    files.set_full(true);
    add_many(&mut world, 0..120, 8);
    let held = world.payloads(follower, 0).len();
    assert!((60..64).contains(&held), "{held}");
    files.set_full(false);
    assert_eq!(world.settle(0).len(), 120);
}
