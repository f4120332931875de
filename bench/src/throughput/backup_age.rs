//! Measures the age of the backup by listing the store, so that it does not rely on the nodes' own
//! reports.
//!
//! A restore point counts from the first listing that shows it. An age is therefore too high by up
//! to the interval between two listings, and never too low.

use crate::basics::clock::{Clock, nanos};
use crate::basics::error::BenchError;
use crate::basics::progress::Phase;
use crate::basics::worker::spawn;
use crate::testbed::store::Store;
use backup::name::{MOMENTS, time_of_moment};
use cold::store::remote::Remote;
use cold::store::{ObjectStore, Outcome, Task};
use serde::Serialize;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The interval between two listings.
const POLL: Duration = Duration::from_millis(100);
/// The interval between the restore points of an idle cluster.
const IDLE: Duration = Duration::from_secs(60);
/// The interval at which the ages of a period are evaluated, in nanoseconds.
const STEP_NS: usize = 10_000_000;

/// The age of the newest restore point during a load.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct BackupAge {
    /// The store's address without its options, or a description of a temporary one.
    pub store: String,
    /// The number of restore points that appeared during the load.
    pub moments: usize,
    /// The median age, in seconds.
    pub age_p50_s: f64,
    /// The highest age, in seconds.
    pub age_max_s: f64,
}

impl fmt::Display for BackupAge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} restore points in {}; age {:.1} s in the median, {:.1} s at most",
            self.moments, self.store, self.age_p50_s, self.age_max_s
        )
    }
}

/// The results of the listings so far.
#[derive(Debug, Default)]
struct Seen {
    /// Two times for each new restore point: when it first appeared in a listing, and the time to which
    /// it restores. Both are on the run's clock.
    restore_points: Vec<(u64, u64)>,
    /// The error of the last listing, if it failed.
    error: Option<String>,
}

/// A thread that lists the restore points of a store. It ends soon after the watcher is dropped.
#[derive(Debug)]
pub(crate) struct Watcher {
    seen: Arc<Mutex<Seen>>,
    store: String,
    clock: Clock,
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Watcher {
    pub(crate) fn start(store: &Store, clock: Clock) -> Result<Self, BenchError> {
        let (ends, has_ended) = std::sync::mpsc::channel();
        // The send fails only if the watcher's thread has ended.
        let wake = Arc::new(move || _ = ends.send(()));
        let remote = Remote::open(&store.location, None, wake).map_err(std::io::Error::other);
        let mut remote = remote.map_err(BenchError::io("opening the store"))?;
        let seen = Arc::<Mutex<Seen>>::default();
        let shared = Arc::downgrade(&seen);
        let list = || Task::List {
            prefix: MOMENTS.to_owned(),
            after: String::new(),
        };
        spawn("backup-age", move || {
            while remote.submit(0, list()).is_ok() && has_ended.recv().is_ok() {
                let (Some(seen), mut ended) = (shared.upgrade(), Vec::new()) else {
                    return;
                };
                remote.poll(&mut ended);
                for ended in ended {
                    lock(&seen).note(ended.result.map_err(|error| error.to_string()), clock);
                }
                std::thread::park_timeout(POLL);
            }
        })?;
        let store = store.describe();
        Ok(Self { seen, store, clock })
    }

    /// Waits until the store has a restore point at or after `time`. The wait ends early if `check`
    /// fails.
    pub(crate) fn await_restore_point(
        &self,
        time: u64,
        limit: Duration,
        mut check: impl FnMut() -> Result<(), BenchError>,
    ) -> Result<(), BenchError> {
        let limit = limit + IDLE;
        let deadline = self.clock.now().saturating_add(nanos(limit));
        let newest = || {
            lock(&self.seen)
                .restore_points
                .last()
                .map(|restore_point| restore_point.1)
        };
        while newest() < Some(time) {
            if self.clock.now() > deadline {
                let error = lock(&self.seen).error.clone();
                let cause = error.map_or_else(String::new, |error| format!(" ({error})"));
                return Err(BenchError::Late {
                    phase: Phase::Settle,
                    limit,
                    missing: format!("the backup in {} has not caught up{cause}", self.store),
                });
            }
            check()?;
            std::thread::park_timeout(POLL);
        }
        Ok(())
    }

    /// Returns statistics of the newest restore point's age during a period.
    pub(crate) fn ages(&self, period: Range<u64>) -> BackupAge {
        lock(&self.seen).ages(self.store.clone(), period)
    }
}

impl Seen {
    fn note(&mut self, listing: Result<Outcome, String>, clock: Clock) {
        self.error = listing.as_ref().err().cloned();
        if let Ok(Outcome::Listed(objects, _)) = listing
            && let Some(time) = objects.iter().find_map(|one| time_of_moment(&one.name))
            && let time = time.saturating_sub(clock.unix_ns(0))
            && self
                .restore_points
                .last()
                .is_none_or(|newest| newest.1 < time)
        {
            self.restore_points.push((clock.now(), time));
        }
    }

    /// Before the first restore point, the age counts from the start of the run.
    fn ages(&self, store: String, period: Range<u64>) -> BackupAge {
        let listed_by = |now| {
            self.restore_points
                .partition_point(|restore_point| restore_point.0 <= now)
        };
        let age = |now: u64| {
            let newest = self.restore_points[..listed_by(now)].last();
            now.saturating_sub(newest.map_or(0, |restore_point| restore_point.1))
        };
        let mut ages: Vec<u64> = period.clone().step_by(STEP_NS).map(age).collect();
        ages.sort_unstable();
        let seconds = |age: Option<&u64>| age.map_or(0.0, |age| *age as f64 / 1e9);
        BackupAge {
            store,
            moments: listed_by(period.end) - listed_by(period.start),
            age_p50_s: seconds(ages.get(ages.len() / 2)),
            age_max_s: seconds(ages.last()),
        }
    }
}

#[test]
fn the_age_grows_until_the_next_moment_is_listed() {
    const S: u64 = 1_000_000_000;
    let seen = Seen {
        restore_points: vec![(2 * S, S), (4 * S, 3 * S), (20 * S, 19 * S)],
        error: None,
    };
    let figures = |period| {
        let ages = seen.ages(String::new(), period);
        [ages.moments as f64, ages.age_p50_s, ages.age_max_s]
    };
    assert_eq!(figures(3 * S..10 * S + 1), [1.0, 3.5, 7.0]);
    assert_eq!(figures(0..S + 1), [0.0, 0.5, 1.0]);
}
