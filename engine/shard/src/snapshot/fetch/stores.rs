//! Reads chapters from the object stores for a replica that has no valid state. That replica may be the last of its
//! group, in which case no peer can supply the chapters.

use bytes::Bytes;
use machine::ids::Time;
use machine::old_history::Source;
use wal::archive::FileKind;

use super::{Fetch, FetchStage};
use crate::context::{Context, Interfaces};
use crate::log_archive::offload::Offloading;
use crate::snapshot::Snapshots;

/// The sources that a replica without a valid state tries in turn, one after each failure. `None` stands for the next
/// peer.
const SOURCES: [Option<Source>; 4] = [None, None, Some(Source::Store), Some(Source::PreviousStore)];

/// Returns the store from which the attempt with this number reads, or `None` if it asks a peer.
pub(crate) fn store_for_attempt(attempt: usize, offloading: &Offloading) -> Option<Source> {
    SOURCES[attempt % SOURCES.len()].filter(|source| match source {
        Source::Store => offloading.takes_commands(),
        _ => (offloading.store()).is_some_and(|store| store.has_previous_store()),
    })
}

impl Fetch {
    /// Chooses the source of the next attempt after a failure, and returns whether it is a store.
    pub(super) fn turn_to_store(&mut self, offloading: &Offloading) -> bool {
        self.source_index = (self.source_index + 1) % SOURCES.len();
        let lacks_chapter = matches!(&self.stage, FetchStage::Files(gathering)
            if gathering.missing.front().is_some_and(|(name, _)| name.kind == FileKind::Chapter));
        self.store = store_for_attempt(self.source_index, offloading).filter(|_| lacks_chapter);
        self.store.is_some()
    }
}

impl Snapshots {
    /// Passes the pieces that the stores have returned to the fetches and the repair that requested
    /// them. A fetch whose read has failed waits for its timeout.
    pub(super) fn take_stored_pieces<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        now: &dyn Fn() -> Time,
    ) {
        for (id, answer) in self.old.answers_for_fetches.drain(..) {
            let Ok(bytes) = answer.map(Bytes::from) else {
                continue;
            };
            if let Some(repair) = &mut self.chapter_scrub.repair {
                repair.answer(id, Some(&bytes), now());
            }
            for fetch in &mut self.fetches.list {
                if let FetchStage::Files(gathering) = &mut fetch.stage
                    && let Some(inward) = &mut gathering.inward
                    && let Some(piece) = inward.requested.iter_mut().find(|piece| piece.id == id)
                    && piece.bytes == bytes.len()
                {
                    context.metrics.maintenance.fetched_bytes += bytes.len() as u64;
                    piece.got = Some(bytes);
                    (fetch.progress_at, fetch.tries) = (now(), 0);
                    break;
                }
            }
        }
    }
}
