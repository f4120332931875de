//! Finds and zeroes the encryption keys of erased data in the entries of sealed segments.
//!
//! - A redacted entry keeps its index, its term and its head. Only its payload and checksum change.
//! - An entry from below format level 7 has no keys, so its erased plaintext is overwritten (*blanked*). It would then
//!   replay to another state. A flag in its head says so, and stays with every copy of the entry.

use std::collections::BTreeMap;

use machine::ids::Index;
use machine::levels::Features;
use machine::redaction::Redactor;
use machine::state_machine::Command;
use sealed::{OwnedEntry, SegmentReader};
use xxhash_rust::xxh3::xxh3_64;
use zerocopy::IntoBytes;

use crate::group::entry::{EntryHead, EntryHeadError, EntryKind};
use crate::group::packing::repack;

/// The erasures in a group's log, as a map from the hash of a key owner (such as an account) to a *stamp*. The stamp is
/// a number that changes whenever more of that owner's keys are erased.
#[derive(Clone, Debug)]
pub struct Erased(BTreeMap<u32, u32>);

impl Erased {
    /// Returns the stamps of a group's erasures.
    #[must_use]
    pub fn of(redactor: &dyn Redactor, group: u64) -> Self {
        let mut stamps = BTreeMap::<u32, u32>::new();
        for (owner, time) in redactor.erasures(group) {
            let stamp = stamps.entry(hash_of(owner)).or_default();
            *stamp = stamp.wrapping_add(hash_of(time.into()));
        }
        Self(stamps)
    }

    /// Returns true if the group has no erasures.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn stamp(&self, hash: u32) -> u32 {
        self.0.get(&hash).copied().unwrap_or(0)
    }
}

fn hash_of(value: u128) -> u32 {
    xxh3_64(&value.to_le_bytes()) as u32
}

/// The hashes of the owners (such as accounts) of the keys in a segment. Each hash is stored with the stamp that
/// [`Erased`] had for it when the segment was scanned.
///
/// The segment need not be scanned again until one of these stamps changes.
#[derive(Clone, Debug, Default)]
pub struct Owners {
    stamps: Vec<(u32, u32)>,
    /// The index of the last entry that contains erased data as plaintext, or 0.
    pub last_in_clear: u64,
}

impl Owners {
    /// Adds the owners of the keys in a group's entry, and returns whether one of these keys is erased.
    ///
    /// # Errors
    /// Fails if the entry cannot be parsed.
    pub fn scan(
        &mut self,
        redactor: &dyn Redactor,
        erased: &Erased,
        group: u64,
        entry: &OwnedEntry,
    ) -> Result<bool, EntryHeadError> {
        let (mut room, mut has_erased_keys) = (Vec::new(), false);
        let Some((head, command)) = command_of(entry, &mut room)? else {
            return Ok(false);
        };
        let keys = redactor.keys(head.level, command.operation, command.payload);
        let mut needs_blanks = false;
        for key in keys
            .iter()
            .filter(|key| key.is_clear() || key.is_in(command.payload))
        {
            let hash = hash_of(key.owner);
            self.stamps.push((hash, erased.stamp(hash)));
            match redactor.is_erased(group, entry.index, key) {
                true if key.is_clear() => needs_blanks = true,
                is_erased => has_erased_keys |= is_erased,
            }
        }
        if needs_blanks && redactor.blank(group, head.level, command).is_some() {
            self.last_in_clear = entry.index;
        }
        Ok(has_erased_keys)
    }

    /// Returns whether the segment may contain a key that has been erased since the segment was
    /// scanned.
    #[must_use]
    pub fn may_have(&self, erased: &Erased) -> bool {
        (self.stamps.iter()).any(|(hash, stamp)| erased.stamp(*hash) != *stamp)
    }
}

/// Zeroes the erased keys of a group's entry.
///
/// # Errors
/// Fails if the entry cannot be parsed. It is then unchanged.
pub fn redact(
    redactor: &dyn Redactor,
    group: u64,
    entry: &mut OwnedEntry,
) -> Result<(), EntryHeadError> {
    rewrite(entry, |level, command| {
        redactor.redact(group, level, command)
    })
    .map(drop)
}

/// Zeroes the erased data that a group's entry contains as plaintext, and flags the entry if that changes it.
pub(crate) fn blank(
    redactor: &dyn Redactor,
    group: u64,
    entry: &mut OwnedEntry,
) -> Result<(), EntryHeadError> {
    let change = |level, command: Command<'_>| redactor.blank(group, level, command);
    if let Some(head) = rewrite(entry, change)? {
        entry.head = head.blanked(true).as_bytes().to_vec();
    }
    Ok(())
}

/// Returns whether an entry is blanked, and so must not be applied.
pub(crate) fn is_blanked(entry: &OwnedEntry) -> bool {
    EntryHead::parse(&entry.head).is_ok_and(|head| head.is_blanked())
}

/// Returns the indexes of a segment's blanked entries. A group's format level never falls, so the search ends at the
/// first entry whose level has no plaintext.
#[must_use]
pub fn blanked_in(segment: &SegmentReader<&[u8]>) -> Vec<u64> {
    let is_encrypted = |head: EntryHead| Features::of(head.level).encrypted_attachments;
    let entries = segment.entries(0).map_while(Result::ok);
    let old = entries.take_while(|entry| !EntryHead::parse(&entry.head).is_ok_and(is_encrypted));
    old.filter(is_blanked).map(|entry| entry.index).collect()
}

