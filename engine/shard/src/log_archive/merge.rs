//! Merges adjacent sealed segments into one, which keeps the object store from filling with small
//! files.
//!
//! - The result is the file that this node would have produced by sealing all the entries at once,
//!   whichever compressors wrote the parts.
//! - Files that are damaged or not adjacent are not merged.

use std::sync::Arc;

use sealed::{Merge, SegmentReader, SegmentSpec};

use crate::group::sealed_segments::History;

/// The number of bytes that one step of a merge processes.
const BUDGET_BYTES: usize = 8 << 20;

/// Merges adjacent sealed segments into one file with the codec of `shape`. Returns `None` if they
/// are damaged, not adjacent, or of different groups.
#[must_use]
pub fn merge_segments(files: &[Arc<Vec<u8>>], shape: &History) -> Option<Vec<u8>> {
    let open = |file: &Arc<Vec<u8>>| SegmentReader::open(file.to_vec()).ok().map(Arc::new);
    let segments: Vec<_> = files.iter().map(open).collect::<Option<_>>()?;
    let of = segments.first()?.spec();
    let mut spec = SegmentSpec::new(of.cluster, of.group);
    spec.codec = shape.codec;
    let mut join = Merge::new(&segments, spec).ok()?;
    let mut out = Vec::new();
    while !join.step(BUDGET_BYTES, &mut out).ok()? {}
    Some(out)
}

#[cfg(test)]
mod tests {
    use sealed::{Codec, Entry, SegmentWriter, Taken};

    use super::*;

    fn seal(group: u64, indexes: std::ops::RangeInclusive<u64>, codec: Codec) -> Vec<u8> {
        let mut spec = SegmentSpec::new(9, group);
        spec.codec = codec;
        let mut writer = SegmentWriter::new(spec, *indexes.start()).expect("sound settings");
        let mut file = Vec::new();
        for index in indexes {
            let payload: Vec<u8> = (0..2_048).map(|at| (at / 128 * index) as u8).collect();
            let entry = Entry {
                index,
                term: 1 + index / 30,
                time: index * 10,
                head: &[3; 48],
                payload_crc: crc32fast::hash(&payload),
                payload: &payload,
            };
            while writer.append(&entry, 1 << 16, &mut file).expect("sound") != Taken::Whole {}
        }
        while !writer.finish(1 << 16, &mut file).expect("it has entries") {}
        file
    }

    fn shape(codec: Codec) -> History {
        History {
            codec,
            ..History::of(9)
        }
    }

    fn joined(files: &[Vec<u8>], codec: Codec) -> Option<Vec<u8>> {
        let files: Vec<_> = files.iter().cloned().map(Arc::new).collect();
        merge_segments(&files, &shape(codec))
    }

    #[test]
    fn neighbours_become_the_file_that_sealing_all_of_it_would_have_made() {
        for codec in [Codec::Plain, Codec::Lz4, Codec::Zstd(1)] {
            let parts = [
                seal(4, 1..=40, codec),
                seal(4, 41..=41, codec),
                seal(4, 42..=99, codec),
            ];
            assert_eq!(joined(&parts, codec), Some(seal(4, 1..=99, codec)));
        }
        // Segments with another codec are recompressed with this node's codec.
        let parts = [seal(4, 5..=9, Codec::Plain), seal(4, 10..=20, Codec::Lz4)];
        assert_eq!(
            joined(&parts, Codec::Zstd(3)),
            Some(seal(4, 5..=20, Codec::Zstd(3)))
        );
    }

    #[test]
    fn what_is_damaged_or_no_neighbour_is_not_joined() {
        let codec = Codec::Lz4;
        let (one, two) = (seal(4, 1..=9, codec), seal(4, 10..=40, codec));
        assert_eq!(joined(&[], codec), None);
        assert_eq!(
            joined(&[one.clone(), seal(4, 11..=40, codec)], codec),
            None,
            "a gap"
        );
        assert_eq!(
            joined(&[two.clone(), one.clone()], codec),
            None,
            "out of order"
        );
        assert_eq!(
            joined(&[one.clone(), seal(5, 10..=40, codec)], codec),
            None,
            "another's"
        );
        assert_eq!(joined(&[one.clone(), b"no file".to_vec()], codec), None);
        for offset in [20, two.len() / 2, two.len() - 20] {
            let mut bad = two.clone();
            bad[offset] ^= 4;
            assert_eq!(joined(&[one.clone(), bad], codec), None, "byte {offset}");
        }
        assert!(joined(&[one, two], codec).is_some());
    }
}
