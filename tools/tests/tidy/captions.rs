//! Checks that every Rust file opens with a caption: a `//!` sentence that says what the file is.

use super::tree::{Finding, Tree};

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let missing = tree.rust().filter(|source| !has_caption(&source.text));
    missing
        .map(|source| {
            Finding::new(
                &source.path,
                1,
                "the file does not open with a `//! Caption.`",
            )
        })
        .collect()
}

/// Returns whether the first line is a `//!` comment that starts with a capital letter or a
/// quotation mark, and whether its paragraph ends with a full stop.
fn has_caption(text: &str) -> bool {
    let mut paragraph = text
        .lines()
        .map_while(|line| line.strip_prefix("//! "))
        .peekable();
    let starts = paragraph
        .peek()
        .is_some_and(|line| line.starts_with(|c: char| c.is_uppercase() || "`'\"".contains(c)));
    starts
        && paragraph
            .last()
            .is_some_and(|line| line.trim_end().ends_with('.'))
}

#[test]
fn files_without_a_sentence_first_are_caught() {
    let caught = |text: &str| !check(&Tree::of(&[("a.rs", text)])).is_empty();
    assert!(!caught("//! What it is.\n\nfn a() {}\n"));
    assert!(!caught(
        "//! What it is,\n//! on two lines.\n//!\n//! - more\n"
    ));
    assert!(caught("fn a() {}\n"));
    assert!(caught("\n//! Too late.\n"));
    assert!(caught("// Copyright.\n//! Too late.\n"));
    assert!(caught("//! no sentence.\n"));
    assert!(caught("//! No full stop\n"));
    assert!(caught("//!\n"));
    assert!(caught(""));
}
