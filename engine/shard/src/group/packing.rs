//! Packing, which compresses a payload by leaving out the bytes that all of its rows have in
//! common.
//!
//! A batch of transfers is an array of 128-byte rows, and most byte positions hold the same value
//! in every row. The leader packs the batch before it proposes it. The log, the peers, sealed
//! segments and the object store hold the packed form, while state machines and clients see the
//! original bytes.
//!
//! ```text
//! 0  u32  crc     CRC-32 of the original payload, as the client computed it
//! 4  u32  bytes   length of the original payload
//! 8       all complete rows except the last, in blocks of up to 512 rows (crate `rows`)
//!         the last complete row and any bytes after it, unchanged
//! ```
//!
//! The commands in an application's batch have no common length. From level 7 on, such a batch is compressed instead:
//! the highest bit of `bytes` is set, and one LZ4 block follows.
//!
//! - An entry's head says whether its payload is packed. A packed payload is validated once, when
//!   it arrives from a peer or is read from the log.
//! - A payload is packed only if that makes it at least a quarter smaller.

use bytes::Bytes;
use machine::state_machine::Command;
use rows::{BLOCK_ROWS, Block, ROW_BYTES};

use crate::group::entry::{Entry, EntryHead, EntryHeadError};
use crate::limits::PAYLOAD_BYTES_MAX;

/// The minimum number of rows that a payload must have to be packed.
const ROWS_MIN: usize = 4;

/// The number of leading rows that are sampled to estimate whether packing pays off.
const ROWS_TRIED: usize = 16;

/// The bit in the field `bytes` which says that an LZ4 block follows.
const COMPRESSED: u32 = 1 << 31;

/// Packs a payload whose checksum is `crc`. Returns `None` if that would save less than a quarter.
#[must_use]
pub fn pack(plain: &[u8], crc: u32) -> Option<Bytes> {
    let (all, _) = plain.as_chunks::<ROW_BYTES>();
    let (_, packed) = all.split_last().filter(|_| all.len() >= ROWS_MIN)?;
    let tried = &packed[..packed.len().min(ROWS_TRIED)];
    if !is_smaller(
        rows::packed_bytes(tried) - rows::HEADER_BYTES,
        size_of_val(tried),
    ) {
        return None;
    }
    let to = pack_rows(plain, packed, crc)?;
    is_smaller(to.len(), plain.len()).then(|| to.into())
}

/// Acts like [`pack`], but for a payload that has no rows.
#[must_use]
pub(crate) fn compress(plain: &[u8], crc: u32) -> Option<Bytes> {
    let bytes = u32::try_from(plain.len()).ok();
    let bytes = bytes.filter(|_| plain.len() >= ROWS_MIN * ROW_BYTES)? | COMPRESSED;
    let block = lz4_flex::block::compress(plain);
    let to = [&crc.to_le_bytes()[..], &bytes.to_le_bytes(), &block].concat();
    is_smaller(to.len(), plain.len()).then(|| to.into())
}

const fn is_smaller(bytes: usize, of: usize) -> bool {
    bytes <= of / 4 * 3
}

/// Packs a payload again after it was unpacked and modified, even if packing saves little.
pub(crate) fn repack(plain: &[u8]) -> Option<Vec<u8>> {
    let (_, packed) = plain.as_chunks::<ROW_BYTES>().0.split_last()?;
    pack_rows(plain, packed, crc32fast::hash(plain))
}

/// Returns the packed form of `plain`, which begins with the rows `packed`.
fn pack_rows(plain: &[u8], packed: &[[u8; ROW_BYTES]], crc: u32) -> Option<Vec<u8>> {
    let mut to = Vec::new();
    to.extend_from_slice(&crc.to_le_bytes());
    to.extend_from_slice(&u32::try_from(plain.len()).ok()?.to_le_bytes());
    for (number, rows) in packed.chunks(BLOCK_ROWS).enumerate() {
        rows::pack(rows, &mut to);
        if number == 0 {
            // The other blocks will be about as large as the first.
            let rest = to.len() * (packed.len() - rows.len()) / rows.len();
            to.reserve_exact(rest + rest / 8 + 2 * ROW_BYTES);
        }
    }
    to.extend_from_slice(&plain[size_of_val(packed)..]);
    Some(to)
}

