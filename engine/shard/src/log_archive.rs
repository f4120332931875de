//! The archived log of a group, which consists of the entries that were truncated from its log.
//!
//! Entries are sealed into immutable files before the log drops them. These files are merged,
//! uploaded to the object store, and read by clients. A node that lacks old entries backfills them
//! from its peers.

mod answer;
pub(crate) mod backfill;
mod barriers;
mod compression;
pub mod merge;
pub mod offload;
pub mod orders;
mod origin;
mod peer_stores;
pub(crate) mod reader;
pub(crate) mod redacting;
pub(crate) mod retention;
pub(crate) mod sealing;
pub(crate) mod segment_builder;
pub(crate) mod survey;

pub use self::answer::{AnswerHead, Cursor, ENTRIES, Piece, PieceHead, parse};
pub use crate::metrics::counts::HistoryCounts;

use crate::log_archive::backfill::Backfill;
use crate::log_archive::offload::Offloading;
use crate::log_archive::reader::Reads;
use crate::log_archive::sealing::Sealing;

/// The state of one shard's sealing, uploads, backfill and reads of the archived log.
pub(crate) struct ArchivedLogs {
    pub(crate) sealing: Sealing,
    pub(crate) offloading: Offloading,
    pub(crate) backfill: Backfill,
    pub(crate) reads: Reads,
}

impl ArchivedLogs {
    /// Returns whether no sealing, upload, backfill or read of the archived log is in progress.
    pub(crate) fn is_idle(&self) -> bool {
        self.sealing.is_idle()
            && self.backfill.is_idle()
            && self.offloading.is_idle()
            && self.reads.is_empty()
    }
}
