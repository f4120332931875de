//! The result of one of the doctor's checks: its subject, evidence, verdict, cause and fix.

use std::fmt;

use serde::Serialize;

use crate::catalogue::Entry;

/// The consequence of a check's result for running Quorate on this machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    /// The machine meets the requirement.
    Ok,
    /// The result is only informative, and needs no action.
    Info,
    /// Quorate works, but with a drawback.
    Warn,
    /// Quorate cannot work.
    Fatal,
}

/// The result of a check. Each line of `fix` is a shell command, or a comment that starts with `#`.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Check {
    pub(crate) name: &'static str,
    pub(crate) verdict: Verdict,
    pub(crate) evidence: String,
    pub(crate) cause: Option<String>,
    pub(crate) fix: Vec<String>,
    pub(crate) code: Option<&'static str>,
}

impl Check {
    pub(crate) fn new(name: &'static str, verdict: Verdict, evidence: impl Into<String>) -> Self {
        Self {
            name,
            verdict,
            evidence: evidence.into(),
            cause: None,
            fix: Vec::new(),
            code: None,
        }
    }

    pub(crate) fn ok(name: &'static str, evidence: impl Into<String>) -> Self {
        Self::new(name, Verdict::Ok, evidence)
    }

    pub(crate) fn info(name: &'static str, evidence: impl Into<String>) -> Self {
        Self::new(name, Verdict::Info, evidence)
    }

    pub(crate) fn warn(name: &'static str, evidence: impl Into<String>) -> Self {
        Self::new(name, Verdict::Warn, evidence)
    }

    pub(crate) fn fatal(name: &'static str, evidence: impl Into<String>) -> Self {
        Self::new(name, Verdict::Fatal, evidence)
    }

    /// Sets the cause of the problem, or the reason why it matters.
    pub(crate) fn because(mut self, cause: impl Into<String>) -> Self {
        self.cause = Some(cause.into());
        self
    }

    /// Adds remedies, with the best one first.
    pub(crate) fn fix<Line: Into<String>>(mut self, lines: impl IntoIterator<Item = Line>) -> Self {
        self.fix.extend(lines.into_iter().map(Into::into));
        self
    }

    /// Sets the error code that a node would report for the same cause.
    pub(crate) fn code(mut self, entry: &'static Entry) -> Self {
        self.code = Some(entry.code);
        self
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.verdict {
            Verdict::Ok => "ok",
            Verdict::Info => "info",
            Verdict::Warn => "warn",
            Verdict::Fatal => "fatal",
        };
        writeln!(f, "{verdict:<6} {:<18} {}", self.name, self.evidence)?;
        if let Some(cause) = &self.cause {
            writeln!(f, "{:25} cause   {cause}", "")?;
        }
        for (index, line) in self.fix.iter().enumerate() {
            let label = if index == 0 { "fix" } else { "" };
            writeln!(f, "{:25} {label:<7} {}", "", line.trim_start_matches("# "))?;
        }
        if let Some(code) = self.code {
            writeln!(f, "{:25} more    quorate explain {code}", "")?;
        }
        Ok(())
    }
}

/// Asserts the verdict of a check, and that a warning or a fatal verdict has a cause and a fix.
#[cfg(test)]
pub(super) fn assert_verdict(check: &Check, expected: Verdict) {
    assert_eq!(check.verdict, expected, "{check}");
    if matches!(expected, Verdict::Warn | Verdict::Fatal) {
        assert!(check.cause.is_some() && !check.fix.is_empty(), "{check}");
    }
}
