//! A health problem, as shards, nodes and monitors report it.

use serde::{Deserialize, Serialize};

/// A current problem, with its cause and its remedy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Trouble {
    /// The stable, machine-readable name of this kind of problem.
    pub what: String,
    /// True if something does not work, and false if this is only a warning.
    pub is_failure: bool,
    /// The affected group, if the problem concerns a single group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<u64>,
    /// The time at which the problem began, in nanoseconds since the Unix epoch, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ns: Option<u64>,
    /// A description of the problem and its cause.
    pub text: String,
    /// The action with which an operator can solve the problem.
    pub what_to_do: String,
}

impl Trouble {
    /// Returns a problem that stops nothing yet.
    #[must_use]
    pub fn warning(what: &str, text: String, what_to_do: &str) -> Self {
        Self {
            what: what.to_owned(),
            text,
            what_to_do: what_to_do.to_owned(),
            ..Self::default()
        }
    }

    /// Returns a problem that keeps something from working.
    #[must_use]
    pub fn failure(what: &str, text: String, what_to_do: &str) -> Self {
        Self {
            is_failure: true,
            ..Self::warning(what, text, what_to_do)
        }
    }
}
