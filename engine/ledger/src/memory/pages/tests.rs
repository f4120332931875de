//! Tests that rows survive across chunk boundaries, and that freed chunks are reused.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use memmap2::MmapMut;

use super::{ChunkSource, Pages};

#[test]
fn rows_come_back_across_chunks() {
    let mut rows: Pages<[u64; 512]> = Pages::new();
    for n in 0..5_000_u64 {
        rows.push([n; 512]);
    }
    rows.get_mut(4_095)[7] = 1;
    assert_eq!(
        (rows.len(), rows.get(2_047)[3], rows.get(2_048)[511]),
        (5_000, 2_047, 2_048)
    );
    assert_eq!((rows.get(4_095)[7], rows.get(4_095)[8]), (1, 4_095));
    assert_eq!(rows.partition_point(0, |row| row[0] < 3_000), 3_000);
    for n in (0..5_000_u64).rev() {
        assert_eq!(rows.pop().map(|row| row[0]), Some(n));
    }
    assert_eq!((rows.pop(), rows.last(), rows.len()), (None, None, 0));
    rows.reserve(9_000);
    assert_eq!((rows.last().is_none(), rows.len()), (true, 0));
    rows.push([9; 512]);
    assert_eq!(rows.last().map(|row| row[0]), Some(9));
}

#[test]
fn few_rows_map_nothing_and_go_on_in_the_first_chunk() {
    let mut rows: Pages<u64> = Pages::new();
    let head = rows.head_rows as u64;
    for n in 0..head {
        rows.push(n);
    }
    assert_eq!((rows.chunks.len(), rows.len() as u64), (0, head));
    rows.push(head);
    *rows.get_mut(5) = 50;
    assert_eq!((rows.chunks.len(), rows.last()), (1, Some(&head)));
    assert_eq!((*rows.get(5), *rows.get(6)), (50, 6));
    assert_eq!((rows.pop(), rows.pop()), (Some(head), Some(head - 1)));
    rows.push(1);
    rows.push(2);
    assert_eq!(
        (rows.pop(), rows.pop(), rows.pop()),
        (Some(2), Some(1), Some(head - 2))
    );
    assert_eq!(rows.partition_point(6, |row| *row < 100), 100);
    rows.start_at(3);
    rows.push(7);
    assert_eq!((*rows.get(3), rows.chunks.len()), (7, 1));
    let mut rows: Pages<u64> = Pages::new();
    rows.reserve(head as usize + 1);
    rows.push(4);
    assert_eq!((*rows.get(0), rows.head.len()), (4, 0));
}

#[test]
fn chunks_given_up_at_the_front_serve_again_at_the_end() {
    let mut rows: Pages<[u64; 512]> = Pages::new();
    for n in 0..7_000_u64 {
        rows.push([n; 512]);
    }
    rows.release_before(5_000);
    assert_eq!((rows.given_up, rows.spare.len(), rows.len()), (2, 2, 7_000));
    for n in 7_000..12_000_u64 {
        rows.push([n; 512]);
    }
    assert!((4_096..12_000).all(|row| rows.get(row)[9] == row as u64));
    assert_eq!(rows.partition_point(4_096, |row| row[0] < 9_000), 9_000);
    rows.reserve(12_000 + 4 * 2_048);
    rows.release_before(12_000);
    let (chunks, spare) = (rows.chunks.len(), rows.spare.len());
    assert_eq!(chunks + spare, 8, "what was reserved stays");
    for n in 12_000..24_000_u64 {
        rows.push([n; 512]);
        rows.release_before(n as usize - 5_000);
    }
    assert_eq!(rows.chunks.len() + rows.spare.len(), 8);
    rows.start_at(5_000);
    assert!(rows.last().is_none());
    rows.push([1; 512]);
    assert_eq!((rows.len(), rows.get(5_000)[0]), (5_001, 1));
}

#[test]
fn chunks_that_are_prefaulted_come_first_and_stay_and_without_them_it_goes_on() {
    let left = AtomicUsize::new(3);
    let prefaulted: ChunkSource = Arc::new(move |bytes| {
        let took = left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1));
        took.ok().and_then(|_| MmapMut::map_anon(bytes).ok())
    });
    let mut rows: Pages<[u64; 512]> = Pages::new();
    rows.draw_on(prefaulted);
    rows.start_at(100);
    for n in 100..12_000_u64 {
        rows.push([n; 512]);
    }
    assert!((100..12_000).all(|row| rows.get(row)[9] == row as u64));
    assert_eq!(rows.chunks.len(), 6);
    rows.release_before(12_000);
    assert_eq!(rows.chunks.len() + rows.spare.len(), 6, "all stay");
}

/// Returns a table with `count` rows and 2,048 rows per chunk. Each row is filled with its own row number.
fn numbered(count: u64) -> Pages<[u64; 512]> {
    let mut rows = Pages::new();
    (0..count).for_each(|n| rows.push([n; 512]));
    rows
}

#[test]
fn lent_rows_are_not_copied_and_stay_whatever_happens_to_the_table() {
    let mut rows = numbered(1_000);
    let loan = rows.lend(500..1_000);
    assert!(core::ptr::eq(&raw const (*loan).as_ref()[0], rows.get(500)));
    for n in 1_000..7_000 {
        rows.push([n; 512]);
        rows.release_before(n as usize);
    }
    drop(rows);
    assert!((*loan).as_ref().iter().map(|row| row[3]).eq(500..1_000));
}

#[test]
fn a_chunk_is_reused_once_its_rows_are_no_longer_lent() {
    let mut rows = numbered(2_048);
    let first = core::ptr::from_ref(rows.get(0));
    drop(rows.lend(0..2_048));
    rows.release_before(2_048);
    rows.push([7; 512]);
    assert!(core::ptr::eq(rows.get(2_048), first));
}

#[test]
#[should_panic = "a lent row never changes"]
fn a_lent_row_cannot_be_changed() {
    let mut rows = numbered(100);
    let _loan = rows.lend(40..60);
    rows.get_mut(59)[0] = 0;
}
