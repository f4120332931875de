//! Tests that leaders upload their log and their snapshots when a backup barrier (a special log entry) requests it.
//! They must never upload to a store that holds a diverged history of the cluster.

use machine::ids::{GroupId, Index};
use net::request::Status;
use sealed::{SegmentReader, SegmentWriter, Taken};
use shard::group::entry::EntryHead;
use shard::group::manifest::snapshot_name;
use shard::log_archive::orders::Mismatch;
use shard::setup::RetentionOptions;
use wal::archive::FileKind;
use wal::device::memory::Crash;
use zerocopy::IntoBytes;

use crate::sealed_segments::TINY;
use crate::snapshots::{SMALL, add_many, noise};
use crate::tally::BARRIER;
use crate::vault::Vault;
use crate::world::{SECOND, World, WorldOptions};

/// The settings for a cluster that neither truncates its log nor takes snapshots by itself.
pub(crate) const ROOMY: WorldOptions = WorldOptions {
    retention: RetentionOptions {
        snapshot_bytes: 1 << 30,
        log_bytes: 1 << 30,
        ..SMALL.retention
    },
    segments_max: 64,
    ..SMALL
};

fn cluster(nodes: u32, terms: WorldOptions, vault: &Vault) -> World {
    let mut world = World::retention(nodes, 1, terms, Some(TINY), Some(vault.clone()));
    world.elect();
    world
}

/// Writes a backup barrier into group 0, and returns its index.
fn write_barrier(world: &mut World, requests_snapshot: bool) -> u64 {
    let leader = world.elect();
    let payload = vec![1; requests_snapshot.into()];
    let id = world.request(leader, 0, BARRIER, &payload, false);
    let (head, _) = world.await_reply(SECOND, id);
    assert_eq!(head.status, Status::Ok);
    head.index
}

fn await_stored(world: &mut World, vault: &Vault, index: u64) {
    let is_stored = |_: &World| vault.entry(0, index).is_some();
    world.run_until(10 * SECOND, "the mark is stored", is_stored);
}

fn is_unbroken(vault: &Vault) -> bool {
    let files = vault.files(0);
    files[0].0 == 1 && files.windows(2).all(|pair| pair[0].1 + 1 == pair[1].0)
}

#[test]
fn only_the_leader_seals_and_only_for_marks() {
    let vault = Vault::default();
    let mut world = cluster(3, SMALL, &vault);
    world.add(0, b"unmarked");
    world.run_for(5 * SECOND);
    assert_eq!(vault.files(0), []);
    for round in 0..40 {
        add_many(&mut world, round * 2..round * 2 + 2, 30_000);
        let index = write_barrier(&mut world, false);
        await_stored(&mut world, &vault, index);
    }
    world.run_for(SECOND);
    let (files, leader) = (vault.files(0), world.elect());
    world.run_for(10 * SECOND);
    assert_eq!(vault.files(0), files, "receipts cause no uploads");
    assert!(is_unbroken(&vault));
    for node in 1..=3 {
        let shard = world.shard(node);
        assert!(shard.maintenance_counts().entries_released > 0);
        assert_eq!(shard.seal_counts().sealed_files > 0, node == leader);
        assert!(shard.sealed_of(GroupId(0)).unwrap().files().is_empty());
    }
}

#[test]
fn an_outage_leaves_one_small_file_and_its_backlog_drains_in_large_ones() {
    let vault = Vault::default();
    let mut world = cluster(1, ROOMY, &vault);
    vault.cut(&[1]);
    let mut index = 0;
    for round in 1..=60 {
        world.add(0, &noise(round, 9_000));
        index = write_barrier(&mut world, false);
        world.run_for(SECOND / 2);
    }
    assert_eq!(world.shard(1).seal_counts().sealed_files, 1);
    vault.cut(&[]);
    await_stored(&mut world, &vault, index);
    let files = vault.files(0);
    assert!(
        is_unbroken(&vault) && (4..=8).contains(&files.len()),
        "{files:?}"
    );
}

