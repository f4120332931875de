//! Tests that the watermarks, which record how far a log was durable, reveal the loss when the log's
//! end was erased or the log was restored from a copy.

use wal::device::memory::MemoryDisk;
use wal::marks::{GroupLoss, GroupMark, Trust};
use wal::{DamageKind, Lost, Wal};

use crate::support::{FileDisk, Made, SEGMENT_BYTES, open, put, settle, shown};

/// Appends entries of one group, and waits until each is durable before the next.
fn write<D: wal::Device>(wal: &mut Wal<D>, from: u64, until: u64) {
    for index in from..until {
        put(wal, &Made::entry(1, index, 1, 900));
        settle(wal);
    }
}

/// Overwrites a file with zeros from offset `from` on.
fn erase(disk: &MemoryDisk, slot: u32, from: usize) {
    disk.edit(slot, |bytes| bytes[from..].fill(0));
}

/// Returns the offset after the last non-zero byte of a file.
fn filled(disk: &MemoryDisk, slot: u32) -> usize {
    let mut last = 0;
    disk.edit(slot, |bytes| {
        last = bytes.iter().rposition(|byte| *byte > 0).unwrap_or(0);
    });
    last + 1
}

#[test]
fn an_end_that_was_erased_is_missed() {
    // The first four cases erase the last block, the second half, all blocks and the entire file. The fifth fills the
    // file with garbage.
    for part in [1, 2, 3, 4, 5] {
        let disk = MemoryDisk::new(SEGMENT_BYTES, 0);
        let mut opened = open(&disk);
        assert_eq!(opened.report.trust, Trust::New);
        write(&mut opened.wal, 1, 9);
        drop(opened);
        let end = filled(&disk, 0).next_multiple_of(4096);
        let from = match part {
            1 => end - 4096,
            2 => (end / 2).next_multiple_of(4096),
            3 => 4096,
            _ => 0,
        };
        erase(&disk, 0, from);
        if part == 5 {
            disk.edit(0, |bytes| bytes.fill(0xA5));
        }
        let again = open(&disk);
        assert!(again.report.is_marked);
        assert!(!again.report.is_new, "part {part}: a log was there");
        assert!(!again.report.damage.is_empty(), "part {part}");
        let reported: Vec<Lost> = again.lost.iter().map(|(_, lost)| *lost).collect();
        assert_eq!(reported, [Lost::End], "part {part}");
        assert!(shown(&again).len() < 8, "part {part}");
        // The lost end is reported only once, and the log continues after it.
        let mut again = again;
        let next = 1 + shown(&again).len() as u64;
        put(&mut again.wal, &Made::entry(1, next, 2, 900));
        settle(&mut again.wal);
        drop(again);
        let last = open(&disk);
        assert!(
            !last.lost.iter().any(|(_, lost)| *lost == Lost::End),
            "part {part}: {:?}",
            last.lost
        );
        assert_eq!(shown(&last).last(), Some(&Made::entry(1, next, 2, 900)));
    }
}

#[test]
fn a_sound_log_is_proven_whole_until_the_power_goes() {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 0);
    write(&mut open(&disk).wal, 1, 40);
    let mut opened = open(&disk);
    assert_eq!((opened.report.is_marked, opened.lost.len()), (true, 0));
    assert_eq!(opened.report.damage, []);
    opened.wal.submit(1 << 40);
    disk.lose_power();
    let opened = open(&disk);
    assert_eq!((opened.report.trust, opened.lost.len()), (Trust::Likely, 0));
    assert_eq!(opened.report.damage, []);
}

#[test]
fn after_a_loss_of_power_as_much_is_missed_as_the_marks_had_on_the_disk() {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 0);
    let mut opened = open(&disk);
    write(&mut opened.wal, 1, 5);
    opened.wal.submit(1 << 40);
    write(&mut opened.wal, 5, 9);
    drop(opened);
    disk.lose_power();
    let end = filled(&disk, 0).next_multiple_of(4096);
    let whole = disk.image();
    // The watermarks on the disk cover only four entries, so the loss of later ones cannot be
    // detected.
    erase(&disk, 0, end - 4096);
    assert_eq!(open(&disk).report.damage, []);
    let disk = MemoryDisk::from_image(SEGMENT_BYTES, whole);
    assert_eq!(
        open(&disk).report.trust,
        Trust::Likely,
        "marks that are gone"
    );
}

