//! Timeouts that are extended while a task makes progress, so that an unanswered request fails within seconds but a
//! slow transfer is not cut off.
//!
//! - A task is given up when it has made no progress for [`STALL`].
//! - The progress of an upload or an `fsync` cannot be observed, so their timeouts depend on their
//!   size.
//! - After a timeout, tasks for the same object name get twice and then four times as long. A store
//!   that is merely slow therefore works too.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

/// The time without progress after which a task is given up.
pub(super) const STALL: Duration = Duration::from_secs(10);

/// The largest factor by which the timeout for an object name grows after earlier timeouts.
const FACTOR_MAX: u32 = 4;

/// The number of names whose factor is remembered.
const NAMES_MAX: usize = 256;

/// Returns the time that a write of this many bytes may take, which is two seconds for each MiB.
pub(super) const fn time_to_write(bytes: u64) -> Duration {
    Duration::from_secs(bytes >> 19)
}

/// Locks a mutex whose content stays valid even if a holder has panicked.
pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The deadline of one task, which the task extends while it makes progress.
#[derive(Debug)]
pub(super) struct Deadline {
    began: Instant,
    stall: Duration,
    factor: u32,
    /// The time from `began` to the deadline.
    allowed_ms: AtomicU64,
    is_abandoned: AtomicBool,
}

impl Deadline {
    /// Extends the deadline because the task has made progress. The next step may take `extra` longer than an ordinary
    /// step.
    pub(super) fn extend(&self, extra: Duration) {
        let allowed = self.began.elapsed() + (self.stall + extra) * self.factor;
        (self.allowed_ms).fetch_max(allowed.as_millis() as u64, Ordering::Relaxed);
    }

    /// Returns whether nobody waits for the task any more. Such a task should make no further changes.
    pub(super) fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed)
    }

    fn at(&self) -> Instant {
        self.began + Duration::from_millis(self.allowed_ms.load(Ordering::Relaxed))
    }
}

/// A guard that marks a task as abandoned when its caller stops waiting, or when the runtime shuts
/// down.
struct Waiting(Arc<Deadline>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.is_abandoned.store(true, Ordering::Relaxed);
    }
}

/// Creates the deadlines for the tasks of one store, and lengthens them after timeouts.
#[derive(Debug)]
pub(super) struct Deadlines {
    stall: Duration,
    factors: Mutex<BTreeMap<String, u32>>,
}

impl Deadlines {
    pub(super) const fn new(stall: Duration) -> Self {
        let factors = Mutex::new(BTreeMap::new());
        Self { stall, factors }
    }

    /// Runs a task for the object with this name. Returns an error message if the task misses its
    /// deadline.
    pub(super) async fn watch<F: Future>(
        &self,
        name: &str,
        task: impl FnOnce(Arc<Deadline>) -> F,
    ) -> Result<F::Output, String> {
        let factor = locked(&self.factors).get(name).copied().unwrap_or(1);
        let Waiting(deadline) = &Waiting(Arc::new(Deadline {
            began: Instant::now(),
            stall: self.stall,
            factor,
            allowed_ms: AtomicU64::new(0),
            is_abandoned: AtomicBool::new(false),
        }));
        deadline.extend(Duration::ZERO);
        let mut task = std::pin::pin!(task(Arc::clone(deadline)));
        loop {
            let at = deadline.at();
            match timeout_at(at, &mut task).await {
                Ok(output) => {
                    if factor > 1 && deadline.began.elapsed() < self.stall {
                        locked(&self.factors).remove(name);
                    }
                    return Ok(output);
                }
                Err(_) if deadline.at() > at => {}
                Err(_) => break,
            }
        }
        let mut factors = locked(&self.factors);
        if factors.len() >= NAMES_MAX {
            factors.pop_first();
        }
        factors.insert(name.to_owned(), FACTOR_MAX.min(2 * factor));
        let seconds = deadline.began.elapsed().as_secs();
        Err(format!("no answer within {seconds} s"))
    }
}

#[cfg(test)]
pub(super) fn block_on<F: Future>(future: F) -> F::Output {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().expect("a runtime");
    let output = runtime.block_on(future);
    runtime.shutdown_background();
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Duration = Duration::from_millis(5);

    #[test]
    fn a_silent_task_is_given_up_and_its_name_gets_more_time_up_to_a_limit() {
        let (deadlines, mut given) = (Deadlines::new(SHORT), Vec::new());
        for name in ["a", "a", "b", "a", "a"] {
            let silent = |deadline| {
                given.push(deadline);
                std::future::pending::<()>()
            };
            assert!(block_on(deadlines.watch(name, silent)).is_err());
        }
        let factors = Vec::from_iter(given.iter().map(|deadline| deadline.factor));
        assert_eq!(factors, [1, 2, 1, 4, 4]);
        assert!(given.iter().all(|deadline| deadline.is_abandoned()));
    }

    #[test]
    fn a_task_that_makes_progress_outlasts_its_first_deadline() {
        let slow = async |deadline: Arc<Deadline>| {
            for _ in 0..10 {
                deadline.extend(Duration::from_secs(60));
                tokio::time::sleep(SHORT).await;
            }
        };
        assert_eq!(block_on(Deadlines::new(SHORT).watch("a", slow)), Ok(()));
    }
}
