//! A health problem that the node finds outside its shards.

use serde_json::{Value, json};

/// A problem that a core reports to `quorate status`, with advice on fixing it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Trouble {
    pub(crate) what: &'static str,
    pub(crate) is_failure: bool,
    pub(crate) text: String,
    pub(crate) what_to_do: String,
}

impl Trouble {
    pub(crate) fn to_json(&self) -> Value {
        json!({
            "what": self.what,
            "is_failure": self.is_failure,
            "text": self.text,
            "what_to_do": self.what_to_do,
        })
    }
}
