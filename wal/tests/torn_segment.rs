//! Tests that a log whose new segment has a torn first write continues safely in the rest of the
//! previous segment.

use wal::device::memory::{Crash, MemoryDisk};

use crate::support::{Made, SEGMENT_BYTES, open, put, settle, shown};

const LARGE: usize = 11 << 10;

#[test]
fn what_is_acknowledged_after_a_torn_large_write_survives_the_next_crash() {
    // Try the large write at every offset of a segment. At some offsets it does not fit and starts a new segment.
    for before in 0..2 * SEGMENT_BYTES / 4096 {
        for sectors in [1, 8, 9, 16, 20] {
            let disk = MemoryDisk::new(SEGMENT_BYTES, 1);
            let mut wal = open(&disk).wal;
            let mut acknowledged: Vec<Made> = (1..=before)
                .map(|index| Made::entry(0, index, 1, 9))
                .collect();
            for made in &acknowledged {
                put(&mut wal, made);
                settle(&mut wal);
            }
            disk.hold(true);
            put(&mut wal, &Made::entry(0, before + 1, 1, LARGE));
            wal.submit(1);
            let mut disk = disk.after_crash(Crash::Torn(0, sectors));
            for term in 2..5 {
                let mut opened = open(&disk);
                let case = format!("{before} before, {sectors} sectors, term {term}");
                assert_eq!(opened.report.damage, [], "{case}");
                assert!(shown(&opened) == acknowledged, "{case}");
                let made = Made::entry(0, acknowledged.len() as u64 + 1, term, 9);
                put(&mut opened.wal, &made);
                settle(&mut opened.wal);
                acknowledged.push(made);
                disk = disk.after_crash(Crash::Nothing);
            }
        }
    }
}
