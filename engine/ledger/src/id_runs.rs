//! Finds the rows of ids that rise over time without a hash table, which makes new ones cheap.
//!
//! Clients are asked to choose ids that rise with time. Then a new id is above all earlier ones, and one comparison proves
//! that it is new; recording it adds one word to a list. Several clients interleave, so there are a few such lists
//! ([`RUNS`]). An id that fits no list is a stray in the hash index: random ids cost as much as in a hash table, rising
//! ids far less.
//!
//! - A run's ids rise strictly; of every sixteenth the id itself is kept, the others are read from their rows.
//! - An id is appended to the run whose last id is nearest below it, so that one huge id spoils one run only.
//! - A run that stays short while there are many strays is dissolved into strays, and its place reused. While strays are
//!   scattered, no run begins: it would span nearly all ids, and be searched for each.
//! - No result depends on where an id is recorded.
//! - A search begins where the last one of its run ended, because the ids of a client that lags behind another are mostly
//!   in the same gap of the other's run, or in the next one.

use core::cell::Cell;

use crate::gap::Gap;
use crate::rows::Rows;

/// Runs side by side.
const RUNS: usize = 4;

/// Of so many ids one is sampled.
const SAMPLED: usize = 16;

/// After this many strays in a row a run no longer than this is dissolved.
const PATIENCE: usize = 4_096;

/// Rows of a chunk: 128 KiB.
const CHUNK: usize = 1 << 14;

/// Samples of a chunk: as many as a chunk of rows has.
const SAMPLES: usize = CHUNK / SAMPLED;

/// Gaps that a search steps through before it begins anew.
const STEPS: usize = 4;

/// A list of rows with rising ids.
struct Run {
    rows: Rows<u64, CHUNK>,
    samples: Rows<u128, SAMPLES>,
    first: u128,
    last: u128,
    /// Where the last search ended. A hint: its two rows are there.
    gap: Cell<Gap>,
}

impl Run {
    fn new() -> Self {
        Self {
            rows: Rows::new(),
            samples: Rows::new(),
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
        self.rows.len() - self.rows.start()
    }

    /// The row of an id, if this run has it.
    #[inline]
    fn find(&self, id: u128, id_of: impl Fn(u64) -> u128) -> Option<u64> {
        if self.rows.last().is_none() || id < self.first || id > self.last {
            return None;
        }
        self.find_near(id, &id_of)
            .unwrap_or_else(|| self.find_anywhere(id, id_of))
    }

    /// Looks in the gap where the last search ended and the next few; none if the id is in none of them.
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
                return Some(is_first.then(|| *self.rows.get(gap.place)));
            }
            if gap.place + 2 >= self.rows.len() {
                return None;
            }
            gap = Gap {
                place: gap.place + 1,
                after: gap.before,
                before: id_of(*self.rows.get(gap.place + 2)),
            };
        }
        None
    }

    fn find_anywhere(&self, id: u128, id_of: impl Fn(u64) -> u128) -> Option<u64> {
        // Most searches are for what is recent: widen a window from the end, then halve it.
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
        let (mut low, mut high) = (low * SAMPLED, self.rows.len().min((low + 1) * SAMPLED));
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
                place: low,
                after,
                before: id_of(*self.rows.get(low + 1)),
            });
        }
        (after == id).then_some(row)
    }

    /// Releases entries for rows before this one, as far as they fill whole chunks.
    fn release_before(&mut self, row: u64) {
        if self.rows.last().is_some_and(|last| *last < row) {
            *self = Self::new();
        }
        self.gap.set(Gap::NONE);
        let (mut low, mut high) = (self.rows.start(), self.rows.len());
        while low < high {
            let middle = usize::midpoint(low, high);
            if *self.rows.get(middle) < row {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        // A chunk of samples is as long as a chunk of rows, so both go together.
        self.rows.release_before(low);
        self.samples.release_before(low / SAMPLED);
        debug_assert_eq!(self.rows.start(), self.samples.start() * SAMPLED);
        if self.samples.start() > 0 && self.samples.last().is_some() {
            self.first = *self.samples.get(self.samples.start());
        }
    }

    fn pop(&mut self, id_of: impl Fn(u64) -> u128) {
        self.gap.set(Gap::NONE);
        self.rows.pop();
        if self.rows.len().is_multiple_of(SAMPLED) {
            self.samples.pop();
        }
        self.last = self.rows.last().map_or(0, |row| id_of(*row));
    }
}

/// Where an id was recorded, or must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recorded {
    /// At the end of a run.
    InRun,
    /// Nowhere: it is for the caller to keep it in the hash index.
    Stray,
}

