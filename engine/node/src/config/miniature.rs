//! The miniature configuration, with which a test reaches old history and restore points in seconds.
//!
//! It exists only in builds with the feature `testing`. There the variable `QUORATE_MINIATURE` turns it
//! on, and gives the rows of a chapter. Every process that opens a cluster's files needs the same value.

/// Returns the number of rows in a chapter.
#[must_use]
pub fn chapter_rows() -> usize {
    miniature_rows().unwrap_or(ledger::limits::Limits::default().chapter_rows)
}

/// Returns whether this process has the miniature configuration.
pub(crate) fn is_on() -> bool {
    miniature_rows().is_some()
}

#[cfg(feature = "testing")]
fn miniature_rows() -> Option<usize> {
    static ROWS: std::sync::OnceLock<Option<usize>> = std::sync::OnceLock::new();
    *ROWS.get_or_init(|| {
        let rows = std::env::var("QUORATE_MINIATURE").ok()?;
        Some(rows.parse().expect("QUORATE_MINIATURE is a number of rows"))
    })
}

#[cfg(not(feature = "testing"))]
const fn miniature_rows() -> Option<usize> {
    None
}
