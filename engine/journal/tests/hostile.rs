//! Checks that a journal survives any chapter and any snapshot. The fuzz targets call the same functions.

use std::sync::Arc;

use journal::chapter::{FOOTER_BYTES, Footer};
use journal::{ChapterSize, Journal, Order, PageCache};
use machine::old_history::OldHistory;
use xxhash_rust::xxh3::xxh3_128;
use zerocopy::{FromBytes, IntoBytes};

fn empty() -> Journal {
    let size = ChapterSize::new(16, 1_000).expect("the size is valid");
    Journal::new(size, PageCache::new(0))
}

/// Returns the snapshot and the only chapter of a small journal.
fn sample() -> (Vec<u8>, Vec<u8>) {
    let (mut journal, mut chapter, mut snapshot) = (empty(), Vec::new(), Vec::new());
    for number in 0..20_u8 {
        let appended = journal.append([[number % 3], [number]], &[number; 3]);
        appended.expect("the record is small");
    }
    while !journal.next_chapter_piece(1_000, &mut chapter) {}
    (journal.attach_chapter(0, Arc::new(chapter.clone()))).expect("it is the journal's own");
    assert!(journal.snapshot().next_piece(usize::MAX, &mut snapshot));
    (snapshot, chapter)
}

/// Applies the input as patches to `bytes`. Each three bytes of input give the offset and the new value of one byte.
fn patch(bytes: &mut [u8], input: &[u8]) {
    for [low, high, value] in input.as_chunks().0 {
        bytes[usize::from(u16::from_le_bytes([*low, *high])) % bytes.len()] = *value;
    }
}

/// Restores a journal and, if that succeeds, checks that its reads are consistent. Returns whether the restore
/// succeeded.
fn restore_and_read(snapshot: &[u8], chapter: Vec<u8>) -> bool {
    let mut journal = empty();
    journal.begin_restore();
    if journal.restore_piece(snapshot).is_err()
        || journal.attach_chapter(0, Arc::new(chapter)).is_err()
        || journal.end_restore().is_err()
    {
        return false;
    }
    let counted = journal.read(&mut None, |reading| {
        for key in 0..4 {
            let found = reading.with_key(&[key], .., Order::NewestFirst, 99);
            for record in found.unwrap_or_default() {
                assert!(record.keys().any(|own| own == [key]));
            }
        }
        reading
            .range(.., Order::OldestFirst, usize::MAX)
            .map(|all| all.len() as u64)
    });
    let counted = counted.expect("nothing is in old history");
    assert!(counted.is_err() || counted == Ok(Ok(journal.report().rows)));
    journal.append([b"key"], b"record").is_ok()
}

/// Patches a chapter and gives it valid checksums. Returns whether a journal accepts it.
pub(crate) fn check_chapter(input: &[u8]) -> bool {
    let (mut snapshot, mut chapter) = sample();
    let (content, old) = Footer::read_from_suffix(&chapter).expect("it has a footer");
    let end = content.len();
    patch(&mut chapter, input);
    let (content, footer) = chapter.split_at_mut(end);
    let footer = Footer::mut_from_bytes(&mut footer[..FOOTER_BYTES]).expect("it has its size");
    footer.content = xxh3_128(content).into();
    footer.checksum = footer.sum().into();
    let at = snapshot
        .windows(16)
        .position(|bytes| bytes == old.checksum.as_bytes());
    let at = at.expect("a snapshot has the checksum of its last chapter");
    snapshot[at..at + 16].copy_from_slice(footer.checksum.as_bytes());
    restore_and_read(&snapshot, chapter)
}

/// Patches a snapshot. Returns whether a journal accepts it.
pub(crate) fn check_snapshot(input: &[u8]) -> bool {
    let (mut snapshot, chapter) = sample();
    patch(&mut snapshot, input);
    restore_and_read(&snapshot, chapter)
}