/// The runs of a table.
pub(crate) struct IdRuns {
    runs: [Run; RUNS],
    /// No recorded id is above this, strays included.
    highest: u128,
    /// Strays since a run last took an id.
    strays: usize,
    /// Of those, the ones below the stray before them.
    falls: usize,
    last_stray: u128,
    is_scattered: bool,
    /// The run that took the last id. It is the nearest one for ids up to `nearest_until`.
    current: usize,
    nearest_until: u128,
}

impl IdRuns {
    pub(crate) fn new() -> Self {
        Self {
            runs: core::array::from_fn(|_| Run::new()),
            highest: 0,
            strays: 0,
            falls: 0,
            last_stray: 0,
            is_scattered: false,
            current: 0,
            nearest_until: 0,
        }
    }

    /// Is the id above all that were ever recorded, and therefore new?
    #[inline]
    pub(crate) fn surely_new(&self, id: u128) -> bool {
        id > self.highest
    }

    /// The row of an id, if a run has it.
    #[inline]
    pub(crate) fn find(&self, id: u128, id_of: impl Fn(u64) -> u128) -> Option<u64> {
        self.runs.iter().find_map(|run| run.find(id, &id_of))
    }

    /// Names the rows with which searches for ids like this one will compare, after this many more of them.
    #[inline]
    pub(crate) fn coming(&self, id: u128, searches: usize, mut hint: impl FnMut(u64)) {
        for run in &self.runs {
            let place = run.gap.get().place + 1 + searches;
            let is_asked = id >= run.first && id <= run.last;
            if is_asked && place >= run.rows.start() && place < run.rows.len() {
                hint(*run.rows.get(place));
            }
        }
    }

    /// Records a new id, or returns that it is a stray.
    #[inline(always)]
    pub(crate) fn record(&mut self, id: u128, row: u64) -> Recorded {
        self.highest = self.highest.max(id);
        let run = &mut self.runs[self.current % RUNS];
        if run.last < id && id <= self.nearest_until {
            run.push(id, row);
            self.strays = 0;
            return Recorded::InRun;
        }
        self.record_elsewhere(id, row)
    }

    fn record_elsewhere(&mut self, id: u128, row: u64) -> Recorded {
        let mut nearest: Option<usize> = None;
        for (place, run) in self.runs.iter().enumerate() {
            let nearer = nearest.is_none_or(|other| run.last >= self.runs[other].last);
            if run.last < id && nearer && !(self.is_scattered && run.len() == 0) {
                nearest = Some(place);
            }
        }
        match nearest {
            Some(place) => {
                self.runs[place].push(id, row);
                let above = self
                    .runs
                    .iter()
                    .map(|run| run.last)
                    .filter(|last| *last > id);
                (self.current, self.nearest_until) = (place, above.min().unwrap_or(u128::MAX));
                self.strays = 0;
                Recorded::InRun
            }
            None => {
                let before = if self.strays == 0 { 0 } else { self.falls };
                self.falls = before + usize::from(id < self.last_stray);
                self.last_stray = id;
                self.strays += 1;
                Recorded::Stray
            }
        }
    }

    /// After many strays, dissolves the shortest run if it is short, or all short ones if the strays are scattered. The
    /// caller makes strays of the rows.
    pub(crate) fn dissolve(&mut self) -> Vec<u64> {
        let mut rows = Vec::new();
        if self.strays < PATIENCE {
            return rows;
        }
        (self.strays, self.nearest_until) = (0, 0);
        self.is_scattered = self.falls > PATIENCE / 4;
        self.runs.sort_unstable_by_key(Run::len);
        let count = if self.is_scattered { RUNS } else { 1 };
        for run in &mut self.runs[..count] {
            if run.len() <= PATIENCE {
                rows.extend((run.rows.start()..run.rows.len()).map(|place| *run.rows.get(place)));
                *run = Run::new();
            }
        }
        rows
    }

    /// Takes back the id that was recorded last; false if it is a stray.
    pub(crate) fn take_back(&mut self, row: u64, id_of: impl Fn(u64) -> u128) -> bool {
        self.nearest_until = 0;
        let run = self
            .runs
            .iter_mut()
            .find(|run| run.rows.last() == Some(&row));
        run.map(|run| run.pop(id_of)).is_some()
    }

    /// No id that was ever recorded is above it.
    pub(crate) fn highest(&self) -> u128 {
        self.highest
    }

    /// Ids up to this one were recorded before, elsewhere.
    pub(crate) fn raise(&mut self, highest: u128) {
        self.highest = self.highest.max(highest);
    }

    /// Releases entries for rows before this one. Some may remain.
    pub(crate) fn release_before(&mut self, row: u64) {
        self.nearest_until = 0;
        for run in &mut self.runs {
            run.release_before(row);
        }
    }

    /// Bytes that the runs occupy.
    pub(crate) fn bytes(&self) -> usize {
        self.runs
            .iter()
            .map(|run| run.rows.bytes() + run.samples.bytes())
            .sum()
    }
}

#[cfg(test)]
mod tests;
