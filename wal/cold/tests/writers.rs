//! Tests that every published segment stays reachable when several writers race and are killed at
//! any step.

use cold::jobs::publish::Change;
use cold::manifest::{Manifest, Retention};
use cold::name::Segment;
use cold::store::memory::{Faults, Memory};
use cold::tier::{Finished, Tier, stored};

use crate::driving::{Driven, GROUP, file, seeded_random};
use crate::sharing::{SharedStore, newest};

/// A writer that stores one segment after another, and is killed and restarted at random.
struct Writer {
    tier: Tier<SharedStore>,
    next: u64,
    uploaded: Option<Segment>,
    is_busy: bool,
    acknowledged: Vec<Segment>,
}

impl Writer {
    fn turn(&mut self, now: u64, random: &mut dyn FnMut() -> u64) {
        if !self.is_busy {
            let begun = match self.uploaded {
                None => {
                    let (segment, content) = file(self.next, 2_000);
                    self.tier.upload(segment, content, None)
                }
                Some(segment) => self
                    .tier
                    .publish(stored(segment, Retention::Keep), Manifest::empty(GROUP)),
            };
            begun.expect("one job at a time");
            self.is_busy = true;
        }
        self.tier.turn(now, 1 << 20, random);
        if let Some((_, result)) = self.tier.next_finished() {
            self.is_busy = false;
            match result {
                Ok(Finished::Uploaded(segment)) => self.uploaded = Some(segment),
                Ok(Finished::Published(manifest)) => {
                    let segment = self.uploaded.take().expect("it was uploaded");
                    assert!(manifest.names(&segment), "what is told is named");
                    self.acknowledged.push(segment);
                    self.next += 8;
                }
                Ok(other) => panic!("not asked for: {other:?}"),
                // The next turn starts the failed job again.
                Err(_) => {}
            }
        }
    }

    fn kill(&mut self, shared: SharedStore) {
        self.tier = Tier::new(shared, false, 1 << 30);
        self.uploaded = None;
        self.is_busy = false;
    }
}

#[test]
fn no_writer_loses_what_another_or_itself_was_told() {
    let mut acknowledged_in_all = 0;
    for seed in 0..60 {
        let faults = Faults {
            unavailable: 10,
            lost_answer: 25,
            stale_listing: 80,
            slow: 4,
            ..Faults::default()
        };
        let handle = SharedStore::new(Memory::with_faults(faults, seeded_random(seed)));
        let mut random = seeded_random(seed + 1_000);
        let mut lives = 0;
        let mut shared = || {
            lives += 1;
            handle.for_writer(lives)
        };
        let mut writers: Vec<Writer> = (0..3)
            .map(|nth| Writer {
                tier: Tier::new(shared(), false, 1 << 30),
                next: nth,
                uploaded: None,
                is_busy: false,
                acknowledged: Vec::new(),
            })
            .collect();
        for step in 1..2_500_u64 {
            let which = random() as usize % writers.len();
            if random().is_multiple_of(60) {
                writers[which].kill(shared());
            }
            writers[which].turn(step * 40_000_000, &mut random);
        }
        let manifest = newest(&handle.store);
        for writer in &writers {
            acknowledged_in_all += writer.acknowledged.len();
            for segment in &writer.acknowledged {
                assert!(
                    manifest.names(segment),
                    "seed {seed}: {segment:?} was told and is lost"
                );
            }
        }
        for stored in manifest.segments() {
            let is_there = handle.store.borrow().has(&stored.segment.object());
            assert!(
                is_there,
                "seed {seed}: the manifest names what is not there"
            );
        }
    }
    println!("{acknowledged_in_all} segments told");
    assert!(
        acknowledged_in_all > 600,
        "writers get on: {acknowledged_in_all}"
    );
}

#[test]
fn a_writer_that_stood_still_for_long_does_not_write_beside_the_newest_manifest() {
    let handle = SharedStore::new(Memory::new());
    let mut quick = Driven::new(handle.for_writer(1), false, 1);
    let mut slow = Driven::new(handle.for_writer(2), false, 2);
    quick.offload(0, 100);
    let segment = slow.upload(50, 100).expect("no faults");
    let change = stored(segment, Retention::Keep);
    let id = slow
        .tier
        .publish(change, Manifest::empty(GROUP))
        .expect("idle");
    // The slow writer finds that edit 1 is the newest, and pauses before it writes edit 2.
    for _ in 0..3 {
        slow.turn();
    }
    for nth in 1..30 {
        quick.offload(nth, 100);
    }
    let Ok(Finished::Published(manifest)) = slow.finish(id) else {
        panic!("it gets on in the end");
    };
    assert_eq!((manifest.segments().len(), manifest.number), (31, 31));
    let newest = newest(&handle.store);
    assert!(newest.names(&segment) && newest.names(&file(29, 100).0));
    quick.sweep(10_000, 10).expect("no faults");
    let store = handle.store.borrow();
    let count = |folder| {
        store
            .objects()
            .filter(|(name, _)| name.contains(folder))
            .count()
    };
    assert_eq!((count("/manifest/"), count("/snapshots/")), (31, 0));
}

