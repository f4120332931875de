//! The ledger's part in keeping old history out of memory. It applies the entries that move the
//! horizon (the end of old history) or carry prefetched old rows. It also connects the shard to the
//! upkeep and the readers of index volumes.

use machine::old_history::{Conditions, FileAnswer, FileOrder, OldHistory, Recall, Report, Wait};
use machine::state_machine::{Command, QueryProgress};
use rules::trail::{Event, Restore};
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, IntoBytes};

use crate::instruction::Request;
use crate::ledger::row_prefetch::Search;
use crate::ledger::{Ledger, reads};
use crate::tables::horizon::{Horizon, MOVE_HORIZON, Origin, PrefetchedRow, RECALL, SET_ORIGIN};
use crate::volumes::PageCache;
use crate::volumes::inventory::ChapterOrder;
use crate::volumes::maintenance::VolumeMaintenance;
use crate::volumes::names::{CHILD_BITS, CHILDREN};
use crate::volumes::reader::Reader;

/// The distance by which the horizon (the end of old history) stays behind the recent rows, counted in
/// lowest-level index volumes. A prompt retry thus needs no old rows, and followers have time to build
/// the volumes below the horizon.
const VOLUMES_ABOVE: usize = 2;

/// New transfers are refused as "busy" once too many files of transfers (chapters) have yet to become old history,
/// which may leave the disk. The limit is counted in volumes, each of which indexes a fixed number of chapters.
const VOLUMES_ABOVE_MAX: usize = 64;

/// A group's first horizon may lag behind by at most this many index volumes. Until an upgraded
/// ledger has built enough volumes for that, it keeps writing the indexes of older versions.
const VOLUMES_ABOVE_FIRST: usize = 4;

impl Ledger {
    /// Makes the ledger read its old history through this cache instead of a small one of its own.
    /// Call it before anything is applied or restored.
    pub fn read_through(&mut self, cache: PageCache) {
        let row_bits = self.limits.chapter_row_bits().unwrap_or(0);
        self.books.transfers.rows_mut().old_mut().reader = Reader::new(cache.clone(), row_bits);
        (self.cache, self.maintenance) = (Some(cache), None);
    }

    /// Returns the order of the chapter files. During a restore, the order is known once the horizon
    /// has been read, but the rows accepted as lost are known only at the end.
    #[must_use]
    pub fn chapter_order(&self) -> ChapterOrder {
        let table = self.books.transfers.rows();
        ChapterOrder::new(*table.chapter_set().shape(), table.old().losses.clone())
    }

    /// Returns the number of rows that a lowest-level index volume covers.
    const fn volume_rows(&self) -> usize {
        self.limits.chapter_rows << CHILD_BITS
    }

    pub(super) fn has_volumes(&self) -> bool {
        self.limits.chapter_rows > 0 && self.books.features.horizon
    }

    /// Returns the highest horizon that the log is known to have.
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
        if self.books.lacks_origin_in(cluster.get()) {
            let old = self.books.transfers.rows_mut().old_mut();
            let time = time.max(1).into();
            old.origin = Some(Origin { cluster, time });
        }
    }

    /// Applies an entry that only leaders propose. One that is malformed changes nothing.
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
                let horizon = Horizon::read_from_bytes(payload).unwrap_or_default();
                let (rows, table) = (horizon.rows.get() as usize, self.books.transfers.rows());
                if rows > table.old().rows()
                    && rows < table.len()
                    && rows.is_multiple_of(self.volume_rows())
                {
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
        let is_crowded = table.attached() >= end + VOLUMES_ABOVE_MAX * self.volume_rows();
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

    /// Runs a function that sees the old history itself, and not only the prefetched rows.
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
        let volume_rows = self.volume_rows();
        self.origin_in = conditions.origin_in;
        let (chapters, old) = self.books.transfers.rows_mut().chapters_and_old();
        if volume_rows == 0 || chapters.rows() < volume_rows || self.restore.is_some() {
            return;
        }
        let maintenance = self
            .maintenance
            .get_or_insert_with(|| VolumeMaintenance::new(&old.reader));
        let horizon = ((old.rows() / volume_rows) as u64, old.horizon.seal.get());
        maintenance.advance(
            chapters,
            horizon,
            &old.losses,
            &mut old.reader,
            conditions,
            requests,
        );
        // Free memory here too, because a chapter may have been attached since the last command, and an
        // idle group gets no further command.
        self.books.transfers.forget();
        self.books.transfers.unmap();
    }

    fn answer(&mut self, token: u64, answer: FileAnswer) {
        if let Some(maintenance) = &mut self.maintenance {
            maintenance.answer(
                &mut self.books.transfers.rows_mut().old_mut().reader,
                token,
                answer,
            );
        }
    }

    fn due_horizon(&self) -> Option<(u8, Vec<u8>)> {
        let (table, size) = (self.books.transfers.rows(), self.volume_rows());
        if let Some(cluster) = self.origin_in.filter(|it| self.books.lacks_origin_in(*it)) {
            return Some((SET_ORIGIN, cluster.to_le_bytes().to_vec()));
        }
        let (mut horizon, attached) = (table.old().horizon, table.attached() / size);
        let volumes =
            (table.old().reader.trusted_rows() / size).min(attached.checked_sub(VOLUMES_ABOVE)?);
        let first = table.old().rows() / size;
        if volumes <= first || first == 0 && attached - volumes > VOLUMES_ABOVE_FIRST {
            return None;
        }
        for ordinal in first * CHILDREN..volumes * CHILDREN {
            let footer = table.chapter_set().mapped(ordinal as u64)?.footer();
            horizon.id_max = horizon.id_max.get().max(footer.id_max.get()).into();
            (horizon.timestamp_last, horizon.seal) = (footer.timestamp_last, footer.checksum);
        }
        horizon.rows = ((volumes * size) as u64).into();
        Some((MOVE_HORIZON, horizon.as_bytes().to_vec()))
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
        let (mut report, table) = (Report::default(), self.books.transfers.rows());
        report.rows = table.len() as u64;
        report.rows_in_memory = self.unattached() as u64;
        report.horizon = table.old().horizon.rows.get();
        report.chapters_mapped = table.chapter_set().mapped_count() as u64;
        report.is_complete = report.horizon == 0;
        report.is_unconfirmed = report.horizon > 0;
        report.lacks_rows = self.first_chapter() > 0;
        report.rows_given_up = table.old().losses.chapters() * self.limits.chapter_rows as u64;
        report.origin = (table.old().origin).map(|it| (it.cluster.get(), it.time.get()));
        if let Some(maintenance) = &self.maintenance {
            maintenance.report(&table.old().reader, &mut report);
        }
        report
    }
}
