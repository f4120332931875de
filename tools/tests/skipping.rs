//! Makes a skipped test visible. The test crates of several packages include this file.

use std::fmt::Display;
use std::io::Write;

/// Reports that the current test is skipped because it `needs` something that is missing.
///
/// The notice bypasses the test runner, which hides the output of passing tests. `.ci/skips` fails
/// if a test needs something that the machine should have.
pub(crate) fn skip(needs: &str, detail: impl Display) {
    let thread = std::thread::current();
    let (test, detail) = (thread.name().unwrap_or("a test"), detail.to_string());
    let notice = format!("\nSKIPPED (needs {needs}) {test}: {}\n", detail.trim());
    (std::io::stderr().write_all(notice.as_bytes())).expect("standard error is open");
}
