//! The encryption of an account's attachment, in rows and in the pieces of a log entry.
//!
//! Encrypted pieces have the same bytes of content as the rows that they become. Their piece of terms has the key, at
//! offsets that are zero in a client's request:
//!
//! ```text
//! offset  bytes
//!     88     16  the key
//!    104      1  the number 1
//! ```
//!
//! Decryption restores the client's bytes exactly, because two-phase commit identifies events by their hash.

use std::ops::Range;

use zerocopy::IntoBytes;

use crate::records::pieces::{self, Terms};
use crate::records::transfer::Transfer;

/// The key of one attachment.
pub(crate) type Key = [u8; 16];

/// The places of the key and of the flag in a piece of terms.
const KEY_AT: Range<usize> = 88..104;
const FLAG_AT: usize = KEY_AT.end;

const _: () = assert!(KEY_AT.start == 16 + size_of::<Terms>());

/// Fills `out` with the BLAKE3 hash of the inputs, which is independent for each purpose.
pub(crate) fn derive(purpose: &str, inputs: &[&[u8]], out: &mut [u8]) {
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

/// Encrypts or decrypts an attachment.
pub(crate) fn apply_keystream(key: &Key, bytes: &mut [u8]) {
    let mut stream = vec![0; bytes.len()];
    derive("quorate attachment keystream", &[key], &mut stream);
    for (byte, mask) in bytes.iter_mut().zip(stream) {
        *byte ^= mask;
    }
}

/// The two forms that the pieces of an account can have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Clear,
    Encrypted,
}

impl Form {
    /// Returns whether [`Self::convert`] would change these events.
    pub(crate) fn changes(self, events: &[Transfer]) -> bool {
        pieces::runs(events).any(|run| self.changes_run(&run[0]))
    }

    /// Brings the attachments among these events into this form. The events must not be those of transfers.
    pub(crate) fn convert(self, events: &mut [Transfer]) {
        for run in events.split_inclusive_mut(|event| !pieces::is_piece(event)) {
            if self.changes_run(&run[0]) {
                let count = run.iter().take_while(|it| pieces::is_piece(it)).count();
                self.convert_pieces(&mut run[..count]);
            }
        }
    }

    /// Returns whether the run that begins with this event has the other form.
    fn changes_run(self, first: &Transfer) -> bool {
        let bytes = first.as_bytes();
        pieces::is_piece(first)
            && pieces::terms_of(first).is_some()
            && match self {
                Self::Clear => bytes[FLAG_AT] == 1,
                Self::Encrypted => bytes[KEY_AT.start..=FLAG_AT].iter().all(|byte| *byte == 0),
            }
    }

    fn convert_pieces(self, own: &mut [Transfer]) {
        let ((terms, mut attachment), account) = (pieces::decode(own), own[0].id.get());
        let (bytes, mut key) = (own[0].as_mut_bytes(), Key::default());
        match self {
            Self::Clear => key.swap_with_slice(&mut bytes[KEY_AT]),
            Self::Encrypted => {
                key = key_for(account, &terms.secret, &attachment);
                bytes[KEY_AT].copy_from_slice(&key);
            }
        }
        bytes[FLAG_AT] = u8::from(self == Self::Encrypted);
        apply_keystream(&key, &mut attachment);
        pieces::overwrite(own, &attachment);
    }
}
