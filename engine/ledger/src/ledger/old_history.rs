//! The ledger's part in keeping old history out of memory. It applies the entries that move the horizon (the end of old
//! history) or carry prefetched old rows.
//!
//! It also lets the shard maintain and read the index volumes (indexes of old history).

use journal::PageCache;
use journal::chapter::Attached;
use journal::inventory::ChapterOrder;
use journal::tiering::{Horizon, MOVE_HORIZON, SET_ORIGIN};
use machine::old_history::{Conditions, FileAnswer, FileOrder, OldHistory, Recall, Report, Wait};
use machine::state_machine::{Command, QueryProgress};
use rules::trail::{Event, Restore};
use zerocopy::FromBytes;
use zerocopy::little_endian::U64;

use crate::instruction::Request;
use crate::ledger::row_prefetch::Search;
use crate::ledger::{Ledger, reads};
use crate::tables::horizon::{PrefetchedRow, RECALL};

impl Ledger {
    /// Makes the ledger read its old history through this cache instead of a small one of its own.
    /// Call it before anything is applied or restored.
    pub fn read_through(&mut self, cache: PageCache) {
        (self.books.transfers.rows_mut().old_mut()).read_through(cache.clone());
        self.cache = Some(cache);
    }

    /// Returns the order of the chapter files. During a restore, the order is known once the horizon
    /// has been read, but the rows accepted as lost are known only at the end.
    #[must_use]
    pub fn chapter_order(&self) -> ChapterOrder {
        let table = self.books.transfers.rows();
        table.old().chapter_order(table.chapter_set())
    }

    pub(super) fn has_volumes(&self) -> bool {
        self.limits.chapter_rows > 0 && self.books.features.horizon
    }

    /// Returns the highest horizon (end of old history) that any known log entry sets, including entries that are not
    /// applied yet.
    fn horizon_ahead(&self) -> Horizon {
        let applied = self.books.transfers.rows().old().horizon;
        core::cmp::max_by_key(applied, self.expected, |horizon| horizon.rows.get())
    }

    /// Records `cluster` as the origin of the group's history, unless it already is. A restore from
    /// another cluster is also written to the audit trail.
    fn set_origin(&mut self, cluster: U64, time: u64) {
        if let Some(from) = self.books.restored_from(cluster.get()) {
            let (restore, at) = (Restore::new(from, cluster.get()), self.times(time).first);
            (self.books).record(&mut self.digest, at, || Event::Restore(Box::new(restore)));
            self.books.index();
        }
        if self.books.features.origins {
            (self.books.transfers.rows_mut().old_mut()).set_origin(cluster, time);
        }
    }

    /// Applies an entry that only leaders propose. A malformed entry changes nothing.
    pub(super) fn apply_own(&mut self, command: Command<'_>) {
        let payload = command.payload;
        match (command.operation, payload) {
            (SET_ORIGIN, _) => {
                if let Ok(cluster) = U64::read_from_bytes(payload) {
                    self.set_origin(cluster, command.time);
                }
            }
            _ if !self.has_volumes() => {}
            (MOVE_HORIZON, _) => {
                let table = self.books.transfers.rows();
                if let Some(horizon) = table.old().next_horizon(payload, table.len()) {
                    self.books.move_horizon(horizon);
                }
            }
            (RECALL, [adds, rows @ ..]) => {
                let old = self.books.transfers.rows_mut().old_mut();
                if *adds == 0 {
                    old.forget_prefetched();
                }
                let rows = <[PrefetchedRow]>::ref_from_bytes(rows).unwrap_or_default();
                rows.iter().for_each(|row| old.add_prefetched(row));
            }
            _ => {}
        }
    }

    /// Performs one step of prefetching old rows for a write; see `StateMachine::add_prefetched`.
    pub(super) fn prefetch_old_rows(
        &self,
        operation: u8,
        payload: &[u8],
        progress: &mut QueryProgress,
    ) -> Recall {
        let (horizon, table) = (self.horizon_ahead(), self.books.transfers.rows());
        let end = horizon.rows.get() as usize;
        let request = (end > 0).then(|| Request::parse(operation, payload));
        let Some(Ok(Request::Write(request))) = request else {
            return Recall::Ready(Vec::new());
        };
        let is_crowded = table.old().is_crowded(table.attached(), end);
        // A new leader may not have applied all rows below the horizon yet. It then cannot tell how the
        // pending transfers among them ended, so the write must wait.
        if is_crowded && super::demands(&request, &self.books.features).1 || table.len() < end {
            return Recall::Busy;
        }
        let search = progress
            .take()
            .and_then(|any| any.downcast::<Search>().ok());
        let mut search = search.unwrap_or_default();
        let advance = || self.reading(|| search.advance(&request, &self.books, &horizon));
        let prefetch = table.old().reader.skipping_losses(advance);
        *progress = Some(search);
        prefetch
    }

    /// Runs a function with access to the files of old history. Otherwise the only old rows that can be read are those
    /// that the leader has copied into the log.
    pub(super) fn reading<T>(&self, read: impl FnOnce() -> T) -> T {
        let old = self.books.transfers.rows().old();
        let was_reading = old.is_reading.replace(true);
        let result = read();
        old.is_reading.set(was_reading);
        result
    }
}

impl OldHistory for Ledger {
    fn advance(&mut self, conditions: &Conditions, requests: &mut Vec<(u64, u64, FileOrder)>) {
        let (chapters, old) = self.books.transfers.rows_mut().chapters_and_old();
        let chapters: &dyn Attached = &*chapters;
        if !old.advance(
            self.restore.is_none().then_some(chapters),
            conditions,
            requests,
        ) {
            return;
        }
        // Free memory here too, because a chapter may have been attached since the last command, and an
        // idle group gets no further command.
        self.books.transfers.forget();
        self.books.transfers.unmap();
    }

    fn answer(&mut self, token: u64, answer: FileAnswer) {
        (self.books.transfers.rows_mut().old_mut()).answer(token, answer);
    }

    fn due_horizon(&self) -> Option<(u8, Vec<u8>)> {
        let table = self.books.transfers.rows();
        let origin = self
            .books
            .features
            .origins
            .then(|| table.old().due_origin());
        (origin.flatten()).or_else(|| table.old().due_horizon(table.chapter_set()))
    }

    fn expect(&mut self, operation: u8, payload: &[u8]) {
        if let (MOVE_HORIZON, Ok(horizon)) = (operation, Horizon::read_from_bytes(payload))
            && horizon.rows.get() > self.expected.rows.get()
        {
            self.expected = horizon;
        }
    }

    fn wait_of(&self, progress: &QueryProgress) -> Wait {
        let missed = progress.as_deref().and_then(|any| {
            let of_prefetch = any.downcast_ref::<Search>().map(|search| &search.missed);
            of_prefetch.or_else(|| reads::missed(any))
        });
        let reader = &self.books.transfers.rows().old().reader;
        missed.map_or(Wait::None, |missed| reader.wait_of(missed))
    }

    fn first_chapter(&self) -> u64 {
        let table = self.books.transfers.rows();
        table.chapter_set().number_at(table.first_kept())
    }

    fn report(&self) -> Report {
        let table = self.books.transfers.rows();
        let mut report = table.old().report(self.first_chapter());
        report.rows = table.len() as u64;
        report.rows_in_memory = self.unattached() as u64;
        report.chapters_mapped = table.chapter_set().mapped_count() as u64;
        report
    }
}
