//! Leaders that compress the same entries to different bytes, as nodes of two releases do.

use cold::manifest::Manifest;
use cold::name::segments_of;
use cold::offload::Policy;
use cold::store::memory::Memory;
use cold::store::{ObjectStore, Task};
use sealed::{Codec, OwnedEntry, SegmentReader};
use shard::log_archive::offload::Upload;
use shard::log_archive::orders::Order;

use super::{CLUSTER, DAY, Leader, SECOND, sealed_with};

const OLD: Codec = Codec::Lz4;
const NEW: Codec = Codec::Zstd(1);

/// Returns a leader that has accepted the log in this store as its own.
fn leading(codec: Codec, objects: Memory) -> Leader {
    let mut leader = Leader::merging_with(codec, objects, Policy::Keep, 2 << 20);
    let last = leader.survey(CLUSTER).unwrap().last;
    leader.uploader.order(0, Order::Accept(last));
    leader
}

/// Moves the store from one leader to another.
fn hand_over(from: &mut Leader, to: &mut Leader) {
    *to.uploader.objects() = from.take_store();
}

fn entries_of(file: &[u8]) -> Vec<OwnedEntry> {
    let segment = SegmentReader::open(file).unwrap();
    segment.entries(0).map(Result::unwrap).collect()
}

/// Checks that the manifest's segments have exactly the entries of this upload.
fn assert_stored(leader: &mut Leader, all: &Upload) {
    let stored = leader.with_store(async |store| {
        let manifest = store.manifest(Manifest::empty(0), 0..=u64::MAX).await;
        let mut entries = Vec::new();
        for line in manifest.unwrap().segments() {
            entries.extend(entries_of(&store.segment(line.segment).await.unwrap()));
        }
        entries
    });
    assert_eq!(stored, entries_of((*all.contents).as_ref()));
}

#[test]
fn a_leader_goes_on_from_any_step_of_an_upload_with_other_bytes() {
    let (mut has_found_nothing, mut has_found_it) = (false, false);
    for turns in 0..30 {
        let mut old = leading(OLD, Memory::new());
        let mut new = leading(NEW, old.take_store());
        hand_over(&mut new, &mut old);
        old.uploader.offer(sealed_with(OLD, 7, 1, 9));
        (0..turns).for_each(|_| drop(old.turn()));
        hand_over(&mut old, &mut new);
        new.uploader.objects().abandon();
        if new.upload(sealed_with(NEW, 7, 1, 9)) {
            has_found_nothing = true;
        } else {
            // A failed upload calls for a survey, which compares the entries.
            assert_eq!(new.uploader.refusal(), None);
            let log = new.survey(CLUSTER).unwrap();
            let entry = log.entry.map(|it| (it.index, it.term, it.head));
            assert_eq!(entry, Some((9, 1, vec![7; 48])));
            new.uploader.order(0, Order::Accept(9));
            assert!(new.upload(sealed_with(NEW, 7, 1, 9)));
            assert_eq!(new.names(&segments_of(0)).len(), 1);
            has_found_it = true;
        }
        assert!(new.upload(sealed_with(NEW, 7, 10, 19)));
        assert_stored(&mut new, &sealed_with(NEW, 7, 1, 19));
    }
    assert!(has_found_nothing && has_found_it);
}

#[test]
fn a_survey_shows_other_entries_and_not_other_bytes() {
    let end_of = |codec, fill| {
        let mut leader = leading(codec, Memory::new());
        assert!(leader.upload(sealed_with(codec, fill, 1, 9)));
        leader.survey(CLUSTER).unwrap().entry
    };
    assert_eq!(end_of(OLD, 7), end_of(NEW, 7));
    assert_ne!(end_of(OLD, 7), end_of(OLD, 8));
}

#[test]
fn a_lost_segment_is_replaced_by_a_file_with_other_bytes_and_another_range() {
    for (last, is_missing) in [(14, true), (19, true), (19, false), (25, false)] {
        let mut old = leading(OLD, Memory::new());
        assert!(old.upload(sealed_with(OLD, 7, 1, 9)) && old.upload(sealed_with(OLD, 7, 10, 19)));
        let lost = old.names(&segments_of(0)).remove(1);
        match is_missing {
            true => old.uploader.objects().lose(&lost),
            false => old.uploader.objects().damage(&lost, |bytes| bytes[99] ^= 1),
        }
        assert_eq!(old.survey(CLUSTER).unwrap().lost_after, Some(9));
        let mut new = leading(NEW, old.take_store());
        assert!(new.upload(sealed_with(NEW, 7, 10, last)));
        assert!(new.upload(sealed_with(NEW, 7, last + 1, 30)));
        assert_eq!(new.uploader.refusal(), None);
        assert_stored(&mut new, &sealed_with(NEW, 7, 1, 30));
    }
}

#[test]
fn two_leaders_that_merge_the_same_segments_leave_one_file_with_all_entries() {
    let mut has_merged_twice = false;
    for turns in 0..60 {
        let mut old = leading(OLD, Memory::new());
        for (index, codec) in (1..=8).zip([OLD, NEW].into_iter().cycle()) {
            assert!(old.upload(sealed_with(codec, 7, index, index)));
        }
        let second = old.second();
        old.uploader.tend(0, second);
        (0..turns).for_each(|_| drop(old.turn()));
        // The new leader uses a copy of the store, because the original still has pending answers for the old leader.
        let mut new = leading(NEW, Memory::new());
        copy_objects(&mut old, &mut new);
        new.run_maintenance();
        copy_objects(&mut new, &mut old);
        old.run();
        let merges = [&mut old, &mut new].map(|leader| leader.uploader.counts().joined_segments);
        has_merged_twice |= merges == [8, 8];

        old.now += 2 * DAY * SECOND;
        old.run_maintenance();
        assert_eq!(old.stored_log(), [(1, 8)], "{turns}");
        assert_eq!(old.names(&segments_of(0)).len(), 1, "{turns}");
        assert_stored(&mut old, &sealed_with(NEW, 7, 1, 8));
    }
    assert!(has_merged_twice);
}

/// Copies the objects of one leader's store into another leader's store, unless they exist there.
fn copy_objects(from: &mut Leader, to: &mut Leader) {
    for (name, bytes) in from.uploader.objects().objects() {
        let (name, pieces) = (name.to_owned(), vec![bytes.clone()]);
        let create = Task::Create { name, pieces };
        to.uploader.objects().submit(u64::MAX, create).unwrap();
        to.turn();
    }
}
