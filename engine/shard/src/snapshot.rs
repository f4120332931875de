//! Snapshots and chapters of groups: writes and verifies them, sends them to peers and fetches them.

pub(crate) mod chapter_scrub;
pub(crate) mod fetch;
pub mod maintenance;
pub mod restoring;
pub(crate) mod serve;
mod serve_entry;
pub(crate) mod shortages;

use raft::ids::Time;

use crate::snapshot::chapter_scrub::ChapterScrub;
use crate::snapshot::fetch::Fetches;
use crate::snapshot::maintenance::Maintenance;
use crate::snapshot::serve::Serves;

/// One per shard.
pub(crate) struct Snapshots {
    pub(crate) maintenance: Maintenance,
    pub(crate) fetches: Fetches,
    pub(crate) serves: Serves,
    pub(crate) chapter_scrub: ChapterScrub,
    /// Until then files of interrupted installations are kept.
    pub(crate) strays_until: Option<Time>,
}

impl Snapshots {
    /// Whether nothing is in progress.
    pub(crate) fn is_idle(&self) -> bool {
        self.maintenance.is_idle()
            && self.fetches.is_empty()
            && self.serves.is_empty()
            && self.chapter_scrub.is_idle()
    }
}