#[test]
fn a_sweep_deletes_only_what_nobody_names() {
    let mut driven = Driven::new(Memory::new(), false, 1);
    driven.tier.store().now = 1_000;
    let segments: Vec<Segment> = (0..4).map(|nth| driven.offload(nth, 100)).collect();
    // Create unreferenced objects: one that is never published, and two that a merge replaces.
    driven.upload(9, 100).expect("no faults");
    let (mut merged, content) = file(8, 300);
    (merged.first, merged.last) = (segments[0].first, segments[1].last);
    let id = driven.tier.upload(merged, content, None).expect("idle");
    driven.finish(id).expect("no faults");
    let change = stored(merged, Retention::Keep);
    driven.publish(change).expect("no faults");
    let mut sweep = |now| driven.sweep(now, 3_600).expect("no faults");
    let young = sweep(2_000);
    assert_eq!((young.named, young.deleted, young.young), (3, 0, 3));
    let swept = sweep(10_000);
    assert_eq!(
        (swept.named, swept.deleted, swept.young, swept.locked),
        (3, 3, 0, 0)
    );
    for segment in [merged, segments[2], segments[3]] {
        assert!(driven.fetch(segment).is_ok());
    }
}

#[test]
fn what_is_kept_for_a_time_goes_after_it_and_what_is_locked_stays() {
    let mut driven = Driven::new(Memory::new(), false, 1);
    driven.tier.store().lock_seconds = 500;
    for (nth, retention) in [
        (0, Retention::Until(100)),
        (1, Retention::Locked(500)),
        (2, Retention::Keep),
    ] {
        let segment = driven.upload(nth, 100).expect("no faults");
        let change = stored(segment, retention);
        driven.publish(change).expect("no faults");
    }
    let mut count_after = |change| driven.publish(change).expect("no faults").segments().len();
    assert_eq!(count_after(Change::Expire(100)), 3);
    assert_eq!(count_after(Change::Expire(101)), 2);
    let truncate = |now| Change::Truncate { upto: 1_000, now };
    assert_eq!(
        count_after(truncate(500)),
        1,
        "the lock holds, the kept one goes"
    );
    assert_eq!(count_after(Change::Expire(501)), 0);
    let mut sweep = |now| {
        driven.tier.store().now = now;
        driven.sweep(now, 10).expect("no faults")
    };
    let held = sweep(400);
    assert_eq!(
        (held.deleted, held.locked),
        (0, 3),
        "the store's own lock is respected"
    );
    assert_eq!(sweep(501).deleted, 3);
}

#[test]
fn snapshots_spare_reading_and_are_no_truth_of_their_own() {
    let mut driven = Driven::new(Memory::new(), false, 1);
    let segments: Vec<Segment> = (0..200).map(|nth| driven.offload(nth, 10)).collect();
    let read = |driven: &mut Driven<Memory>| {
        let before = driven.tier.counts().tasks;
        let manifest = driven.publish(Change::Read).expect("it reads");
        assert_eq!((manifest.number, manifest.segments().len()), (200, 200));
        assert!(segments.iter().all(|segment| manifest.names(segment)));
        driven.tier.counts().tasks - before
    };
    let quick = read(&mut driven);
    // The read needs 17 requests to find the newest edit, one for the snapshot at edit 192, and 8 for the later edits.
    assert!(quick < 30, "{quick} requests");
    let snapshots = [64, 128, 192].map(|number| cold::name::snapshot(GROUP, number));
    driven
        .tier
        .store()
        .damage(&snapshots[2], |bytes| bytes[9] ^= 1);
    let slower = read(&mut driven);
    assert!(slower > quick + 60, "{slower} requests");
    driven.tier.store().now = 10_000;
    let swept = driven.sweep(10_000, 10).expect("no faults");
    assert_eq!((swept.snapshots, swept.deleted), (1, 0));
}
