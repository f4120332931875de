//! Zeroes the keys of erased data in the entries of sealed segments.
//!
//! A redacted entry keeps its index, its term and its head. Only its payload and checksum change.

use raft::redaction::{Redactor, without};
use sealed::OwnedEntry;
use xxhash_rust::xxh3::xxh3_64;

use crate::group::entry::{EntryHead, EntryHeadError, EntryKind};
use crate::group::packing::{Packed, repack};

/// A filter of the owners whose keys a segment has. It saves reading the segment for the erasures of others.
#[derive(Clone, Debug, Default)]
pub struct Owners(Vec<u32>);

impl Owners {
    /// Returns the filter of the owners that have erased keys in a group's log.
    #[must_use]
    pub fn erased(redactor: &dyn Redactor, group: u64) -> Erased {
        let bound = |owner| (hash_of(owner), redactor.erased_before(group, owner));
        let mut bounds = Vec::from_iter(redactor.owners(group).into_iter().map(bound));
        // The highest bound of each hash sorts first, and stays.
        bounds.sort_unstable_by_key(|(hash, before)| (*hash, u64::MAX - before));
        bounds.dedup_by_key(|(hash, _)| *hash);
        Erased(bounds)
    }

    /// Returns false if the segment, which begins at the index `first`, surely has no erased key.
    #[must_use]
    pub fn may_have(&self, erased: &Erased, first: u64) -> bool {
        self.0.iter().any(|hash| {
            let found = erased.0.binary_search_by_key(hash, |(hash, _)| *hash);
            found.is_ok_and(|nth| first < erased.0[nth].1)
        })
    }
}

/// The hashes of the owners with erasures, each with the index before which their keys are erased.
#[derive(Clone, Debug)]
pub struct Erased(Vec<(u32, u64)>);

impl Erased {
    /// Returns the index from which the log has no erased key.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.0.iter().map(|(_, before)| *before).max().unwrap_or(0)
    }
}

fn hash_of(owner: u128) -> u32 {
    xxh3_64(&owner.to_le_bytes()) as u32
}

/// Zeroes the erased keys of a group's entry, and returns whether that changed it. The owners of the keys that
/// it had are added to `owners`.
///
/// # Errors
/// Fails if the entry cannot be parsed. It is then unchanged.
pub fn redact(
    redactor: &dyn Redactor,
    group: u64,
    entry: &mut OwnedEntry,
    owners: &mut Owners,
) -> Result<bool, EntryHeadError> {
    let (head, mut room) = (EntryHead::parse(&entry.head)?, Vec::new());
    if head.kind() != EntryKind::Command {
        return Ok(false);
    }
    let plain = unpacked(&head, &entry.payload, &mut room)?;
    let mut keys = redactor.keys(head.level, head.operation, plain);
    keys.retain(|key| plain[key.bytes.clone()].iter().any(|byte| *byte != 0));
    owners.0.extend(keys.iter().map(|key| hash_of(key.owner)));
    keys.retain(|key| entry.index < redactor.erased_before(group, key.owner));
    let Some(mut payload) = without(&keys, plain) else {
        return Ok(false);
    };
    if head.is_packed() {
        let packed = repack(&payload).ok_or(EntryHeadError::Packing)?;
        // The segment may become the only copy of the entry, so prove that it can be unpacked.
        if unpacked(&head, &packed, &mut Vec::new())? != payload {
            return Err(EntryHeadError::Packing);
        }
        payload = packed;
    }
    (entry.payload_crc, entry.payload) = (crc32fast::hash(&payload), payload);
    Ok(true)
}

fn unpacked<'a>(
    head: &EntryHead,
    payload: &'a [u8],
    room: &'a mut Vec<u8>,
) -> Result<&'a [u8], EntryHeadError> {
    if !head.is_packed() {
        return Ok(payload);
    }
    let packed = Packed::parse(payload).ok_or(EntryHeadError::Packing)?;
    Ok(packed.unpack(room))
}
