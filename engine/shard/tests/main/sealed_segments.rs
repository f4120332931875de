//! Tests that truncated entries are kept: they are sealed, uploaded and confirmed in the group's
//! log before any copy is deleted.

use machine::ids::GroupId;
use sealed::Codec;
use shard::group::sealed_segments::History;
use wal::archive::FileKind;
use wal::device::memory::Crash;

use crate::accepted_loss::troubles;
use crate::snapshots::{SMALL, add_many, noise, numbers, payload};
use crate::vault::Vault;
use crate::world::{SECOND, World};

pub(crate) const TINY: History = History {
    cluster: 7,
    codec: Codec::Lz4,
    file_bytes: 100 << 10,
    bytes_max: 64 << 20,
};

/// Checks that every entry which the node has applied is in its log, in one of its sealed segments
/// or in the object store, and that all confirmed uploads are really in the store. Returns the
/// numbers of the sealed and stored payloads, in order.
pub(crate) fn whole_archived_log(world: &World, node: u32, group: u64) -> Vec<u32> {
    let shard = world.shard(node);
    let sealed = shard.sealed_of(GroupId(group)).expect("a group");
    let (applied, _) = shard.digest_of(GroupId(group)).expect("a group");
    let log = shard.log_of(GroupId(group));
    let mut found = Vec::new();
    let mut index = 1;
    while index <= applied.0 {
        let local = sealed.entry(index).expect("sound files");
        let stored = sealed.stored().holding(index).is_some();
        let in_vault = world.vault.as_ref();
        let in_vault = in_vault.and_then(|vault| vault.entry(group, index));
        assert!(
            !stored || in_vault.is_some(),
            "node {node}: entry {index} is not in the store"
        );
        let payload = local.map(|entry| entry.payload).or(in_vault);
        let in_log = log.is_some_and(|(first, last)| first.0 <= index && index <= last.0);
        let replica = shard.replicas().iter().find(|one| one.group.0 == group);
        let is_coming = replica.is_some_and(|one| one.durable.0 < index);
        assert!(
            payload.is_some() || in_log || is_coming,
            "node {node}: entry {index} of {applied:?} is nowhere; log {log:?}, {sealed:?}"
        );
        found.extend(payload.filter(|payload| payload.len() > 80));
        index += 1;
    }
    numbers(&found)
}

pub(crate) fn is_without_gap(found: &[u32]) -> bool {
    found.windows(2).all(|pair| pair[1] == pair[0] + 1)
        && found.first().is_none_or(|first| *first == 0)
}

#[test]
fn what_the_log_gives_up_is_in_sealed_files_that_are_the_same_after_a_restart() {
    let mut world = World::retention(3, 2, SMALL, Some(TINY), None);
    world.elect();
    add_many(&mut world, 0..160, 50_000);
    world.settle(0);
    world.run_for(SECOND);
    for node in 1..=3 {
        let counts = world.shard(node).seal_counts();
        let given_up = world.shard(node).maintenance_counts().entries_released;
        assert!(
            counts.sealed_files > 3 && given_up > 20,
            "{counts:?}, {given_up}"
        );
        assert_eq!((counts.seal_failures, counts.unsealable_entries), (0, 0));
        let before = whole_archived_log(&world, node, 0);
        assert!(before.len() > 20 && is_without_gap(&before), "{before:?}");
        let files = world.files(node, FileKind::Sealed).len();
        world.restart(node, Crash::Nothing);
        assert_eq!(world.files(node, FileKind::Sealed).len(), files);
        assert_eq!(whole_archived_log(&world, node, 0), before);
        world.elect();
    }
    add_many(&mut world, 160..200, 50_000);
    assert_eq!(numbers(&world.settle(0)).len(), 200);
}

/// A single node repeatedly writes, is killed after a varying number of file operations, and
/// restarts.
#[test]
fn a_crash_at_any_step_of_sealing_leaves_each_entry_in_the_log_or_in_a_file() {
    for seed in 0..2_u64 {
        let mut world = World::retention(1, 1, SMALL, Some(TINY), None);
        world.elect();
        let (mut added, mut sealed) = (0, 0);
        for crash in 0..40_u64 {
            let until = world.stores[0].steps() + 1 + (crash * 5 + seed) % 29;
            while world.stores[0].steps() < until {
                world.add(0, &payload(added, 30_000));
                added += 1;
            }
            sealed += world.shard(1).seal_counts().sealed_files;
            world.restart(1, Crash::Seeded(seed * 1000 + crash));
            assert!(
                world.shard(1).faults().is_empty(),
                "{:?}",
                world.shard(1).faults()
            );
            world.elect();
            assert!(
                is_without_gap(&whole_archived_log(&world, 1, 0)),
                "seed {seed}, crash {crash}"
            );
        }
        world.add(0, &payload(added, 30_000));
        assert_eq!(numbers(&world.settle(0)).len(), added as usize + 1);
        assert!(
            sealed > 10,
            "{sealed} files were sealed between the crashes"
        );
    }
}

