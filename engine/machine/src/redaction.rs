//! Redaction, which removes the encryption keys of erased data from stored log entries and snapshots.
//!
//! - A redaction overwrites keys with zeros, and changes no length.
//! - Redacted entries and snapshots lead to the same replies to writes and to the same digests as the originals.
//! - Redacting twice changes nothing more.
//! - Old formats store the data as plaintext. Such data can only be *blanked* (overwritten with zeros), after which the
//!   entry can no longer be replayed.

use std::ops::Range;

use crate::state_machine::{Command, RestoreError};

/// The location of an encryption key in the payload of a log entry. The key may already be zeroed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPlace {
    /// The id of the record whose data the key encrypts.
    pub owner: u128,
    /// The position of the key in the unpacked payload. The range is empty if the entry stores the data as plaintext.
    pub bytes: Range<usize>,
    /// The entry's condition: it stores its data only if the owner's data has not changed after this time.
    pub version: u64,
    /// A hash that distinguishes this data from other versions of the owner's data.
    pub fingerprint: [u8; 8],
}

impl KeyPlace {
    /// Returns whether the entry stores the data as plaintext. The data can then be erased only by zeroing it or by
    /// removing the entry.
    #[must_use]
    pub fn is_clear(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Returns whether the payload still has the key.
    #[must_use]
    pub fn is_in(&self, payload: &[u8]) -> bool {
        payload[self.bytes.clone()].iter().any(|byte| *byte != 0)
    }
}

/// A list of erasures, and the code that finds their keys in a state machine's entries and snapshots. It does not refer
/// to the state, so another thread can use it.
pub trait Redactor: Send + Sync {
    /// Returns all keys in the unpacked payload of an entry that has this format level.
    fn keys(&self, level: u8, operation: u8, payload: &[u8]) -> Vec<KeyPlace>;

    /// Returns whether an erasure covers a key in the entry at `index` of a group's log.
    fn is_erased(&self, group: u64, index: u64, key: &KeyPlace) -> bool;

    /// Returns an entry's unpacked payload with its erased plaintext overwritten by zeros, or `None` if that changes
    /// nothing.
    fn blank(&self, group: u64, level: u8, command: Command<'_>) -> Option<Vec<u8>>;

    /// Returns the owners that have erased keys in a group's log or snapshots, each with the time of its latest erasure.
    fn erasures(&self, group: u64) -> Vec<(u128, u64)>;

    /// Starts to redact one snapshot of a group.
    fn snapshot(&self, group: u64) -> Box<dyn SnapshotRedaction + '_>;

    /// Returns an entry's unpacked payload without its erased keys, or `None` if that changes nothing.
    fn redact(&self, group: u64, level: u8, command: Command<'_>) -> Option<Vec<u8>> {
        let mut keys = self.keys(level, command.operation, command.payload);
        keys.retain(|key| self.is_erased(group, command.index.0, key));
        without(&keys, command.payload)
    }

    /// Returns an entry's unpacked payload without any key, or `None` if that changes nothing.
    fn without_keys(&self, level: u8, operation: u8, payload: &[u8]) -> Option<Vec<u8>> {
        without(&self.keys(level, operation, payload), payload)
    }
}

/// The redaction of one snapshot, which arrives in pieces of any size.
pub trait SnapshotRedaction {
    /// Takes the next piece, and appends redacted bytes to `out`. The output lags behind the input, and has
    /// caught up after the last piece.
    ///
    /// # Errors
    /// Fails if the snapshot is damaged, so that damaged bytes never get a new, valid checksum.
    fn push(&mut self, piece: &[u8], out: &mut Vec<u8>) -> Result<(), RestoreError>;

    /// Returns whether the output differs from the input.
    ///
    /// # Errors
    /// Fails if the snapshot is incomplete.
    fn finish(&self) -> Result<bool, RestoreError>;

    /// Returns whether the output still has erased data or their keys, because the snapshot's format needs them.
    fn keeps_erased_data(&self) -> bool {
        false
    }
}

/// Returns a payload with these keys zeroed, or `None` if that changes nothing.
fn without(keys: &[KeyPlace], payload: &[u8]) -> Option<Vec<u8>> {
    let mut copy = None;
    for key in keys.iter().filter(|key| key.is_in(payload)) {
        copy.get_or_insert_with(|| payload.to_vec())[key.bytes.clone()].fill(0);
    }
    copy
}
