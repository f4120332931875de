//! The stored form of one record, which is the same in memory, in a snapshot and in a chapter.
//!
//! ```text
//! for each key    its length plus one (LEB128), and its bytes
//! 0               one byte
//! record          all remaining bytes
//! ```

use xxhash_rust::xxh3::xxh3_64;

use crate::chapter::key::Key;
use crate::limits::{KEYS_MAX, RECORD_BYTES_MAX};

/// The most bytes that the length of a key takes.
const LENGTH_BYTES_MAX: usize = 3;

const _: () = assert!(RECORD_BYTES_MAX + 1 < 1 << (7 * LENGTH_BYTES_MAX));

/// The size of the largest entry.
pub(crate) const ENTRY_BYTES_MAX: usize = RECORD_BYTES_MAX + KEYS_MAX * LENGTH_BYTES_MAX + 1;

/// A record of a journal, which is read in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The number of records that were appended before this one.
    pub position: u64,
    /// The bytes that were appended. They have no alignment.
    pub bytes: &'a [u8],
    keys: &'a [u8],
}

impl<'a> Record<'a> {
    /// Returns `None` unless the bytes are an entry.
    pub(crate) fn parse(position: u64, entry: &'a [u8]) -> Option<Self> {
        let mut rest = entry;
        while *rest.first()? != 0 {
            rest = split_key(rest)?.1;
        }
        Some(Self {
            position,
            bytes: &rest[1..],
            keys: &entry[..entry.len() - rest.len()],
        })
    }

    /// Returns the bytes that the record and its keys take.
    pub(crate) const fn size(&self) -> usize {
        self.keys.len() + self.bytes.len()
    }

    /// Returns the keys with which the record was appended, in their order.
    pub fn keys(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let mut rest = self.keys;
        core::iter::from_fn(move || {
            let (key, later) = split_key(rest)?;
            rest = later;
            Some(key)
        })
    }
}

/// Returns the hash under which a chapter's index lists a key.
#[inline]
pub(crate) fn index_key(key: &[u8]) -> Key {
    Key::of_hash(xxh3_64(key))
}

#[inline]
pub(crate) fn push_key(key: &[u8], to: &mut Vec<u8>) {
    let mut length = key.len() + 1;
    while length >= 0x80 {
        to.push(length as u8 | 0x80);
        length >>= 7;
    }
    to.push(length as u8);
    to.extend_from_slice(key);
}

#[inline]
pub(crate) fn push_record(record: &[u8], to: &mut Vec<u8>) {
    to.push(0);
    to.extend_from_slice(record);
}

/// Returns the key at the start of these bytes, and the bytes after it.
#[inline]
fn split_key(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut length = 0_usize;
    for (at, byte) in bytes.iter().take(LENGTH_BYTES_MAX).enumerate() {
        length |= usize::from(byte & 0x7f) << (7 * at);
        if byte & 0x80 == 0 {
            return bytes[at + 1..].split_at_checked(length.checked_sub(1)?);
        }
    }
    None
}
