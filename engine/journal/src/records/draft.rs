//! The records of one chapter while they are in memory.
//!
//! This file is on the path of every appended record. An append only copies bytes and hashes the keys. The keys are
//! sorted when a search first needs them, because most records are written to their chapter before any search.

use core::ops::{ControlFlow, Range};
use std::sync::{Mutex, PoisonError};

use zerocopy::little_endian::U32;

use crate::chapter::block_index::{BLOCK, Block};
use crate::chapter::hash_index::joined;
use crate::chapter::key::{Key, each};
use crate::limits::{KEYS_MAX, RECORD_BYTES_MAX};
use crate::records::chapter_format::Entries;
use crate::records::entry::{index_key, push_key, push_record};

#[derive(Default)]
pub(crate) struct Draft {
    /// The position of the first record.
    pub(crate) first: u64,
    /// The journal's digest before the first record.
    pub(crate) digest_before: u128,
    /// The encoded records, one after the other. The next field has the offset of each.
    pub(crate) bytes: Vec<u8>,
    pub(crate) starts: Vec<U32>,
    /// The hash of each key, [`joined`] with the slot of its record.
    pub(crate) keys: Vec<u64>,
    /// An index over each [`BLOCK`] of `keys`. The indexes are built lazily, when a search needs them.
    blocks: Mutex<Vec<Block>>,
}

impl Draft {
    /// Appends a record and returns its entry. If the record is too large, it changes nothing.
    #[inline]
    pub(crate) fn push(
        &mut self,
        keys: impl IntoIterator<Item: AsRef<[u8]>>,
        record: &[u8],
    ) -> Option<&[u8]> {
        let (start, known, slot) = (self.bytes.len(), self.keys.len(), self.starts.len() as u32);
        let mut room = RECORD_BYTES_MAX.checked_sub(record.len())?;
        for key in keys {
            let key = key.as_ref();
            if key.len() > room || self.keys.len() - known == KEYS_MAX {
                self.bytes.truncate(start);
                self.keys.truncate(known);
                return None;
            }
            room -= key.len();
            push_key(key, &mut self.bytes);
            self.keys.push(joined(index_key(key).hash(), slot));
        }
        push_record(record, &mut self.bytes);
        self.starts.push((start as u32).into());
        Some(&self.bytes[start..])
    }

    /// Returns the position after the last record.
    #[inline]
    pub(crate) const fn end(&self) -> u64 {
        self.first + self.starts.len() as u64
    }

    pub(crate) fn entries(&self) -> Entries<'_> {
        Entries {
            first: self.first,
            bytes: &self.bytes,
            starts: &self.starts,
        }
    }

    /// Returns a copy that has only the entries. The copy cannot be searched by key.
    pub(crate) fn copy_entries(&self) -> Self {
        Self {
            bytes: self.bytes.clone(),
            starts: self.starts.clone(),
            ..Self::default()
        }
    }

    /// Removes the records, and keeps their memory.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.starts.clear();
        self.keys.clear();
        self.blocks = Mutex::default();
    }

    /// Calls `visit` for each of these slots whose record may have the key, until `visit` breaks. A slot is a record's
    /// index in this draft.
    ///
    /// The slots are visited forwards or backwards. The same slot may be visited twice in succession.
    pub(crate) fn visit(
        &self,
        key: Key,
        slots: Range<usize>,
        reversed: bool,
        visit: impl FnMut(usize) -> ControlFlow<()>,
    ) -> ControlFlow<()> {
        let keys = &self.keys[..];
        let first_of = |slot: usize| keys.partition_point(|one| (*one as u32 as usize) < slot);
        let wanted = first_of(slots.start)..first_of(slots.end);
        let end = wanted.end.div_ceil(BLOCK).min(keys.len() / BLOCK);
        let mut blocks = self.blocks.lock().unwrap_or_else(PoisonError::into_inner);
        for number in blocks.len()..end {
            let own = keys[number * BLOCK..][..BLOCK].iter().zip(0..);
            let own = Vec::from_iter(own.map(|(one, nth)| joined(hash_in(*one), nth)));
            blocks.push(Block::deal(&own));
        }
        let blocks = &blocks[..];
        let sorted = (wanted.start / BLOCK..end).flat_map(|number| {
            blocks[number]
                .find(key)
                .map(move |nth| number * BLOCK + nth)
        });
        let newest = (end * BLOCK..wanted.end).filter(|at| hash_in(keys[*at]) == key.hash());
        let found = sorted.chain(newest).filter(|at| wanted.contains(at));
        each(found.map(|at| keys[at] as u32 as usize), reversed, visit)
    }
}

const fn hash_in(joined: u64) -> u32 {
    (joined >> u32::BITS) as u32
}
