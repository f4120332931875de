//! Tests that a corrupt block is repaired in place from exact copies of its records, and that wrong
//! copies are refused.

use wal::device::memory::{Crash, Fault, MemoryDevice, MemoryDisk};
use wal::{CorruptBlock, Options, OwnedRecord, Record};

use crate::support::{
    Made, Opened, SEGMENT_BYTES, open, options, payload_location, put, settle, shown_indexes,
    try_open,
};

const BYTES: usize = 2_000;
const COUNT: u64 = 60;
const HEADER: usize = 40;

fn made(index: u64) -> Made {
    Made::entry(1, index, 1, BYTES)
}

fn filled(disk: &MemoryDisk) -> Opened<MemoryDevice> {
    let options = Options {
        scrub_bytes_per_second: 1 << 20,
        ..options()
    };
    let mut opened = try_open(disk.device(), options).expect("the log opens");
    for index in 1..=COUNT {
        put(&mut opened.wal, &made(index));
        if index % 20 == 0 {
            put(&mut opened.wal, &Made::meta(1, index + 1_000, 1, 100));
        }
    }
    settle(&mut opened.wal);
    opened
}

fn location_of(disk: &MemoryDisk, made: &Made) -> (u32, u64) {
    payload_location(&disk.image(), made)
}

fn record_of(disk: &MemoryDisk, made: &Made) -> (u32, u64) {
    let (slot, payload) = location_of(disk, made);
    let before = HEADER + made.head.len().next_multiple_of(8);
    (slot, payload - before as u64)
}

fn owned(made: &Made) -> OwnedRecord {
    made.record().to_owned_record()
}

/// Runs two passes of the scrubber. Returns the number of damage reports, and the blocks that can
/// be repaired.
fn scrubbed(
    opened: &mut Opened<MemoryDevice>,
    from: u64,
) -> (usize, Vec<(CorruptBlock, Vec<OwnedRecord>)>) {
    let (mut found, mut corrupt) = (0, Vec::new());
    let before = opened.wal.stats().scrub_passes;
    let mut now_ns = from;
    while opened.wal.stats().scrub_passes < before + 2 {
        now_ns += 1_000_000;
        opened.wal.submit(now_ns);
        opened.wal.poll(now_ns);
        found += std::iter::from_fn(|| opened.wal.next_damage()).count();
        for (one, given) in std::iter::from_fn(|| opened.wal.next_corrupt()) {
            if corrupt.iter().all(|(known, _)| *known != one) {
                corrupt.push((one, given));
            }
        }
    }
    (found, corrupt)
}

/// Returns a log with a flipped bit in this entry's payload, and the block that the scrubber found.
fn with_flipped_bit(index: u64) -> (MemoryDisk, Opened<MemoryDevice>, CorruptBlock) {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 1);
    let mut opened = filled(&disk);
    let (slot, at) = location_of(&disk, &made(index));
    disk.flip(slot, at + 1_000, 4);
    let (_, mut corrupt) = scrubbed(&mut opened, 10_000_000_000);
    (disk, opened, corrupt.remove(0).0)
}

/// Runs a repair to its end, and returns whether the block is intact.
fn repair(
    opened: &mut Opened<MemoryDevice>,
    corrupt: &CorruptBlock,
    records: &[OwnedRecord],
) -> bool {
    assert!(opened.wal.repair(corrupt, records), "nothing is worked on");
    for now_ns in 1..10_000 {
        opened.wal.submit(90_000_000_000 + now_ns);
        opened.wal.poll(90_000_000_000 + now_ns);
        if let Some((done, is_whole)) = opened.wal.next_repaired() {
            assert_eq!(&done, corrupt);
            return is_whole;
        }
    }
    panic!("a repair ends");
}

/// Damages one block through `corrupt`. Checks that the scrubber lists exactly `entries`, and that
/// the repair restores the original bytes.
fn outlives(corrupt: impl Fn(&MemoryDisk), entries: &[u64]) {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 1);
    let mut opened = filled(&disk);
    let before = disk.image();
    corrupt(&disk);
    assert_ne!(disk.image(), before);
    let (found, corrupt) = scrubbed(&mut opened, 10_000_000_000);
    assert!(found > 0);
    let [(corrupt, given)] = &corrupt[..] else {
        panic!("one block: {corrupt:?}")
    };
    let named: Vec<(u64, u64)> = entries.iter().map(|index| (1, *index)).collect();
    assert_eq!(corrupt.entries, named);
    let mut records = given.clone();
    records.extend(entries.iter().map(|index| owned(&made(*index))));
    assert!(repair(&mut opened, corrupt, &records));
    assert_eq!(disk.image(), before, "byte for byte what it was");
    assert_eq!(opened.wal.stats().blocks_repaired, 1);
    assert_eq!(scrubbed(&mut opened, 200_000_000_000).0, 0);
    put(&mut opened.wal, &made(COUNT + 1));
    settle(&mut opened.wal);
}

