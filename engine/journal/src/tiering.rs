//! Moves a group's history from mapped chapters to its disk and to the object store.
//!
//! The *horizon* is the row at which old history ends. A log entry moves the horizon, so the horizon is replicated
//! state. The history's [`Origin`] and the losses that an operator has accepted are replicated too. Below the horizon,
//! chapters are not mapped, a snapshot does not list them, and reads find them through [`crate::volumes`].

use std::sync::Arc;

use machine::old_history::{Conditions, FileAnswer, FileOrder, Report};
use machine::state_machine::Refusal;
use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::chapter::Attached;
use crate::lost_rows::{LOSSES_MAX, LossReport, LostRows};
use crate::volumes::cache::PageCache;
use crate::volumes::inventory::ChapterOrder;
use crate::volumes::losses::Losses;
use crate::volumes::maintenance::VolumeMaintenance;
use crate::volumes::names::CHILDREN;
use crate::volumes::reader::Reader;
use crate::volumes::row_format::RowFormat;

/// The distance by which the horizon (the end of old history) stays behind the recent rows, counted in lowest-level
/// index volumes.
///
/// So a client's prompt retry of a request needs no old rows, and followers have time to build the volumes below the
/// horizon.
const VOLUMES_ABOVE: usize = 2;

/// New rows are refused as "busy" once the chapters above the horizon would fill this many index volumes. Those
/// chapters cannot leave the disk, so the limit bounds disk use.
const VOLUMES_ABOVE_MAX: usize = 64;

/// A group's first horizon may lag behind by at most this many index volumes. Until an upgraded
/// ledger has built enough volumes for that, it keeps writing the indexes of older versions.
const VOLUMES_ABOVE_FIRST: usize = 4;

/// Chapters of old history stay mapped until their index volume is built, but for at most this many
/// volumes.
const VOLUMES_UNINDEXED_MAX: usize = 4;

/// The operation of an entry that moves the horizon. `docs/internals/formats-ledger.md` has its payload.
pub const MOVE_HORIZON: u8 = 226;

/// The operation of an entry that records in which cluster the group's history (its timeline)
/// began. Its payload is the cluster's number.
pub const SET_ORIGIN: u8 = 237;

/// The cluster in which a timeline began, and the time of the entry that recorded this. A restored
/// cluster has another number, and so gets an origin of its own.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct Origin {
    /// The cluster's number.
    pub cluster: U64,
    /// The time in nanoseconds since the Unix epoch.
    pub time: U64,
}

/// The horizon, which is the row at which old history ends. It includes a summary of the rows below it, so that many
/// lookups need not search those rows.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Unaligned,
)]
#[repr(C)]
pub struct Horizon {
    /// The number of rows below the horizon. They always fill a whole number of index volumes.
    pub rows: U64,
    /// The timestamp of the last row.
    pub timestamp_last: U64,
    /// The largest id below the horizon.
    pub id_max: U128,
    /// The checksum of the footer of the last chapter below the horizon.
    pub seal: U128,
}

/// The old history of one replica: where it ends, how it is read, and the background work on its files.
pub struct Tiering {
    /// The end of old history.
    pub horizon: Horizon,
    /// Where the group's timeline began, once that is recorded.
    pub origin: Option<Origin>,
    /// The rows whose loss an operator has accepted.
    pub losses: Arc<Losses>,
    /// The reader of the rows that are not in memory.
    pub reader: Reader,
    /// The cluster that must be recorded as the origin; see `Conditions::origin_in`.
    origin_in: Option<u64>,
    format: &'static dyn RowFormat,
    /// The background work on the index volumes. It is `None` until the first volume is due.
    maintenance: Option<VolumeMaintenance>,
}

impl Tiering {
    /// Creates the empty old history of a group whose chapters have 2^`row_bits` rows.
    pub fn new(format: &'static dyn RowFormat, cache: PageCache, row_bits: u32) -> Self {
        Self {
            horizon: Horizon::default(),
            origin: None,
            losses: Arc::default(),
            reader: Reader::new(cache, row_bits),
            origin_in: None,
            format,
            maintenance: None,
        }
    }

