//! The operator's key file in worlds that rotate keys. All stores of such a world share it.
//!
//! The operator's keys are numbered. A wrapped data key consists of two numbers: that of the operator's
//! key that wrapped it, and the one from which the data key is derived.

use std::ops::RangeInclusive;

use cold::key::{DataKey, KeyError, KeyKeeper, WrappedKey};

use crate::chance::Chance;

/// A key provider that gains new keys and loses old ones.
#[derive(Clone)]
pub(crate) struct KeyRing {
    /// The number of the last data key.
    issued: u64,
    /// The operator's keys that exist. The last one wraps new data keys.
    held: RangeInclusive<u8>,
}

impl KeyRing {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            issued: Chance::named(seed, "key ring").roll() >> 1,
            held: 0..=0,
        }
    }

    /// Returns a provider that can unwrap every data key, even if its wrapping key was destroyed.
    pub(super) const fn of_judge() -> Self {
        Self {
            issued: 0,
            held: 0..=u8::MAX,
        }
    }

    pub(crate) const fn add_key(&mut self) {
        self.held = *self.held.start()..=*self.held.end() + 1;
    }

    /// Returns the provider as it would be after all keys but the newest were destroyed.
    pub(crate) const fn newest_only(&self) -> Self {
        Self {
            issued: self.issued,
            held: *self.held.end()..=*self.held.end(),
        }
    }
}

impl KeyKeeper for KeyRing {
    fn generate(&mut self) -> Result<(DataKey, WrappedKey), KeyError> {
        self.issued += 1;
        let wrapped = WrappedKey([&[*self.held.end()][..], &self.issued.to_le_bytes()].concat());
        Ok((self.open(&wrapped)?, wrapped))
    }

    fn open(&mut self, wrapped: &WrappedKey) -> Result<DataKey, KeyError> {
        let [key, number @ ..] = <[u8; 9]>::try_from(&*wrapped.0).or(Err(KeyError::Damaged))?;
        if !self.held.contains(&key) {
            return Err(KeyError::Missing(key.to_string()));
        }
        let mut chance = Chance::named(u64::from_le_bytes(number), "keys");
        Ok(DataKey(std::array::from_fn(|_| chance.roll() as u8)))
    }
}