#[test]
fn an_erased_end_marker_reveals_that_unmarked_records_may_be_gone() {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 0);
    let mut opened = open(&disk);
    write(&mut opened.wal, 1, 5);
    let marker = filled(&disk, 0).next_multiple_of(4096);
    opened.wal.write_end_marker();
    settle(&mut opened.wal);
    assert!(filled(&disk, 0) > marker);
    opened.wal.submit(1 << 40);
    write(&mut opened.wal, 5, 9);
    drop(opened);
    disk.lose_power();
    erase(&disk, 0, marker);
    let again = open(&disk);
    assert_eq!((shown(&again).len(), again.lost.len()), (4, 1));
}

#[test]
fn a_file_that_was_put_back_to_an_earlier_state_is_missed() {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 0);
    let mut opened = open(&disk);
    write(&mut opened.wal, 1, 5);
    let earlier = disk.image();
    write(&mut opened.wal, 5, 9);
    drop(opened);
    for (slot, bytes) in earlier {
        disk.edit(slot, |now| now.copy_from_slice(&bytes));
    }
    let again = open(&disk);
    assert_eq!(again.lost.last().map(|(_, lost)| *lost), Some(Lost::End));
    assert_eq!(shown(&again).len(), 4);
}

#[test]
fn the_newest_file_is_missed_when_it_is_gone() {
    let disk = MemoryDisk::new(SEGMENT_BYTES, 0);
    write(&mut open(&disk).wal, 1, 30);
    disk.remove(1);
    let again = open(&disk);
    let kinds: Vec<DamageKind> = again.report.damage.iter().map(|one| one.kind).collect();
    assert!(kinds.contains(&DamageKind::FileMissing), "{kinds:?}");
    assert!(!again.lost.is_empty());
}

#[test]
fn groups_are_marked_and_found_again_on_a_real_disk() {
    let disk = FileDisk::new();
    let watermark = GroupMark {
        group: 9,
        term: 3,
        vote: 2,
        last_term: 3,
        last_index: 77,
        base: 0,
        loss: GroupLoss::Votes,
    };
    let mut opened = open(&disk);
    opened.wal.reserve_marks(100);
    opened.wal.mark(99, &watermark);
    opened.wal.settle_marks();
    write(&mut opened.wal, 1, 3);
    drop(opened);
    let again = open(&disk);
    assert!(again.report.is_marked);
    assert_eq!(again.wal.marked(99, 9), Some(watermark));
    assert_eq!(again.wal.marked(98, 9), None);
    drop(again);
    // A copied folder is recognized as a copy.
    let copy = FileDisk::new();
    for entry in std::fs::read_dir(disk.0.path()).expect("a folder") {
        let path = entry.expect("a file").path();
        let name = path.file_name().expect("it has a name");
        std::fs::copy(&path, copy.0.path().join(name)).expect("copied");
    }
    // A copy can be recognised only if the file system reports creation times.
    let metadata = std::fs::metadata(copy.0.path()).expect("a folder");
    let expected = match metadata.created() {
        Ok(_) => Trust::Copied,
        Err(_) => Trust::Proven,
    };
    assert_eq!(open(&copy).report.trust, expected);
}

/// The first release appends to a log without updating its watermarks, so stale watermarks must not count as proof.
#[test]
fn marks_of_an_earlier_start_prove_nothing() {
    let disk = FileDisk::new();
    let mut opened = open(&disk);
    opened.wal.adopt_marks();
    write(&mut opened.wal, 1, 3);
    drop(opened);
    let path = disk.0.path().join("marks");
    let earlier = std::fs::read(&path).expect("marks");
    let mut opened = open(&disk);
    assert_eq!(opened.report.trust, Trust::Proven);
    write(&mut opened.wal, 3, 5);
    drop(opened);
    std::fs::write(&path, earlier).expect("written in place");
    let report = open(&disk).report;
    assert_eq!((report.is_marked, report.trust), (false, Trust::Likely));
}
