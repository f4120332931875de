//! What a node says of itself to other nodes and to `quorate status`. Unknown fields are ignored, missing ones are empty.

use std::collections::BTreeMap;

use engine::monitor::Buckets;
use serde::{Deserialize, Serialize};

/// A node in a few numbers.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Summary {
    /// Its number.
    pub node: u32,
    /// Of the program.
    pub version: String,
    /// Where it stands, in the operator's words.
    pub location: String,
    /// Latitude and longitude.
    pub coordinates: Option<(f64, f64)>,
    /// As `/ready`.
    pub ready: bool,
    /// Over the last two seconds. Every replica counts all transfers.
    pub transfers_per_second: u64,
    /// Of the writes that it answered in the last minute.
    pub request_p99_ns: Option<u64>,
    /// Of its busiest core, in the last minute.
    pub busy_ratio: f64,
    /// Of the disk under its log.
    pub disk_used_ratio: f64,
    /// To each node that it hears.
    pub round_trips_ns: BTreeMap<u32, u64>,
    /// The worst first.
    pub troubles: Vec<Trouble>,
    /// The times of the last minute, stage by stage.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stages: Vec<Buckets>,
}

/// One thing that is wrong.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Trouble {
    /// Its name in [`crate::kinds::KINDS`].
    pub what: String,
    /// Something does not work; false for a warning.
    pub is_failure: bool,
    /// The group, if it is about one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<u64>,
    /// Since when, nanoseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since_ns: Option<u64>,
    /// The cause.
    pub text: String,
    /// The remedy.
    pub what_to_do: String,
}

impl Trouble {
    pub(crate) fn warning(what: &str, text: String, what_to_do: &str) -> Self {
        Self {
            what: what.to_owned(),
            text,
            what_to_do: what_to_do.to_owned(),
            ..Self::default()
        }
    }

    pub(crate) fn failure(what: &str, text: String, what_to_do: &str) -> Self {
        Self {
            is_failure: true,
            ..Self::warning(what, text, what_to_do)
        }
    }

    /// A core that does not go on, with the evidence.
    pub fn core_stuck(text: String) -> Self {
        let fix = "restart that node: nothing acknowledged is lost. If it happens again, look for a hanging disk in dmesg";
        Self::failure("core_stuck", text, fix)
    }

    /// Sorts the worst first.
    pub(crate) fn order(&self) -> (bool, usize) {
        (!self.is_failure, crate::kinds::rank(&self.what))
    }
}
