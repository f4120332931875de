//! Makes a skipped test visible. The test crates of several packages include this file.

use std::fmt::Display;
use std::fs::File;
use std::io::Write;

/// Reports that the current test is skipped because it `needs` something that is missing.
///
/// A test runner hides the output of passing tests. The notice therefore bypasses the capture of
/// `cargo test`, and is added to the file that `QUORATE_SKIPPED` names. `.ci/skips` reads that file.
pub(crate) fn skip(needs: &str, detail: impl Display) {
    let thread = std::thread::current();
    let (test, detail) = (thread.name().unwrap_or("a test"), detail.to_string());
    let notice = format!(
        "SKIPPED (needs {needs}) {test}: {}\n",
        detail.trim().replace('\n', " ")
    );
    write!(std::io::stderr(), "\n{notice}").expect("standard error is open");
    if let Some(path) = std::env::var_os("QUORATE_SKIPPED") {
        let file = File::options().create(true).append(true).open(path);
        let added = file.and_then(|mut file| file.write_all(notice.as_bytes()));
        added.expect("QUORATE_SKIPPED names a writable file");
    }
}
