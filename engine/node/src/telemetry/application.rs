//! The names and counters with which a node describes an embedded application to monitors and tools. A node
//! of the built-in ledger sends none, because the tools know that ledger.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The maximum number of an application's counters that a node reports.
pub const COUNTERS_MAX: usize = 64;

/// The names of an application and of its operations, which a core sends with the cluster's layout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct ApplicationNames {
    /// The name of the state machine.
    pub name: String,
    /// The name of each operation that has one, by its number.
    pub operations: BTreeMap<u8, String>,
}

/// The application's part of a node's status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct ApplicationStatus {
    /// The name of the state machine.
    pub name: String,
    /// The application's own counters on this node.
    pub counters: BTreeMap<String, u64>,
}

impl ApplicationStatus {
    pub(crate) const KEY: &str = "application";

    /// Finds the application in the field `beside` of a status.
    #[must_use]
    pub fn of(beside: &Value) -> Option<Self> {
        Self::deserialize(beside.get(Self::KEY)?).ok()
    }
}
