//! The reason why a file or a value is refused.

/// The number of characters of the user's text that a message quotes.
const QUOTED_MAX: usize = 60;

/// A fault with its location and its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fault {
    /// The line, counted from 1, unless the fault concerns the whole file.
    pub line: Option<usize>,
    /// The name of the column, if the fault concerns one value.
    pub column: Option<&'static str>,
    /// The description of the error, which quotes the refused value if there is one.
    pub cause: String,
    /// The advice that tells the user how to correct the error.
    pub fix: String,
}

impl Fault {
    pub(crate) fn new(cause: impl Into<String>, fix: impl Into<String>) -> Self {
        Self {
            line: None,
            column: None,
            cause: cause.into(),
            fix: fix.into(),
        }
    }

    /// Returns a fault whose cause begins with the value.
    pub(crate) fn of_value(value: &str, cause: &str, fix: impl Into<String>) -> Self {
        Self::new(format!("{} {cause}", quoted(value)), fix)
    }

    pub(crate) fn at(mut self, line: usize) -> Self {
        self.line = Some(line);
        self
    }

    pub(crate) fn in_column(mut self, column: &'static str) -> Self {
        self.column = Some(column);
        self
    }
}

/// Returns the start of the user's text in quotes, with control characters escaped.
pub(crate) fn quoted(text: &str) -> String {
    let mut start: String = text.chars().take(QUOTED_MAX).collect();
    if start.len() < text.len() {
        start += "...";
    }
    format!("{start:?}")
}
