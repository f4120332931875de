//! Tests relocation, which appends all entries of a group again to free an old segment.
//!
//! Any crash must leave either the old or the new entries, and a full log must be able to continue.

use std::collections::BTreeMap;

use wal::device::memory::{Crash, MemoryDevice, MemoryDisk};
use wal::{AppendError, Record, Wal};

use crate::support::{Made, Opened, SEGMENT_BYTES, open, put, settle};

/// The group that never releases its entries. `BUSY` is the group that fills the log.
const STUCK: u64 = 1;
const BUSY: u64 = 2;

/// The two payload sizes that are tried for the five entries of the `STUCK` group. With the first size the entries fit
/// into an ordinary block, and with the second they need an oversized block.
const SIZES: [usize; 2] = [700, 9_000];

fn held(bytes: usize) -> Vec<Made> {
    (1..=5)
        .map(|index| Made::entry(STUCK, index, 3, bytes))
        .collect()
}

/// Replays the recovered records, and returns the resulting entries of the `STUCK` group.
fn known(opened: &Opened<MemoryDevice>) -> Vec<Made> {
    let mut known: BTreeMap<u64, Made> = BTreeMap::new();
    for (_, made) in opened.shown.iter().filter(|(_, made)| made.group == STUCK) {
        known.split_off(&made.index);
        known.insert(made.index, made.clone());
    }
    known.into_values().collect()
}

/// Appends entries of the busy group from `index` on, until fewer than `left` segments are unused
/// or the log is full. Returns the next index.
fn fill(wal: &mut Wal<MemoryDevice>, mut index: u64, left: usize) -> u64 {
    loop {
        let (used, most) = wal.segments();
        if used + left > most {
            return index;
        }
        match wal.append(&Made::entry(BUSY, index, 3, 5_000).record()) {
            Ok(_) => index += 1,
            Err(AppendError::Busy) => settle(wal),
            Err(AppendError::StorageFull) => return index,
            Err(error) => panic!("{error}"),
        }
        settle(wal);
    }
}

fn again(wal: &mut Wal<MemoryDevice>, bytes: usize) -> Result<wal::Lsn, AppendError> {
    let entries = held(bytes);
    let records: Vec<Record<'_>> = entries.iter().map(Made::record).collect();
    wal.append_again(&records)
}

/// Builds a log that the busy group has filled, with the stuck group's entries at its start.
fn full(bytes: usize, left: usize) -> (MemoryDisk, Opened<MemoryDevice>, u64) {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 5);
    let mut opened = open(&disk);
    for made in held(bytes) {
        put(&mut opened.wal, &made);
    }
    let index = fill(&mut opened.wal, 1, left);
    (disk, opened, index)
}

#[test]
fn a_full_log_goes_on_when_what_holds_it_is_appended_again() {
    for size in SIZES {
        let (disk, mut opened, mut index) = full(size, 0);
        let bytes = SEGMENT_BYTES * opened.wal.segments().1 as u64;
        let mut written = 0;
        for round in 0..40 {
            opened.wal.release(BUSY, index - 1);
            let before = index;
            if round % 2 == 1 {
                again(&mut opened.wal, size).expect("it relieves the log");
                settle(&mut opened.wal);
            }
            index = fill(&mut opened.wal, index, 0);
            written += (index - before) * 5_000;
        }
        assert!(written > 5 * bytes, "{written} bytes in a log of {bytes}");
        drop(opened);
        let opened = open(&disk);
        assert_eq!(known(&opened), held(size));
        assert!(opened.report.damage.is_empty());
    }
}

/// Every start writes a block, so enough starts use up the files that a full log keeps in reserve.
#[test]
fn a_full_log_opens_even_if_its_reserve_is_used_up() {
    let (disk, opened, _) = full(SIZES[0], 0);
    let segments_max = opened.wal.segments().1;
    drop(opened);
    let exceeds_the_limit = |_| {
        let opened = open(&disk);
        assert_eq!(known(&opened), held(SIZES[0]));
        disk.image().len() > segments_max
    };
    assert!((0..1_000).any(exceeds_the_limit));
}

#[test]
#[ignore = "slow"]
fn a_crash_leaves_the_old_entries_or_the_new_ones() {
    for size in SIZES {
        // An oversized block needs its own segment after each crash, so leave some segments unused.
        let left = if size == SIZES[0] { 0 } else { 5 };
        let (disk, mut opened, index) = full(size, left);
        opened.wal.release(BUSY, index - 1);
        disk.hold(true);
        again(&mut opened.wal, size).expect("it relieves the log");
        while opened.wal.submit(9_000_000) > 0 {}
        let sectors = 40 + 5 * size / 512;
        let torn = (0..sectors).flat_map(|sectors| {
            (0..2).flat_map(move |nth| [Crash::Torn(nth, sectors), Crash::TornFront(nth, sectors)])
        });
        let rules = [Crash::Nothing, Crash::Everything].into_iter();
        for rule in rules.chain(torn).chain((0..200).map(Crash::Seeded)) {
            let crashed = disk.after_crash(rule);
            let mut opened = open(&crashed);
            assert_eq!(known(&opened), held(size), "{size}, {rule:?}");
            assert!(opened.report.damage.is_empty(), "{size}, {rule:?}");
            // Relocate once more, and check again after the old segments have been recycled.
            again(&mut opened.wal, size).expect("it relieves the log");
            settle(&mut opened.wal);
            opened.wal.release(BUSY, index - 1);
            fill(&mut opened.wal, index, left);
            drop(opened);
            assert_eq!(known(&open(&crashed)), held(size), "{size}, {rule:?}");
        }
    }
}

#[test]
fn what_does_not_fit_one_segment_is_refused_and_stays() {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 5);
    let mut opened = open(&disk);
    let entries: Vec<Made> = (1..=6)
        .map(|index| Made::entry(STUCK, index, 3, 9_000))
        .collect();
    for made in &entries {
        put(&mut opened.wal, made);
        settle(&mut opened.wal);
    }
    let records: Vec<Record<'_>> = entries.iter().map(Made::record).collect();
    let refused = opened.wal.append_again(&records);
    assert!(
        matches!(refused, Err(AppendError::TooLarge { .. })),
        "{refused:?}"
    );
    assert_eq!(known(&open(&disk)), entries);
}
