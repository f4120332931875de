//! Tests that the log writes the worked example in `tests/vectors.txt` byte for byte.

use wal::device::memory::MemoryDisk;
use wal::{Identity, Kind, Lsn, Options, Record, Wal};

const SEGMENT_BYTES: u64 = 64 << 10;

/// Returns the first file of the example: a log that was opened once, at time 1, and holds one
/// entry.
fn example() -> Vec<u8> {
    let identity = Identity {
        cluster: 0x11,
        node: 2,
        log: 3,
    };
    let disk = MemoryDisk::new(SEGMENT_BYTES, 0);
    let options = Options::small(identity, 4096);
    let (mut wal, _) = Wal::open(disk.device(), options, 1, &mut |_| {}).expect("a new log opens");
    let payload = b"hello, quorum";
    let record = Record {
        group: 4,
        index: 5,
        term: 6,
        kind: Kind::Entry,
        head: b"head",
        payload,
        payload_crc: crc32fast::hash(payload),
    };
    assert_eq!(wal.append(&record), Ok(Lsn(1)));
    assert_eq!(wal.submit(2), 1);
    assert_eq!(wal.poll(3).durable, Lsn(1));
    disk.image()[&0].clone()
}

#[test]
fn the_worked_example_is_what_is_written() {
    crate::worked_example::check("the log", &example());
}