#[test]
fn a_new_leader_stores_the_log_and_the_state_that_its_predecessor_owed() {
    let vault = Vault::default();
    let mut world = cluster(3, ROOMY, &vault);
    add_many(&mut world, 0..40, 1_000);
    let index = write_barrier(&mut world, false);
    await_stored(&mut world, &vault, index);
    let leader = world.elect();
    vault.cut(&[leader.into()]);
    add_many(&mut world, 40..50, 1_000);
    let index = write_barrier(&mut world, true);
    world.run_for(SECOND);
    assert_eq!((vault.entry(0, index), vault.states()), (None, vec![]));
    world.kill(leader, Crash::Nothing);
    world.run_until(10 * SECOND, "a state", |_| !vault.states().is_empty());
    assert!(vault.states()[0] >= index && is_unbroken(&vault));

    world.start(leader);
    world.run_for(10 * SECOND);
    assert_eq!((vault.states().len(), vault.mismatches()), (1, vec![]));
}

#[test]
fn no_snapshot_is_stored_before_a_majority_has_confirmed_it() {
    let vault = Vault::default();
    let mut world = cluster(3, ROOMY, &vault);
    add_many(&mut world, 0..10, 1_000);
    world.run_for(3 * SECOND);
    let leader = world.elect();
    let absent = leader % 3 + 1;
    world.kill(absent, Crash::Everything);
    crate::digests::flip(&world, leader, 1);
    let index = write_barrier(&mut world, true);
    world.run_for(10 * SECOND);
    assert!(world.shard(leader).replicas()[0].files.snapshot_index().0 >= index);
    assert!(vault.entry(0, index).is_some() && vault.states().is_empty());

    // The third replica returns, so the followers outvote the leader's state. The next leader stores its own snapshot.
    let wrong = world.shard(leader).replicas()[0].files.snapshot_index().0;
    world.start(absent);
    world.run_until(20 * SECOND, "a state", |_| !vault.states().is_empty());
    assert!(vault.states()[0] > wrong);
}

#[test]
fn a_snapshot_outlives_its_replacement_until_it_is_stored_and_the_log_goes_on_meanwhile() {
    let vault = Vault::default();
    let mut world = cluster(1, SMALL, &vault);
    vault.hold_states(true);
    add_many(&mut world, 0..20, 1_000);
    write_barrier(&mut world, true);
    world.run_for(SECOND);
    let snapshot = |world: &World| world.shard(1).replicas()[0].files.snapshot_index();
    let first = snapshot(&world);
    add_many(&mut world, 20..40, 10_000);
    let index = write_barrier(&mut world, false);
    await_stored(&mut world, &vault, index);
    world.run_for(SECOND);
    assert!(Index(0) < first && first < snapshot(&world));
    vault.hold_states(false);
    world.run_for(2 * SECOND);
    assert_eq!(vault.states(), [first.0]);
    assert!(!world.stores[0].names().contains(&snapshot_name(0, first)));
}

#[test]
fn a_cluster_from_an_old_copy_writes_nothing_until_it_gets_an_empty_store() {
    let vault = Vault::default();
    let mut world = cluster(1, ROOMY, &vault);
    add_many(&mut world, 0..5, 1_000);
    write_barrier(&mut world, false);
    world.run_for(SECOND);
    let mut copy = world.after_crash(Crash::Everything, 0, 0);
    add_many(&mut world, 5..15, 1_000);
    let stored = write_barrier(&mut world, false);
    await_stored(&mut world, &vault, stored);
    drop(world);
    let (files, tended) = (vault.files(0), vault.tended(0));

    copy.vault = Some(vault.clone());
    copy.start(1);
    copy.run_for(5 * SECOND);
    assert!(matches!(vault.mismatches()[..], [Mismatch::Beyond { .. }]));
    // The log of the copied cluster grows beyond the log in the object store, and has the same
    // commands.
    add_many(&mut copy, 5..40, 1_000);
    write_barrier(&mut copy, true);
    copy.run_for(30 * SECOND);
    assert_eq!(vault.mismatches().last(), Some(&Mismatch::Differs(stored)));
    assert_eq!((vault.files(0), vault.tended(0)), (files, tended));
    assert!(vault.states().is_empty());

    // The upload receipts in the copy's log refer to the old store.
    let empty = Vault::default();
    copy.kill(1, Crash::Everything);
    copy.vault = Some(empty.clone());
    copy.start(1);
    copy.run_until(10 * SECOND, "a state", |_| !empty.states().is_empty());
    assert!(is_unbroken(&empty));
}

