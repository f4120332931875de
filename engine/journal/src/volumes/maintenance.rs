//! Volume maintenance, which is a replica's background work on old history and its index volumes.
//!
//! | task | what it does |
//! |---|---|
//! | [`building`] | makes each volume whose children are complete, or adopts it from elsewhere |
//! | [`filtering`] | keeps the filter of random ids up to date |
//! | [`storing`] | uploads volumes on the leader, and learns everywhere which the store has |
//! | [`disk`] | fetches what the disk should have, and scrubs it |
//! | [`evicting`] | removes from the disk what the store has |
//! | [`store_scrub`] | looks for files that the store has lost |
//! | [`repairing`] | uploads such files again, and finds out which rows nobody has |
//!
//! Nothing here is replicated state. A replica asks the object store which files are there, and reads
//! each one back before it deletes the local copy. It uses a volume only if the volume's *seal*, the
//! checksum of its last chapter, matches the replica's own history.

mod building;
mod disk;
mod evicting;
mod files;
mod filtering;
mod progress;
mod repairing;
mod store_scrub;
mod storing;

use core::convert::Infallible;
use std::sync::Arc;

use foundation::executor::{self, Answer, Port, Procedure, Shared, try_join_all};
use machine::old_history::{Conditions, FileAnswer, FileOrder, INDEX_FILES, Report};

use self::progress::{Part, Progress};
use self::repairing::Flaws;
use self::store_scrub::Census;
use crate::chapter::chapter_order::Shape;
use crate::chapter::{Attached, ChapterFile, Name};
use crate::lost_rows::LossReport;
use crate::volumes::cache::PageCache;
use crate::volumes::head::{Head, Summary};
use crate::volumes::id_filter::IdFilter;
use crate::volumes::losses::Losses;
use crate::volumes::names::{CHILD_BITS, Counts, HEIGHTS, Volume};
use crate::volumes::reader::Reader;
use crate::volumes::row_format::RowFormat;

/// The nanoseconds after which a task repeats a step that has failed.
const RETRY_NS: u64 = 1_000_000_000;

/// A count of index volumes of height 1, and the checksum that the last chapter in them must have.
pub(crate) type Seal = (u64, u128);

/// What the maintenance tasks know about the state machine (their *owner*), whose history they index.
#[derive(Default)]
struct View {
    shape: Option<Shape>,
    row_bits: u32,
    /// The number of volumes of height 1 whose chapters are all attached. The next field is the number of such volumes
    /// that lie within old history.
    attached: u64,
    horizon: u64,
    /// The ordinal and the chapters of the next volume to make, if they are mapped.
    next: Option<(u64, Vec<ChapterFile>)>,
    /// The newest built volume that the state machine can verify, and the checksum that the volume's last chapter must
    /// have.
    seal: Seal,
    losses: Arc<Losses>,
}

/// Everything that the tasks share with each other and with the state machine that owns them.
#[derive(Default)]
struct State {
    conditions: Conditions,
    view: View,
    /// The progress of the maintenance, or `None` until it has been read from the disk.
    progress: Option<Progress>,
    /// The volumes that the progress file on the disk lists as built.
    saved: Counts,
    /// The volumes that the store has. It is `None` until the store has answered.
    stored: Option<Counts>,
    /// The volumes at which searches begin: those without a parent, or whose parent covers a lost
    /// volume.
    roots: Vec<Arc<Head>>,
    /// The accepted losses, as of the time when the roots were read.
    losses: Arc<Losses>,
    flaws: Flaws,
    /// The number of volumes of height 1 for which this replica has checked, since it started, that the object store
    /// has their chapters.
    confirmed: u64,
    /// The ordinal after the last volume that was fetched early: its table of fields was fetched while a snapshot
    /// still listed its chapters.
    held_fetched: u64,
    census: Census,
    filter: Option<Shared<IdFilter>>,
    /// The number of volumes of height 1 that are verified to match this replica's history.
    trusted: u64,
    /// The number of times that the disk turned out to have volumes of a different fork of the
    /// history.
    resets: u64,
    /// The number that identifies this group's files in the shared page cache.
    owner: u64,
    suspect: Option<Volume>,
    lost_file: Option<u64>,
    files_repaired: u64,
    /// A counter that rises whenever a task changes something that another task may be waiting for.
    version: u64,
}