/// A view of a packed payload that borrows its bytes.
#[derive(Clone, Copy, Debug)]
pub struct Packed<'a> {
    crc: u32,
    bytes: usize,
    is_compressed: bool,
    blocks: &'a [u8],
}

impl<'a> Packed<'a> {
    /// Parses and validates a packed payload. Returns `None` if it is malformed.
    #[must_use]
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let packed = Self::trusted(bytes)?;
        if packed.is_compressed {
            let is_whole = packed.decompress(&mut vec![0; packed.bytes]);
            return is_whole.then_some(packed);
        }
        let mut rest = packed.blocks;
        for rows in packed.rows_of_blocks() {
            rest = &rest[Block::parse(rest, rows)?.bytes()..];
        }
        (rest.len() == packed.rest_bytes()).then_some(packed)
    }

    /// Parses only the header of a packed payload that was validated earlier.
    fn trusted(bytes: &'a [u8]) -> Option<Self> {
        let (crc, rest) = bytes.split_first_chunk()?;
        let (bytes, blocks) = rest.split_first_chunk()?;
        let bytes = u32::from_le_bytes(*bytes);
        let packed = Self {
            crc: u32::from_le_bytes(*crc),
            bytes: (bytes & !COMPRESSED) as usize,
            is_compressed: bytes & COMPRESSED != 0,
            blocks,
        };
        ((ROWS_MIN * ROW_BYTES..=PAYLOAD_BYTES_MAX).contains(&packed.bytes)).then_some(packed)
    }

    /// Decompresses the LZ4 block, and returns whether the output has filled `plain` exactly.
    fn decompress(&self, plain: &mut [u8]) -> bool {
        lz4_flex::block::decompress_into(self.blocks, plain).is_ok_and(|bytes| bytes == self.bytes)
    }

    /// Returns the number of rows in each block.
    fn rows_of_blocks(&self) -> impl Iterator<Item = usize> + use<> {
        let rows = self.bytes / ROW_BYTES - 1;
        (0..rows)
            .step_by(BLOCK_ROWS)
            .map(move |first| BLOCK_ROWS.min(rows - first))
    }

    /// Returns the size of the payload's tail, which is stored unpacked after the blocks: the last full
    /// row and any bytes after it.
    const fn rest_bytes(&self) -> usize {
        ROW_BYTES + self.bytes % ROW_BYTES
    }

    /// Returns the checksum that the client computed over the original payload.
    #[must_use]
    pub(crate) const fn crc(&self) -> u32 {
        self.crc
    }

    /// Unpacks the original payload into the buffer `to` and returns it. The buffer grows as needed
    /// and never shrinks.
    ///
    /// # Panics
    /// If the payload was not validated.
    pub fn unpack<'b>(&self, to: &'b mut Vec<u8>) -> &'b [u8] {
        if to.len() < self.bytes {
            to.resize(self.bytes, 0);
        }
        let plain = &mut to[..self.bytes];
        if self.is_compressed {
            assert!(self.decompress(plain), "it was checked when it came here");
            return plain;
        }
        let (mut from, mut at) = (self.blocks, 0);
        for rows in self.rows_of_blocks() {
            let block = Block::parse(from, rows).expect("it was checked when it came here");
            let end = at + rows * ROW_BYTES;
            block.unpack(&mut plain[at..end]);
            (from, at) = (&from[block.bytes()..], end);
        }
        plain[at..].copy_from_slice(from);
        plain
    }
}

impl EntryHead {
    /// Returns a stored payload and its checksum `crc` as the client sent them. `room` is a buffer for unpacking.
    pub(crate) fn unpack<'a>(
        &self,
        payload: &'a [u8],
        crc: u32,
        room: &'a mut Vec<u8>,
    ) -> Result<(&'a [u8], u32), EntryHeadError> {
        if !self.is_packed() {
            return Ok((payload, crc));
        }
        let packed = Packed::parse(payload).ok_or(EntryHeadError::Packing)?;
        Ok((packed.unpack(room), packed.crc()))
    }
}

