//! Tests the format against the worked example in `tests/vectors.txt`, and against compressed files that an earlier
//! release wrote.

use std::sync::Arc;

use sealed::{Codec, Merge, OwnedEntry, SegmentReader, SegmentSpec};

use crate::support::{entries, segment_file, segment_spec};

/// Returns the example: an uncompressed segment with two entries of different terms.
fn segment() -> Vec<u8> {
    let entry = |index: u64, payload: &[u8]| OwnedEntry {
        index,
        term: index - 4,
        time: 0x1000 + index,
        head: b"head".to_vec(),
        payload_crc: crc32fast::hash(payload),
        payload: payload.to_vec(),
    };
    let spec = SegmentSpec {
        codec: Codec::Plain,
        key_ids: vec![0xEE],
        ..SegmentSpec::new(0x11, 4)
    };
    segment_file(&spec, &[entry(5, b"hello, quorum"), entry(6, b"")], 1 << 20)
}

#[test]
fn the_examples_of_the_document_are_what_is_written() {
    crate::worked_example::check("a segment", &segment());
}

/// The files that release 0.1.3 writes for [`released_entries`], with lz4_flex 0.14 and Zstandard
/// 1.5.
const RELEASED: [(Codec, &[u8]); 2] = [
    (Codec::Lz4, include_bytes!("released/lz4.sealed")),
    (Codec::Zstd(1), include_bytes!("released/zstd.sealed")),
];

fn released_entries() -> Vec<OwnedEntry> {
    entries(99, 1, 12)
}

fn file_of(codec: Codec, entries: &[OwnedEntry]) -> Vec<u8> {
    segment_file(&segment_spec(codec, true, 16 << 10), entries, 1 << 20)
}

fn hash_of(file: &[u8]) -> [u8; 32] {
    let segment = SegmentReader::open(file).expect("it is intact");
    segment.entries_hash().expect("it is intact")
}

#[test]
fn a_file_without_compression_has_the_same_bytes_in_every_release() {
    let file = file_of(Codec::Plain, &entries(99, 1, 40));
    assert_eq!(&blake3::hash(&file).to_hex()[..16], "5435d4db7188d533");
}

#[test]
fn files_of_other_compressors_have_the_same_entries_and_the_same_hash_of_them() {
    let expected = released_entries();
    let plain = segment_file(&segment_spec(Codec::Plain, false, 1 << 10), &expected, 99);
    let mut has_other_bytes = false;
    for (codec, released) in RELEASED {
        let own = file_of(codec, &expected);
        has_other_bytes |= own != released;
        let segment = SegmentReader::open(released).expect("it is intact");
        assert_eq!(segment.verify(0, usize::MAX), Ok(None));
        assert!(segment.entries(0).eq(expected.iter().cloned().map(Ok)));
        assert_eq!([hash_of(released), hash_of(&own)], [hash_of(&plain); 2]);
    }
    assert!(has_other_bytes, "no released file tests the claim");
}

#[test]
fn any_difference_in_an_entry_changes_the_hash_of_the_entries() {
    let changes: [fn(&mut OwnedEntry); 5] = [
        |entry| entry.term += 1,
        |entry| entry.time += 1,
        |entry| entry.head[0] ^= 1,
        |entry| entry.payload.push(0),
        |entry| entry.payload.insert(0, entry.head.pop().expect("a head")),
    ];
    for change in changes {
        let mut diverged = released_entries();
        let last = diverged.last_mut().expect("an entry");
        change(last);
        last.payload_crc = crc32fast::hash(&last.payload);
        for (codec, released) in RELEASED {
            assert_ne!(hash_of(&file_of(codec, &diverged)), hash_of(released));
        }
    }
}

#[test]
fn files_of_two_compressors_are_merged() {
    let mut all = released_entries();
    let next = OwnedEntry {
        index: 13,
        ..all[11].clone()
    };
    all.push(next);
    for (codec, released) in RELEASED {
        let parts = [released.to_vec(), file_of(codec, &all[12..])];
        let parts = parts.map(|file| Arc::new(SegmentReader::open(file).expect("it is intact")));
        let mut merge = Merge::new(&parts, parts[0].spec().clone()).expect("they are adjacent");
        let mut merged = Vec::new();
        while !merge.step(1 << 20, &mut merged).expect("they are intact") {}
        assert!(merged == file_of(codec, &all));
    }
}
