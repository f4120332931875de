//! Tests that a start keeps every file that may be a last copy, fetches damaged chapters, and fails
//! if the process lacks a resource.

use machine::ids::Time;
use net::request::Status;
use raft::config::Damage;
use shard::group::manifest::chapter_name;
use shard::group::sealed_segments::History;
use shard::limits::STRAYS_NS;
use shard::metrics::report::CoreReport;
use shard::metrics::trouble::Trouble;
use shard::mutants::{Mutant, plant};
use shard::recovery::open::OpenError;
use shard::setup::Accepted;
use wal::Shortage;
use wal::archive::{FileKind, Name};
use wal::device::memory::Crash;

use crate::laggards::{BYTES, settled};
use crate::snapshots::{SMALL, add_many, payload};
use crate::tally::ADD;
use crate::world::{SECOND, World, WorldOptions};

/// A number of payloads that exceeds what the log keeps.
const COUNT: u32 = 150;
const SHORTAGES: [Shortage; 3] = [Shortage::Descriptors, Shortage::Memory, Shortage::Rights];

/// Returns a stopped cluster whose logs no longer begin with the first entry.
fn stopped(nodes: u32) -> World {
    let mut world = World::with(nodes, 1, SMALL);
    add_many(&mut world, 0..COUNT, BYTES);
    world.run_for(2 * SECOND);
    for node in 1..=nodes {
        assert!(world.shard(node).replicas()[0].raft.first_index().0 > 1);
        world.kill(node, Crash::Everything);
    }
    world
}

/// Flips one bit of a file. A second call repairs it.
fn flip(world: &World, node: u32, name: Name) {
    assert!(world.stores[node as usize - 1].edit(name, |bytes| bytes[20] ^= 1));
}

fn report(world: &World, node: u32) -> CoreReport {
    let mut report = CoreReport::default();
    world.shard(node).report(&mut report, Time(world.now()), 0);
    report
}

fn trouble(world: &World, node: u32, what: &str) -> Option<Trouble> {
    let mut troubles = report(world, node).troubles.into_iter();
    troubles.find(|trouble| trouble.what == what)
}

/// Checks that the group takes another payload and has all earlier ones.
fn goes_on(world: &mut World) {
    add_many(world, COUNT..COUNT + 1, BYTES);
    settled(world, COUNT + 1);
}

fn with_a_different_bad_chapter_each() -> World {
    let mut world = stopped(3);
    for node in 1..=3 {
        flip(&world, node, chapter_name(0, node.into()));
        world.start(node);
    }
    world
}

/// A corrupt chapter is repaired from a peer, as long as one valid copy of it exists.
#[test]
fn three_nodes_with_different_bad_chapters_fetch_only_these() {
    let mut world = with_a_different_bad_chapter_each();
    let chapters = world.shard(1).replicas()[0].files.manifest.as_ref();
    let chapter_bytes = chapters.expect("it is kept").chapters[1].length;
    goes_on(&mut world);
    for node in 1..=3 {
        let counts = world.shard(node).maintenance_counts();
        assert_eq!((counts.chapters_repaired, counts.installs), (1, 0));
        assert!(counts.fetched_bytes < 2 * chapter_bytes, "{counts:?}");
        assert!(world.shard(node).faults().is_empty());
        world.restart(node, Crash::Everything);
        assert!(world.shard(node).faults().is_empty());
    }
    world.run_for(SECOND);
    settled(&mut world, COUNT + 1);
}

#[test]
fn a_snapshot_that_is_damaged_while_a_chapter_is_fetched_is_fetched_too() {
    let mut world = stopped(3);
    flip(&world, 1, chapter_name(0, 1));
    world.start_all();
    // Corrupt the snapshot's last byte. It belongs to a payload, so the state machine cannot detect the damage.
    let snapshot = world.files(1, FileKind::Snapshot)[0];
    assert!(world.stores[0].edit(snapshot, |bytes| *bytes.last_mut().expect("a byte") ^= 1));
    goes_on(&mut world);
    assert!(world.shard(1).maintenance_counts().corrupt_files > 0);
    world.restart(1, Crash::Everything);
    assert!(world.shard(1).faults().is_empty());
}

#[test]
fn the_mutant_that_removes_the_snapshot_loses_the_group() {
    plant(Some(Mutant::StartRemovesSnapshot));
    let mut world = with_a_different_bad_chapter_each();
    world.run_for(10 * SECOND);
    assert_eq!(world.leader(0), None);
    let names = world.stores.iter().flat_map(|store| store.names());
    assert!(names.into_iter().all(|name| name.kind == FileKind::Chapter));
}

