//! The key provider of a cluster's object store; it also checks that no nonce is used twice with
//! one key.
//!
//! - Keys are derived from the seed; a wrapped key is the key's number, which is useless without
//!   the provider.
//! - An object numbers its chunks from zero, so using one key for two different objects would repeat nonces.

use std::collections::BTreeMap;

use bytes::Bytes;
use cold::key::{DataKey, KeyError, KeyKeeper, WrappedKey};
use cold::name::Segment;
use cold::object::read_head;

use crate::chance::Chance;

/// The simulated key provider. Each cluster that encrypts its objects has one, and it never fails.
#[derive(Clone, Debug)]
pub(crate) struct SimKeyProvider {
    seed: u64,
    keys: u64,
    /// True if the provider returns the same key every time, which is a bug planted to test the
    /// checkers.
    repeats: bool,
}

impl SimKeyProvider {
    /// Creates a provider whose keys are derived from the seed.
    pub(crate) const fn new(seed: u64, repeats: bool) -> Self {
        Self {
            seed,
            keys: 0,
            repeats,
        }
    }

    fn key(&self, number: u64) -> DataKey {
        let mut chance = Chance::named(self.seed.wrapping_add(number), "keys");
        let mut key = [0; 32];
        for part in key.chunks_mut(8) {
            part.copy_from_slice(&chance.roll().to_le_bytes());
        }
        DataKey(key)
    }

    /// Looks for two different objects that are encrypted with the same key, and returns the
    /// second.
    pub(crate) fn repeated<'a>(&self, objects: impl Iterator<Item = &'a Bytes>) -> Option<Segment> {
        let mut provider = self.clone();
        let mut seen: BTreeMap<[u8; 32], Segment> = BTreeMap::new();
        for object in objects {
            let Ok(head) = read_head(object) else {
                continue;
            };
            let Some(Ok(key)) = head.key.map(|wrapped| provider.open(&wrapped)) else {
                continue;
            };
            // Storing the same file twice under one key is safe, because the ciphertext is
            // identical.
            let known = *seen.entry(key.0).or_insert(head.segment);
            if (known.hash, known.copy) != (head.segment.hash, head.segment.copy) {
                return Some(head.segment);
            }
        }
        None
    }
}

impl KeyKeeper for SimKeyProvider {
    fn generate(&mut self) -> Result<(DataKey, WrappedKey), KeyError> {
        if !self.repeats || self.keys == 0 {
            self.keys += 1;
        }
        let wrapped = WrappedKey(self.keys.to_le_bytes().to_vec());
        Ok((self.key(self.keys), wrapped))
    }

    fn open(&mut self, wrapped: &WrappedKey) -> Result<DataKey, KeyError> {
        let number: [u8; 8] = (*wrapped.0).try_into().map_err(|_| KeyError::Damaged)?;
        Ok(self.key(u64::from_le_bytes(number)))
    }
}
