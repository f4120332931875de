//! The request that checks a membership change against the residency rules, and changes nothing.
//!
//! A leader learns a new node's site only after it has accepted the change and connected to that node.
//! The operator's command-line tool therefore asks the new nodes for their sites, and sends their
//! answers with this request.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::peers::placement::Placement;

/// The start of the request's body. In a real membership change, the first eight bytes hold the number of groups to
/// change. A dry run sets them to 0.
const PREFIX: &[u8] = b"\0\0\0\0\0\0\0\0dry-run:";

/// The result of a membership change, as far as the residency rules depend on it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct DryRun {
    /// The voters of the cluster, and each set of voters that some group would have.
    pub voters: BTreeSet<Vec<u32>>,
    /// The site and other residency facts that each running new node has reported.
    pub newcomers: BTreeMap<u32, Placement>,
}

impl DryRun {
    /// Encodes the request's body.
    #[must_use]
    pub fn body(&self) -> Vec<u8> {
        let json = serde_json::to_vec(self).expect("numbers and strings always serialize");
        [PREFIX, &json].concat()
    }

    /// Decodes a request's body. Returns `None` if it is not a dry run.
    pub(super) fn parse(body: &[u8]) -> Option<Self> {
        serde_json::from_slice(body.strip_prefix(PREFIX)?).ok()
    }
}
