//! The table with the details of accounts, in which an account without any has no entry.
//!
//! An account's attachment lies in rows of the history, which never change. So that it can still be erased,
//! those rows are encrypted with a key that only this table has (crypto-shredding).

use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::memory::freezing::{Freeze, Freezing};
use crate::memory::id_index::{IdHasher, IdIndex};

/// The expected number of entries, which sets the number of the index's partitions.
const ENTRIES_EXPECTED: usize = 1 << 20;

/// The details of one account, in memory and in a snapshot.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct AccountEntry {
    pub(crate) account: U128,
    pub(crate) key: [u8; 16],
    /// The row of the attachment's first piece plus 1, or 0 if there is no attachment.
    pub(crate) position: U64,
    /// A keyed hash of the attachment. It lets a write compare a new attachment with this one without reading old rows.
    pub(crate) fingerprint: [u8; 8],
    pub(crate) changed_at: U64,
    /// Upper bounds on the seconds by which a value date on the account lies before its booking, and after it.
    pub(crate) value_date_spread: [U32; 2],
}

impl Freeze for AccountEntry {}

/// Fills `out` with the BLAKE3 hash of the inputs, which is independent for each purpose.
fn derive(purpose: &str, inputs: &[&[u8]], out: &mut [u8]) {
    let mut hasher = blake3::Hasher::new_derive_key(purpose);
    inputs.iter().for_each(|input| _ = hasher.update(input));
    hasher.finalize_xof().fill(out);
}

impl AccountEntry {
    /// Chooses the key for a new attachment. It depends on the attachment, so no key encrypts two texts.
    pub(crate) fn rekey(&mut self, secret: &[u8; 16], attachment: &[u8]) {
        derive(
            "quorate attachment key",
            &[secret, self.account.as_bytes(), attachment],
            &mut self.key,
        );
        self.fingerprint = self.fingerprint_of(attachment);
    }

    fn fingerprint_of(&self, attachment: &[u8]) -> [u8; 8] {
        let mut fingerprint = [0; 8];
        derive(
            "quorate attachment fingerprint",
            &[&self.key, attachment],
            &mut fingerprint,
        );
        fingerprint
    }

    /// Encrypts or decrypts the attachment.
    pub(crate) fn apply_keystream(&self, bytes: &mut [u8]) {
        let mut stream = vec![0; bytes.len()];
        derive("quorate attachment keystream", &[&self.key], &mut stream);
        bytes
            .iter_mut()
            .zip(stream)
            .for_each(|(byte, key)| *byte ^= key);
    }
}

pub(crate) struct AccountDetails {
    pub(crate) entries: Freezing<AccountEntry>,
    /// The latest `changed_at` of all entries.
    pub(crate) changed_at: u64,
    index: IdIndex,
    hasher: IdHasher,
}

impl AccountDetails {
    pub(crate) fn new(hasher: IdHasher) -> Self {
        Self {
            entries: Freezing::new(),
            changed_at: 0,
            index: IdIndex::new(ENTRIES_EXPECTED),
            hasher,
        }
    }

    fn row_of(&self, account: u128) -> Option<usize> {
        let is_it = |row| self.entries.get(row as usize).account == account;
        Some(self.index.find(self.hasher.hash(account), is_it)? as usize)
    }

    pub(crate) fn find(&self, account: u128) -> Option<AccountEntry> {
        Some(*self.entries.get(self.row_of(account)?))
    }

    /// Returns an account's entry, which is empty if the table has none.
    pub(crate) fn of(&self, account: u128) -> AccountEntry {
        self.find(account).unwrap_or(AccountEntry {
            account: account.into(),
            ..AccountEntry::new_zeroed()
        })
    }

    /// Returns whether an account has exactly this attachment.
    pub(crate) fn has(&self, account: u128, attachment: &[u8]) -> bool {
        match self.of(account) {
            entry if entry.position == 0 => attachment.is_empty(),
            entry => entry.fingerprint == entry.fingerprint_of(attachment),
        }
    }

    pub(crate) fn put(&mut self, entry: AccountEntry) {
        match self.row_of(entry.account.get()) {
            Some(row) => *self.entries.get_mut(row) = entry,
            None => {
                self.entries.push(entry);
                self.enter(self.entries.len() - 1);
            }
        }
        self.changed_at = self.changed_at.max(entry.changed_at.get());
    }

    fn enter(&mut self, row: usize) {
        let entry = self.entries.get(row);
        self.index
            .insert(self.hasher.hash(entry.account.get()), row as u32);
        self.changed_at = self.changed_at.max(entry.changed_at.get());
    }

    /// Removes the entries of the accounts for which `keep` is false, and thus their keys.
    pub(crate) fn retain(&mut self, keep: impl Fn(u128) -> bool) {
        self.entries.retain(|entry| keep(entry.account.get()));
        (self.index, self.changed_at) = (IdIndex::new(ENTRIES_EXPECTED), 0);
        (0..self.entries.len()).for_each(|row| self.enter(row));
    }

    /// Appends up to `count` further entries of the snapshot to `out`. Returns false if none were left.
    pub(crate) fn take_frozen(&mut self, count: usize, out: &mut Vec<u8>) -> bool {
        self.entries
            .take_frozen(count, |entry| out.extend_from_slice(entry.as_bytes()))
    }

    /// Restores the entries in one frame of a snapshot.
    pub(crate) fn restore(&mut self, frame: &[u8]) {
        <[AccountEntry]>::ref_from_bytes(frame)
            .unwrap_or_default()
            .iter()
            .for_each(|entry| self.put(*entry));
    }

    pub(crate) fn bytes(&self) -> usize {
        self.entries.bytes() + self.index.bytes()
    }
}
