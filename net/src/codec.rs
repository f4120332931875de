//! Compression of a frame's bulk: one LZ4 block, with a bound on what it unpacks to.
//!
//! - Bulk is sent packed only where that is smaller.
//! - Unpacking writes into a buffer of the announced length, checked against the limits before; never beyond it.
//!
//! For long links: on a fast one it costs more than it saves. Every receiver unpacks, whatever the handshake agreed on.

use bytes::Bytes;
use lz4_flex::block::{
    CompressTable, compress_into_with_table, decompress_into, get_maximum_output_size,
};

use crate::frame::FrameError;

/// Packs bulk; keeps its tables and scratch between frames. One per connection that compresses.
pub struct Packer {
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
    /// The pieces in order as one packed block; `None` where it would not be shorter.
    pub fn pack(&mut self, pieces: &[Bytes]) -> Option<Bytes> {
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

/// Bulk of less than one transfer is not tried.
const THRIFTY_BYTES_MIN: usize = 128;
/// After bulk that hardly shrank, so many times its bytes are sent as they are.
const SPARED: usize = 32;

/// Packs bulk on a long link while that saves a quarter. Large batches come packed by their columns, and mostly do not.
#[derive(Debug, Default)]
pub(crate) struct ThriftyPacker {
    packer: Option<Packer>,
    /// Bytes until the next try.
    spared: usize,
}

impl ThriftyPacker {
    pub(crate) fn switch(&mut self, is_on: bool) {
        if is_on != self.packer.is_some() {
            self.packer = is_on.then(Packer::default);
        }
    }

    /// As [`Packer::pack`], for pieces of so many bytes.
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

/// Unpacks a block that must fill `raw` exactly.
pub fn unpack(packed: &[u8], raw: &mut [u8]) -> Result<(), FrameError> {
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
