//! Tests that the data folders and object stores written by earlier releases open without loss, and remain usable.
//!
//! The fixtures are in the folder `old_data`, whose README says what they hold. Most tests exist once
//! for each release.

mod expected;
mod fixture;

use std::fs;

use engine::GroupId;
use machine::levels::LEVEL_MIN;
use serde_json::Value;

use crate::processes::{eventually, files_below, objects_below, until};
use crate::rules::border::has_bytes;
use fixture::Fixture;

const RELEASES: [&str; 4] = ["3cd7a42", "28e0af38", "30c56ba7", "7cfc63dd"];

macro_rules! for_each_release {
    ($($test:ident),+ $(,)?) => {
        for_each_release!(@one level_0 0 $($test)+);
        for_each_release!(@one level_4 1 $($test)+);
        for_each_release!(@one level_5 2 $($test)+);
        for_each_release!(@one level_6 3 $($test)+);
    };
    (@one $module:ident $index:literal $($test:ident)+) => {
        mod $module {
            $(#[test]
            fn $test() {
                super::$test(super::RELEASES[$index]);
            })+
        }
    };
}

for_each_release!(
    each_replica_replays_its_log_to_the_old_digest,
    a_killed_cluster_rises_by_itself_and_ends_its_chains_whole,
    kills_during_the_first_start_lose_nothing,
    an_encrypted_folder_and_its_store_are_used_further,
    a_cluster_goes_on_with_the_store_that_old_compressors_wrote,
    both_upper_tiers_of_indexes_are_read,
);

fn each_replica_replays_its_log_to_the_old_digest(release: &str) {
    let mut fixture = Fixture::unpack(release, "cluster");
    for node in 0..fixture.cluster.count() {
        // A node without peers applies what it knows to be committed, and nothing is added to its log.
        fixture.start(node, "");
        fixture.assert_old_digests(node);
        fixture.cluster.kill(node);
    }
}

/// Tests that the current version reads the files of an earlier release.
fn a_killed_cluster_rises_by_itself_and_ends_its_chains_whole(release: &str) {
    let mut fixture = Fixture::unpack(release, "cluster");
    let chapters = fixture.chapters(0);
    fixture.use_further("");
    // The third node was down while the others wrote some of these chapters.
    fixture.await_chapters(2, &chapters);
}

fn kills_during_the_first_start_lose_nothing(release: &str) {
    let mut fixture = Fixture::unpack(release, "cluster");
    let ends = fixture.old_log_ends();
    let end_of = |replica: &Value| Some(ends[replica["group"].as_u64()? as usize]);
    type Stage<'a> = (&'a str, &'a dyn Fn(&Value) -> bool);
    let stages: [Stage<'_>; 4] = [
        ("a node has opened its folder", &|_| true),
        ("a group has a leader", &|one| one["role"] == "leader"),
        ("an entry is appended", &|one| {
            one["last"].as_u64() > end_of(one)
        }),
        ("a new entry is applied", &|one| {
            one["applied"].as_u64() > end_of(one) && one["level"] == LEVEL_MIN
        }),
    ];
    for (stage, is_reached) in stages {
        fixture.start_all("");
        until(stage, || fixture.replicas().iter().any(is_reached));
        fixture.cluster.kill_all();
    }
    fixture.start_all("");
    fixture.check();
    fixture.write_on();
    fixture.await_equal_replicas();
}

fn an_encrypted_folder_and_its_store_are_used_further(release: &str) {
    let mut fixture = Fixture::unpack(release, "encrypted");
    let keys = format!("--keys=file:{}", fixture.cluster.path("keys").display());
    if fixture.has_backup() {
        fixture.check_restore(None, &keys);
    }
    fixture.use_further(&keys);
    fixture.verify_store(&keys);
}

fn a_cluster_goes_on_with_the_store_that_old_compressors_wrote(release: &str) {
    let mut fixture = Fixture::unpack(release, "store");
    fixture.use_further("");
    fixture.verify_store("");
    // The nodes have dropped the first entries from their logs, and find them in the old segments.
    let mut client = fixture.cluster.client(2);
    for group in fixture.groups() {
        let entries = client.history(group, 1).expect("an answer").entries;
        assert_eq!(entries.first().map(|entry| entry.index), Some(1));
    }
}

