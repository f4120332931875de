//! The losses that an operator accepts when a node starts.
//!
//! - Usually nothing: a node notices by itself that its disk is new, old or damaged, and recovers by itself.
//! - Entries without any copy count as lost only if an operator says so.

pub use shard::setup::Accepted;

/// Statements for one start.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Losses {
    /// The disk is new, or has an earlier state than this node has acknowledged.
    pub is_disk_lost: bool,
    /// Groups that may continue from the most up-to-date log that is left on any reachable node.
    pub accepted: Accepted,
}

impl Losses {
    /// The disk is new, or shows an earlier state.
    #[must_use]
    pub fn with_lost_disk(mut self, is_disk_lost: bool) -> Self {
        self.is_disk_lost = is_disk_lost;
        self
    }

    /// Lets these groups continue from the most up-to-date log that is left on any reachable node.
    #[must_use]
    pub fn accepting(mut self, accepted: Accepted) -> Self {
        self.accepted = accepted;
        self
    }
}