impl State {
    fn progress(&mut self) -> &mut Progress {
        self.progress.get_or_insert_default()
    }

    fn built(&self, height: usize) -> u64 {
        self.progress
            .as_ref()
            .map_or(0, |progress| progress.built[height])
    }

    fn is_trusted(&self, volume: Volume) -> bool {
        volume.ordinal < self.built(volume.height)
            && volume.chapters().end <= self.trusted << CHILD_BITS
    }

    /// Returns whether a snapshot needs a chapter of this volume of height 1. Such chapters are managed
    /// together with the snapshot, and not by these tasks.
    fn is_needed(&self, ordinal: u64) -> bool {
        self.chapter_file((ordinal + 1) << CHILD_BITS) > self.conditions.needed_chapter
    }

    /// Returns whether a volume has no files, because it is or covers a lost volume.
    fn has_gap(&self, volume: Volume) -> bool {
        self.losses.has_gap(&volume.chapters())
    }

    /// Returns whether this is a volume of height 1 that has its files, but not all its chapters.
    fn has_lost_chapter(&self, volume: Volume) -> bool {
        let is_lost = |chapter| self.losses.end_around(chapter).is_some();
        volume.height == 1 && !self.has_gap(volume) && volume.chapters().any(is_lost)
    }

    /// Returns the summary of the top-level or lost volume that ends just before this chapter.
    fn summary_before(&self, chapter: u64) -> Option<Summary> {
        let mut gaps = self.losses.gaps().iter();
        let root = (self.roots.iter()).find(|root| root.volume.chapters().end == chapter);
        root.map(|root| root.summary)
            .or_else(|| Some(gaps.find(|gap| gap.end == chapter)?.summary()))
    }