#[test]
fn a_corrupt_payload_is_written_again_where_it_lies() {
    outlives(
        |disk| {
            let (slot, at) = location_of(disk, &made(40));
            disk.flip(slot, at + 1_000, 4);
        },
        &[40],
    );
}

#[test]
fn a_corrupt_header_or_head_is_written_again_where_it_lies() {
    // Damage each byte of entry 44's header, and of the twelve bytes of its `head` field.
    for byte in 0..HEADER as u64 + 12 {
        outlives(
            |disk| {
                let (slot, at) = record_of(disk, &made(44));
                disk.flip(slot, at + byte, 4);
            },
            &[44],
        );
    }
}

#[test]
fn records_side_by_side_are_written_again_together() {
    outlives(
        |disk| {
            let (slot, at) = location_of(disk, &made(32));
            disk.edit(slot, |bytes| bytes[at as usize + 1_500..][..1_000].fill(0));
        },
        &[32, 33],
    );
}

#[test]
fn the_newest_metadata_comes_out_of_memory() {
    outlives(
        |disk| {
            let (slot, at) = location_of(disk, &Made::meta(1, COUNT + 1_000, 1, 100));
            disk.flip(slot, at + 3, 1);
        },
        &[],
    );
}

#[test]
fn a_block_that_is_larger_than_others_is_repaired_like_them() {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 1);
    let mut opened = filled(&disk);
    opened.wal.release(1, 40);
    let held: Vec<Made> = (41..=COUNT).map(made).collect();
    let records: Vec<Record<'_>> = held.iter().map(Made::record).collect();
    let old = opened.wal.place_of(1, 50);
    opened
        .wal
        .append_again(&records)
        .expect("they fit a segment");
    settle(&mut opened.wal);
    let new = opened.wal.place_of(1, 50).filter(|new| Some(*new) != old);
    let (slot, at, _) = new.expect("it was written again");
    let before = disk.image();
    disk.flip(slot, at + 1_000, 4);
    let (found, corrupt) = scrubbed(&mut opened, 10_000_000_000);
    let [(corrupt, given)] = &corrupt[..] else {
        panic!("one block: {corrupt:?}")
    };
    assert!(found > 0 && given.is_empty());
    assert_eq!(corrupt.entries, [(1, 50)]);
    assert!(
        corrupt.bytes > options().block_bytes_max as u64,
        "{corrupt:?}"
    );
    assert!(repair(&mut opened, corrupt, &[owned(&made(50))]));
    assert_eq!(disk.image(), before);
    assert_eq!(scrubbed(&mut opened, 200_000_000_000).0, 0);
    // The temporary buffer is freed, and ordinary appends still work.
    put(&mut opened.wal, &made(COUNT + 1));
    settle(&mut opened.wal);
}

#[test]
fn nothing_but_the_very_records_is_written() {
    let (disk, mut opened, corrupt) = with_flipped_bit(40);
    let image = disk.image();
    let mut other_term = owned(&made(40));
    other_term.term += 1;
    let mut other_head = owned(&made(41));
    other_head.index = 40;
    let mut other_payload = owned(&made(40));
    let mut payload = other_payload.payload.to_vec();
    payload[7] ^= 1;
    other_payload.payload_crc = crc32fast::hash(&payload);
    other_payload.payload = payload.into();
    let mut wrong_checksum = other_payload.clone();
    wrong_checksum.payload_crc = owned(&made(40)).payload_crc;
    let mut shorter = owned(&made(40));
    shorter.payload = shorter.payload.slice(8..);
    let mut elsewhere = owned(&made(10));
    elsewhere.group = 9;
    let wrong = [
        vec![],
        vec![owned(&made(39))],
        vec![other_term],
        vec![other_head],
        vec![other_payload],
        vec![wrong_checksum],
        vec![shorter],
        vec![elsewhere],
    ];
    for records in wrong {
        assert!(!repair(&mut opened, &corrupt, &records), "{records:?}");
        assert_eq!(disk.image(), image, "the disk is as it was");
    }
    assert_eq!(opened.wal.stats().blocks_repaired, 0);
}

#[test]
fn a_block_without_its_header_is_no_such_case() {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 1);
    let mut opened = filled(&disk);
    let (slot, at) = record_of(&disk, &made(40));
    let header = (0..=at & !4_095)
        .rev()
        .step_by(4_096)
        .find(|at| disk.image()[&slot][*at as usize..].starts_with(b"QBLK"))
        .expect("a block begins before its records");
    disk.flip(slot, header + 20, 4);
    let (found, corrupt) = scrubbed(&mut opened, 10_000_000_000);
    assert!(found > 0 && corrupt.is_empty());
}