    /// Replaces the page cache, and restarts the background work.
    pub fn read_through(&mut self, cache: PageCache) {
        (self.reader, self.maintenance) = (Reader::new(cache, self.reader.row_bits()), None);
    }

    /// Returns the number of rows below the horizon.
    #[inline]
    pub const fn rows(&self) -> usize {
        self.horizon.rows.get() as usize
    }

    /// Returns the number of chapters below the horizon.
    #[inline]
    pub const fn chapters(&self) -> u64 {
        self.reader.chapter_of(self.rows())
    }

    /// Returns the number of rows that a volume of height 1 covers.
    #[inline]
    pub const fn volume_rows(&self) -> usize {
        CHILDREN << self.reader.row_bits()
    }

    fn rows_in(&self, chapters: &dyn Attached) -> usize {
        chapters.shape().rows(Some(self.reader.row_bits()))
    }

    /// Returns the mapping between file numbers and chapters with rows.
    pub fn chapter_order(&self, chapters: &dyn Attached) -> ChapterOrder {
        ChapterOrder::new(*chapters.shape(), Arc::clone(&self.losses))
    }

    /// Continues the background work for `OldHistory::advance`, and returns whether any is running. `chapters`
    /// is `None` while the owner's chapters must not be used, as during a restore.
    pub fn advance(
        &mut self,
        chapters: Option<&dyn Attached>,
        conditions: &Conditions,
        commands: &mut Vec<(u64, u64, FileOrder)>,
    ) -> bool {
        self.origin_in = conditions.origin_in;
        let size = self.volume_rows();
        let Some(chapters) = chapters.filter(|chapters| self.rows_in(*chapters) >= size) else {
            return false;
        };
        let horizon = ((self.rows() / size) as u64, self.horizon.seal.get());
        let (format, reader) = (self.format, &mut self.reader);
        (self.maintenance)
            .get_or_insert_with(|| VolumeMaintenance::new(format, reader))
            .advance(
                chapters,
                horizon,
                &self.losses,
                reader,
                conditions,
                commands,
            );
        true
    }

    /// Takes the answer to a file command.
    pub fn answer(&mut self, token: u64, answer: FileAnswer) {
        if let Some(maintenance) = &mut self.maintenance {
            maintenance.answer(&mut self.reader, token, answer);
        }
    }

    /// Returns whether the history's [`Origin`] is missing or names another cluster.
    pub fn lacks_origin_in(&self, cluster: u64) -> bool {
        self.origin.is_none_or(|origin| origin.cluster != cluster)
    }

    /// Records a cluster as the origin, unless it already is.
    pub fn set_origin(&mut self, cluster: U64, time: u64) {
        if self.lacks_origin_in(cluster.get()) {
            let time = time.max(1).into();
            self.origin = Some(Origin { cluster, time });
        }
    }

    /// Returns the log entry that records the origin, if such an entry is due.
    pub fn due_origin(&self) -> Option<(u8, Vec<u8>)> {
        let cluster = self.origin_in.filter(|it| self.lacks_origin_in(*it))?;
        Some((SET_ORIGIN, cluster.to_le_bytes().to_vec()))
    }

    /// Returns the log entry that moves the horizon, if a move is due.
    pub fn due_horizon(&self, chapters: &dyn Attached) -> Option<(u8, Vec<u8>)> {
        let size = self.volume_rows();
        let (mut horizon, attached) = (self.horizon, self.rows_in(chapters) / size);
        let volumes = (self.reader.trusted_rows() / size).min(attached.checked_sub(VOLUMES_ABOVE)?);
        let first = self.rows() / size;
        if volumes <= first || first == 0 && attached - volumes > VOLUMES_ABOVE_FIRST {
            return None;
        }
        for ordinal in first * CHILDREN..volumes * CHILDREN {
            let footer = chapters.mapped(ordinal as u64)?.footer();
            horizon.id_max = horizon.id_max.get().max(footer.id_max.get()).into();
            (horizon.timestamp_last, horizon.seal) = (footer.timestamp_last, footer.checksum);
        }
        horizon.rows = ((volumes * size) as u64).into();
        Some((MOVE_HORIZON, horizon.as_bytes().to_vec()))
    }