#[test]
fn a_crash_at_any_moment_of_the_repair_loses_nothing() {
    let mut world = with_a_different_bad_chapter_each();
    for crash in 0..20 {
        world.run_for(crash * 150_000);
        for node in 1..=3 {
            world.restart(node, Crash::Seeded(crash));
        }
    }
    goes_on(&mut world);
}

#[test]
fn the_last_copy_of_a_chapter_is_fetched_from_a_node_whose_snapshot_is_damaged() {
    let mut world = stopped(3);
    flip(&world, 1, world.files(1, FileKind::Snapshot)[0]);
    flip(&world, 2, chapter_name(0, 1));
    assert!(world.stores[2].lose(chapter_name(0, 1)));
    flip(&world, 3, chapter_name(0, 2));
    world.start_all();
    goes_on(&mut world);
}

#[test]
fn a_node_with_a_bad_chapter_that_also_lags_gets_the_newer_state() {
    let mut world = stopped(3);
    (2..=3).for_each(|node| world.start(node));
    add_many(&mut world, COUNT..2 * COUNT, BYTES);
    flip(&world, 1, chapter_name(0, 1));
    world.start(1);
    settled(&mut world, 2 * COUNT);
}

#[test]
fn a_lone_node_keeps_all_files_until_the_damaged_one_is_put_back() {
    for kind in [FileKind::Chapter, FileKind::Snapshot, FileKind::Manifest] {
        let mut world = stopped(1);
        let (name, names) = (world.files(1, kind)[0], world.stores[0].names());
        flip(&world, 1, name);
        world.start(1);
        world.run_for(STRAYS_NS + SECOND);
        assert_eq!(world.stores[0].names(), names, "{kind:?}");
        let damaged = trouble(&world, 1, "replica_damaged").expect("it is reported");
        assert!(damaged.is_failure);
        assert!(kind != FileKind::Chapter || damaged.text.contains(&name.to_string()));
        let id = world.request(1, 0, ADD, b"refused", false);
        let status = world.await_reply(SECOND, id).0.status;
        assert!(matches!(status, Status::Unavailable | Status::NotLeader));
        world.kill(1, Crash::Everything);
        flip(&world, 1, name);
        world.start(1);
        goes_on(&mut world);
    }
}

#[test]
fn a_log_that_reaches_back_rebuilds_a_chapter_that_nobody_has() {
    let mut terms: WorldOptions = SMALL;
    (terms.retention.log_bytes, terms.segments_max) = (1 << 30, 4_096);
    terms.retention.snapshot_bytes = 400_000;
    let mut world = World::with(1, 1, terms);
    add_many(&mut world, 0..COUNT, BYTES);
    world.run_for(SECOND);
    assert!(world.shard(1).maintenance_counts().snapshots > 0);
    world.kill(1, Crash::Everything);
    flip(&world, 1, chapter_name(0, 1));
    world.start(1);
    goes_on(&mut world);
    world.run_for(STRAYS_NS + SECOND);
    world.restart(1, Crash::Everything);
    assert!(world.shard(1).faults().is_empty());
    world.elect();
    world.run_for(SECOND);
    settled(&mut world, COUNT + 1);
}

#[test]
fn an_accepted_loss_gives_up_no_chapter_that_a_peer_has() {
    let mut world = stopped(3);
    world.accepts = Accepted::Everything;
    for node in 1..=3 {
        flip(&world, node, chapter_name(0, node.into()));
        world.start(node);
    }
    goes_on(&mut world);
    assert!((world.stores.iter()).all(|store| store.names_set_aside().is_empty()));
}

#[test]
fn an_accepted_loss_sets_a_damaged_state_aside_only_without_its_snapshot() {
    let mut world = stopped(1);
    flip(&world, 1, chapter_name(0, 1));
    world.accepts = Accepted::Everything;
    world.start(1);
    world.run_for(10 * SECOND);
    assert!(world.stores[0].names_set_aside().is_empty());
    world.kill(1, Crash::Everything);
    assert!(world.stores[0].lose(world.files(1, FileKind::Snapshot)[0]));
    let names = world.stores[0].names();
    world.start(1);
    assert_eq!(world.stores[0].names_set_aside(), names);
    world.elect();
    assert_eq!(world.shard(1).replicas()[0].raft.damage(), Damage::None);
}