#[test]
fn a_backup_of_level_5_is_restored() {
    Fixture::unpack("30c56ba7", "store").check_restore(None, "");
}

#[test]
fn a_backup_whose_log_crosses_the_rise_to_level_6_is_restored() {
    Fixture::unpack("7cfc63dd", "store").check_restore(None, "");
}

#[test]
fn a_backup_without_snapshots_is_replayed_from_level_0_across_every_rise() {
    let mut fixture = Fixture::unpack("7cfc63dd", "store");
    let mut snapshots = files_below(&fixture.cluster.path("store"));
    snapshots.retain(|path| path.parent().is_some_and(|it| it.ends_with("states")));
    assert!(!snapshots.is_empty());
    for snapshot in snapshots {
        fs::remove_file(snapshot).expect("it exists");
    }
    fixture.check_restore(None, "");
}

const NAME: [u8; 16] = *b"Erika-Mustermann";

/// Starts a cluster at format level 6, gives an account of group 0 a description, raises the level, and erases the
/// description.
fn erase_after_the_upgrade(mut fixture: Fixture, flags: &str) -> Fixture {
    fixture.start_all(&format!("--cold-compression none --take-over {flags}"));
    let shell = fixture.cluster.remote();
    shell.await_health();
    shell.text("account create 4711 --ledger 600 --description Erika-Mustermann");
    until("the log has the text", || {
        has_bytes(&fixture.cluster.folder_of(0), &[NAME])
    });
    shell.text("cluster upgrade");
    shell.text("account describe 4711 --erase");
    fixture
}

/// Erases a description that was written at format level 6, in a cluster without a store. Checks that the archived log
/// loses nothing but that text.
fn blank_an_archive() -> Fixture {
    let fixture = Fixture::unpack("7cfc63dd", "tiers");
    let fixture = erase_after_the_upgrade(fixture, "--log-archive-max 1GiB");
    let mut client = fixture.cluster.client(2);
    let has = |payload: &[u8], bytes: &[u8]| memchr::memmem::find(payload, bytes).is_some();
    let entries = eventually(|| {
        let (mut entries, mut next, mut applied) = (Vec::new(), 1, 1);
        while next <= applied {
            let page = client.history(GroupId(0), next).expect("an answer");
            (next, applied) = (page.next, page.applied);
            entries.extend(page.entries);
        }
        let is_done = !entries.iter().any(|one| has(&one.payload, &NAME));
        (is_done.then_some(entries)).ok_or_else(|| "the archived log is blanked".to_owned())
    });
    assert!(
        entries
            .iter()
            .zip(1..)
            .all(|(one, index)| one.index == index)
    );
    let of_account = |payload: &[u8]| has(payload, &4711_u128.to_le_bytes());
    let requests = entries.iter().filter(|one| of_account(&one.payload));
    assert!(requests.count() >= 2, "its creation and its erasure stay");
    until("no file has the text", || {
        !has_bytes(&fixture.cluster.folder_of(0), &[NAME])
    });
    fixture
}

#[test]
fn a_log_archive_keeps_its_entries_without_an_erased_text_of_level_6() {
    blank_an_archive();
}

/// Gives a store to a cluster that has blanked an entry, and checks the backup in that store.
fn add_the_store(fixture: &mut Fixture) {
    let restore_points = fixture.cluster.path("store/v2/moments");
    let earlier = objects_below(&restore_points);
    fixture.start_all("--cold @store --take-over");
    // The backup begins with a snapshot, and cannot restore a transfer that is booked before that.
    until("the store has a new restore point", || {
        (objects_below(&restore_points).iter()).any(|path| !earlier.contains(path))
    });
    let written = fixture.write_on();
    fixture.check_restore(Some(written), "");
    fixture.cluster.kill_all();
    fixture.verify_store("");
}

