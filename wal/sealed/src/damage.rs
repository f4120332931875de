//! Reports of damage in a sealed segment, with its location, the affected entries and the remedy.
//!
//! Damage is returned as a value. No input makes a reader panic, and no reader returns data that
//! failed a checksum.

use thiserror::Error;

/// One instance of damage in a sealed segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{part} at byte {offset}, {bytes} bytes: {kind}")]
pub struct Damage {
    /// The part of the file that is damaged.
    pub part: Part,
    /// The offset in bytes at which the part starts.
    pub offset: u64,
    /// The length of the part in bytes.
    pub bytes: u64,
    /// The kind of damage.
    pub kind: DamageKind,
    /// The group that the file belongs to, if the file's header is valid.
    pub group: Option<u64>,
    /// The first affected log index, if known.
    pub first: Option<u64>,
    /// The last affected log index, if known.
    pub last: Option<u64>,
}

/// A part of a sealed segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Part {
    /// The file as a whole.
    #[error("the file")]
    File,
    /// The header at the start of the file.
    #[error("the header")]
    Header,
    /// A data block, counted from 0.
    #[error("block {0}")]
    Block(u32),
    /// The footer and the envelope (the fixed-size trailer) at the end of the file.
    #[error("the footer")]
    Footer,
}

/// The kinds of damage that a part of a sealed segment can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum DamageKind {
    /// The magic number of a sealed segment is missing from both the start and the end of the file.
    #[error("it is not a sealed segment")]
    Foreign,
    /// A newer version wrote the file in a format that this version cannot read.
    #[error("it has format {found}, but this version reads only up to {supported}")]
    Newer {
        /// The format version of the file.
        found: u32,
        /// The newest format that this version reads.
        supported: u32,
    },
    /// The file does not have the length with which it was written.
    #[error("it has {found} bytes and should have {expected}")]
    Length {
        /// The actual length in bytes.
        found: u64,
        /// The length in bytes that the file's envelope states, or the minimum length of a segment.
        expected: u64,
    },
    /// A checksum does not match, so the bytes differ from those that were written.
    #[error("its checksum does not match")]
    Checksum,
    /// The bytes are intact, but belong to another position or another file.
    #[error("it belongs to another position or file")]
    Misplaced,
    /// The checksum matches, but the content is inconsistent.
    #[error("its checksum is right, but its fields contradict each other")]
    Contradiction,
}

/// The action that an operator should take about damage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum Remedy {
    /// Get the entries from another replica. That replica's files need not be byte-identical to this one.
    #[error("get its entries from another replica of the group, or from the object store")]
    Refetch,
    /// Read the file with a newer version.
    #[error("read it with a version at least as new as the one that wrote it")]
    Upgrade,
    /// The file is not a sealed segment, so check its name and its folder.
    #[error(
        "the file is not a sealed segment: check whether it has the wrong name or is in the wrong folder"
    )]
    Replace,
}

impl Damage {
    /// Returns the action that an operator should take about this damage.
    #[must_use]
    pub const fn remedy(&self) -> Remedy {
        match self.kind {
            DamageKind::Newer { .. } => Remedy::Upgrade,
            DamageKind::Foreign => Remedy::Replace,
            DamageKind::Length { .. }
            | DamageKind::Checksum
            | DamageKind::Misplaced
            | DamageKind::Contradiction => Remedy::Refetch,
        }
    }
}