#[test]
fn a_shortage_at_any_file_stops_the_start_and_changes_nothing() {
    let mut world = stopped(1);
    let names = world.stores[0].names();
    for (opens, shortage) in (0..names.len() as u64).zip(SHORTAGES.into_iter().cycle()) {
        world.stores[0].begin_shortage(shortage, opens);
        let error = world.try_start(1).expect_err("a file cannot be opened");
        let text = error.to_string();
        assert!(
            matches!(error, OpenError::Changed(fault) if fault.why.shortage() == Some(shortage))
        );
        assert!(text.contains(&shortage.to_string()), "{text}");
        assert_eq!(world.stores[0].names(), names);
    }
    world.stores[0].end_shortage();
    world.disks[0].set_shortage(Some(Shortage::Memory));
    let error = world.try_start(1).expect_err("the log cannot be read");
    assert!(matches!(error, OpenError::Log(wal::WalError::Device(it)) if it.shortage().is_some()));
    world.disks[0].set_shortage(None);
    world.start(1);
    assert!(world.shard(1).faults().is_empty() && world.found[0].is_empty());
    goes_on(&mut world);
}

#[test]
fn a_shortage_at_a_sealed_segment_is_an_error() {
    let archived_log = History::of(7);
    let mut world = World::retention(1, 1, SMALL, Some(archived_log), None);
    add_many(&mut world, 0..COUNT, BYTES);
    world.run_for(SECOND);
    world.stores[0].begin_shortage(Shortage::Descriptors, 0);
    let error = world
        .shard_mut(1)
        .open_history(archived_log)
        .expect_err("none opens");
    assert_eq!(error.shortage(), Some(Shortage::Descriptors));
}

#[test]
fn a_running_node_names_the_shortage_that_keeps_its_files_from_being_written() {
    for (shortage, advice) in SHORTAGES
        .into_iter()
        .zip(["nofile", "max_map_count", "chown"])
    {
        let mut world = World::with(1, 1, SMALL);
        world.stores[0].begin_shortage(shortage, 0);
        add_many(&mut world, 0..40, BYTES);
        world.run_for(10 * SECOND);
        let named = trouble(&world, 1, "files_fail").expect("it is reported");
        assert!(named.is_failure && named.text.ends_with(&shortage.to_string()));
        assert!(named.what_to_do.contains(advice), "{named:?}");
        assert!(!report(&world, 1).files_fail, "the disk is not blamed");
        world.stores[0].end_shortage();
        world.run_for(10 * SECOND);
        assert!(report(&world, 1).troubles.is_empty());
        assert!(world.shard(1).maintenance_counts().snapshots > 0);
    }
}

#[test]
fn a_log_that_cannot_open_its_next_segment_does_not_ask_for_disk_space() {
    let mut terms: WorldOptions = SMALL;
    terms.chapter = 0;
    let mut world = World::with(1, 1, terms);
    world.elect();
    world.disks[0].set_shortage(Some(Shortage::Descriptors));
    for number in 0..40 {
        world.request(1, 0, ADD, &payload(number, 50_000), false);
        world.run_for(SECOND / 10);
    }
    let troubles = report(&world, 1).troubles;
    let kinds: Vec<&str> = troubles.iter().map(|trouble| &*trouble.what).collect();
    assert_eq!(kinds, ["log_full", "files_fail"]);
    for trouble in troubles {
        assert!(
            trouble.text.ends_with("too many files are open"),
            "{trouble:?}"
        );
        assert!(trouble.what_to_do.contains("nofile"), "{trouble:?}");
    }
    let mut notices = Vec::new();
    world
        .shard_mut(1)
        .take_notices(|notice| notices.push(notice.to_string()));
    assert!(
        notices.iter().all(|notice| !notice.contains("disk space")),
        "{notices:?}"
    );
    world.disks[0].set_shortage(None);
    world.add(0, b"again");
    world.run_for(SECOND);
    assert!(report(&world, 1).troubles.is_empty());
}

#[test]
fn the_scrub_does_not_take_a_shortage_for_damage() {
    let mut world = stopped(1);
    world.scrub = 1 << 20;
    world.start(1);
    world.stores[0].begin_shortage(Shortage::Descriptors, 0);
    world.run_for(3 * SECOND);
    assert_eq!(world.shard(1).maintenance_counts().chapters_corrupt, 0);
    assert!(trouble(&world, 1, "files_fail").is_some());
}

#[test]
fn a_shortage_at_any_step_of_a_repair_only_delays_it() {
    let mut world = stopped(3);
    (2..=3).for_each(|node| world.start(node));
    for opens in 0..4 {
        let names = world.stores[0].names();
        flip(&world, 1, chapter_name(0, 1));
        world.start(1);
        world.stores[0].begin_shortage(Shortage::Memory, opens);
        world.run_for(3 * SECOND);
        assert!(world.shard(1).replicas()[0].is_void);
        assert_eq!(world.stores[0].names(), names);
        world.stores[0].end_shortage();
        settled(&mut world, COUNT);
        assert_eq!(world.shard(1).maintenance_counts().chapters_repaired, 1);
        world.kill(1, Crash::Everything);
    }
}