    /// Returns the volume that a file belongs to. A chapter counts as a volume of height 0.
    fn volume_of(&self, file: u64) -> Option<Volume> {
        if file >= INDEX_FILES {
            return Volume::of_index_file(file);
        }
        let (mut low, mut high) = (0, self.built(1) << CHILD_BITS);
        while low < high {
            let middle = low.midpoint(high);
            match self.chapter_file(middle) < file {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        (self.chapter_file(low) == file).then_some(Volume::new(0, low))
    }

    fn chapter_file(&self, ordinal: u64) -> u64 {
        let shape = self.view.shape.unwrap_or(Shape::empty(None));
        shape.number(Name { tier: 0, ordinal })
    }
}

/// The reason why all tasks must begin again.
enum Restart {
    /// The replica has adopted volumes that another replica has built, or an operator has accepted a loss.
    NewRoots,
    /// A volume belongs to a different fork of the history, or the progress file lists a volume that no source
    /// has. Both can be left by an interrupted restore that went further than the present state.
    Foreign,
}

/// The maintenance tasks' access to files, to their shared state and to the page cache.
#[derive(Clone)]
struct Tasks {
    /// The requests for files, each with the number of its file.
    port: Port<(u64, FileOrder), FileAnswer>,
    state: Shared<State>,
    cache: PageCache,
    format: &'static dyn RowFormat,
}

impl Tasks {
    /// Queues a request for a file at once, and returns the future of its answer.
    fn request(&self, file: u64, command: FileOrder) -> Answer<(u64, FileOrder), FileAnswer> {
        self.port.send((file, command))
    }

    /// Waits until `look` returns something.
    async fn until<T>(&self, mut look: impl FnMut(&mut State) -> Option<T>) -> T {
        executor::until(|| look(&mut self.state.lock())).await
    }

    fn look<T>(&self, look: impl FnOnce(&mut State) -> T) -> T {
        look(&mut self.state.lock())
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let state = &mut self.state.lock();
        state.version += 1;
        change(state)
    }

    async fn pause(&self, nanoseconds: u64) {
        let end = self
            .look(|state| state.conditions.now)
            .saturating_add(nanoseconds);
        self.until(|state| (state.conditions.now >= end).then_some(()))
            .await;
    }

    async fn run(self) -> Infallible {
        self.read_progress().await;
        loop {
            let Err(restart) = self.work().await;
            if matches!(restart, Restart::Foreign) {
                self.change(|state| {
                    (state.progress, state.stored) = (Some(Progress::default()), None);
                    (state.roots, state.filter, state.trusted) = (Vec::new(), None, 0);
                    (state.saved, state.resets) = (Counts::default(), state.resets + 1);
                });
                self.pause(RETRY_NS).await;
            }
        }
    }

    async fn work(&self) -> Result<Infallible, Restart> {
        self.read_roots().await?;
        self.refill_unless_bounded().await;
        let mut tasks: Vec<Procedure<'_, Result<Infallible, Restart>>> = vec![
            Box::pin(self.build_from_chapters()),
            Box::pin(self.verify_seals()),
            Box::pin(self.extend_filter()),
            Box::pin(self.grow_filter()),
            Box::pin(self.survey_store()),
            Box::pin(self.evict()),
            Box::pin(self.fetch_roots()),
            Box::pin(self.fetch_irreplaceable_indexes()),
            Box::pin(self.fetch_held_fields()),
            Box::pin(self.scrub()),
            Box::pin(self.confirm_store()),
            Box::pin(self.relist_store()),
            Box::pin(self.reread_store()),
            Box::pin(self.repair_store()),
            Box::pin(self.await_accepted_loss()),
            Box::pin(self.save_progress()),
        ];
        for height in 1..=HEIGHTS {
            tasks.push(Box::pin(self.merge(height)));
            tasks.push(Box::pin(self.upload(height)));
            tasks.extend(
                Part::ALL.map(|part| Box::pin(self.fill(height, part)) as Procedure<'_, _>),
            );
        }
        try_join_all(tasks).await.map(|ended| ended[0])
    }
}

pub(crate) struct VolumeMaintenance {
    tasks: Tasks,
    running: Procedure<'static, Infallible>,
    /// The value of `State::resets` when the reader was last recreated.
    resets: u64,
}

impl VolumeMaintenance {
    pub(crate) fn new(format: &'static dyn RowFormat, reader: &Reader) -> Self {
        let tasks = Tasks {
            port: Port::default(),
            state: Shared::new(State::default()),
            cache: reader.cache.clone(),
            format,
        };
        Self {
            running: Box::pin(tasks.clone().run()),
            tasks,
            resets: 0,
        }
    }

    /// Runs the tasks and the reader's loads as far as they get, and appends their requests.
    pub(crate) fn advance(
        &mut self,
        chapters: &dyn Attached,
        horizon: Seal,
        losses: &Arc<Losses>,
        reader: &mut Reader,
        conditions: &Conditions,
        commands: &mut Vec<(u64, u64, FileOrder)>,
    ) {
        let mut seen = None;
        while let version = Some(self.show(chapters, horizon, losses, reader, conditions))
            && version != seen
        {
            seen = version;
            _ = executor::poll(self.running.as_mut());
        }
        let tasks = &self.tasks;
        // The loader is not async code, so it matches answers by token instead of awaiting them.
        let request = |file, command| tasks.request(file, command).token();
        reader.loader.get_mut().advance(conditions, request);
        let requests = tasks.port.take_requests().into_iter();
        commands.extend(requests.map(|(token, (file, command))| (token, file, command)));
    }

    /// Exchanges updates between the state machine and the tasks, and returns the version counter of the tasks' state.
    fn show(
        &mut self,
        chapters: &dyn Attached,
        horizon: Seal,
        losses: &Arc<Losses>,
        reader: &mut Reader,
        conditions: &Conditions,
    ) -> u64 {
        let state = &mut *self.tasks.state.lock();
        if core::mem::replace(&mut self.resets, state.resets) != state.resets {
            *reader = Reader::new(reader.cache.clone(), reader.row_bits);
        }
        reader.roots.clone_from(&state.roots);
        reader.filter.clone_from(&state.filter);
        reader.losses.clone_from(losses);
        (reader.trusted, reader.now) = (state.trusted << CHILD_BITS, conditions.now);
        reader.began.get_or_insert(conditions.now);
        state.suspect = state.suspect.or(reader.loader.get_mut().suspect.take());
        (state.conditions, state.owner) = (*conditions, reader.owner);
        for file in reader.loader.get_mut().store_suspects.drain(..) {
            state.suspect_if_stored(file);
        }
        let attached = chapters.shape().rows(Some(0)) as u64 >> CHILD_BITS;
        let (built, newest) = (state.built(1), state.built(1).min(attached));
        let last = (newest << CHILD_BITS)
            .checked_sub(1)
            .and_then(|last| chapters.mapped(last));
        let seals = [
            last.map(|last| (newest, last.footer().checksum.get())),
            (horizon.0 <= built).then_some(horizon),
        ];
        let next = Volume::new(1, built)
            .chapters()
            .map(|ordinal| chapters.mapped(ordinal).cloned());
        state.view = View {
            shape: Some(*chapters.shape()),
            row_bits: reader.row_bits,
            attached,
            horizon: horizon.0,
            next: next.collect::<Option<_>>().map(|next| (built, next)),
            seal: seals.into_iter().flatten().max().unwrap_or_default(),
            losses: Arc::clone(losses),
        };
        state.version
    }

    pub(crate) fn answer(&mut self, reader: &mut Reader, token: u64, answer: FileAnswer) {
        let loader = reader.loader.get_mut();
        match loader.is_in_flight(token) {
            true => loader.answer(token, answer, reader.owner, &mut reader.cache.lock()),
            false => self.tasks.port.answer(token, answer),
        }
    }

    /// Returns the state of the search for lost rows, and the lost rows that it has found. The search restarts if its
    /// result is stale.
    pub(crate) fn found_losses(&self) -> (LossReport, Losses) {
        let state = &mut *self.tasks.state.lock();
        state.flaws.refresh(state.conditions.now);
        let report = LossReport {
            absent_peers: (state.conditions.absent_peers as u64).into(),
            is_searching: u64::from(state.is_searching()).into(),
            lacks_store: u64::from(!state.conditions.has_store).into(),
            ..LossReport::default()
        };
        (report, state.flaws.losses().clone())
    }

    /// Fills in the parts of a report that concern the volumes.
    pub(crate) fn report(&self, reader: &Reader, report: &mut Report) {
        let state = &*self.tasks.state.lock();
        let (progress, view) = (state.progress.unwrap_or_default(), &state.view);
        let rows = |volumes: u64| volumes << CHILD_BITS << reader.row_bits;
        let (stored, kept) = (
            state.stored.map_or(0, |all| all[1]),
            progress.kept(Part::Rows, 1),
        );
        report.rows_indexed = rows(state.trusted);
        report.rows_stored = rows(stored);
        report.chapters_stored = state.chapter_file(stored << CHILD_BITS);
        let unfetched = progress.adopted.saturating_sub(kept.end);
        report.rows_elsewhere = rows((kept.start + unfetched).min(view.horizon));
        report.disk_bytes = progress.disk_bytes;
        report.random_ids = state.listed_ids();
        report.files_repaired = state.files_repaired;
        report.lost_file = state.flaws.lost_file().or(state.lost_file);
        report.rows_lost = state.flaws.losses().chapters() << reader.row_bits;
        report.files_unrepaired = state.flaws.unrepaired();
        // Until the progress has been read, any row below the horizon may be missing from the disk.
        report.is_unconfirmed =
            state.is_unconfirmed() || state.progress.is_none() && report.horizon > 0;
        report.is_late = view.attached > progress.built[1] + 4;
        let is_unbuilt = progress.built[1] < view.horizon.min(view.attached) && view.next.is_none();
        let is_unfetched = kept.end.max(stored) < progress.adopted && !state.is_needed(kept.end);
        report.lacks_rows &= is_unbuilt || is_unfetched;
        let is_filled = |(height, part)| {
            let next = Volume::new(height, progress.kept(part, height).end);
            !state.is_trusted(next) || state.is_held(next, part)
        };
        report.is_complete = state.trusted >= view.horizon.min(view.attached)
            && state.progress.is_some()
            && state.unfetched_held().is_none()
            && Part::with_heights().all(is_filled);
        let (loader, cache) = (reader.loader.borrow(), reader.cache.lock());
        report.cache_bytes = (cache.bytes + cache.filter_bytes) as u64;
        report.cache_bytes_max = cache.bytes_max as u64;
        (report.cache_hits, report.disk_reads) = (reader.hits.get(), loader.disk_reads);
        (report.remote_reads, report.remote_bytes) = (loader.remote_reads, loader.remote_bytes);
    }
}