#[test]
fn what_was_superseded_meanwhile_is_left_alone() {
    let (_disk, mut opened, corrupt) = with_flipped_bit(40);
    put(&mut opened.wal, &Made::entry(1, 40, 2, BYTES));
    settle(&mut opened.wal);
    assert!(!repair(&mut opened, &corrupt, &[owned(&made(40))]));
    // Once the segment is released and its file recycled, the repair must not write there.
    opened.wal.release(1, 40);
    for index in 41..=200 {
        put(&mut opened.wal, &Made::entry(1, index, 2, BYTES));
        opened.wal.release(1, index - 1);
        settle(&mut opened.wal);
    }
    assert!(!repair(&mut opened, &corrupt, &[owned(&made(40))]));
}

#[test]
fn a_segment_stays_while_a_block_of_it_is_written() {
    let (disk, mut opened, corrupt) = with_flipped_bit(2);
    assert!(opened.wal.repair(&corrupt, &[owned(&made(2))]));
    opened.wal.submit(80_000_000_000);
    opened.wal.poll(80_000_000_000);
    disk.hold(true);
    opened.wal.submit(80_000_000_001);
    assert_eq!(disk.writes_in_flight(), 1);
    // Release everything, so that only the repair keeps the segment in use.
    opened.wal.release(1, COUNT);
    let recycled = opened.wal.stats().segments_recycled;
    disk.hold(false);
    while disk.release_write(0) {}
    for now_ns in 80_000_000_002..80_000_000_100 {
        opened.wal.submit(now_ns);
        opened.wal.poll(now_ns);
    }
    assert_eq!(recycled, 0, "it stood in the way");
    assert!(opened.wal.next_repaired().is_some_and(|(_, whole)| whole));
    put(&mut opened.wal, &Made::entry(1, COUNT + 1, 1, BYTES));
    settle(&mut opened.wal);
    assert!(opened.wal.stats().segments_recycled > 0);
}

#[test]
fn a_crash_in_the_middle_takes_nothing_more() {
    let torn = (0..34).flat_map(|sectors| [Crash::Torn(0, sectors), Crash::TornFront(0, sectors)]);
    let seeded = (0..40).map(Crash::Seeded);
    for rule in [Crash::Nothing, Crash::Everything]
        .into_iter()
        .chain(torn)
        .chain(seeded)
    {
        let disk = MemoryDisk::new(SEGMENT_BYTES, 1);
        let mut opened = filled(&disk);
        let whole = disk.image();
        let (slot, at) = location_of(&disk, &made(32));
        disk.edit(slot, |bytes| bytes[at as usize + 1_500..][..1_000].fill(0));
        let (_, corrupt) = scrubbed(&mut opened, 10_000_000_000);
        let records = [owned(&made(32)), owned(&made(33))];
        assert!(opened.wal.repair(&corrupt[0].0, &records));
        opened.wal.submit(80_000_000_000);
        opened.wal.poll(80_000_000_000);
        disk.hold(true);
        opened.wal.submit(80_000_000_001);
        assert_eq!(disk.writes_in_flight(), 1, "the repair");
        drop(opened);
        disk.crash(rule);
        disk.hold(false);
        let corrupt: Vec<u64> = disk.image()[&slot]
            .iter()
            .zip(&whole[&slot])
            .zip(0_u64..)
            .filter_map(|((now, then), at)| (now != then).then_some(at))
            .collect();
        let range = at + 1_500..at + 2_500;
        assert!(corrupt.iter().all(|byte| range.contains(byte)), "{rule:?}");
        let opened = open(&disk);
        let shown = shown_indexes(&opened, 1);
        let lost = (1..=COUNT).filter(|index| !shown.contains(index));
        let lost: Vec<u64> = lost.collect();
        assert!(
            lost.iter().all(|index| [32, 33].contains(index)),
            "{rule:?}: {lost:?}"
        );
        assert_eq!(corrupt.is_empty(), lost.is_empty(), "{rule:?}");
    }
}

#[test]
fn a_disk_that_fails_the_write_ends_the_log_and_a_full_one_does_not() {
    for (fault, fails) in [(Fault::Enospc, false), (Fault::Eio, true)] {
        let (disk, mut opened, corrupt) = with_flipped_bit(40);
        disk.fault_write(0, fault);
        assert!(!repair(&mut opened, &corrupt, &[owned(&made(40))]));
        assert_eq!(opened.wal.failed().is_some(), fails, "{fault:?}");
    }
}
