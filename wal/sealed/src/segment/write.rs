//! Writes a segment from its entries, in steps of bounded work.
//!
//! - A call processes about as many uncompressed bytes as the caller allows, so a large entry is
//!   taken in several calls.
//! - A payload's checksum is verified before its first byte is taken, so corrupt data is never
//!   sealed.

use zerocopy::IntoBytes as _;

use crate::limits::{ENTRY_HEAD_MAX, ENTRY_PAYLOAD_MAX, SEGMENT_BLOCKS_MAX, TERM_RUNS_MAX};
use crate::merkle::{self, Hash};
use crate::segment::block::{BLOCK_HEADER_BYTES, Packer, Raw, is_array};
use crate::segment::columns::RECORD;
use crate::segment::footer::{BlockRow, Footer, TermRun, archive};
use crate::segment::record::{Entry, RecordHeader};
use crate::segment::{Envelope, Header, SEGMENT_ENVELOPE_BYTES, SegmentError, SegmentSpec};

/// The amount of an entry that a call of `append` took.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Taken {
    /// The entry was taken completely. Continue with the next entry.
    Whole,
    /// Only a part of the entry was taken. Pass the same entry again.
    Part,
}

/// A summary of a segment that was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentSummary {
    /// The index of the first entry.
    pub first: u64,
    /// The index of the last entry.
    pub last: u64,
    /// The size of the file in bytes.
    pub bytes: u64,
    /// The total size of all payloads in bytes.
    pub payload_bytes: u64,
    /// Root of the Merkle tree over the blocks.
    pub root: Hash,
}

/// An incremental writer of one sealed segment.
pub struct SegmentWriter {
    spec: SegmentSpec,
    header: Header,
    packer: Packer,
    raw: Raw,
    time_least: u64,
    time_most: u64,
    /// The number of payload bytes that the writer has consumed of the current entry, or `None` between entries.
    part: Option<usize>,
    next: u64,
    offset: u64,
    footer: Footer,
    /// The encoded footer and trailer, and how many of their bytes have been written. This is `None` until `finish` is
    /// called.
    tail: Option<(Vec<u8>, usize)>,
}

impl SegmentWriter {
    /// Starts a segment whose first entry has the index `first`.
    ///
    /// # Errors
    /// Returns [`SegmentError::Settings`] if a setting is out of bounds.
    pub fn new(spec: SegmentSpec, first: u64) -> Result<Self, SegmentError> {
        spec.check()?;
        Ok(Self {
            header: Header::new(&spec, first),
            packer: Packer::new(spec.codec, spec.columns),
            raw: Raw::default(),
            time_least: u64::MAX,
            time_most: 0,
            part: None,
            next: first,
            offset: 0,
            footer: Footer {
                group: spec.group,
                first,
                last: first,
                time_least: u64::MAX,
                time_most: 0,
                payload_bytes: 0,
                decoded_bytes: 0,
                root: [0; 32],
                terms: Vec::new(),
                blocks: Vec::new(),
                key_ids: spec.key_ids.clone(),
            },
            tail: None,
            spec,
        })
    }

    /// Returns the index that the next call of `append` must pass.
    #[must_use]
    pub const fn next_index(&self) -> u64 {
        self.next
    }

