//! The object store's clock, which determines when object locks expire and how old objects are.
//!
//! A node's own clock may be wrong by years, and a lock cannot be shortened. So a node reads the
//! store's clock from an object that it has just written, and adds the monotonic time since then.

use cold::kinds::Kind;
use cold::store::{Outcome, StoreError, Task};
use xxhash_rust::xxh3::xxh3_64;

use crate::error::ObjectError;
use crate::mutants::{Mutant, is_planted};
use crate::runner::Store;

const SECOND: u64 = 1_000_000_000;
/// The nanoseconds after which the store's clock is read again.
const READ_EVERY_NS: u64 = 1_800 * SECOND;
/// The seconds by which a reading may lag, because stores report whole seconds and requests take time.
const LAG_MAX: u64 = 2;
/// The most seconds by which the store's clock may run ahead between two readings. A larger gain counts as a jump.
const GAIN_MAX: u64 = 60;
/// The number of attempts to read the clock, if the probe object keeps vanishing.
const PROBES_MAX: u32 = 3;

#[derive(Clone, Copy)]
pub(crate) struct ClockReading {
    /// The store's Unix time in seconds.
    second: u64,
    /// The node's monotonic time and Unix time, both in nanoseconds.
    now: u64,
    wall: u64,
    /// The monotonic time at which the store's clock was last found to have jumped ahead.
    jumped_at: Option<u64>,
}

impl ClockReading {
    const fn second_at(&self, now: u64) -> u64 {
        (self.second).saturating_add(now.saturating_sub(self.now) / SECOND)
    }

    /// Returns whether the reading is recent, and the node's wall clock and monotonic clock have
    /// advanced equally since. If they disagree, the monotonic clock may have stood still.
    const fn holds(&self, now: u64, wall: u64) -> bool {
        let elapsed = now.saturating_sub(self.now);
        elapsed < READ_EVERY_NS
            && wall.abs_diff(self.wall.saturating_add(elapsed)) <= LAG_MAX * SECOND
    }
}

impl Store {
    /// Returns the store's Unix time in seconds. Before [`Self::read_clock`], it is the node's.
    pub(crate) fn second(&self) -> u64 {
        self.second_at(self.now(), self.wall())
    }

    /// Returns [`Self::second`] for the node's monotonic time `now` and its Unix time `wall`.
    pub(crate) fn second_at(&self, now: u64, wall: u64) -> u64 {
        let earliest = self.reading.get().map(|reading| reading.second_at(now));
        let earliest = earliest.filter(|_| !is_planted(Mutant::AgesByOwnClock));
        let own = wall / SECOND;
        earliest.map_or(own, |at| own.clamp(at, at.saturating_add(LAG_MAX)))
    }

    /// Returns whether the store's clock has jumped ahead within this many seconds. If the store is a
    /// local folder, that happens whenever the node's clock jumps ahead.
    pub(crate) fn has_jumped_within(&self, seconds: u64) -> bool {
        let jumped_at = self.reading.get().and_then(|reading| reading.jumped_at);
        jumped_at.is_some_and(|at| self.now().saturating_sub(at) / SECOND < seconds)
    }

    /// Reads the store's clock, unless the last reading is still valid. Reading the clock writes a probe object to the
    /// store.
    pub(crate) async fn read_clock(&self) -> Result<(), ObjectError> {
        if (self.reading.get()).is_some_and(|last| last.holds(self.now(), self.wall())) {
            return Ok(());
        }
        let mut probes = 1;
        let written = loop {
            match self.probe(probes).await {
                // Another writer has used the same name for its probe, and has deleted the object.
                Err(ObjectError::Missing(_)) if probes < PROBES_MAX => probes += 1,
                written => break written?,
            }
        };
        let (now, last) = (self.now(), self.reading.get());
        // A store that reports no time gives 0.
        self.reading.set((written > 0).then(|| {
            let has_jumped =
                last.is_some_and(|it| written.saturating_sub(GAIN_MAX) > it.second_at(now));
            ClockReading {
                second: written,
                now,
                wall: self.wall(),
                jumped_at: has_jumped
                    .then_some(now)
                    .or(last.and_then(|it| it.jumped_at)),
            }
        }));
        Ok(())
    }

    /// Writes an empty object, deletes it, and returns the time at which the store says it wrote it.
    async fn probe(&self, attempt: u32) -> Result<u64, ObjectError> {
        let unique = [self.now(), self.wall(), attempt.into()].map(u64::to_le_bytes);
        let location = Kind::ClockProbe.row().place;
        let name = format!("{location}{:016x}", xxh3_64(unique.as_flattened()));
        let create = Task::Create {
            name: name.clone(),
            pieces: Vec::new(),
        };
        let head = match self.perform(create).await {
            Ok(_) | Err(StoreError::Exists) => {
                self.perform(Task::Head { name: name.clone() }).await
            }
            Err(error) => Err(error),
        };
        let Outcome::Length(_, written) = head.map_err(|it| ObjectError::of_task(&name, it))?
        else {
            return Ok(0);
        };
        // Retention removes a probe that is left behind.
        let _ = self.with_attempts(1).perform(Task::Delete { name }).await;
        Ok(written)
    }

    /// Locks an object for this many seconds from now on.
    pub(crate) async fn lock_for(&self, name: &str, seconds: u64) -> Result<(), ObjectError> {
        self.read_clock().await?;
        self.lock(name, self.second().saturating_add(seconds)).await
    }
}
