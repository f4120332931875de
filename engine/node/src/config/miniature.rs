//! The miniature configuration, with which a test reaches old history and restore points in seconds.
//!
//! It exists only in builds with the feature `testing`. In such a build, the environment variable `QUORATE_MINIATURE`
//! turns it on. The variable's value is the number of rows in a chapter (a file of old rows). Every process that opens
//! a cluster's files needs the same value.

/// Returns whether this process has the miniature configuration.
#[must_use]
pub fn is_on() -> bool {
    chapter_rows().is_some()
}

/// Returns the number of rows in a chapter, if this process has the miniature configuration.
#[cfg(feature = "testing")]
#[must_use]
pub fn chapter_rows() -> Option<usize> {
    static ROWS: std::sync::OnceLock<Option<usize>> = std::sync::OnceLock::new();
    *ROWS.get_or_init(|| {
        let rows = std::env::var("QUORATE_MINIATURE").ok()?;
        Some(rows.parse().expect("QUORATE_MINIATURE is a number of rows"))
    })
}

/// Returns `None`, because this build has no miniature configuration.
#[cfg(not(feature = "testing"))]
#[must_use]
pub const fn chapter_rows() -> Option<usize> {
    None
}