#[test]
fn a_cluster_that_is_formatted_again_differs_although_its_terms_and_commands_are_equal() {
    let (vault, mut stored) = (Vault::default(), 0);
    for is_again in [false, true] {
        let mut world = cluster(1, ROOMY, &vault);
        world.ahead[0] = is_again.into();
        add_many(&mut world, 0..30, 1_000);
        let index = write_barrier(&mut world, false);
        add_many(&mut world, 30..60, 1_000);
        world.run_for(30 * SECOND);
        if !is_again {
            stored = vault.files(0)[0].1;
        }
        assert!(index <= stored);
    }
    assert_eq!(vault.mismatches().last(), Some(&Mismatch::Differs(stored)));
    assert_eq!(vault.files(0), [(1, stored)]);
}

/// Returns a cluster that has uploaded to the store `right`, and its leader. Only the leader is configured with the
/// store `wrong`.
fn with_leader_at(wrong: &Vault, right: &Vault) -> (World, u32) {
    let mut world = cluster(3, SMALL, right);
    world.run_for(2 * SECOND);
    let index = write_barrier(&mut world, false);
    await_stored(&mut world, right, index);
    world.run_for(SECOND);
    let leader = world.elect();
    world.vault = Some(wrong.clone());
    world.restart(leader, Crash::Everything);
    world.run_until(60 * SECOND, "it leads again", |it| {
        it.leader(0) == Some(leader)
    });
    world.run_for(SECOND);
    (world, leader)
}

#[test]
fn a_leader_changes_stores_only_together_with_a_majority() {
    let (new, old) = (Vault::default(), Vault::identified(7));
    let (mut world, leader) = with_leader_at(&new, &old);
    let index = write_barrier(&mut world, false);
    world.run_for(10 * SECOND);
    assert_eq!(new.files(0), []);
    assert_eq!(new.mismatches().last(), Some(&Mismatch::OtherStore));
    world.restart(leader % 3 + 1, Crash::Everything);
    await_stored(&mut world, &new, index);
}

#[test]
fn a_lagging_node_keeps_the_entries_that_only_the_former_store_has() {
    let (old, new) = (Vault::identified(7), Vault::identified(8));
    let mut world = cluster(3, ROOMY, &old);
    world.run_for(2 * SECOND);
    let lagging = world.elect() % 3 + 1;
    world.kill(lagging, Crash::Everything);
    add_many(&mut world, 0..10, 1_000);
    let index = write_barrier(&mut world, false);
    await_stored(&mut world, &old, index);
    world.run_for(SECOND);

    world.vault = Some(new.clone());
    world.start(lagging);
    world.run_for(3 * SECOND);
    let may_delete = |world: &World| {
        let sealed = world.shard(lagging).sealed_of(GroupId(0)).unwrap();
        sealed.stored().holding(index).is_some()
    };
    assert!(world.shard(lagging).seal_counts().receipts > 0 && !may_delete(&world));
    world.restart(lagging, Crash::Everything);
    world.run_for(3 * SECOND);
    assert!(
        !may_delete(&world),
        "nor do the receipts that a start finds count"
    );

    for node in (1..=3).filter(|node| *node != lagging) {
        world.restart(node, Crash::Everything);
    }
    write_barrier(&mut world, false);
    world.run_until(20 * SECOND, "the new store has the entry", may_delete);
    assert!(is_unbroken(&new) && new.entry(0, index).is_some());
}

/// Returns a copy of a sealed segment in which the entries with these indexes are flagged as blanked. All entries
/// after `former` get a format level that has plaintext.
fn with_blanks(file: &[u8], former: u64, indexes: &[u64]) -> Vec<u8> {
    let segment = SegmentReader::open(file).expect("a segment");
    let mut writer =
        SegmentWriter::new(segment.spec().clone(), segment.first()).expect("its own settings");
    let mut copy = Vec::new();
    for mut entry in segment.entries(0).map(Result::unwrap) {
        if entry.index > former {
            let head = EntryHead::parse(&entry.head).expect("a head").at_level(6);
            let head = head.blanked(indexes.contains(&entry.index));
            entry.head = head.as_bytes().to_vec();
        }
        while writer
            .append(&entry.borrow(), 1 << 20, &mut copy)
            .expect("it fits")
            == Taken::Part
        {}
    }
    while !writer.finish(1 << 20, &mut copy).expect("it fits") {}
    copy
}

