//! Reports of damage in the log, with its location on disk and, if known, the affected group and
//! indexes.

/// Damage found on the disk. It is always reported, never skipped silently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Damage {
    /// The sequence number of the affected segment.
    pub segment: u64,
    /// The number of the affected file, unless the segment has no file.
    pub slot: Option<u32>,
    /// Offset in the file in bytes.
    pub offset: u64,
    /// The length of the damaged range in bytes.
    pub bytes: u64,
    /// The kind of damage.
    pub kind: DamageKind,
    /// The affected group, if known.
    pub group: Option<u64>,
    /// The first affected log index, if known.
    pub first: Option<u64>,
    /// The last affected log index, if known.
    pub last: Option<u64>,
}

/// The kinds of damage that a log can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DamageKind {
    /// A segment's header is invalid. Its blocks were still read.
    SegmentHeader,
    /// An entire segment is missing.
    SegmentMissing,
    /// A file that the log once created is missing.
    FileMissing,
    /// One or more blocks that had been durable cannot be read.
    Block,
    /// A block is readable, but the headers of some of its records are damaged.
    Records,
    /// One entry's payload does not match its checksum; group and index are known.
    Payload,
    /// The payload of a group's metadata does not match its checksum. Recovery may have returned
    /// older metadata.
    Metadata,
    /// Entries are missing between two readable entries of a group. This is a consequence of other
    /// damage.
    Gap,
}
