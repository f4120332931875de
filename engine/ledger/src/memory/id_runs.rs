//! An index of sorted runs that finds rows by id without hashing, as long as ids increase over
//! time.
//!
//! Clients are advised to choose increasing ids. A new id is then greater than all earlier ones, so
//! one comparison proves that it is new, and recording it appends one word to a sorted list, called
//! a *run*. Requests of several clients interleave, so there are a few runs ([`RUNS`]). An id that
//! fits no run is an out-of-order id (`stray` in the code) and goes into the hash index. Random ids
//! thus cost as much as in a hash table, and increasing ids cost far less.
//!
//! - The ids of a run increase strictly. A run stores row numbers and every sixteenth id, and reads
//!   the other ids from their rows.
//! - An id is appended to the run whose last id is the closest below it, so that one huge id blocks
//!   only one run.
//! - After many out-of-order ids, a short run is moved into the hash index, so that its slot can be
//!   reused. No new run starts while the ids look random, because it would span nearly all ids and
//!   every lookup would search it.
//! - A long run is never moved into the hash index. A long run normally refuses ids far beyond its range, because a run
//!   with such a wide range would be searched by every lookup.
//! - No result depends on where an id is recorded.
//! - A search starts where the previous search in that run ended. When one client lags behind
//!   another, its next id usually falls into the same gap of the other's run, or into the following
//!   gap.

pub(crate) mod strays;

use core::cell::Cell;

use crate::memory::gap::Gap;
use crate::memory::rows::Rows;

/// The number of runs that can grow at the same time.
const RUNS: usize = 4;

/// The sampling interval: a run stores one id out of this many.
const SAMPLED: usize = 16;

/// The number of consecutive out-of-order ids after which short runs are dissolved, that is, moved into
/// the hash index. It is also the maximum length of a run that counts as short.
const STRAYS_MAX: usize = 4_096;

/// An id is far beyond a long run if it would widen the run's range by more than this factor.
const WIDENING_MAX: u128 = 1 << 16;

/// The number of row numbers in one chunk of a run, which takes 128 KiB.
const CHUNK: usize = 1 << 14;

/// The number of sampled ids in one chunk, chosen so that it covers the same rows as a chunk of row
/// numbers.
const SAMPLES: usize = CHUNK / SAMPLED;

/// The number of gaps that a search tries from its cursor before it falls back to binary search.
const STEPS: usize = 4;

/// A list of row numbers whose ids increase strictly.
struct IdRun {
    rows: Rows<u64, CHUNK>,
    samples: Rows<u128, SAMPLES>,
    /// The position of the first entry that has not been released. The rows of earlier entries may have been freed.
    live: usize,
    first: u128,
    last: u128,
    /// The cursor at which the last search ended. Unless it is empty, both of its entries are still
    /// in the run.
    gap: Cell<Gap>,
}

impl IdRun {
    fn new() -> Self {
        Self {
            rows: Rows::new(),
            samples: Rows::new(),
            live: 0,
            first: 0,
            last: 0,
            gap: Cell::new(Gap::NONE),
        }
    }

    #[inline(always)]
    fn push(&mut self, id: u128, row: u64) {
        if self.rows.len() == 0 {
            self.first = id;
        }
        if self.rows.len().is_multiple_of(SAMPLED) {
            self.samples.push(id);
        }
        self.rows.push(row);
        self.last = id;
    }

    fn len(&self) -> usize {
        self.rows.len() - self.live
    }

    fn is_long(&self) -> bool {
        self.len() > STRAYS_MAX
    }

    /// Returns the largest id that the run accepts without widening its range by more than [`WIDENING_MAX`].
    fn reach(&self) -> u128 {
        let range = (self.last - self.first).saturating_mul(WIDENING_MAX);
        match self.is_long() {
            true => self.last.saturating_add(range),
            false => u128::MAX,
        }
    }

