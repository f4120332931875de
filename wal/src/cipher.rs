//! Encryption at rest: a node's data keys, and the keys that are derived from them for the node's log and files.
//!
//! - A data key encrypts nothing directly. Each segment and each file has its own key, which
//!   HKDF-SHA-256 derives from a data key, a salt and the identity of the segment or file. The salt
//!   is stored next to the ciphertext.
//! - The cipher is AES-256-GCM. Checksums cover the stored bytes, so damage can be found without
//!   keys.
//! - This crate does not know the key provider that wraps the data keys.

pub mod file;
#[cfg(feature = "testing")]
pub mod fuzz;
pub mod keyring;
pub mod log;

use std::sync::Arc;
use std::{fmt, io};

use ring::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use ring::hkdf::{HKDF_SHA256, KeyType, Okm, Prk, Salt};
use ring::rand::{SecureRandom, SystemRandom};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

pub(crate) const KEY_BYTES: usize = 32;
pub(crate) const SALT_BYTES: usize = 12;
const TAG_BYTES: usize = 16;

/// An id that identifies a data key without revealing it.
type KeyId = [u8; 4];

/// The stored inputs from which a key is derived: the id of a data key and a salt.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub(crate) struct Derivation {
    key: KeyId,
    salt: [u8; SALT_BYTES],
}

/// The data keys of a node. Clones share them.
#[derive(Clone)]
pub struct DataKeys(Arc<[(KeyId, Prk)]>);

impl fmt::Debug for DataKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DataKeys({})", self.0.len())
    }
}

impl DataKeys {
    /// Creates a set of keys. `newest` encrypts new data, and all keys can decrypt.
    #[must_use]
    pub fn new(newest: &[u8; KEY_BYTES], older: &[[u8; KEY_BYTES]]) -> Self {
        let keys = std::iter::once(newest).chain(older).map(|key| {
            let key = Salt::new(HKDF_SHA256, b"quorate").extract(key);
            let mut id = [0; 32];
            let filled = expand(&key, &[b"id"], HKDF_SHA256).fill(&mut id);
            filled.expect("the length is the hash's");
            ([id[0], id[1], id[2], id[3]], key)
        });
        Self(keys.collect())
    }

    fn newest(&self, salt: [u8; SALT_BYTES]) -> Derivation {
        let key = self.0[0].0;
        Derivation { key, salt }
    }

    fn find(&self, derivation: &Derivation) -> Option<&Prk> {
        let found = self.0.iter().find(|(id, _)| *id == derivation.key);
        found.map(|(_, key)| key)
    }
}

fn expand<'a, L: KeyType>(key: &'a Prk, context: &'a [&'a [u8]], kind: L) -> Okm<'a, L> {
    key.expand(context, kind).expect("keys are short")
}

/// Derives the AES key for the segment, file or keyring that `context` identifies.
fn derive(key: &Prk, context: &[&[u8]]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::from(expand(key, context, &AES_256_GCM)))
}

/// Returns random bytes from the kernel, which reseeds its generator when a virtual machine is
/// cloned.
///
/// # Errors
/// Fails if the kernel provides no random bytes.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| io::Error::other("the operating system provides no random bytes"))?;
    Ok(bytes)
}

/// Panic messages use the `Debug` form, so that form must not contain keys.
#[test]
fn debug_output_has_no_key() {
    let keys = DataKeys::new(&[7; KEY_BYTES], &[[8; KEY_BYTES]]);
    assert_eq!(format!("{keys:?}"), "DataKeys(2)");
}
