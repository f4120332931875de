//! Keeps a core's log usable by repairing damage, relocating old entries and truncating.

pub(crate) mod corruption_snapshot;
pub(crate) mod gap_repair;
pub(crate) mod purges;
pub(crate) mod relocation;
pub(crate) mod repairing;
mod truncation;

use crate::log_space::gap_repair::GapRepairs;
use crate::log_space::purges::Purges;
use crate::log_space::repairing::Repairs;

/// The state of the repairs and the truncation of one shard's log.
pub(crate) struct LogSpace {
    /// The number of log segments that were in use at the last check for truncation. A change
    /// triggers the next check.
    pub(crate) seen_segments: usize,
    /// The slots of the groups with corrupt log entries that no snapshot covers yet.
    pub(crate) corrupt: Vec<u32>,
    /// The repairs of corrupt log blocks that are in progress.
    pub(crate) repairs: Repairs,
    /// The replicas that are fetching the entries that they lost.
    pub(crate) gap_repairs: GapRepairs,
    /// The schedule of the purges that remove erased encryption keys from the log.
    pub(crate) purges: Purges,
}