    /// Returns the horizon in the payload of a [`MOVE_HORIZON`] entry, if it lies between the present horizon
    /// and the last of the group's `rows`.
    pub fn next_horizon(&self, payload: &[u8], rows: usize) -> Option<Horizon> {
        let horizon = Horizon::read_from_bytes(payload).ok()?;
        let end = horizon.rows.get() as usize;
        (end > self.rows() && end < rows && end.is_multiple_of(self.volume_rows()))
            .then_some(horizon)
    }

    /// Returns whether new rows must wait, because too many `attached` rows lie above the row `horizon`.
    #[inline]
    pub const fn is_crowded(&self, attached: usize, horizon: usize) -> bool {
        attached >= horizon + VOLUMES_ABOVE_MAX * self.volume_rows()
    }

    /// Returns the first row whose chapter a snapshot needs. `attached` is the number of rows in attached chapters.
    pub fn first_kept(&self, attached: usize) -> usize {
        // Even if all attached chapters are old history, the newest must stay, because the next
        // chapter's footer needs its checksum.
        let size = self.volume_rows();
        self.rows().min(attached.saturating_sub(1) / size * size)
    }

    /// Returns the first row that must stay mapped, given that the owner needs those from `kept` on.
    pub fn first_mapped(&self, kept: usize) -> usize {
        let size = self.volume_rows();
        let unindexed = kept.saturating_sub(VOLUMES_UNINDEXED_MAX * size);
        kept.min(self.reader.trusted_rows()).max(unindexed) / size * size
    }

    /// Returns the report on old history. `first_chapter` is the first chapter that a snapshot needs. The caller must
    /// fill in three counts: all rows, the rows in memory, and the mapped chapters.
    pub fn report(&self, first_chapter: u64) -> Report {
        let mut report = Report::default();
        report.horizon = self.horizon.rows.get();
        report.is_complete = report.horizon == 0;
        report.is_unconfirmed = report.horizon > 0;
        report.lacks_rows = first_chapter > 0;
        report.rows_given_up = self.losses.chapters() << self.reader.row_bits();
        report.origin = self.origin.map(|it| (it.cluster.get(), it.time.get()));
        if let Some(maintenance) = &self.maintenance {
            maintenance.report(&self.reader, &mut report);
        }
        report
    }

    /// Returns the state of this replica's search for lost rows, and the rows that it has found.
    fn search_for_losses(&self) -> (LossReport, Losses) {
        let search = self
            .maintenance
            .as_ref()
            .map(VolumeMaintenance::found_losses);
        search.unwrap_or_default()
    }

    /// Returns a [`LossReport`], followed by the accepted losses and those that this replica has found.
    pub fn lost_rows(&self, chapter_rows: usize) -> Vec<u8> {
        let (mut report, found) = self.search_for_losses();
        report.chapter_rows = (chapter_rows as u64).into();
        report.accepted = (self.losses.all().count() as u64).into();
        let records = Vec::from_iter(self.losses.all().chain(found.all()).copied());
        [report.as_bytes(), records.as_bytes()].concat()
    }

    /// Admits a request to accept these losses. A loss that was accepted before is admitted again, and
    /// changes nothing.
    ///
    /// # Errors
    /// Fails unless this replica has searched all peers and the object store without finding the rows.
    pub fn admit_loss(&self, records: &[LostRows]) -> Result<(), Refusal> {
        let (report, found) = self.search_for_losses();
        let has_looked = report.absent_peers == 0 && report.lacks_store == 0;
        let is_found = |record| has_looked && found.all().any(|own| own == record);
        let new = records
            .iter()
            .filter(|record| !self.losses.includes(record));
        if self.losses.all().count() + new.clone().count() > LOSSES_MAX {
            return Err(Refusal::Full);
        }
        let is_true = new.into_iter().all(is_found);
        is_true.then_some(()).ok_or(Refusal::MalformedBody)
    }

    /// Records accepted losses. Returns false if it skipped a record, for example one that is malformed or already
    /// accepted.
    pub fn accept_loss(&mut self, records: &[LostRows]) -> bool {
        let (end, mut has_all) = (self.chapters(), true);
        for record in records {
            has_all &= Arc::make_mut(&mut self.losses).add(*record, end);
        }
        has_all
    }
}