#[test]
fn a_former_store_gets_all_entries_but_the_blanked_ones_and_no_node_keeps_those() {
    let vault = Vault::identified(7);
    let mut world = cluster(3, SMALL, &vault);
    let index = write_barrier(&mut world, false);
    await_stored(&mut world, &vault, index);
    world.run_for(SECOND);
    let former = vault.files(0).last().unwrap().1;
    world.vault = None;
    (1..=3).for_each(|node| world.restart(node, Crash::Everything));
    world.elect();
    add_many(&mut world, 0..160, 50_000);
    world.run_for(SECOND);
    let files = |world: &World, node| {
        let sealed = world.shard(node).sealed_of(GroupId(0)).unwrap();
        Vec::from_iter(sealed.files().iter().map(|it| it.first..=it.last))
    };
    let end = *files(&world, 1)[0].end();
    let mut blanked = vec![former + 10, former + 11, former + 13];
    blanked.extend((end > former + 10).then_some(end));

    // The third node has not blanked the entries, and returns last.
    world.kill_all(Crash::Nothing);
    world.vault = Some(vault.clone());
    for node in [1, 2] {
        for name in world.files(node, FileKind::Sealed) {
            world.stores[node as usize - 1]
                .edit(name, |bytes| *bytes = with_blanks(bytes, former, &blanked));
        }
        world.start(node);
    }
    let last = write_barrier(&mut world, true);
    let is_settled = |index| vault.entry(0, index).is_none() == blanked.contains(&index);
    world.run_until(
        60 * SECOND,
        "the other entries and a state are stored",
        |_| !vault.states().is_empty() && (1..=last).all(is_settled),
    );
    world.start(3);
    world.run_for(5 * SECOND);
    write_barrier(&mut world, false);
    world.run_until(60 * SECOND, "no node keeps a blanked entry", |world| {
        let mut kept = (1..=3).flat_map(|node| files(world, node));
        kept.all(|file| blanked.iter().all(|index| !file.contains(index)))
    });
    assert!((1..=last).all(is_settled));
}

#[test]
fn a_leader_uploads_in_place_of_a_lost_segment_unless_a_snapshot_rests_on_it() {
    for has_snapshot in [false, true] {
        let vault = Vault::default();
        let mut world = cluster(1, ROOMY, &vault);
        let mut copy = world.after_crash(Crash::Everything, 0, 0);
        write_barrier(&mut world, has_snapshot);
        world.run_for(2 * SECOND);
        drop(world);
        vault.lose_all();

        // Let the copy upload to another store, so that it has no receipt for the lost segments.
        copy.vault = Some(Vault::default());
        copy.start(1);
        copy.elect();
        add_many(&mut copy, 0..20, 1_000);
        copy.kill(1, Crash::Everything);
        copy.vault = Some(vault.clone());
        copy.start(1);
        copy.run_for(5 * SECOND);
        let is_refused = matches!(vault.mismatches()[..], [Mismatch::Unreadable(_), ..]);
        assert_eq!(is_refused, has_snapshot);
    }
}

#[test]
fn the_stored_log_passes_a_barrier_that_went_to_another_store() {
    // Neither store has an identity, so the nodes cannot tell the two apart.
    let (wrong, right) = (Vault::default(), Vault::default());
    let (mut world, leader) = with_leader_at(&wrong, &right);
    let index = write_barrier(&mut world, false);
    await_stored(&mut world, &wrong, index);
    add_many(&mut world, 0..40, 30_000);
    world.run_for(5 * SECOND);
    world.kill(leader, Crash::Everything);
    let has_passed = |_: &World| right.files(0).last().is_some_and(|it| it.1 >= index);
    world.run_until(10 * SECOND, "a later entry is stored", has_passed);
}
