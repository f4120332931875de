//! Fuzzes the opening of a log with altered watermarks that have valid checksums. The watermarks record how far the log
//! was durable.
//!
//! It also fuzzes the parser of archive file names.

#![no_main]

use libfuzzer_sys::fuzz_target;
use wal::device::memory::MemoryDisk;
use wal::{Identity, Options, Wal};

fuzz_target!(|input: (Vec<(u16, u8)>, u16)| {
    let (edits, cut) = input;
    let bytes: Vec<u8> = edits.iter().map(|edit| edit.1).collect();
    let _ = wal::archive::Name::parse(&String::from_utf8_lossy(&bytes));
    let (cluster, node, log) = (1, 2, 3);
    let disk = MemoryDisk::new(24 << 10, 1);
    let options = Options::small(Identity { cluster, node, log }, 600);
    let open = || Wal::open(disk.device(), options.clone(), 1, &mut |_| {});
    open().expect("a new log opens").0.reserve_marks(2);
    let mut marks = disk.marks();
    for (at, byte) in edits {
        let at = usize::from(at) % marks.len();
        marks[at] = byte;
        let mark = &mut marks[at / 64 * 64..][..64];
        let crc = crc32fast::hash(&mark[4..]);
        mark[..4].copy_from_slice(&crc.to_le_bytes());
    }
    marks.truncate(marks.len().saturating_sub(cut.into()));
    disk.exchange_all(disk.image(), marks);
    if let Ok((wal, _)) = open() {
        let _ = (wal.marked(0, 0), wal.marked_peers().count());
    }
});
