//! Adds the ids of the top-level index volumes to the Bloom filter, and replaces the filter by a
//! larger one when it is full.
//!
//! A filter that cannot grow stays in use. It has more false positives, which are then looked up in the
//! volumes' id tables.

use core::convert::Infallible;
use std::sync::Arc;

use foundation::executor::{Procedure, Shared, try_join_all};
use rows::widest;

use super::files::{Lack, files_of};
use super::progress::Part;
use super::{Restart, State, Tasks};
use crate::volumes::head::Head;
use crate::volumes::id_filter::IdFilter;
use crate::volumes::pages::PAGE_BYTES;
use crate::volumes::table;

/// The number of file reads whose keys are added in one pass of the event loop. They hold several
/// times as many ids as one pass can create, so the filter catches up under any load.
const READS_AT_ONCE: usize = 10;

impl State {
    /// Returns the number of ids that have entries in the id tables of the top-level volumes.
    pub(super) fn listed_ids(&self) -> u64 {
        let entries = |root: &Arc<Head>| root.summary.tables[0].entries.get();
        self.roots.iter().map(entries).sum()
    }

    /// Returns the first top-level volume that a filter does not cover completely.
    fn unfiltered(&self, filter: &Shared<IdFilter>) -> Option<Arc<Head>> {
        let covered = filter.lock().chapters;
        let root = (self.roots.iter()).find(|root| root.volume.chapters().end > covered)?;
        self.is_trusted(root.volume).then(|| Arc::clone(root))
    }
}

impl Tasks {
    pub(super) async fn extend_filter(&self) -> Result<Infallible, Restart> {
        loop {
            let next = |state: &mut State| {
                let filter = state.filter.as_ref()?;
                Some((state.unfiltered(filter)?, filter.clone()))
            };
            let (root, filter) = self.until(next).await;
            self.add_to(&filter, &root).await;
        }
    }

    pub(super) async fn grow_filter(&self) -> Result<Infallible, Restart> {
        loop {
            let larger = |state: &mut State| {
                let capacity = state.filter.as_ref().map_or(0, |it| it.lock().capacity());
                let ids = Some(state.listed_ids()).filter(|ids| *ids > capacity)?;
                let mut sizes = [2 * ids, ids, ids / 2, ids / 4].into_iter();
                sizes.find_map(|size| {
                    (size > capacity * 3 / 2).then(|| IdFilter::new(size, &self.cache))?
                })
            };
            let filter = Shared::new(self.until(larger).await);
            while let Some(root) = self.look(|state| state.unfiltered(&filter)) {
                self.add_to(&filter, &root).await;
            }
            self.change(|state| state.filter = Some(filter));
        }
    }

    async fn add_to(&self, filter: &Shared<IdFilter>, root: &Arc<Head>) {
        match self.add_keys(filter, root).await {
            Ok(()) => filter.lock().chapters = root.volume.chapters().end,
            Err(lack) => self.recover(lack).await,
        }
    }

    async fn add_keys(&self, filter: &Shared<IdFilter>, root: &Arc<Head>) -> Result<(), Lack> {
        for (file, check) in files_of(root, Part::Ids) {
            let first = self.load_pages(file, &check, 0).await?;
            let (run, end) = (first.len() / PAGE_BYTES, table::page_count(&first));
            add_pages(&mut filter.lock(), &first);
            let starts = Vec::from_iter((run as u64..end).step_by(run));
            for starts in starts.chunks(READS_AT_ONCE) {
                let mut reads: Vec<Procedure<'_, _>> = Vec::new();
                for start in starts {
                    reads.push(Box::pin(self.load_pages(file, &check, *start)));
                }
                for pages in try_join_all(reads).await? {
                    add_pages(&mut filter.lock(), &pages);
                }
            }
        }
        Ok(())
    }
}

fn add_pages(filter: &mut IdFilter, pages: &[u8]) {
    // The keys are sorted, so the processor prefetches their blocks by itself.
    widest!(for page in pages.as_chunks().0 {
        for key in table::keys_in(page) {
            filter.add(key);
        }
    });
}
