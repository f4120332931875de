//! Tests that a purge erases all earlier entries from the disk, and that a crash at any step of the purge loses no
//! later record.

use wal::device::memory::{Crash, MemoryDisk};
use wal::{Kind, Options};

use crate::support::{Made, SEGMENT_BYTES, options, put, settle, shown, try_open};

const BYTES: usize = 3_000;
const EARLIER: u64 = 90;

/// Returns whether the disk holds the record header of an entry of this group up to the index `EARLIER`.
fn has_earlier_entry(disk: &MemoryDisk) -> bool {
    let is_earlier = |words: &[[u8; 8]]| {
        let [group, index, term] = [0, 1, 2].map(|at| u64::from_le_bytes(words[at]));
        (group, term) == (77, 5) && index <= EARLIER
    };
    let image = disk.image();
    image
        .values()
        .any(|file| file.as_chunks().0.windows(3).any(is_earlier))
}

fn purge(segments_max: u32, is_busy: bool) {
    let (disk, options) = (MemoryDisk::new(SEGMENT_BYTES, 1), || Options {
        segments_max,
        ..options()
    });
    let mut wal = try_open(disk.device(), options()).expect("it opens").wal;
    let meta = Made::meta(3, 1, 1, 40);
    put(&mut wal, &meta);
    for index in 1..=EARLIER {
        put(&mut wal, &Made::entry(77, index, 5, BYTES));
        settle(&mut wal);
        // Keep only the newest entry, so that the others end up in recycled files.
        wal.release(77, index - 1);
    }
    assert!(has_earlier_entry(&disk));
    wal.begin_purge();
    let (mut last, mut step) = (None, 0);
    while wal.is_purging() {
        step += 1;
        assert!(step < 500, "the purge of {segments_max} files ends");
        let entry = Made::entry(
            77,
            last.as_ref().map_or(EARLIER, |last: &Made| last.index) + 1,
            5,
            BYTES,
        );
        let appended = is_busy.then(|| wal.append(&entry.record()).ok()).flatten();
        wal.submit(step);
        let opened =
            try_open(disk.after_crash(Crash::Seeded(step)).device(), options()).expect("it opens");
        assert_eq!(
            opened.lost.len(),
            0,
            "step {step} with {segments_max} files"
        );
        let found = shown(&opened);
        assert_eq!(
            found.iter().rfind(|one| one.kind == Kind::Meta),
            Some(&meta)
        );
        assert_eq!(wal.poll(step).failed, None);
        if appended.is_some() {
            wal.release(77, entry.index - 1);
            last = Some(entry);
        }
        if wal.purge_needs_release() && !is_busy {
            wal.release(77, EARLIER);
        }
    }
    assert!(!has_earlier_entry(&disk));
    settle(&mut wal);
    drop(wal);
    let found = shown(&try_open(disk.device(), options()).expect("it opens"));
    assert_eq!(found.into_iter().rfind(|one| one.kind == Kind::Entry), last);
}

#[test]
fn a_purge_removes_every_earlier_entry_and_survives_a_crash_at_each_step() {
    for segments_max in [4, 5, 16] {
        purge(segments_max, false);
        purge(segments_max, true);
    }
}
