//! Encryption at rest: a node's data keys, and the keys of its log and files that are derived from them.
//!
//! - A data key encrypts nothing itself. Each segment and each file has its own key, by HKDF-SHA-256 from a data key, a
//!   salt and its place. The salt is stored beside what it encrypts.
//! - The cipher is AES-256-GCM. Checksums cover the stored bytes, so damage is found without keys.
//! - Who wraps data keys is not known here.

pub mod file;
pub mod fuzz;
pub mod keyring;
pub mod log;

use std::sync::Arc;
use std::{fmt, io};

use ring::aead::{AES_256_GCM, LessSafeKey, UnboundKey};
use ring::hkdf::{HKDF_SHA256, KeyType, Okm, Prk, Salt};
use ring::rand::{SecureRandom, SystemRandom};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// Bytes of a data key.
pub const KEY_BYTES: usize = 32;
/// Bytes of a salt.
pub const SALT_BYTES: usize = 12;
const TAG_BYTES: usize = 16;

/// Names a data key without revealing it.
type KeyId = [u8; 4];

/// Where a derived key comes from, as it is stored.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub(crate) struct Derivation {
    key: KeyId,
    salt: [u8; SALT_BYTES],
}

/// The data keys of a node; clones share them.
#[derive(Clone)]
pub struct DataKeys(Arc<[(KeyId, Prk)]>);

impl fmt::Debug for DataKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DataKeys({})", self.0.len())
    }
}

impl DataKeys {
    /// `newest` encrypts; all of them decrypt.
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

fn expand<'a, L: KeyType>(key: &'a Prk, place: &'a [&'a [u8]], kind: L) -> Okm<'a, L> {
    key.expand(place, kind).expect("keys are short")
}

/// The cipher of one place.
fn derive(key: &Prk, place: &[&[u8]]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::from(expand(key, place, &AES_256_GCM)))
}

/// Random bytes from the kernel, which renews its generator when a virtual machine is cloned.
///
/// # Errors
/// When the kernel gives none.
pub fn random<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    let filled = SystemRandom::new().fill(&mut bytes);
    filled.map_err(|_| io::Error::other("the system gives no random bytes"))?;
    Ok(bytes)
}

/// A panic prints its values in this form.
#[test]
fn debug_output_has_no_key() {
    let keys = DataKeys::new(&[7; KEY_BYTES], &[[8; KEY_BYTES]]);
    assert_eq!(format!("{keys:?}"), "DataKeys(2)");
}
