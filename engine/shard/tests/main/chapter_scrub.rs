//! Tests that a chapter which becomes corrupt on a running node is reported, and is repaired from its copy in memory,
//! from a peer or from the object store.

use shard::group::manifest::chapter_name;
use shard::log_archive::offload::{LookupResult, StoreClient, StoreCounts, Upload, UploadResult};
use shard::log_archive::orders::{Event, Order};
use shard::snapshot::restoring::FaultKind;
use wal::device::memory::Crash;

use crate::accepted_loss::troubles;
use crate::backup::ROOMY;
use crate::corruption_snapshot::{BYTES, scrubbing};
use crate::sealed_segments::TINY;
use crate::snapshots::{SMALL, add_many, numbers};
use crate::world::{SECOND, World};

const COUNT: u32 = 60;

/// Returns a cluster whose nodes have several chapters and scrub them at one megabyte per second.
fn world(nodes: u32) -> World {
    let world = scrubbing(World::with(nodes, 2, SMALL), COUNT);
    for node in 1..=nodes {
        assert!(world.shard(node).maintenance_counts().chapters > 1);
    }
    world
}

/// Flips a bit in one of the node's chapters, or deletes the chapter if `is_lost` is true. The node
/// has no copy in memory.
fn corrupt(world: &World, node: u32, number: u64, is_lost: bool) {
    let store = &world.stores[node as usize - 1];
    store.evict_copies();
    if is_lost {
        assert!(store.lose(chapter_name(0, number)));
    } else {
        assert!(store.edit(chapter_name(0, number), |bytes| bytes[1_000] ^= 0x10));
    }
}

#[test]
fn sound_chapters_are_read_again_and_again_and_nothing_is_found() {
    let mut world = world(3);
    world.run_for(5 * SECOND);
    for node in 1..=3 {
        let counts = world.shard(node).maintenance_counts();
        assert!(counts.chapters_scrubbed > 5, "{counts:?}");
        assert_eq!((counts.chapters_corrupt, counts.chapters_repaired), (0, 0));
    }
}

#[test]
fn a_corrupt_or_lost_chapter_of_a_running_node_is_fetched_from_a_peer() {
    for node in 1..=3 {
        for is_lost in [false, true] {
            let mut world = world(3);
            corrupt(&world, node, 1, is_lost);
            world.run_until(30 * SECOND, "the repair", |world| {
                world.shard(node).maintenance_counts().chapters_repaired > 0
            });
            assert!(world.shard(node).faults().is_empty(), "it is put right");
            assert_eq!(world.shard(node).maintenance_counts().installs, 0);
            add_many(&mut world, COUNT..COUNT + 5, BYTES);
            world.settle(0);
            for node in 1..=3 {
                world.restart(node, Crash::Everything);
                assert!(world.shard(node).faults().is_empty());
            }
            world.elect();
            let all: Vec<u32> = (0..COUNT + 5).collect();
            assert_eq!(numbers(&world.settle(0)), all);
            assert_eq!(numbers(&world.payloads(node, 0)), all);
        }
    }
}

#[test]
fn a_chapter_is_not_read_again_while_its_replacement_is_fetched() {
    let mut world = world(3);
    // Slow the network down, so that the fetch lasts for several passes of the scrub.
    world.wire.cut(3, 1);
    world.wire.0.borrow_mut().distance = 100_000_000;
    corrupt(&world, 3, 1, false);
    world.run_until(60 * SECOND, "the repair", |world| {
        world.shard(3).maintenance_counts().chapters_repaired > 0
    });
    world.run_for(5 * SECOND);
    let counts = world.shard(3).maintenance_counts();
    assert_eq!((counts.chapters_corrupt, counts.chapters_repaired), (1, 1));
}

#[test]
fn a_peer_whose_chapter_is_corrupt_too_is_passed_over() {
    let mut world = world(3);
    corrupt(&world, 1, 1, false);
    corrupt(&world, 2, 1, false);
    world.run_until(60 * SECOND, "the repairs", |world| {
        (1..=2).all(|node| world.shard(node).maintenance_counts().chapters_repaired > 0)
    });
    assert_eq!(numbers(&world.payloads(1, 0)).len(), COUNT as usize);
}

