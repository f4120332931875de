//! The data losses that an operator declares or accepts when a node starts.
//!
//! - Usually there are none, because a node detects a new, outdated or damaged disk and recovers by
//!   itself.
//! - Entries without any remaining copy count as lost only if an operator accepts the loss.

use shard::setup::AcceptanceEnd;
pub use shard::setup::Accepted;

/// The losses that the operator declares for one start of a node.
///
/// An accepted loss or a take-over (`takes_over`) counts only once. After a start has used it, a
/// [`Supervisor`](crate::Supervisor) ignores it until the node has been started once without it.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Losses {
    /// True if the disk is new, or has an older state than this node has acknowledged.
    pub is_disk_lost: bool,
    /// Groups that may continue from the most up-to-date log that is left on any reachable node.
    pub accepted: Accepted,
    /// True if this cluster is the real one and not a test copy. It then writes to its object store even if its folders
    /// are copies.
    pub takes_over: bool,
    /// The callback that records the acceptance as used.
    pub(crate) acceptance_end: Option<AcceptanceEnd>,
}

impl Losses {
    /// Declares that the disk is new, or has an older state than this node has acknowledged.
    #[must_use]
    pub fn with_lost_disk(mut self, is_disk_lost: bool) -> Self {
        self.is_disk_lost = is_disk_lost;
        self
    }

    /// Declares that this cluster is the real one, and that the cluster from which its folders were copied will never
    /// run again.
    #[must_use]
    pub fn taking_over(mut self, takes_over: bool) -> Self {
        self.takes_over = takes_over;
        self
    }

    /// Lets these groups continue from the most up-to-date log that is left on any reachable node.
    #[must_use]
    pub fn accepting(mut self, accepted: Accepted) -> Self {
        self.accepted = accepted;
        self
    }
}