    /// Returns the number of file bytes written so far. Data that is buffered for the next block is
    /// not included.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.offset
    }

    /// Takes an entry, or about `budget` bytes of it, and appends the finished parts of the file to
    /// `out`.
    ///
    /// # Errors
    /// Returns the reason why the entry was refused. The segment is unchanged, and can still be
    /// finished unless an entry is partly taken.
    pub fn append(
        &mut self,
        entry: &Entry<'_>,
        budget: usize,
        out: &mut Vec<u8>,
    ) -> Result<Taken, SegmentError> {
        let mut at = match self.part {
            Some(at) if entry.index == self.next => at,
            _ => self.begin(entry, out)?,
        };
        let array = is_array(entry.payload.len());
        let mut room = budget.clamp(self.spec.block_bytes as usize, ENTRY_PAYLOAD_MAX);
        while at < entry.payload.len() {
            if room == 0 {
                self.part = Some(at);
                return Ok(Taken::Part);
            }
            let space = self.spec.block_bytes as usize - self.raw.bytes.len();
            let left = entry.payload.len() - at;
            let mut piece = left.min(space).min(room.next_multiple_of(RECORD));
            if piece < left {
                piece -= piece % RECORD;
            }
            if piece == 0 {
                self.write_block(out);
                (self.raw.first, self.raw.lead_array) = (entry.index, array);
                continue;
            }
            self.raw.put(&entry.payload[at..at + piece], array);
            (at, room) = (at + piece, room.saturating_sub(piece));
        }
        self.part = None;
        self.footer.last = self.next;
        self.next += 1;
        Ok(Taken::Whole)
    }

    /// Checks an entry, and puts everything of its record except the payload into a block.
    fn begin(&mut self, entry: &Entry<'_>, out: &mut Vec<u8>) -> Result<usize, SegmentError> {
        let index = entry.index;
        if index != self.next || self.part.is_some() || self.tail.is_some() {
            let expected = self.next;
            return Err(SegmentError::Order {
                expected,
                found: index,
            });
        }
        let term = self.footer.terms.last().map(|run| run.term);
        if let Some(before) = term.filter(|before| *before > entry.term) {
            let found = entry.term;
            return Err(SegmentError::Term {
                index,
                before,
                found,
            });
        }
        if entry.head.len() > ENTRY_HEAD_MAX || entry.payload.len() > ENTRY_PAYLOAD_MAX {
            return Err(SegmentError::TooLarge { index });
        }
        let blocks = entry.payload.len() / self.spec.block_bytes as usize + 2;
        let full = self.footer.blocks.len() + blocks > SEGMENT_BLOCKS_MAX as usize
            || self.footer.terms.len() == TERM_RUNS_MAX
            || index == u64::MAX;
        if full {
            return Err(SegmentError::Full);
        }
        if crc32fast::hash(entry.payload) != entry.payload_crc {
            return Err(SegmentError::Payload { index });
        }
        let record = RecordHeader::new(entry);
        let space = self.spec.block_bytes as usize - self.raw.bytes.len();
        if record.before_payload() + entry.payload.len().min(RECORD) > space {
            self.write_block(out);
        }
        if self.raw.bytes.is_empty() {
            self.raw.first = index;
        }
        self.raw.begins += 1;
        self.raw
            .begins_at
            .get_or_insert(self.raw.bytes.len() as u32);
        self.raw.put(record.as_bytes(), false);
        self.raw.put(entry.head, false);
        if term != Some(entry.term) {
            let (first, term) = (index, entry.term);
            self.footer.terms.push(TermRun { first, term });
        }
        self.time_least = self.time_least.min(entry.time);
        self.time_most = self.time_most.max(entry.time);
        self.footer.payload_bytes += entry.payload.len() as u64;
        Ok(0)
    }

    fn write_block(&mut self, out: &mut Vec<u8>) {
        if self.offset == 0 {
            out.extend_from_slice(self.header.as_bytes());
            self.offset = self.header.as_bytes().len() as u64;
        }
        let start = out.len();
        let number = self.footer.blocks.len() as u32;
        let header = self.packer.pack(&self.raw, number, self.header.seed(), out);
        let bytes = (BLOCK_HEADER_BYTES + header.stored_bytes.get() as usize) as u32;
        self.footer.blocks.push(BlockRow {
            offset: self.offset,
            first: self.raw.first,
            begins: self.raw.begins,
            continues: u8::from(self.raw.begins_at != Some(0)),
            bytes,
            decoded_bytes: header.decoded_bytes.get(),
            stored_crc: header.stored_crc(),
            time_least: self.time_least,
            time_most: self.time_most,
            leaf: merkle::leaf(&[self.header.as_bytes(), &out[start..]]),
        });
        self.offset += u64::from(bytes);
        let footer = &mut self.footer;
        footer.decoded_bytes += self.raw.bytes.len() as u64;
        footer.time_least = footer.time_least.min(self.time_least);
        footer.time_most = footer.time_most.max(self.time_most);
        (self.time_least, self.time_most) = (u64::MAX, 0);
        self.raw.clear();
    }

    /// Completes the file by appending about `budget` bytes per call to `out`. Returns true when
    /// the file is complete.
    ///
    /// # Errors
    /// Returns [`SegmentError::Empty`] if no entry was taken, and [`SegmentError::Order`] if the
    /// last entry was taken only in part.
    pub fn finish(&mut self, budget: usize, out: &mut Vec<u8>) -> Result<bool, SegmentError> {
        if self.next == self.header.first() && self.part.is_none() {
            return Err(SegmentError::Empty);
        }
        if self.part.is_some() {
            let (expected, found) = (self.next, self.next + 1);
            return Err(SegmentError::Order { expected, found });
        }
        let Some((tail, written)) = &mut self.tail else {
            if !self.raw.bytes.is_empty() {
                self.write_block(out);
            }
            let leaves: Vec<Hash> = self.footer.blocks.iter().map(|row| row.leaf).collect();
            self.footer.root = merkle::root(&leaves);
            let mut tail = archive(&self.footer);
            let bytes = self.offset + (tail.len() + SEGMENT_ENVELOPE_BYTES) as u64;
            let (seed, last) = (self.header.seed(), self.footer.last);
            let envelope = Envelope::new(seed, &tail, bytes, last, leaves.len() as u32);
            tail.extend_from_slice(envelope.as_bytes());
            self.tail = Some((tail, 0));
            return Ok(false);
        };
        let slice = &tail[*written..];
        let slice = &slice[..slice.len().min(budget.max(SEGMENT_ENVELOPE_BYTES))];
        out.extend_from_slice(slice);
        *written += slice.len();
        self.offset += slice.len() as u64;
        Ok(*written == tail.len())
    }

    /// Returns a summary of the segment. It is valid once the file is complete.
    #[must_use]
    pub const fn summary(&self) -> SegmentSummary {
        SegmentSummary {
            first: self.footer.first,
            last: self.footer.last,
            bytes: self.offset,
            payload_bytes: self.footer.payload_bytes,
            root: self.footer.root,
        }
    }
}