    /// Returns false if the ids from `least` to `most` lie outside the run's range, or inside the gap at its cursor.
    ///
    /// The gap matters if the run has accepted a random id, because its range then covers all later increasing ids.
    #[inline(always)]
    fn may_have(&self, least: u128, most: u128) -> bool {
        (self.rows.len() > 0) & (most >= self.first) & (least <= self.last) && {
            let gap = self.gap.get();
            least <= gap.after || most >= gap.before
        }
    }

    #[inline]
    fn find(&self, id: u128, id_of: impl Fn(u64) -> u128) -> Option<u64> {
        if !self.may_have(id, id) {
            return None;
        }
        self.find_near(id, &id_of)
            .unwrap_or_else(|| self.find_anywhere(id, id_of))
    }

    /// Searches the gap at the cursor and the next few gaps. Returns `None` if the id lies
    /// elsewhere, and `Some(None)` if the id is certainly absent.
    #[inline]
    fn find_near(&self, id: u128, id_of: impl Fn(u64) -> u128) -> Option<Option<u64>> {
        let mut gap = self.gap.get();
        if id < gap.after || gap.before == 0 {
            return None;
        }
        for _ in 0..STEPS {
            if id < gap.before {
                self.gap.set(gap);
                let is_first = id == gap.after;
                return Some(is_first.then(|| *self.rows.get(gap.index)));
            }
            if gap.index + 2 >= self.rows.len() {
                return None;
            }
            gap = Gap {
                index: gap.index + 1,
                after: gap.before,
                before: id_of(*self.rows.get(gap.index + 2)),
            };
        }
        None
    }

    fn find_anywhere(&self, id: u128, id_of: impl Fn(u64) -> u128) -> Option<u64> {
        // Most searches are for recent ids, so gallop backwards from the end and then use binary
        // search.
        let (start, end) = (self.samples.start(), self.samples.len());
        let mut width = 1;
        while width < end - start && *self.samples.get(end - width) > id {
            width *= 2;
        }
        let (mut low, mut high) = (end.saturating_sub(width).max(start), end - width / 2);
        while high - low > 1 {
            let middle = usize::midpoint(low, high);
            if *self.samples.get(middle) <= id {
                low = middle;
            } else {
                high = middle;
            }
        }
        let (mut low, mut high) = (
            self.live.max(low * SAMPLED),
            self.rows.len().min((low + 1) * SAMPLED),
        );
        while high - low > 1 {
            let middle = usize::midpoint(low, high);
            if id_of(*self.rows.get(middle)) <= id {
                low = middle;
            } else {
                high = middle;
            }
        }
        let row = *self.rows.get(low);
        let after = id_of(row);
        if low + 1 < self.rows.len() {
            self.gap.set(Gap {
                index: low,
                after,
                before: id_of(*self.rows.get(low + 1)),
            });
        }
        (after == id).then_some(row)
    }

