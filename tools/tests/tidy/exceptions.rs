//! Parses the list of exceptions to the rules, which has one row with a reason for each exception.
//!
//! ```text
//! function  <path> <name>: <reason>       the function may exceed the maximum length
//! unsafe    <path>: <reason>              the file may contain unsafe code
//! read      <path>: <reason>              the file may read other files without a limit
//! ```

use std::collections::BTreeMap;

use super::tree::Finding;

pub(crate) const PATH: &str = "tools/tests/tidy/exceptions.txt";

/// The item that a row exempts: a long function (path and name), or a file with unsafe code or
/// unlimited reads (path).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Function(String, String),
    Unsafe(String),
    Read(String),
}

/// The exempted items, each with the number of its line in the list.
#[derive(Debug)]
pub(crate) struct Exceptions {
    rows: BTreeMap<Subject, usize>,
}

impl Exceptions {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let mut rows = BTreeMap::new();
        for (index, line) in text.lines().enumerate() {
            let (line_number, line) = (index + 1, line.trim());
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let subject = parse_row(line)
                .ok_or_else(|| format!("{PATH}:{line_number}: cannot read `{line}`"))?;
            if rows.insert(subject, line_number).is_some() {
                return Err(format!("{PATH}:{line_number}: the row is a duplicate"));
            }
        }
        Ok(Self { rows })
    }

    pub(crate) fn allows(&self, subject: &Subject) -> bool {
        self.rows.contains_key(subject)
    }

    /// Returns a finding for each unnecessary row: one that the filter `about` selects and that is
    /// not in `needed`.
    pub(crate) fn stale(
        &self,
        needed: &[Subject],
        about: impl Fn(&Subject) -> bool,
    ) -> Vec<Finding> {
        let stale = self
            .rows
            .iter()
            .filter(|(subject, _)| about(subject) && !needed.contains(subject));
        stale
            .map(|(subject, &line)| {
                Finding::new(
                    PATH,
                    line,
                    format!("this exception is not needed: {subject:?}"),
                )
            })
            .collect()
    }
}

fn parse_row(line: &str) -> Option<Subject> {
    let (subject, reason) = line.split_once(": ")?;
    let words: Vec<&str> = subject.split_whitespace().collect();
    if reason.split_whitespace().count() < 3 {
        return None;
    }
    match words.as_slice() {
        ["function", path, name] => Some(Subject::Function((*path).to_owned(), (*name).to_owned())),
        ["unsafe", path] => Some(Subject::Unsafe((*path).to_owned())),
        ["read", path] => Some(Subject::Read((*path).to_owned())),
        _ => None,
    }
}

#[test]
fn a_row_without_a_reason_or_given_twice_is_refused() {
    assert!(Exceptions::parse("unsafe a.rs: one table, read top to bottom\n# note\n").is_ok());
    assert!(Exceptions::parse("unsafe a.rs\n").is_err());
    assert!(Exceptions::parse("unsafe a.rs: long\n").is_err());
    assert!(Exceptions::parse("folder a: one two three\n").is_err());
    assert!(Exceptions::parse("unsafe a.rs: one two three\nunsafe a.rs: one two three\n").is_err());
}

#[test]
fn a_row_that_nothing_needs_is_stale() {
    let exceptions =
        Exceptions::parse("unsafe a.rs: one two three\nfunction b.rs c: one two three\n")
            .expect("well formed");
    let files = |subject: &Subject| matches!(subject, Subject::Unsafe(_));
    assert!(exceptions.allows(&Subject::Unsafe("a.rs".to_owned())));
    assert_eq!(exceptions.stale(&[], files).len(), 1);
    assert_eq!(
        exceptions.stale(&[Subject::Unsafe("a.rs".to_owned())], files),
        []
    );
}
