//! Appends, chapters, digests and snapshots.

use std::sync::Arc;

use journal::inventory::{ChapterOrder, Link};
use journal::{ChapterSize, Journal, KEYS_MAX, Order, PageCache, RECORD_BYTES_MAX, TooLarge};
use machine::old_history::OldHistory;
use machine::state_machine::{Handover, RestoreError};

use crate::replica::{Replica, snapshot_of};

fn small() -> ChapterSize {
    ChapterSize::new(16, 1_000).unwrap()
}

fn journal_with(records: impl IntoIterator<Item = u32>) -> Journal {
    let mut journal = Journal::new(small(), PageCache::new(0));
    for number in records {
        journal
            .append([[number as u8 % 3]], &number.to_le_bytes())
            .unwrap();
    }
    journal
}

#[test]
fn a_record_beyond_a_limit_is_refused_and_changes_nothing() {
    let mut replica = Replica::new(ChapterSize::default(), None);
    replica.append(vec![b"key".to_vec()], vec![1; RECORD_BYTES_MAX - 3]);
    replica.append(vec![Vec::new(); KEYS_MAX], Vec::new());
    let (before, journal) = (snapshot_of(&replica.journal), &mut replica.journal);
    let long = vec![1; RECORD_BYTES_MAX + 1];
    assert_eq!(journal.append([b"key"], &long), Err(TooLarge));
    assert_eq!(journal.append([b"key", b"key"], &long[6..]), Err(TooLarge));
    assert_eq!(journal.append([b"key"; KEYS_MAX + 1], b""), Err(TooLarge));
    assert!(snapshot_of(journal) == before);
    replica.append(vec![vec![2; RECORD_BYTES_MAX]], Vec::new());
    for key in [&b"key"[..], b"", &vec![2; RECORD_BYTES_MAX]] {
        assert_eq!(replica.compare(Some(key), 0..9, Order::OldestFirst, 9), 1);
    }
    replica.restart();
}

#[test]
fn a_chapter_closes_at_its_records_its_bytes_or_its_keys() {
    for (keys, bytes, records) in [(0, 0, 16), (0, 249, 4), (32, 0, 2)] {
        let mut journal = Journal::new(small(), PageCache::new(0));
        while journal.due_chapter().is_none() {
            journal.append(vec![b""; keys], &vec![0; bytes]).unwrap();
        }
        assert_eq!(journal.len(), records);
    }
    for (records, bytes) in [(8, 1), (17, 1), (1 << 17, 1), (16, 0), (16, (8 << 20) + 1)] {
        assert_eq!(ChapterSize::new(records, bytes), None);
    }
}

#[test]
fn the_digest_covers_the_records_their_keys_and_their_order() {
    let mut other_key = journal_with([1]);
    other_key.append([[0]], &2_u32.to_le_bytes()).unwrap();
    let journals = [[1, 2], [2, 1], [1, 5], [4, 2]].map(journal_with);
    let mut digests = Vec::from_iter(journals.iter().chain([&other_key]).map(Journal::digest));
    assert_eq!(digests[0], journal_with([1, 2]).digest());
    digests.sort_unstable();
    digests.dedup();
    assert_eq!(digests.len(), 5);
}

#[test]
fn chapters_have_the_same_bytes_however_they_are_written_and_no_others_are_attached() {
    let [mut own, mut handing, mut taking] = [0; 3].map(|_| journal_with(0..16 * 17));
    assert!(own.is_busy() && own.backlog() == (17, 16));
    let works = Vec::from_iter(std::iter::from_fn(|| match handing.hand_over_chapter() {
        Handover::Ready(work) => Some(work),
        _ => None,
    }));
    let mut previous = 0;
    for (number, mut work) in (0..).zip(works) {
        let (mut bytes, mut handed) = (Vec::new(), Vec::new());
        while !own.next_chapter_piece(7, &mut bytes) {}
        while !work.next_piece(1 << 20, &mut handed) {}
        assert_eq!(bytes, handed);
        let link = Link::of(number, bytes.clone()).unwrap();
        assert_eq!(
            std::mem::replace(&mut previous, link.checksum),
            link.previous
        );
        for at in (0..bytes.len()).step_by(5) {
            handed[at] ^= 1;
            assert!(
                taking
                    .attach_chapter(number, Arc::new(handed.clone()))
                    .is_err()
            );
            handed[at] ^= 1;
        }
        let bytes = Arc::new(bytes);
        assert!(
            journal_with(1..17)
                .attach_chapter(0, bytes.clone())
                .is_err()
        );
        for journal in [&mut own, &mut handing, &mut taking] {
            journal.attach_chapter(number, bytes.clone()).unwrap();
            journal.replace_chapter(number, bytes.clone()).unwrap();
            assert!(journal.replace_chapter(number + 1, bytes.clone()).is_err());
        }
    }
    assert!(own.chapters() == 17 && !own.is_busy() && own.due_chapter().is_none());
    assert!(ChapterOrder::of(&own).is_some_and(|order| (0..99).all(|one| order.needs(one))));
}

#[test]
fn a_snapshot_keeps_its_instant_while_records_are_appended() {
    let mut journal = journal_with(0..40);
    let (expected, mut snapshot, mut bytes) =
        (snapshot_of(&journal), journal.snapshot(), Vec::new());
    while !snapshot.next_piece(1, &mut bytes) {
        journal.append([b"later"], b"record").unwrap();
    }
    assert_eq!(bytes, expected);
}

#[test]
fn a_restore_fails_without_a_piece_or_a_chapter_or_with_another_chapter_size() {
    let mut replica = Replica::with_chapters(2, None);
    replica.append(Vec::new(), b"last".to_vec());
    let snapshot = snapshot_of(&replica.journal);
    let restore = |bytes: usize, snapshot: &[u8], chapters: u64| {
        let mut journal = Journal::new(ChapterSize::new(16, bytes).unwrap(), PageCache::new(0));
        journal.begin_restore();
        journal.restore_piece(snapshot)?;
        for number in 0..chapters {
            journal.attach_chapter(number, Arc::new(replica.disk[&number].clone()))?;
        }
        let ended = journal.end_restore();
        assert_eq!(journal.is_empty(), ended.is_err());
        ended
    };
    assert_eq!(restore(1 << 20, &snapshot, 2), Ok(()));
    assert_eq!(
        restore(1 << 20, &snapshot, 1),
        Err(RestoreError::MissingChapter(1))
    );
    assert_eq!(
        restore(1 << 19, &snapshot, 2),
        Err(RestoreError::Malformed(0))
    );
    for end in 0..snapshot.len() {
        assert_eq!(
            restore(1 << 20, &snapshot[..end], 2),
            Err(RestoreError::Incomplete)
        );
    }
    let changed = [&snapshot[..snapshot.len() - 1], b"!"].concat();
    assert_eq!(
        restore(1 << 20, &changed, 2),
        Err(RestoreError::Malformed(0))
    );
}

#[test]
fn the_origin_is_recorded_once_for_each_cluster() {
    let mut replica = Replica::new(small(), None);
    for cluster in [7, 8] {
        replica.conditions.origin_in = Some(cluster);
        replica.work();
        let origin = Some((cluster, replica.conditions.now));
        replica.restart();
        replica.work();
        assert_eq!(replica.journal.report().origin, origin);
    }
}