/// Replaces an entry's payload by the result of `change`, which gets the entry's format level and
/// its unpacked command. Returns the entry's head if the payload was replaced.
fn rewrite(
    entry: &mut OwnedEntry,
    change: impl FnOnce(u8, Command<'_>) -> Option<Vec<u8>>,
) -> Result<Option<EntryHead>, EntryHeadError> {
    let mut room = Vec::new();
    let Some((head, command)) = command_of(entry, &mut room)? else {
        return Ok(None);
    };
    let Some(mut payload) = change(head.level, command) else {
        return Ok(None);
    };
    if head.is_packed() {
        let packed = repack(&payload).ok_or(EntryHeadError::Packing)?;
        // The segment may become the only copy of the entry, so prove that it can be unpacked.
        if head.unpack(&packed, 0, &mut room)?.0 != payload {
            return Err(EntryHeadError::Packing);
        }
        payload = packed;
    }
    (entry.payload_crc, entry.payload) = (crc32fast::hash(&payload), payload);
    Ok(Some(head))
}

/// Returns whether two entries are equal, apart from erased keys that were zeroed in only one of them. If one is
/// blanked, only the terms and the heads are compared.
pub(crate) fn are_copies(redactor: Option<&dyn Redactor>, entries: [&OwnedEntry; 2]) -> bool {
    let without_keys = |entry: &OwnedEntry| {
        let mut room = Vec::new();
        let (head, command) = command_of(entry, &mut room).ok()??;
        let zeroed = redactor?.without_keys(head.level, command.operation, command.payload);
        Some(zeroed.unwrap_or_else(|| command.payload.to_vec()))
    };
    let [one, other] = entries;
    if is_blanked(one) || is_blanked(other) {
        let bare = |entry: &OwnedEntry| {
            let head = EntryHead::parse(&entry.head).ok()?.blanked(false);
            Some((entry.term, head.as_bytes().to_vec()))
        };
        return bare(one) == bare(other);
    }
    (one.term, &one.head) == (other.term, &other.head)
        && (one.payload_crc == other.payload_crc
            || without_keys(one).is_some_and(|own| Some(own) == without_keys(other)))
}

/// Returns an entry's head and its unpacked command, unless the entry is not a command.
fn command_of<'a>(
    entry: &'a OwnedEntry,
    room: &'a mut Vec<u8>,
) -> Result<Option<(EntryHead, Command<'a>)>, EntryHeadError> {
    let head = EntryHead::parse(&entry.head)?;
    let command = Command {
        index: Index(entry.index),
        time: head.time.get(),
        operation: head.operation,
        payload: head.unpack(&entry.payload, entry.payload_crc, room)?.0,
    };
    Ok((head.kind() == EntryKind::Command).then_some((head, command)))
}

#[cfg(test)]
mod tests {
    use machine::redaction::{KeyPlace, SnapshotRedaction};

    use super::*;

    /// A redactor for payloads whose first byte is a key.
    struct FirstByte;

    impl Redactor for FirstByte {
        fn keys(&self, _: u8, _: u8, _: &[u8]) -> Vec<KeyPlace> {
            vec![KeyPlace {
                owner: 1,
                bytes: 0..1,
                version: 0,
                fingerprint: [0; 8],
            }]
        }

        fn is_erased(&self, _: u64, _: u64, _: &KeyPlace) -> bool {
            true
        }

        fn blank(&self, _: u64, _: u8, _: Command<'_>) -> Option<Vec<u8>> {
            Some(vec![0; 2])
        }

        fn erasures(&self, _: u64) -> Vec<(u128, u64)> {
            vec![(1, 1)]
        }

        fn snapshot(&self, _: u64) -> Box<dyn SnapshotRedaction + '_> {
            unreachable!("the test has no snapshots")
        }
    }

    fn entry(time: u64, plain: &[u8]) -> OwnedEntry {
        let (head, packed) = (EntryHead::command(Index(0), time, 1, 1, 1), repack(plain));
        let head = packed.as_ref().map_or(head, |_| head.packed());
        let payload = packed.unwrap_or_else(|| plain.to_vec());
        OwnedEntry {
            index: 1,
            term: 1,
            time,
            head: head.as_bytes().to_vec(),
            payload_crc: crc32fast::hash(&payload),
            payload,
        }
    }

    #[test]
    fn an_entry_is_a_copy_of_another_only_if_they_differ_in_nothing_but_keys() {
        for bytes in [2, 1_024] {
            let mut plain = vec![7; bytes];
            let (original, later) = (entry(5, &plain), entry(6, &plain));
            let mut redacted = original.clone();
            redact(&FirstByte, 0, &mut redacted).unwrap();
            plain[1] = 8;
            let is_copy = |other: &OwnedEntry| are_copies(Some(&FirstByte), [&original, other]);
            assert!(redacted != original && is_copy(&redacted));
            assert!(!is_copy(&later) && !is_copy(&entry(5, &plain)));
            assert!(are_copies(None, [&original; 2]) && !are_copies(None, [&original, &redacted]));
        }
    }

    #[test]
    fn a_blanked_entry_says_so_and_remains_a_copy_of_its_original() {
        let (original, later) = (entry(5, &[7; 2]), entry(6, &[7; 2]));
        let mut changed = original.clone();
        redact(&FirstByte, 0, &mut changed).unwrap();
        assert!(!is_blanked(&changed));
        blank(&FirstByte, 0, &mut changed).unwrap();
        assert!(is_blanked(&changed));
        assert!(are_copies(None, [&changed, &original]) && !are_copies(None, [&changed, &later]));
    }
}