impl Entry {
    /// Returns the entry as a command for the state machine. `room` is a buffer for the unpacked payload.
    #[inline]
    pub(crate) fn command<'a>(&'a self, room: &'a mut Vec<u8>) -> Command<'a> {
        self.command_with(self.plain(room))
    }

    /// Returns the entry as a command, given its payload as the client sent it.
    #[inline]
    pub(crate) fn command_with<'a>(&self, plain: &'a [u8]) -> Command<'a> {
        Command {
            index: self.index,
            time: self.head.time.get(),
            operation: self.head.operation,
            payload: plain,
        }
    }

    /// Returns a view of the payload if it is packed.
    #[must_use]
    pub(crate) fn packed(&self) -> Option<Packed<'_>> {
        let packed = self
            .head
            .is_packed()
            .then(|| Packed::trusted(&self.payload));
        packed.map(|packed| packed.expect("it was checked when it came here"))
    }

    /// Returns the length of the payload as the client sent it.
    #[must_use]
    pub(crate) fn plain_bytes(&self) -> usize {
        self.packed()
            .map_or(self.payload.len(), |packed| packed.bytes)
    }

    /// Returns the payload as the client sent it. A packed payload is unpacked into the scratch
    /// buffer `room`.
    #[must_use]
    pub fn plain<'a>(&'a self, room: &'a mut Vec<u8>) -> &'a [u8] {
        match self.packed() {
            None => &self.payload,
            Some(packed) => packed.unpack(room),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Packed, compress, pack};

    /// Builds a payload of `rows` rows that differ only in their first two bytes, followed by
    /// `rest` more bytes.
    fn payload(rows: usize, rest: usize) -> Vec<u8> {
        let mut payload = vec![0; rows * 128 + rest];
        for (number, row) in payload.chunks_mut(128).enumerate() {
            let bytes = (number as u16 + 300).to_le_bytes();
            let given = row.len().min(2);
            row[..given].copy_from_slice(&bytes[..given]);
        }
        payload
    }

    #[test]
    fn a_batch_comes_back_as_it_was_whatever_follows_it() {
        for (rows, rest) in [(4, 0), (5, 127), (512, 1), (513, 4), (514, 0), (8_189, 128)] {
            let plain = payload(rows, rest);
            let packed = pack(&plain, 7).expect("rows that are nearly the same");
            assert!(packed.len() < plain.len() / 4 * 3);
            let read = Packed::parse(&packed).expect("just packed");
            let mut room = vec![0xAA; 1_000];
            assert_eq!((read.unpack(&mut room), read.crc()), (&plain[..], 7));
            for cut in [0, 7, 8, 100, packed.len() - 1] {
                assert!(Packed::parse(&packed[..cut]).is_none(), "{cut} bytes");
            }
            let more = [&packed[..], &[0]].concat();
            assert!(Packed::parse(&more).is_none(), "a byte too many");
        }
    }

    #[test]
    fn commands_of_any_length_come_back_and_no_damage_causes_a_panic() {
        let plain = String::from_iter((0..200).map(|number| format!("pay {number} to the bank;")));
        let packed = compress(plain.as_bytes(), 7).expect("commands that are nearly the same");
        let (read, mut room) = (Packed::parse(&packed).expect("just packed"), vec![0xAA; 9]);
        assert_eq!((read.unpack(&mut room), read.crc()), (plain.as_bytes(), 7));
        for at in 0..packed.len() {
            assert!(Packed::parse(&packed[..at]).is_none(), "{at} bytes");
            let mut damaged = packed.to_vec();
            damaged[at] ^= 0x55;
            if let Some(read) = Packed::parse(&damaged) {
                assert_eq!(read.unpack(&mut room).len(), plain.len());
            }
        }
        assert!(compress(&[0; 511], 0).is_none(), "too short");
    }

    #[test]
    fn what_would_not_shrink_stays_as_it_is() {
        let noise: Vec<u8> = (0..12_800_u32)
            .map(|byte| (byte.wrapping_mul(2_654_435_761) >> 13) as u8)
            .collect();
        assert!(pack(&noise, 0).is_none());
        assert!(pack(&payload(3, 0), 0).is_none(), "too few rows");
        assert!(pack(&[], 0).is_none());
    }
}
