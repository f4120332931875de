//! The removal of erased data's keys from stored log entries and snapshots.
//!
//! - A redaction overwrites keys with zeros, and changes no length.
//! - Redacted entries and snapshots lead to the same replies to writes and to the same digests as the originals.
//! - Redacting twice changes nothing more.

use std::ops::Range;

use crate::machine::state_machine::{Command, RestoreError};

/// A key in the payload of a log entry. It may be zeroed already.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyPlace {
    /// The id of the record whose data the key encrypts.
    pub owner: u128,
    /// The position of the key in the unpacked payload.
    pub bytes: Range<usize>,
}

/// A list of erasures, with the knowledge of where a state machine's entries and snapshots have keys. It is
/// independent of the state, so another thread can use it.
pub trait Redactor: Send + Sync {
    /// Returns all keys in the unpacked payload of an entry that has this format level.
    fn keys(&self, level: u8, operation: u8, payload: &[u8]) -> Vec<KeyPlace>;

    /// Returns the index before which a group's log has only erased keys of this owner, or 0. A group from which
    /// the owner has moved away may get `u64::MAX`.
    fn erased_before(&self, group: u64, owner: u128) -> u64;

    /// Returns the owners that have erased keys in a group's log or snapshots.
    fn owners(&self, group: u64) -> Vec<u128>;

    /// Starts to redact one snapshot of a group.
    fn snapshot(&self, group: u64) -> Box<dyn SnapshotRedaction + '_>;

    /// Returns an entry's unpacked payload without its erased keys, or `None` if that changes nothing.
    fn redact(&self, group: u64, level: u8, command: Command<'_>) -> Option<Vec<u8>> {
        let mut keys = self.keys(level, command.operation, command.payload);
        keys.retain(|key| command.index.0 < self.erased_before(group, key.owner));
        without(&keys, command.payload)
    }
}

/// The redaction of one snapshot, which arrives in pieces of any size.
pub trait SnapshotRedaction {
    /// Takes the next piece, and appends redacted bytes to `out`. The output lags behind the input, and has
    /// caught up after the last piece.
    ///
    /// # Errors
    /// Fails if the snapshot is damaged, so that no damage gets a valid checksum.
    fn push(&mut self, piece: &[u8], out: &mut Vec<u8>) -> Result<(), RestoreError>;

    /// Returns whether the output differs from the input.
    ///
    /// # Errors
    /// Fails if the snapshot is incomplete.
    fn finish(&self) -> Result<bool, RestoreError>;
}

/// Returns a payload with these keys zeroed, or `None` if that changes nothing.
#[must_use]
pub fn without(keys: &[KeyPlace], payload: &[u8]) -> Option<Vec<u8>> {
    let mut copy = None;
    for KeyPlace { bytes, .. } in keys {
        if payload[bytes.clone()].iter().any(|byte| *byte != 0) {
            copy.get_or_insert_with(|| payload.to_vec())[bytes.clone()].fill(0);
        }
    }
    copy
}
