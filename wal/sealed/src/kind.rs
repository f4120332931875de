//! Recognises a sealed segment by the magic number at its start, or at its end if the start is
//! damaged.

use crate::segment;

/// Returns whether a file is a sealed segment. `first` and `last` are the beginning and the end of the file. Each must
/// have at least 128 bytes, unless the file is shorter.
#[must_use]
pub fn is_sealed(first: &[u8], last: &[u8]) -> bool {
    let start = last.len().checked_sub(segment::SEGMENT_ENVELOPE_BYTES);
    first.starts_with(&segment::HEADER_MAGIC)
        || start.is_some_and(|start| last[start..].starts_with(&segment::ENVELOPE_MAGIC))
}
