//! Tests writers that seal the same log in different ranges and are killed at any step.
//!
//! Every segment that an upload's receipt confirms must be in the store, and no entry may be stored
//! twice.

use cold::manifest::Retention;
use cold::name::Segment;
use cold::offload::{Offloads, Policy, Receipt};
use cold::store::Task;
use cold::store::memory::{Faults, Memory};
use cold::tier::Tier;

use crate::driving::{Driven, perform, seeded_random};
use crate::schedulers::{file, upload};
use crate::sharing::{SharedStore, newest};

/// Offers the entries `first..=last` and runs at most `turns` turns. Returns the receipt if the
/// upload succeeded by then.
fn offer(
    offloads: &mut Offloads<SharedStore>,
    first: u64,
    last: u64,
    turns: u64,
    random: &mut dyn FnMut() -> u64,
) -> Option<Receipt> {
    assert!(offloads.offer(upload(first, last)).is_ok(), "there is room");
    for turn in 1..=turns {
        offloads.turn(turn * 40_000_000, 1_000, 1 << 20, random);
        if let Some((token, result)) = offloads.next_ended() {
            assert_eq!(token, first);
            return result.ok();
        }
    }
    None
}

#[test]
fn whoever_is_killed_when_ever_what_is_told_is_there_and_the_rest_is_offered_again() {
    let (mut acknowledged_in_all, mut cut_in_all) = (0, 0);
    for seed in 0..60_u64 {
        let faults = Faults {
            unavailable: 10,
            lost_answer: 25,
            lost_task: 10,
            stale_listing: 80,
            slow: 3,
            ..Faults::default()
        };
        let store = SharedStore::new(Memory::with_faults(faults, seeded_random(seed)));
        let mut random = seeded_random(seed + 500);
        let begin = || Offloads::new(Tier::new(store.clone(), false, 1 << 30), Policy::Keep);
        // Each leader seals its own ranges. `stored` is the last index that an upload's receipt has
        // confirmed, and the next leader continues after it.
        let mut stored = 0;
        while stored < 60 {
            let mut leader = begin();
            let cut = 3 + random() % 9;
            let turns = 1 + random() % 60;
            while stored < 60 {
                let (first, last) = (stored + 1, stored + cut);
                let Some(receipt) = offer(&mut leader, first, last, turns, &mut random) else {
                    break;
                };
                assert!(receipt.since == 1, "seed {seed}: {receipt:?}");
                let Segment {
                    first: from,
                    last: to,
                    ..
                } = receipt.segment;
                assert!(
                    from <= first && first <= to,
                    "seed {seed}: {receipt:?} for {first}"
                );
                cut_in_all += u64::from((from, to) != (first, last));
                acknowledged_in_all += 1;
                stored = to;
            }
            store.store.borrow_mut().abandon();
        }
        let manifest = newest(&store.store);
        let mut next = 1;
        for one in manifest.segments() {
            let segment = one.segment;
            assert_eq!(segment.first, next, "seed {seed}: no gap, nothing twice");
            let mut driven = Driven::new(store.clone(), false, 1);
            let bytes = driven.fetch(segment).expect("what is named is there");
            assert_eq!(bytes, *file(segment.first, segment.last));
            next = segment.last + 1;
        }
        assert!(next > stored, "seed {seed}");
    }
    assert!(
        acknowledged_in_all > 500 && cut_in_all > 5,
        "{acknowledged_in_all}, {cut_in_all}"
    );
}

#[test]
fn what_another_stored_in_part_is_told_and_read_back() {
    let store = SharedStore::new(Memory::new());
    let mut offloads = Offloads::new(Tier::new(store.clone(), false, 1 << 30), Policy::Lock(60));
    let mut random = seeded_random(1);
    offer(&mut offloads, 5, 9, 99, &mut random).expect("no faults");
    let receipt = offer(&mut offloads, 7, 12, 99, &mut random).expect("no faults");
    assert_eq!((receipt.segment.first, receipt.segment.last), (5, 9));
    let object = receipt.segment.object();
    store
        .store
        .borrow_mut()
        .damage(&object, |bytes| bytes[100] ^= 1);
    let stored = newest(&store.store).segments()[0];
    assert_eq!(stored.retention, Retention::Locked(1_060));
    let receipt = offer(&mut offloads, 7, 12, 999, &mut random).expect("no faults");
    let confirmed = (receipt.since, receipt.segment.last);
    assert_eq!(confirmed, (7, 12), "a damaged segment is not confirmed");
    assert_eq!(newest(&store.store).segments().len(), 1);
}

/// Returns the end of the store's lock for each segment in the manifest.
fn locks(store: &SharedStore) -> Vec<u64> {
    let segments = newest(&store.store);
    let mut driven = Driven::new(store.clone(), false, 1);
    let mut lock_of = |segment| driven.lock_of(segment).expect("no faults");
    let segments = segments.segments().iter();
    segments.map(|one| lock_of(one.segment)).collect()
}

#[test]
fn a_locked_stay_is_the_stores_too_where_it_has_locks() {
    for has_locks in [true, false] {
        for seed in 0..40 {
            let faults = Faults {
                unavailable: 20,
                lost_answer: 30,
                lost_task: 20,
                ..Faults::default()
            };
            let mut memory = Memory::with_faults(faults, seeded_random(seed));
            memory.has_locks = has_locks;
            let store = SharedStore::new(memory);
            let mut random = seeded_random(seed + 100);
            let mut offloads =
                Offloads::new(Tier::new(store.clone(), false, 1 << 30), Policy::Lock(60));
            let acknowledged = offer(&mut offloads, 1, 9, 2_000, &mut random);
            store.store.borrow_mut().abandon();
            let named = newest(&store.store);
            let stays: Vec<Retention> = named.segments().iter().map(|one| one.retention).collect();
            assert!(acknowledged.is_none() || stays.len() == 1, "seed {seed}");
            for (stay, lock) in stays.iter().zip(locks(&store)) {
                assert_eq!(*stay, Retention::Locked(1_060));
                assert_eq!(lock, if has_locks { 1_060 } else { 0 }, "seed {seed}");
            }
            if let Some(receipt) = acknowledged.filter(|_| has_locks) {
                let name = receipt.segment.object();
                let mut objects = store.store.borrow_mut();
                for (now, is_there) in [(1_059, true), (1_060, false)] {
                    objects.now = now;
                    let delete = Task::Delete { name: name.clone() };
                    // The first deletion fails, because the lock has not ended yet.
                    let _ = perform(&mut *objects, delete);
                    assert_eq!(objects.has(&name), is_there, "seed {seed}, second {now}");
                }
            }
        }
    }
}
