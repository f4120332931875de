//! Tests that the writer produces the worked example in `tests/vectors.txt` byte for byte.

use sealed::{Codec, OwnedEntry, SegmentSpec};

use crate::support::segment_file;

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

/// Compressed files must never change between versions, or replicas would differ. They are compared
/// by hash.
#[test]
fn compressed_files_are_the_same_bytes_as_ever() {
    let entries = crate::support::entries(99, 1, 40);
    let hash = |bytes: &[u8]| blake3::hash(bytes).to_hex()[..16].to_owned();
    let segment = |codec| {
        let spec = crate::support::segment_spec(codec, true, 16 << 10);
        hash(&segment_file(&spec, &entries, 1 << 20))
    };
    let found = [
        segment(Codec::Plain),
        segment(Codec::Lz4),
        segment(Codec::Zstd(1)),
        segment(Codec::Zstd(9)),
    ];
    assert_eq!(found, GOLDEN);
}

/// The expected hashes. If one changes, either the format or a compressor's output has changed. See
/// decision 21.
const GOLDEN: [&str; 4] = [
    "5435d4db7188d533",
    "3c38d8a9e6936fa0",
    "eec82a1fda467e18",
    "23cb96fc3c5ddc26",
];
