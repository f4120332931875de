//! Deprecated aliases for renamed modules and functions, which keep existing programs compiling.

use crate::ledger::Ledger;

/// Former name of `snapshot`.
#[deprecated(since = "0.1.0", note = "renamed to `ledger::snapshot`")]
pub mod image {
    pub use crate::persist::snapshot::SNAPSHOT_VERSION as IMAGE_VERSION;
    pub use crate::persist::snapshot::*;
}

impl Ledger {
    /// Former name of [`Ledger::unattached`].
    #[doc(hidden)]
    #[deprecated(since = "0.1.0", note = "renamed to `unattached`")]
    #[must_use]
    pub fn unshelved(&self) -> usize {
        self.unattached()
    }
}