    /// Drops the entries for rows before `row`, and frees the chunks that hold only such entries.
    fn release_before(&mut self, row: u64, id_of: impl Fn(u64) -> u128) {
        if self.rows.last().is_none_or(|last| *last < row) {
            *self = Self::new();
            return;
        }
        self.gap.set(Gap::NONE);
        let (mut low, mut high) = (self.live, self.rows.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            if *self.rows.get(middle) < row {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        // A chunk of samples covers the same entries as a chunk of rows, so both are freed
        // together.
        self.rows.release_before(low);
        self.samples.release_before(low / SAMPLED);
        debug_assert_eq!(self.rows.start(), self.samples.start() * SAMPLED);
        (self.live, self.first) = (low, id_of(*self.rows.get(low)));
    }

    fn pop(&mut self, id_of: impl Fn(u64) -> u128) {
        if self.len() == 1 {
            *self = Self::new();
            return;
        }
        self.gap.set(Gap::NONE);
        self.rows.pop();
        if self.rows.len().is_multiple_of(SAMPLED) {
            self.samples.pop();
        }
        self.last = self.rows.last().map_or(0, |row| id_of(*row));
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recorded {
    /// The id was appended to a run.
    InRun,
    /// The id fits no run, so the caller must insert it into the hash index.
    Stray,
}

pub(crate) struct IdRuns {
    runs: [IdRun; RUNS],
    /// The largest id that was ever recorded, including out-of-order ids.
    highest: u128,
    /// The number of out-of-order ids since a run last accepted an id, or since the ids were last judged to be random.
    strays: usize,
    /// The number of those out-of-order ids that were smaller than their predecessor. A high count
    /// indicates random ids.
    falls: usize,
    last_stray: u128,
    is_scattered: bool,
    /// True if the ids look random and all runs are empty, so that no run has or accepts any id.
    is_idle: bool,
    /// The run that accepted the last id. Larger ids up to `nearest_until` go to the same run, unless they are far
    /// beyond its range.
    current: usize,
    nearest_until: u128,
}

impl IdRuns {
    pub(crate) fn new() -> Self {
        Self {
            runs: core::array::from_fn(|_| IdRun::new()),
            highest: 0,
            strays: 0,
            falls: 0,
            last_stray: 0,
            is_scattered: false,
            is_idle: false,
            current: 0,
            nearest_until: 0,
        }
    }

    /// Returns whether the id is greater than every id ever recorded, and therefore new.
    #[inline]
    pub(crate) fn surely_new(&self, id: u128) -> bool {
        id > self.highest
    }

    /// Returns false if no run has an id from `least` to `most`. It reads no row.
    #[inline(always)]
    pub(crate) fn may_have(&self, least: u128, most: u128) -> bool {
        !self.is_idle && self.runs.iter().any(|run| run.may_have(least, most))
    }

    #[inline]
    pub(crate) fn find(&self, id: u128, id_of: impl Fn(u64) -> u128) -> Option<u64> {
        self.runs.iter().find_map(|run| run.find(id, &id_of))
    }

    /// Predicts which rows will be read by a search for a similar id that comes `searches` searches later. Passes those
    /// rows to `hint` for prefetching.
    #[inline]
    pub(crate) fn coming(&self, id: u128, searches: usize, mut hint: impl FnMut(u64)) {
        for run in &self.runs {
            let index = run.gap.get().index + 1 + searches;
            let is_in_range = id >= run.first && id <= run.last;
            if is_in_range && index >= run.live && index < run.rows.len() {
                hint(*run.rows.get(index));
            }
        }
    }

    /// Appends a new id to a run, or returns `Stray` if it fits none.
    #[inline(always)]
    pub(crate) fn record(&mut self, id: u128, row: u64) -> Recorded {
        self.highest = self.highest.max(id);
        if self.is_idle {
            return self.count_stray(id);
        }
        let run = &mut self.runs[self.current % RUNS];
        if run.last < id && id <= self.nearest_until && id <= run.reach() {
            run.push(id, row);
            self.note_accepted();
            return Recorded::InRun;
        }
        self.record_elsewhere(id, row)
    }

    /// Appends `count` new, increasing ids to the current run, for the rows from `first` on. If any of the ids does not
    /// belong to that run, it records none of them and returns false.
    #[inline(always)]
    pub(crate) fn record_rising(
        &mut self,
        first: u64,
        count: usize,
        id: impl Fn(usize) -> u128,
    ) -> bool {
        let (run, last) = (&mut self.runs[self.current % RUNS], id(count - 1));
        let entries = run.rows.len();
        if entries == 0 || id(0) <= run.last || last > self.nearest_until.min(run.reach()) {
            return false;
        }
        for index in (entries.next_multiple_of(SAMPLED) - entries..count).step_by(SAMPLED) {
            run.samples.push(id(index));
        }
        run.rows.extend(first..first + count as u64);
        (run.last, self.highest) = (last, self.highest.max(last));
        self.note_accepted();
        true
    }

    fn record_elsewhere(&mut self, id: u128, row: u64) -> Recorded {
        let mut nearest: Option<usize> = None;
        // Ids that increase but jump far ahead need a new run. If all runs are long, none can be freed, so an existing
        // run must accept those ids.
        let may_be_far = !self.is_scattered && self.runs.iter().all(IdRun::is_long);
        for (index, run) in self.runs.iter().enumerate() {
            let nearer = nearest.is_none_or(|other| run.last >= self.runs[other].last);
            let is_barred = self.is_scattered && run.len() == 0;
            if !is_barred && run.last < id && nearer && (may_be_far || id <= run.reach()) {
                nearest = Some(index);
            }
        }
        match nearest {
            Some(index) => {
                self.runs[index].push(id, row);
                let above = self
                    .runs
                    .iter()
                    .map(|run| run.last)
                    .filter(|last| *last > id);
                (self.current, self.nearest_until) = (index, above.min().unwrap_or(u128::MAX));
                self.note_accepted();
                Recorded::InRun
            }
            None => self.count_stray(id),
        }
    }

    /// Restarts the count of out-of-order ids, unless the ids look random. That judgment is reviewed only when the
    /// count is full, so one growing run would otherwise deny a run to every lagging client for ever.
    #[inline(always)]
    fn note_accepted(&mut self) {
        self.strays *= usize::from(self.is_scattered);
    }

    #[inline(always)]
    fn count_stray(&mut self, id: u128) -> Recorded {
        let before = if self.strays == 0 { 0 } else { self.falls };
        self.falls = before + usize::from(id < self.last_stray);
        self.last_stray = id;
        self.strays += 1;
        Recorded::Stray
    }

    /// Returns whether enough ids were out of order for [`Self::dissolve`] to act.
    #[inline(always)]
    pub(crate) const fn is_stuck(&self) -> bool {
        self.strays >= STRAYS_MAX
    }

    /// Frees run slots after many consecutive out-of-order ids. It dissolves the shortest run if
    /// that run is short, or all short runs if the ids look random. Returns their rows, which the
    /// caller must insert into the hash index.
    pub(crate) fn dissolve(&mut self) -> Vec<u64> {
        let mut rows = Vec::new();
        if !self.is_stuck() {
            return rows;
        }
        (self.strays, self.nearest_until) = (0, 0);
        self.is_scattered = self.falls > STRAYS_MAX / 4;
        self.runs.sort_unstable_by_key(IdRun::len);
        let count = if self.is_scattered { RUNS } else { 1 };
        for run in &mut self.runs[..count] {
            if !run.is_long() {
                rows.extend((run.live..run.rows.len()).map(|index| *run.rows.get(index)));
                *run = IdRun::new();
            }
        }
        self.is_idle = self.is_scattered && self.runs.iter().all(|run| run.len() == 0);
        rows
    }

    /// Removes the most recently recorded id, for a rollback. Returns false if that id is not in a
    /// run.
    pub(crate) fn take_back(&mut self, row: u64, id_of: impl Fn(u64) -> u128) -> bool {
        self.nearest_until = 0;
        let run = self
            .runs
            .iter_mut()
            .find(|run| run.rows.last() == Some(&row));
        run.map(|run| run.pop(id_of)).is_some()
    }

    /// Returns an upper bound on all ids that were ever recorded.
    pub(crate) fn highest(&self) -> u128 {
        self.highest
    }

    /// Raises the upper bound on recorded ids, so that it covers the ids of a restored snapshot and
    /// its chapters.
    pub(crate) fn raise(&mut self, highest: u128) {
        self.highest = self.highest.max(highest);
    }

    /// Drops the entries for rows before `row`, which are never read again.
    pub(crate) fn release_before(&mut self, row: u64, id_of: impl Fn(u64) -> u128) {
        self.nearest_until = 0;
        for run in &mut self.runs {
            run.release_before(row, &id_of);
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.runs
            .iter()
            .map(|run| run.rows.bytes() + run.samples.bytes())
            .sum()
    }
}

#[cfg(test)]
mod tests;
