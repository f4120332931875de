//! The switch by which a test plants a deliberate bug, a mutant, in the production code.

/// Defines `plant` and `is_planted` for the enum `Mutant` of the calling module. The argument is the
/// visibility of `is_planted`.
///
/// Without the calling crate's feature `testing`, `is_planted` is the constant false, so a production
/// build contains none of the bugs.
#[macro_export]
macro_rules! mutant_switch {
    ($visibility:vis) => {
        #[cfg(feature = "testing")]
        thread_local! {
            static PLANTED: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
        }

        /// Plants this bug in the code that runs on the current thread. `None` removes it.
        #[cfg(feature = "testing")]
        pub fn plant(mutant: Option<Mutant>) {
            PLANTED.set(mutant);
        }

        /// Returns true if this bug is planted on the current thread.
        #[cfg(feature = "testing")]
        #[must_use]
        $visibility fn is_planted(mutant: Mutant) -> bool {
            PLANTED.get() == Some(mutant)
        }

        /// Returns false, because no bug can be planted without the feature `testing`.
        #[cfg(not(feature = "testing"))]
        #[must_use]
        $visibility const fn is_planted(_mutant: Mutant) -> bool {
            false
        }
    };
}
