//! Data keys that are derived from a parent key, so that one call to a key service serves many
//! objects.
//!
//! ```text
//! "\0QRTKEY1" | 16 B random salt | the parent key, as the provider wrapped it
//! ```
//!
//! - An object stores this form as its wrapped key. The form is unambiguous, because the wrapped keys
//!   of key files and key programs never begin with a zero byte.
//! - The object's key is HKDF-SHA-256 of the parent key and the salt. Each object thus has a key of
//!   its own. That is required because the nonces of its chunks are counters.
//! - The parent key encrypts nothing itself.

use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::SystemRandom;

use super::{DataKey, WrappedKey};
use crate::limits::WRAPPED_KEY_BYTES_MAX;

const MAGIC: &[u8; 8] = b"\0QRTKEY1";
const SALT_BYTES: usize = 16;

/// Derives a new key. Returns `None` if its wrapped form would be too long, or if the system gives no
/// random bytes.
pub(crate) fn generate(parent: &DataKey, wrapped: &WrappedKey) -> Option<(DataKey, WrappedKey)> {
    let salt: [u8; SALT_BYTES] = ring::rand::generate(&SystemRandom::new()).ok()?.expose();
    let wrapped = WrappedKey([&MAGIC[..], &salt, &wrapped.0].concat());
    (wrapped.0.len() <= WRAPPED_KEY_BYTES_MAX).then(|| (derive(parent, &salt), wrapped))
}

/// Returns the part of an object's wrapped key that the provider wrapped. If the key is not derived, that is the whole
/// wrapped key.
pub(crate) fn parent_of(wrapped: &WrappedKey) -> WrappedKey {
    WrappedKey(
        split(wrapped)
            .map_or(&wrapped.0[..], |(_, parent)| parent)
            .to_vec(),
    )
}

/// Returns an object's key, given the unwrapped parent key. See [`parent_of`].
pub(crate) fn open(parent: DataKey, wrapped: &WrappedKey) -> DataKey {
    match split(wrapped) {
        Some((salt, _)) => derive(&parent, salt),
        None => parent,
    }
}

fn split(wrapped: &WrappedKey) -> Option<(&[u8; SALT_BYTES], &[u8])> {
    let parts = wrapped.0.strip_prefix(MAGIC)?.split_first_chunk();
    parts.filter(|(_, parent)| !parent.starts_with(MAGIC))
}

fn derive(parent: &DataKey, salt: &[u8]) -> DataKey {
    let mut key = DataKey([0; 32]);
    let secret = Salt::new(HKDF_SHA256, salt).extract(&parent.0);
    let filled = (secret.expand(&[MAGIC], HKDF_SHA256)).and_then(|output| output.fill(&mut key.0));
    filled.expect("a key has the length of one hash");
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_form_gives_the_key_that_the_format_defines() {
        let wrapped = WrappedKey([&MAGIC[..], &[2; SALT_BYTES], b"parent"].concat());
        assert_eq!(parent_of(&wrapped).0, b"parent");
        let key = open(DataKey([1; 32]), &wrapped).0;
        assert_eq!(key[..8], [255, 62, 15, 99, 207, 172, 58, 131]);
    }

    #[test]
    fn a_parent_that_leaves_no_room_for_the_salt_has_no_derived_keys() {
        let generate = |bytes| generate(&DataKey([1; 32]), &WrappedKey(vec![b'a'; bytes]));
        assert!(generate(488).is_some() && generate(489).is_none());
    }
}
