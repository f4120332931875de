//! Deliberate bugs that tests plant in uploads, to show that the tests detect them (mutation
//! testing).
//!
//! Without the feature `testing`, a production build contains none of these branches.

#[cfg(not(feature = "testing"))]
use crate::key::{DataKey, WrappedKey};

/// A bug that can be planted in uploads.
#[cfg(feature = "testing")]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mutant {
    /// All objects are encrypted with the first object's key, so the same pairs of key and nonce
    /// are reused.
    NonceOfIndexAlone,
    /// Key rotation and the check of keys skip the volumes, which are indexes over old history.
    RotationSkipsVolumes,
}

#[cfg(feature = "testing")]
mod planted {
    use std::cell::RefCell;

    use super::Mutant;
    use crate::key::{DataKey, WrappedKey};

    #[allow(unreachable_pub, reason = "callers plant through the function below")]
    mod switch {
        use super::Mutant;
        foundation::mutant_switch!(pub(super));
    }

    thread_local! {
        static FIRST: RefCell<Option<(DataKey, WrappedKey)>> = const { RefCell::new(None) };
    }

    /// Plants this bug into the uploads of this thread; `None` removes it.
    pub fn plant(mutant: Option<Mutant>) {
        switch::plant(mutant);
        FIRST.set(None);
    }

    /// Returns the object's own key, or the first object's key if the bug is planted.
    pub(crate) fn of_object(key: DataKey, wrapped: WrappedKey) -> (DataKey, WrappedKey) {
        match switch::is_planted(Mutant::NonceOfIndexAlone) {
            true => FIRST.with_borrow_mut(|first| {
                let (key, wrapped) = first.get_or_insert((key, wrapped));
                (key.clone(), wrapped.clone())
            }),
            false => (key, wrapped),
        }
    }

    pub(crate) fn skips_volumes() -> bool {
        switch::is_planted(Mutant::RotationSkipsVolumes)
    }
}

#[cfg(feature = "testing")]
pub use planted::plant;
#[cfg(feature = "testing")]
pub(crate) use planted::{of_object, skips_volumes};

#[cfg(not(feature = "testing"))]
pub(crate) const fn skips_volumes() -> bool {
    false
}

#[cfg(not(feature = "testing"))]
pub(crate) const fn of_object(key: DataKey, wrapped: WrappedKey) -> (DataKey, WrappedKey) {
    (key, wrapped)
}
