//! Computes a block's `records_crc`, the CRC-32 over the `header_crc` words of its records.
//!
//! This is on the hot path. The words are buffered before they are hashed, because hashing four bytes costs about as
//! much as hashing many.

use crc32fast::Hasher;

/// The number of bytes that are buffered for one call of the hasher.
const GATHERED_BYTES: usize = 64;

/// The running checksum over the words added so far.
#[derive(Clone)]
pub(crate) struct Chain {
    hasher: Hasher,
    gathered: [u8; GATHERED_BYTES],
    bytes: usize,
}

impl Chain {
    pub(crate) fn new() -> Self {
        Self {
            hasher: Hasher::new(),
            gathered: [0; GATHERED_BYTES],
            bytes: 0,
        }
    }

    #[inline]
    pub(crate) fn add(&mut self, header_crc: u32) {
        self.gathered[self.bytes..self.bytes + 4].copy_from_slice(&header_crc.to_le_bytes());
        self.bytes += 4;
        if self.bytes == GATHERED_BYTES {
            self.hasher.update(&self.gathered);
            self.bytes = 0;
        }
    }

    pub(crate) fn finalize(mut self) -> u32 {
        self.hasher.update(&self.gathered[..self.bytes]);
        self.hasher.finalize()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gathered_words_hash_as_one_stream() {
        let mut chain = Chain::new();
        let mut stream = Vec::new();
        for word in 0..100_u32 {
            assert_eq!(chain.clone().finalize(), crc32fast::hash(&stream), "{word}");
            let word = word.wrapping_mul(0x9E37_79B9);
            chain.add(word);
            stream.extend_from_slice(&word.to_le_bytes());
        }
    }
}
