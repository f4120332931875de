//! Writes and verifies the snapshots and chapters of groups, and transfers them between nodes.
//! A *chapter* is an immutable file with a finished part of a group's state.

mod chapter_repair;
pub(crate) mod chapter_scrub;
pub(crate) mod fetch;
pub mod maintenance;
pub(crate) mod old_history;
pub mod restoring;
pub(crate) mod serve;
mod serve_entry;
pub(crate) mod shortages;
pub(crate) mod state_scrub;
pub(crate) mod state_upload;

use machine::ids::Time;

use crate::snapshot::chapter_scrub::ChapterScrub;
use crate::snapshot::fetch::Fetches;
use crate::snapshot::maintenance::Maintenance;
use crate::snapshot::serve::Serves;
use crate::snapshot::state_scrub::StateScrub;
use crate::snapshot::state_upload::StateUploads;

/// The state of one shard's work on snapshots and chapters.
pub(crate) struct Snapshots {
    pub(crate) maintenance: Maintenance,
    pub(crate) fetches: Fetches,
    pub(crate) serves: Serves,
    pub(crate) state_uploads: StateUploads,
    pub(crate) chapter_scrub: ChapterScrub,
    pub(crate) state_scrub: StateScrub,
    pub(crate) old: old_history::OldHistories,
    /// The time until which the unused files of an interrupted snapshot installation are kept.
    pub(crate) strays_until: Option<Time>,
}

impl Snapshots {
    /// Returns whether no snapshot or chapter is being written, fetched, served, uploaded or scrubbed.
    pub(crate) fn is_idle(&self) -> bool {
        self.maintenance.is_idle()
            && self.fetches.is_empty()
            && self.serves.is_empty()
            && self.state_uploads.is_idle()
            && self.chapter_scrub.is_idle()
            && self.old.is_idle()
    }
}
