//! The footer of a segment: the index of its blocks and terms, serialised with rkyv and read
//! without deserialisation.
//!
//! The reader copies the footer into its own memory and validates it once. Later corruption on the
//! disk cannot affect that copy.

#![expect(
    unsafe_code,
    reason = "an archive that was validated once is read in place"
)]

use rkyv::rancor::Failure;
use rkyv::{Archive, Serialize};

use crate::merkle::Hash;

/// A run of consecutive entries with the same term. It lasts until the next run starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize)]
pub struct TermRun {
    /// The index of the run's first entry.
    pub first: u64,
    /// The term of the run's entries.
    pub term: u64,
}

/// The footer's index entry for one block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Archive, Serialize)]
pub(crate) struct BlockRow {
    /// The offset of the block's header in the file.
    pub offset: u64,
    /// The index of the entry to which the block's first byte belongs.
    pub first: u64,
    /// The number of entries that start in the block.
    pub begins: u32,
    /// This is 1 if the block starts with the rest of an entry from the previous block, and 0
    /// otherwise.
    pub continues: u8,
    /// The size of the block in the file in bytes, including its header.
    pub bytes: u32,
    /// The size of the block in bytes before compression.
    pub decoded_bytes: u32,
    pub stored_crc: u32,
    /// The earliest time among the entries that start in the block, or `u64::MAX` if none does.
    pub time_least: u64,
    /// The latest time among the entries that start in the block, or 0 if none does.
    pub time_most: u64,
    /// The block's leaf in the Merkle tree.
    pub leaf: Hash,
}

#[derive(Debug, Clone, PartialEq, Eq, Archive, Serialize)]
pub(crate) struct Footer {
    /// The group that the entries belong to.
    pub group: u64,
    pub first: u64,
    pub last: u64,
    /// The earliest time among the entries.
    pub time_least: u64,
    /// The latest time among the entries.
    pub time_most: u64,
    /// The total size of all payloads in bytes.
    pub payload_bytes: u64,
    /// The total size of all blocks in bytes, before compression.
    pub decoded_bytes: u64,
    /// Root of the Merkle tree over the blocks.
    pub root: Hash,
    /// The first index of each term, in order.
    pub terms: Vec<TermRun>,
    /// The index entries of the blocks, in order.
    pub blocks: Vec<BlockRow>,
    /// The ids of the keys with which the caller has encrypted the payloads.
    pub key_ids: Vec<u128>,
}

// The file format depends on the workspace's rkyv features (little-endian, unaligned, 32-bit
// pointers). These assertions fail if the features change the layout.
const _: () = assert!(size_of::<ArchivedTermRun>() == 16, "the archive's layout");
const _: () = assert!(size_of::<ArchivedBlockRow>() == 81, "the archive's layout");
const _: () = assert!(size_of::<ArchivedFooter>() == 112, "the archive's layout");
const _: () = assert!(align_of::<ArchivedFooter>() == 1, "the archive's layout");

impl ArchivedBlockRow {
    /// Returns the index of the first entry that starts in this block. If no entry starts here, returns the index of
    /// the next entry.
    pub(crate) fn first_begin(&self) -> u64 {
        let first = self.first.to_native();
        first.saturating_add(u64::from(self.continues))
    }

    /// Returns the index after the last entry that has a byte in the block.
    pub(crate) fn end(&self) -> u64 {
        let begins = u64::from(self.begins.to_native());
        self.first_begin().saturating_add(begins)
    }

    /// Returns the index of the last entry that has a byte in the block.
    pub(crate) fn last(&self) -> u64 {
        self.end().saturating_sub(1)
    }
}

pub(crate) fn archive(footer: &Footer) -> Vec<u8> {
    let bytes = rkyv::to_bytes::<Failure>(footer);
    bytes.expect("numbers in memory can be archived").into_vec()
}

/// Copies the checksums from the block headers into a serialised footer, for fuzzing. Does nothing
/// if the footer is invalid.
#[cfg(feature = "testing")]
pub(crate) fn copy_stored_crcs(blocks: &[u8], archive: &mut [u8]) {
    const STORED_CRC: usize = 40;
    let Ok(footer) = rkyv::access::<ArchivedFooter, Failure>(archive) else {
        return;
    };
    let crcs = footer.blocks.iter().map(|row| {
        let at = usize::try_from(row.offset.to_native()).unwrap_or(usize::MAX);
        let crc = blocks
            .get(at.saturating_add(STORED_CRC)..)?
            .first_chunk::<4>()?;
        Some((row.stored_crc.to_native().to_le_bytes(), *crc))
    });
    // Each checksum is located by searching for its old four bytes, which is good enough for
    // fuzzing.
    let crcs: Vec<_> = crcs.flatten().collect();
    for (old, new) in crcs {
        let position = archive.windows(4).position(|window| window == old);
        if let Some(position) = position {
            archive[position..position + 4].copy_from_slice(&new);
        }
    }
}

/// A serialised footer that has been validated.
pub(crate) struct FooterArchive(Box<[u8]>);

impl FooterArchive {
    /// Copies and validates a serialised footer. Returns `None` if it is invalid.
    pub(crate) fn open(bytes: &[u8]) -> Option<Self> {
        let bytes: Box<[u8]> = bytes.into();
        rkyv::access::<ArchivedFooter, Failure>(&bytes).ok()?;
        Some(Self(bytes))
    }

    #[inline]
    pub(crate) fn get(&self) -> &ArchivedFooter {
        // SAFETY: `open` validated these very bytes as an archive of this type; they are private,
        // owned and never changed afterwards, and the type's alignment is 1.
        unsafe { rkyv::access_unchecked::<ArchivedFooter>(&self.0) }
    }
}
