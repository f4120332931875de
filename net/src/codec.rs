//! LZ4 compression of a frame's bulk, which is its payload.
//!
//! Compression is meant for slow, long-distance links. On a fast link it costs more time than it
//! saves.
//!
//! - The bulk is sent compressed, as one LZ4 block, only if that makes it smaller.
//! - Decompression never writes beyond the length in the frame's header, which was checked against
//!   the limits.
//! - Every receiver accepts compressed frames, whichever codec the handshake agreed on.

use bytes::Bytes;
use lz4_flex::block::{
    CompressTable, compress_into_with_table, decompress_into, get_maximum_output_size,
};

use crate::frame::FrameError;

/// An LZ4 compressor that reuses its hash table and scratch buffers across frames. Each compressing
/// connection has one.
pub(crate) struct Packer {
    table: CompressTable,
    joined: Vec<u8>,
    packed: Vec<u8>,
}

impl Default for Packer {
    fn default() -> Packer {
        Packer {
            table: CompressTable::large(),
            joined: Vec::new(),
            packed: Vec::new(),
        }
    }
}

impl std::fmt::Debug for Packer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Packer").finish_non_exhaustive()
    }
}

impl Packer {
    /// Compresses the concatenated pieces into one block. Returns `None` if that would not be
    /// shorter.
    pub(crate) fn pack(&mut self, pieces: &[Bytes]) -> Option<Bytes> {
        let raw: &[u8] = match pieces {
            [only] => only,
            _ => {
                self.joined.clear();
                for piece in pieces {
                    self.joined.extend_from_slice(piece);
                }
                &self.joined
            }
        };
        let most = get_maximum_output_size(raw.len());
        if self.packed.len() < most {
            self.packed.resize(most, 0);
        }
        let packed_len = compress_into_with_table(raw, &mut self.packed, &mut self.table)
            .expect("the output has room for the worst case");
        (packed_len < raw.len()).then(|| Bytes::copy_from_slice(&self.packed[..packed_len]))
    }
}

/// The smallest payload that adaptive compression tries to compress, in bytes. It is the size of
/// one transfer.
const THRIFTY_BYTES_MIN: usize = 128;
/// The backoff factor of adaptive compression. If a payload of `n` bytes hardly shrank, the next `SPARED * n` bytes are
/// sent uncompressed.
const SPARED: usize = 32;

/// An adaptive compressor for long-distance links, which compresses only while that saves at least a quarter of the
/// bytes. Large batches are already packed by column, and usually save less.
#[derive(Debug, Default)]
pub(crate) struct ThriftyPacker {
    packer: Option<Packer>,
    /// The number of bytes to send uncompressed before compression is tried again.
    spared: usize,
}

impl ThriftyPacker {
    pub(crate) fn switch(&mut self, is_on: bool) {
        if is_on != self.packer.is_some() {
            self.packer = is_on.then(Packer::default);
        }
    }

    /// Acts as [`Packer::pack`] for pieces with a total size of `bytes`, but also returns `None`
    /// while compression is off or does not pay.
    #[inline]
    pub(crate) fn pack(&mut self, pieces: &[Bytes], bytes: usize) -> Option<Bytes> {
        let packer = self
            .packer
            .as_mut()
            .filter(|_| bytes >= THRIFTY_BYTES_MIN)?;
        if self.spared > 0 {
            self.spared = self.spared.saturating_sub(bytes);
            return None;
        }
        let packed = packer
            .pack(pieces)
            .filter(|packed| packed.len() <= bytes / 4 * 3);
        if packed.is_none() {
            self.spared = SPARED * bytes;
        }
        packed
    }
}

/// Decompresses a block, which must fill `raw` exactly.
pub(crate) fn unpack(packed: &[u8], raw: &mut [u8]) -> Result<(), FrameError> {
    match decompress_into(packed, raw) {
        Ok(len) if len == raw.len() => Ok(()),
        Ok(_) | Err(_) => Err(FrameError::Unpack),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_link_is_compressed_while_that_pays() {
        let (zeros, distinct) = ([Bytes::from(vec![0; 256])], [(0..=255).collect()]);
        let mut packer = ThriftyPacker::default();
        assert_eq!(packer.pack(&zeros, 256), None);
        packer.switch(true);
        assert_eq!(packer.pack(&distinct, 256), None);
        assert_eq!(
            (0..99).position(|_| packer.pack(&zeros, 256).is_some()),
            Some(SPARED)
        );
    }

    #[test]
    fn round_trip_and_bounds() {
        let mut packer = Packer::default();
        let pieces = [Bytes::from(vec![7; 5000]), Bytes::from(vec![9; 70_000])];
        let packed = packer.pack(&pieces).expect("runs shrink");
        let mut raw = vec![0; 75_000];
        assert_eq!(unpack(&packed, &mut raw), Ok(()));
        assert_eq!(raw, pieces.concat());
        assert_eq!(unpack(&packed, &mut raw[..74_999]), Err(FrameError::Unpack));
        assert_eq!(
            unpack(&packed, &mut vec![0; 75_001]),
            Err(FrameError::Unpack)
        );
        assert_eq!(
            unpack(&packed[..packed.len() - 1], &mut raw),
            Err(FrameError::Unpack)
        );
        let mut state = 1u64;
        let mut byte = || {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 56) as u8
        };
        let noise: Vec<u8> = (0..4096).map(|_| byte()).collect();
        assert!(
            packer.pack(&[Bytes::from(noise)]).is_none(),
            "noise does not shrink"
        );
    }
}
