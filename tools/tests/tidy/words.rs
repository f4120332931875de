//! Checks that no file contains merge conflict markers, reminders to fix something, or paths of a
//! developer's machine.
//!
//! Each forbidden text is written in two halves, so that this file passes its own check.

use super::tree::{Finding, Tree};

const LEFTOVERS: [&str; 6] = [
    concat!("<<<<", "<<< "),
    concat!(">>>>", ">>> "),
    concat!("fix", "me"),
    concat!("/wo", "rk/"),
    concat!("/ro", "ot/"),
    concat!("/ho", "me/"),
];

pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for source in &tree.sources {
        for (index, line) in source.text.lines().enumerate() {
            let line = line.to_lowercase();
            let words = LEFTOVERS.iter().filter(|word| contains_word(&line, word));
            findings.extend(
                words.map(|word| Finding::new(&source.path, index + 1, format!("has `{word}`"))),
            );
        }
    }
    findings
}

/// Returns whether `line` contains `word` other than as part of a longer word.
fn contains_word(line: &str, word: &str) -> bool {
    let is_letter = |c: Option<char>| c.is_some_and(char::is_alphanumeric);
    line.match_indices(word).any(|(start, _)| {
        let (before, after) = (
            line[..start].chars().next_back(),
            line[start + word.len()..].chars().next(),
        );
        let joins_before = is_letter(before) && is_letter(word.chars().next());
        let joins_after = is_letter(after) && is_letter(word.chars().next_back());
        !joins_before && !joins_after
    })
}

#[test]
fn leftovers_are_caught_and_other_words_not() {
    let caught = |text: &str| !check(&Tree::of(&[("docs/a.md", text)])).is_empty();
    for word in LEFTOVERS {
        assert!(caught(&format!("As {word} says")), "{word}");
    }
    assert!(!caught("the workflow, a prefixment, network/root"));
}
