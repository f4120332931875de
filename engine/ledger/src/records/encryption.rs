//! The encryption of an account's attachment, in rows and in the pieces of a log entry.
//!
//! An attachment travels in extra events, called *pieces*, which are stored as rows without being decrypted. The first
//! piece holds no text, and the leader replaces the client's secret in it by a [`Seal`]:
//!
//! ```text
//! offset  bytes
//!     64      8  the fingerprint of the text under its key
//!     72      8  that of the account's attachment, if the leader has found the same text there
//!     80      8  the value date, as the client sent it
//!     88     16  the key
//!    104      8  the hash of the clear events of a transaction's part, or 1 outside a transaction
//! ```
//!
//! Applying an entry only copies the key. Neither the reply to a write nor the digest depends on the key, so the key
//! can be zeroed.

use std::mem::offset_of;
use std::ops::Range;

use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::pieces::{self, Terms};
use crate::records::transfer::Transfer;

/// The key of one attachment. It is all zeros after a redaction.
pub(crate) type Key = [u8; 16];

/// A keyed hash of an attachment. Without the key, it cannot be used to test guesses of the text.
pub(crate) type Fingerprint = [u8; 8];

/// The key and the hashes that the leader adds to an attachment when it encrypts it.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Seal {
    pub(crate) fingerprints: [Fingerprint; 2],
    value_date: U64,
    pub(crate) key: Key,
    /// The hash of the unencrypted events, or 0 in a client's request. It covers the client's secret, which is not
    /// logged, so it cannot be used to test guesses of the text.
    pub(crate) events_hash: U64,
}

/// The offsets of the seal and of its key within an attachment's first piece.
const SEAL_AT: usize = 16 + offset_of!(Terms, secret);
pub(crate) const KEY_AT: Range<usize> = 88..104;

const _: () = assert!(KEY_AT.start == SEAL_AT + offset_of!(Seal, key));
const _: () = assert!(SEAL_AT + size_of::<Seal>() == offset_of!(Transfer, ledger));

impl Seal {
    /// Returns the seal in an event, if that is the first piece of an account's encrypted attachment.
    pub(crate) fn of(event: &Transfer) -> Option<&Self> {
        pieces::terms_of(event).filter(|_| pieces::is_piece(event))?;
        let (seal, _) = Self::ref_from_prefix(&event.as_bytes()[SEAL_AT..]).ok()?;
        (seal.events_hash != 0).then_some(seal)
    }
}

/// Zeroes the key in an event, if that is the first piece of an account's encrypted attachment.
pub(crate) fn zero_key(event: &mut Transfer) {
    if Seal::of(event).is_some() {
        event.as_mut_bytes()[KEY_AT].fill(0);
    }
}

/// Derives the leader's next secret from its current one. The derivation is one-way.
pub(crate) fn next_secret(secret: &[u8; 16]) -> [u8; 16] {
    let mut next = [0; 16];
    derive("quorate next secret", &[secret], &mut next);
    next
}

fn derive(purpose: &str, inputs: &[&[u8]], out: &mut [u8]) {
    let mut hasher = blake3::Hasher::new_derive_key(purpose);
    inputs.iter().for_each(|input| _ = hasher.update(input));
    hasher.finalize_xof().fill(out);
}

/// Returns the key for a new attachment. It depends on the attachment, so no key encrypts two texts.
pub(crate) fn key_for(account: u128, secret: &[u8; 16], attachment: &[u8]) -> Key {
    let mut key = Key::default();
    let inputs = [secret, &account.to_le_bytes(), attachment];
    derive("quorate attachment key", &inputs, &mut key);
    key
}

pub(crate) fn fingerprint(key: &Key, attachment: &[u8]) -> Fingerprint {
    let mut hash = Fingerprint::default();
    let inputs = [key, attachment];
    derive("quorate attachment fingerprint", &inputs, &mut hash);
    hash
}

/// Encrypts or decrypts an attachment.
pub(crate) fn apply_keystream(key: &Key, bytes: &mut [u8]) {
    let mut stream = vec![0; bytes.len()];
    derive("quorate attachment keystream", &[key], &mut stream);
    for (byte, mask) in bytes.iter_mut().zip(stream) {
        *byte ^= mask;
    }
}

/// Encrypts one account's attachment in place, and writes its seal. `secret` is the leader's secret, and `known` is the
/// key of the stored attachment with which this one will be compared.
pub(crate) fn encrypt(
    own: &mut [Transfer],
    secret: Option<&[u8; 16]>,
    known: Option<Key>,
    events_hash: u64,
) {
    let (terms, mut text) = pieces::decode(own);
    if pieces::terms_of(&own[0]).is_none() {
        // The client sent no secret, so there is no room for a seal. The pieces are then refused for their invalid
        // length.
        text.fill(0);
        pieces::overwrite(own, &text);
        return own[0].code.set(u16::MAX);
    }
    let key = key_for(own[0].id.get(), secret.unwrap_or(&terms.secret), &text);
    let seal = Seal {
        fingerprints: [key, known.unwrap_or(key)].map(|key| fingerprint(&key, &text)),
        value_date: terms.value_date,
        key,
        events_hash: events_hash.into(),
    };
    own[0].as_mut_bytes()[SEAL_AT..][..size_of::<Seal>()].copy_from_slice(seal.as_bytes());
    apply_keystream(&key, &mut text);
    pieces::overwrite(own, &text);
}