#[test]
#[ignore = "slow"]
fn the_backup_in_a_later_store_replays_no_blanked_entry() {
    add_the_store(&mut blank_an_archive());
}

#[test]
#[ignore = "slow"]
fn the_backup_in_a_former_store_replays_no_blanked_entry() {
    let fixture = Fixture::unpack("7cfc63dd", "store");
    let folders = Vec::from_iter((0..3).map(|node| fixture.cluster.folder_of(node)));
    for folder in &folders {
        // A node that remembers its store refuses to start without it.
        fs::remove_file(folder.join("cold-store")).expect("the release wrote it");
    }
    let mut fixture = erase_after_the_upgrade(fixture, "--log-archive-max 1GiB");
    let without_store = fixture.write_on();
    until("no node has the text", || {
        !folders.iter().any(|folder| has_bytes(folder, &[NAME]))
    });
    add_the_store(&mut fixture);
    // The only snapshots before this time precede the blanked entry, so the backup must not offer the time.
    let address = fixture.cluster.address(0);
    let node = format!("--data-dir restored --cluster 6 --node 1 --nodes 1={address}");
    let restore = format!("backup restore {node} --store @store --at={without_store}");
    fixture.cluster.local().ends(&restore, 1, &["E6202"]);
}

#[test]
#[ignore = "slow"]
fn a_backup_begins_after_an_erased_text_of_level_6() {
    let often = "--cold-every 200ms --cold-chores-every 200ms --cold-grace 2s";
    let flags = format!("--cold @store {often} --cold-retention expire:4s");
    let mut fixture = erase_after_the_upgrade(Fixture::unpack("7cfc63dd", "store"), &flags);
    let store = fixture.cluster.path("store");
    until("the backup is redacted", || {
        store.join("v2/0000000000000000/redactions").exists()
    });
    // The release stored its segments without a retention period, so they never expire.
    let first = format!("{}{:020}-", cold::name::segments_of(0), 1);
    let is_first = |path: &std::path::PathBuf| path.to_string_lossy().contains(&first);
    until("the sweep has deleted the start of the log", || {
        !files_below(&store).iter().any(is_first) && !has_bytes(&store, &[NAME])
    });
    fixture.cluster.remote().await_health();
    fixture.cluster.kill_all();
    fixture.verify_store("");
    fixture.check_restore(None, "");
}

fn both_upper_tiers_of_indexes_are_read(release: &str) {
    let mut fixture = Fixture::unpack(release, "tiers");
    let tier_of = |chapter: &Vec<u8>| chapter[chapter.len() - FOOTER_BYTES + TIER_OFFSET];
    let tiers = Vec::from_iter(fixture.chapters(0).values().map(tier_of));
    assert!(tiers.contains(&1) && tiers.iter().any(|tier| *tier >= 2));
    fixture.start_all("");
    fixture.check();
    fixture.write_on();
    fixture.start_all("");
    fixture.check();
    fixture.post_pending();
}

/// The backup has to upload more than a thousand chapters, and the restore has to fetch them.
#[test]
#[ignore = "slow"]
fn ledgers_with_both_upper_tiers_are_backed_up_and_restored() {
    for release in RELEASES {
        Fixture::unpack(release, "tiers").use_further("");
    }
}

const FOOTER_BYTES: usize = 256;
/// The offset of the tier in a chapter's footer. The value there is 3 if the file is a part of a tier-2 index.
const TIER_OFFSET: usize = 12;

#[test]
#[ignore = "slow"]
fn a_replay_writes_the_old_chapters_of_all_tiers_again_byte_for_byte() {
    RELEASES.into_iter().for_each(replay_tiers);
}

fn replay_tiers(release: &str) {
    let mut fixture = Fixture::unpack(release, "tiers");
    let chapters = fixture.chapters(0);
    let archive = fixture.cluster.path("node-1/core-000/archive");
    fs::remove_dir_all(&archive).expect("it exists");
    fs::create_dir(archive).expect("its parent exists");
    fixture.start(0, "");
    fixture.assert_old_digests(0);
    fixture.await_chapters(0, &chapters);
    fixture.check();
}
