//! Reads a sealed segment in place, and provides its entries, terms and times.
//!
//! A block is verified each time it is read. Its header is compared with the footer, and its bytes are checksummed both
//! before and after decompression. A damage report names the block and the entries that it overlaps.

use std::sync::Arc;

use crate::damage::{Damage, DamageKind, Part};
use crate::merkle::{self, Hash};
use crate::segment::block::{BlockHeader, Unpacker};
use crate::segment::entries::SegmentEntries;
use crate::segment::footer::{ArchivedBlockRow, ArchivedFooter, FooterArchive, TermRun};
use crate::segment::record::{OwnedEntry, RecordHeader};
use crate::segment::{SEGMENT_HEADER_BYTES, Seed, SegmentSpec, open};

/// A reader of a sealed segment whose bytes are in a mapped file or in memory.
pub struct SegmentReader<B> {
    pub(crate) bytes: B,
    pub(crate) spec: SegmentSpec,
    pub(crate) seed: Seed,
    pub(crate) footer: FooterArchive,
}

impl<B: AsRef<[u8]>> SegmentReader<B> {
    /// Opens a segment. The cost is proportional to its number of blocks.
    ///
    /// # Errors
    /// Returns a damage report if the header, the footer or the trailer is damaged.
    pub fn open(bytes: B) -> Result<Self, Damage> {
        open::open(bytes)
    }

    /// Returns the segment's cluster and group, and the settings of its layout.
    #[must_use]
    pub const fn spec(&self) -> &SegmentSpec {
        &self.spec
    }

    pub(crate) fn footer(&self) -> &ArchivedFooter {
        self.footer.get()
    }

    /// Returns the index of the first entry.
    #[must_use]
    pub fn first(&self) -> u64 {
        self.footer().first.to_native()
    }