#[test]
fn a_history_that_is_kept_here_alone_is_bounded() {
    let archived_log = History {
        bytes_max: 300 << 10,
        ..TINY
    };
    let mut world = World::retention(1, 1, SMALL, Some(archived_log), None);
    world.elect();
    for number in 0..600_u64 {
        world.add(0, &noise(number + 1, 9_000));
    }
    world.run_for(SECOND);
    let sealed = world.shard(1).sealed_of(GroupId(0)).expect("a group");
    let most = archived_log.bytes_max + 2 * archived_log.file_bytes;
    assert!(sealed.bytes() <= most, "{sealed:?}");
    let counts = world.shard(1).seal_counts();
    assert!(counts.sealed_files_gone > 3, "{counts:?}");
    let limit = SMALL.segment_bytes * u64::from(SMALL.segments_max);
    assert!(
        world.shard(1).log_bytes() <= limit * 3 / 4,
        "the log went on being given up"
    );
}

#[test]
fn small_files_of_a_quiet_group_become_one() {
    let mut world = World::retention(1, 2, SMALL, Some(TINY), None);
    world.elect();
    for round in 0..30 {
        world.add(1, &payload(round, 200));
        add_many(&mut world, round * 40..(round + 1) * 40, 9_000);
    }
    world.run_for(SECOND);
    let counts = world.shard(1).seal_counts();
    let sealed = world.shard(1).sealed_of(GroupId(1)).expect("a group");
    assert!(
        counts.sealed_anew > 0 && sealed.files().len() <= 8,
        "{counts:?}, {sealed:?}"
    );
    assert!(is_without_gap(&whole_archived_log(&world, 1, 1)));
}

#[test]
fn a_damaged_sealed_file_is_named_and_the_others_serve() {
    let mut world = World::retention(1, 1, SMALL, Some(TINY), None);
    world.elect();
    add_many(&mut world, 0..120, 50_000);
    world.run_for(SECOND);
    let name = world.files(1, FileKind::Sealed)[0];
    world.kill(1, Crash::Nothing);
    world.stores[0].edit(name, |bytes| bytes[20] ^= 1);
    world.start(1);
    let faults = world.shard(1).faults();
    assert!(faults.len() == 1 && faults[0].name == name, "{faults:?}");
    assert!(troubles(&world, 1).contains(&"replica_damaged".to_owned()));
    world.elect();
    add_many(&mut world, 120..200, 50_000);
    assert_eq!(numbers(&world.settle(0)).len(), 200);
}

#[test]
fn copies_go_when_the_groups_log_says_that_the_store_has_them_and_not_before() {
    let vault = Vault::default();
    let mut world = World::retention(3, 2, SMALL, Some(TINY), Some(vault.clone()));
    world.elect();
    for round in 0..20 {
        add_many(&mut world, round * 5..(round + 1) * 5, 50_000);
        for node in 1..=3 {
            whole_archived_log(&world, node, 0);
        }
    }
    world.settle(0);
    let keeps_none = |world: &World| {
        (1..=3).all(|node| {
            let sealed = world.shard(node).sealed_of(GroupId(0)).expect("a group");
            let mut files = sealed.files().iter();
            files.all(|file| sealed.stored().holding(file.last).is_none())
        })
    };
    world.run_until(10 * SECOND, "nobody keeps what is stored", keeps_none);
    let files = vault.files(0);
    assert!(files.len() > 5, "{files:?}");
    assert!(
        files.windows(2).all(|pair| pair[0].1 + 1 == pair[1].0),
        "{files:?}"
    );
    for node in 1..=3 {
        let counts = world.shard(node).seal_counts();
        assert!(counts.receipts > 5, "{counts:?}");
        assert!(is_without_gap(&whole_archived_log(&world, node, 0)));
    }
}

#[test]
fn a_node_that_missed_the_receipts_deletes_its_copies_of_entries_that_have_expired() {
    let vault = Vault::default();
    vault.cut(&[1, 2, 3]);
    let mut world = World::retention(3, 1, SMALL, Some(TINY), Some(vault.clone()));
    let away = world.elect() % 3 + 1;
    add_many(&mut world, 0..80, 50_000);
    world.run_for(SECOND);
    let copies = world.files(away, FileKind::Sealed);
    assert!(!copies.is_empty() && vault.files(0).is_empty());
    world.kill(away, Crash::Nothing);

    vault.cut(&[]);
    world.run_for(10 * SECOND);
    let expired = vault.files(0).last().expect("an upload").1;
    add_many(&mut world, 80..120, 50_000);
    world.run_for(SECOND);
    vault.expire(0, expired);
    // Write until truncation has removed all upload receipts from before the expiry.
    add_many(&mut world, 120..240, 50_000);

    world.start(away);
    world.settle(0);
    add_many(&mut world, 240..280, 50_000);
    world.run_until(10 * SECOND, "its copies are deleted", |world| {
        let files = world.files(away, FileKind::Sealed);
        !copies.iter().any(|copy| files.contains(copy))
    });
    assert_eq!(vault.entry(0, 1), None, "nothing is uploaded again");
}
