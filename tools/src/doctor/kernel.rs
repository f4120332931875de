//! Reads the small text files in which the kernel describes itself and the machine.

use std::fs;
use std::path::Path;

/// Returns the trimmed text of a file, or `None` if the file is missing or unreadable.
pub(super) fn read(path: impl AsRef<Path>) -> Option<String> {
    fs::read_to_string(path)
        .ok()
        .map(|text| text.trim().to_owned())
}

/// Returns the value after `name:` in a file of such lines, like `/proc/self/status`.
pub(super) fn field<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines()
        .find_map(|line| line.strip_prefix(name)?.trim_start().strip_prefix(':'))
        .map(str::trim)
}

/// Returns the selected word, which is in brackets, of a list like `always [madvise] never`.
pub(super) fn chosen(text: &str) -> Option<&str> {
    text.split_once('[')?
        .1
        .split_once(']')
        .map(|(word, _)| word)
}

#[test]
fn fields_and_choices_are_found() {
    assert_eq!(
        field("Name:\tx\nSeccomp:\t2\nSeccomp_filters:\t1\n", "Seccomp"),
        Some("2")
    );
    assert_eq!(field("Name:\tx\n", "Seccomp"), None);
    assert_eq!(chosen("always [madvise] never"), Some("madvise"));
    assert_eq!(chosen("none"), None);
}