    /// Returns the index of the last entry.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.footer().last.to_native()
    }

    /// Returns the earliest and the latest time among the entries.
    #[must_use]
    pub fn time_range(&self) -> (u64, u64) {
        let footer = self.footer();
        (footer.time_least.to_native(), footer.time_most.to_native())
    }

    /// Returns the root of the Merkle tree over the stored blocks, which identifies this file.
    #[must_use]
    pub fn root(&self) -> Hash {
        self.footer().root
    }

    /// Returns a hash of the cluster, the group and all entries. It depends neither on the compressor
    /// nor on the size of the blocks, so it is equal on all replicas that have sealed this range.
    ///
    /// # Errors
    /// Returns the first damage that it finds.
    pub fn entries_hash(&self) -> Result<Hash, Damage> {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.spec.cluster.to_le_bytes());
        hasher.update(&self.spec.group.to_le_bytes());
        for entry in self.entries(0) {
            let entry = entry?;
            let (head, payload) = (entry.head.len() as u64, entry.payload.len() as u64);
            for number in [entry.index, entry.term, entry.time, head, payload] {
                hasher.update(&number.to_le_bytes());
            }
            hasher.update(&entry.head).update(&entry.payload);
        }
        Ok(*hasher.finalize().as_bytes())
    }

    /// Returns the number of blocks.
    #[must_use]
    pub fn blocks(&self) -> u32 {
        self.footer().blocks.len() as u32
    }

    /// Returns the total size of all payloads in bytes.
    #[must_use]
    pub fn payload_bytes(&self) -> u64 {
        self.footer().payload_bytes.to_native()
    }

    /// Returns the size of the file in bytes.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.bytes.as_ref().len() as u64
    }

    /// Returns the first index of each term, in order.
    pub fn terms(&self) -> impl Iterator<Item = TermRun> + '_ {
        self.footer().terms.iter().map(|run| TermRun {
            first: run.first.to_native(),
            term: run.term.to_native(),
        })
    }

    /// Returns the term of an entry, or `None` if the index is outside the segment.
    #[must_use]
    pub fn term_at(&self, index: u64) -> Option<u64> {
        let footer = self.footer();
        if index < self.first() || index > self.last() {
            return None;
        }
        let past = footer
            .terms
            .partition_point(|run| run.first.to_native() <= index);
        Some(footer.terms.get(past.checked_sub(1)?)?.term.to_native())
    }

    /// Returns the entry at an index, or `None` if the index is outside the segment.
    ///
    /// # Errors
    /// Returns a damage report if a block that holds a part of the entry is damaged.
    pub fn entry(&self, index: u64) -> Result<Option<OwnedEntry>, Damage> {
        if index < self.first() || index > self.last() {
            return Ok(None);
        }
        self.entries(index).next().transpose()
    }

    /// Returns an iterator over the entries from index `from` on, or from the first entry if `from`
    /// is lower.
    #[must_use]
    pub fn entries(&self, from: u64) -> SegmentEntries<&Self, B> {
        SegmentEntries::new(self, from)
    }

    /// Returns an iterator like `entries` that shares ownership of the segment.
    #[must_use]
    pub fn walk(segment: Arc<Self>, from: u64) -> SegmentEntries<Arc<Self>, B> {
        SegmentEntries::new(segment, from)
    }

    /// Verifies blocks and their records, starting at block `from`, until about `budget`
    /// decompressed bytes are done. Returns the block at which to continue, or `None` at the end.
    ///
    /// # Errors
    /// Returns the first damage that it finds.
    pub fn verify(&self, from: u32, budget: usize) -> Result<Option<u32>, Damage> {
        if from == 0 && merkle::root(&self.leaves()) != self.root() {
            let kind = DamageKind::Contradiction;
            return Err(self.damage(Part::Footer, 0, self.file_bytes(), kind, None));
        }
        let mut unpacker = Unpacker::new();
        let (mut number, mut spent) = (from, 0);
        while number < self.blocks() && spent < budget.max(1) {
            let header = self.unpack(number, &mut unpacker)?;
            let row = self.row(number);
            let bytes = self.block_bytes(number).unwrap_or_default();
            let leaf = row.map_or([0; 32], |row| row.leaf);
            let sound = merkle::leaf(&[self.header_bytes(), bytes]) == leaf
                && are_records_in_order(&header, unpacker.decoded());
            if !sound {
                return Err(self.block_damage(number, DamageKind::Contradiction));
            }
            (number, spent) = (number + 1, spent + unpacker.decoded().len());
        }
        Ok((number < self.blocks()).then_some(number))
    }

    /// Checks the stored bytes of every block against their checksum.
    ///
    /// This finds corruption that happened on the disk after the segment was written. It costs far less than
    /// [`Self::verify`], which also decompresses and hashes the blocks.
    ///
    /// # Errors
    /// Returns the first damage that it finds.
    pub fn verify_stored(&self) -> Result<(), Damage> {
        (0..self.blocks()).try_for_each(|number| self.checked(number).map(drop))
    }

    /// Returns the file's header, which every leaf of the Merkle tree covers.
    fn header_bytes(&self) -> &[u8] {
        let bytes = self.bytes.as_ref();
        &bytes[..bytes.len().min(SEGMENT_HEADER_BYTES)]
    }

    /// Returns a block as it is stored, including its header.
    #[must_use]
    pub fn block_bytes(&self, number: u32) -> Option<&[u8]> {
        let row = self.row(number)?;
        let start = usize::try_from(row.offset.to_native()).ok()?;
        let end = start.checked_add(row.bytes.to_native() as usize)?;
        self.bytes.as_ref().get(start..end)
    }

    /// Returns the number of the block in which an entry starts, or `None` if the index is outside
    /// the segment.
    #[must_use]
    pub fn block_of(&self, index: u64) -> Option<u32> {
        if index < self.first() || index > self.last() {
            return None;
        }
        let blocks = &self.footer().blocks;
        let past = blocks.partition_point(|row| row.first_begin() <= index);
        Some(past.checked_sub(1)? as u32)
    }

    fn leaves(&self) -> Vec<Hash> {
        self.footer().blocks.iter().map(|row| row.leaf).collect()
    }

    fn row(&self, number: u32) -> Option<&ArchivedBlockRow> {
        self.footer().blocks.get(number as usize)
    }

    fn damage(
        &self,
        part: Part,
        offset: u64,
        bytes: u64,
        kind: DamageKind,
        entries: Option<(u64, u64)>,
    ) -> Damage {
        let (first, last) = entries.unwrap_or((self.first(), self.last()));
        Damage {
            part,
            offset,
            bytes,
            kind,
            group: Some(self.spec.group),
            first: Some(first),
            last: Some(last),
        }
    }

    pub(crate) fn block_damage(&self, number: u32, kind: DamageKind) -> Damage {
        let row = self.row(number);
        let (offset, bytes) = row.map_or((0, 0), |row| {
            (row.offset.to_native(), u64::from(row.bytes.to_native()))
        });
        let entries = row.map(|row| (row.first.to_native(), row.last()));
        self.damage(Part::Block(number), offset, bytes, kind, entries)
    }

    /// Verifies a block, decodes it into `unpacker` and returns its header.
    pub(crate) fn unpack(
        &self,
        number: u32,
        unpacker: &mut Unpacker,
    ) -> Result<BlockHeader, Damage> {
        let (header, stored) = self.checked(number)?;
        let unpacked = unpacker.unpack(&header, stored, self.seed);
        unpacked.map_err(|kind| self.block_damage(number, kind))?;
        Ok(header)
    }

    /// Returns a block's header and stored bytes, which match their checksums and the footer.
    fn checked(&self, number: u32) -> Result<(BlockHeader, &[u8]), Damage> {
        let damage = |kind| self.block_damage(number, kind);
        let contradiction = || damage(DamageKind::Contradiction);
        let row = self.row(number).ok_or_else(contradiction)?;
        let bytes = self.block_bytes(number).ok_or_else(contradiction)?;
        let (header, stored) = BlockHeader::check(bytes, number, self.seed).map_err(damage)?;
        let expected = header.first.get() == row.first.to_native()
            && header.begins.get() == row.begins.to_native()
            && (header.begins_at.get() == 0) == (row.continues == 0)
            && header.decoded_bytes.get() == row.decoded_bytes.to_native()
            && header.stored_crc() == row.stored_crc.to_native();
        if !expected {
            return Err(damage(DamageKind::Misplaced));
        }
        Ok((header, stored))
    }
}

/// Returns whether a block's records start where its header says, have consecutive indexes and fill
/// the block.
fn are_records_in_order(header: &BlockHeader, decoded: &[u8]) -> bool {
    let mut at = header.begins_at.get() as usize;
    let mut index = header.first.get().saturating_add(u64::from(at > 0));
    let mut begins = 0;
    while at < decoded.len() {
        let record = RecordHeader::read(&decoded[at..]);
        let Some((record, _)) = record.filter(|(record, _)| record.index.get() == index) else {
            return false;
        };
        at += record.before_payload();
        at += record.payload().min(decoded.len().saturating_sub(at));
        (index, begins) = (index.saturating_add(1), begins + 1);
    }
    begins == header.begins.get() && at == decoded.len()
}