#[test]
fn what_no_peer_has_stays_named() {
    let mut world = world(1);
    corrupt(&world, 1, 1, false);
    world.run_until(30 * SECOND, "it is found", |world| {
        world.shard(1).maintenance_counts().chapters_corrupt > 2
    });
    let faults = world.shard(1).faults();
    assert_eq!(faults.len(), 1, "it is told once");
    assert_eq!(
        (faults[0].name, faults[0].why),
        (chapter_name(0, 1), FaultKind::Hash)
    );
    assert_eq!(troubles(&world, 1), ["replica_damaged"]);
    add_many(&mut world, COUNT..COUNT + 3, BYTES);
    // Flip the bit back, to simulate an operator who restores the file.
    corrupt(&world, 1, 1, false);
    world.run_until(60 * SECOND, "it is found intact", |world| {
        troubles(world, 1).is_empty()
    });
}

#[test]
fn a_single_node_reports_a_corrupt_chapter_until_it_has_written_it_from_memory() {
    let mut world = world(1);
    world.stores[0].set_full(true);
    assert!(world.stores[0].edit(chapter_name(0, 1), |bytes| bytes[1_000] ^= 0x10));
    world.run_until(30 * SECOND, "a repair fails", |world| {
        world.shard(1).maintenance_counts().archive_failures > 0
    });
    assert!(troubles(&world, 1).contains(&"replica_damaged".to_owned()));
    world.stores[0].set_full(false);
    world.run_until(30 * SECOND, "the repair", |world| {
        world.shard(1).maintenance_counts().chapters_repaired > 0
    });
    assert!(troubles(&world, 1).is_empty());
    world.restart(1, Crash::Everything);
    assert!(world.shard(1).faults().is_empty());
    world.elect();
    assert_eq!(numbers(&world.settle(0)), Vec::from_iter(0..COUNT));
}

#[test]
fn a_crash_while_a_chapter_is_put_in_its_place_leaves_the_old_one_or_the_new_one() {
    for delay in 0..12_u64 {
        let mut world = world(3);
        corrupt(&world, 3, 1, false);
        world.run_until(30 * SECOND, "it is found", |world| {
            world.shard(3).maintenance_counts().chapters_corrupt > 0
        });
        world.run_for(delay * 150_000);
        world.restart(3, Crash::Seeded(delay));
        world.run_until(60 * SECOND, "it is whole", |world| {
            let raft = &world.shard(3).replicas()[0].raft;
            raft.damage() == raft::config::Damage::None && world.payloads(3, 0).len() == 60
        });
        assert_eq!(numbers(&world.payloads(3, 0)).len(), COUNT as usize);
    }
}

#[test]
fn a_chapter_is_repaired_before_the_first_snapshot() {
    let mut world = scrubbing(World::with(3, 1, ROOMY), COUNT);
    corrupt(&world, 2, 1, false);
    world.run_until(30 * SECOND, "the repair", |world| {
        world.shard(2).maintenance_counts().chapters_repaired > 0
    });
    for node in 1..=3 {
        assert_eq!(world.shard(node).maintenance_counts().snapshots, 0);
    }
}

/// An object store that has one chapter, and takes no uploads.
struct StoreWithChapter {
    chapter: Vec<u8>,
    events: Vec<(u64, Event)>,
}

impl StoreClient for StoreWithChapter {
    fn offer(&mut self, upload: Upload) -> Result<(), Upload> {
        Err(upload)
    }

    fn poll(&mut self, _: &mut Vec<UploadResult>) {}

    fn find(&mut self, _: u64, _: u64, _: u64) -> bool {
        false
    }

    fn poll_found(&mut self, _: &mut Vec<LookupResult>) {}

    fn tend(&mut self, _: &[u64]) {}

    fn takes_orders(&self) -> bool {
        true
    }

    fn order(&mut self, group: u64, order: Order) {
        if let Order::ReadOld {
            token,
            offset,
            bytes,
            ..
        } = order
        {
            let part = self.chapter[offset as usize..][..bytes].to_vec();
            self.events.push((group, Event::Old(token, Ok(part))));
        }
    }

    fn poll_events(&mut self, events: &mut Vec<(u64, Event)>) {
        events.append(&mut self.events);
    }

    fn counts(&self) -> StoreCounts {
        StoreCounts::default()
    }
}

#[test]
fn a_single_node_fetches_an_evicted_chapter_from_the_object_store() {
    let mut world = scrubbing(World::retention(1, 1, ROOMY, Some(TINY), None), COUNT);
    let (mut chapter, events) = (Vec::new(), Vec::new());
    world.stores[0].edit(chapter_name(0, 1), |bytes| chapter.clone_from(bytes));
    let store = StoreWithChapter { chapter, events };
    world.shard_mut(1).set_store_client(Box::new(store));
    corrupt(&world, 1, 1, false);
    world.run_until(60 * SECOND, "the repair", |world| {
        world.shard(1).maintenance_counts().chapters_repaired > 0
    });
    assert!(world.shard(1).faults().is_empty());
}
