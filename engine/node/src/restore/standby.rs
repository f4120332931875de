//! A standby that runs on a thread of its own, within a program that does other work too.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use super::{Origin, Progress, RestoreFailure, RestoreOptions, Restorer};
use crate::config::error::EngineError;
use crate::telemetry::notices::TARGET;

/// A folder that follows a backup, and can become a node of a new cluster within moments. Dropping this value stops the
/// standby. The folder keeps its state, and a later standby continues from there.
#[derive(Debug)]
pub struct Standby {
    restorer: Restorer,
    options: RestoreOptions,
    shared: Arc<Shared>,
    thread: Option<JoinHandle<Result<(), RestoreFailure>>>,
}

/// How far a [`Standby`] has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StandbyStatus {
    /// The time up to which the standby has applied the backup, in nanoseconds since the Unix
    /// epoch.
    pub time: Option<u64>,
    /// The reason why the standby cannot follow the backup at present.
    pub trouble: Option<String>,
    /// True if the standby has ended, and will not try again.
    pub has_ended: bool,
}

#[derive(Debug, Default)]
struct Shared {
    is_stopped: AtomicBool,
    status: Mutex<StandbyStatus>,
    changed: Condvar,
}

impl Shared {
    fn status(&self) -> MutexGuard<'_, StandbyStatus> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Follows the backup. `begun` gets a message as soon as the options have proved usable.
    fn follow(
        &self,
        restorer: &Restorer,
        options: &RestoreOptions,
        begun: &Sender<()>,
    ) -> Result<(), RestoreFailure> {
        let is_stopped = || self.is_stopped.load(Ordering::Acquire);
        let result = restorer.follow(options, &is_stopped, &|progress| {
            self.note(&progress);
            // Only the first message has a receiver.
            let _ = begun.send(());
        });
        let mut status = self.status();
        status.has_ended = true;
        if let Err(error) = &result {
            log::error!(target: TARGET, "the standby has ended: {error}");
            status.trouble = Some(error.to_string());
        }
        self.changed.notify_all();
        result
    }

    fn note(&self, progress: &Progress<'_>) {
        let mut status = self.status();
        match progress {
            Progress::Following(time) => (status.time, status.trouble) = (Some(*time), None),
            Progress::Stalled(error) => {
                if status.trouble.replace(error.to_string()).is_none() {
                    log::warn!(target: TARGET, "the standby cannot follow, and tries again: {error}");
                }
            }
            other => return other.log(),
        }
        self.changed.notify_all();
    }
}

impl Restorer {
    /// Starts a thread that [follows](Self::follow) the backup, and returns when the thread has begun to fetch the
    /// backup. The backup must have a restore point, unless the folder is a standby already.
    ///
    /// # Errors
    /// Fails if the options, the folder, the keys or the backup cannot be used. If the folder is a standby already, an
    /// unreachable store is no error, and the thread waits for it. Later errors are logged, and shown by
    /// [`Standby::status`].
    pub fn standby(&self, options: RestoreOptions) -> Result<Standby, RestoreFailure> {
        let shared = Arc::<Shared>::default();
        let (own, restorer, followed) = (Arc::clone(&shared), self.clone(), options.clone());
        let thread = thread::Builder::new().name("standby".to_owned());
        let (begun, beginning) = mpsc::channel();
        let thread = thread.spawn(move || own.follow(&restorer, &followed, &begun));
        let mut standby = Standby {
            restorer: self.clone(),
            options,
            shared,
            thread: Some(thread.map_err(|source| EngineError::Start { core: 0, source })?),
        };
        if beginning.recv().is_err() {
            standby.end()?;
        }
        Ok(standby)
    }
}

impl Standby {
    /// Returns how far the standby has come.
    #[must_use]
    pub fn status(&self) -> StandbyStatus {
        self.shared.status().clone()
    }

    /// Waits until the standby has reached `time` or has ended, but no longer than `timeout`.
    #[must_use]
    pub fn wait_until(&self, time: u64, timeout: Duration) -> StandbyStatus {
        let is_behind = |status: &mut StandbyStatus| status.time < Some(time) && !status.has_ended;
        let Shared { changed, .. } = &*self.shared;
        let waited = changed.wait_timeout_while(self.shared.status(), timeout, is_behind);
        waited.unwrap_or_else(PoisonError::into_inner).0.clone()
    }

    /// Stops the standby, and [restores](Restorer::restore) the time `at`, or else the newest restore point. The
    /// restore continues from the standby's state. A node can then be started in the folder.
    ///
    /// # Errors
    /// Returns the errors of that restore. If the store is gone, the error names the time that can be restored
    /// without it.
    pub fn promote(mut self, at: Option<u64>) -> Result<Origin, RestoreFailure> {
        // Ignore the standby's error. If its cause persists, the restore fails with it too.
        let _ = self.end();
        (self.restorer).restore(&self.options, at, &|progress| progress.log())
    }

    /// Stops the standby, after it has saved its state.
    ///
    /// # Errors
    /// Returns the error that had ended it, or that kept it from saving its state.
    pub fn stop(mut self) -> Result<(), RestoreFailure> {
        self.end()
    }

    fn end(&mut self) -> Result<(), RestoreFailure> {
        let ended = self.join().unwrap_or(Ok(Ok(())));
        ended.unwrap_or_else(|panic| resume_unwind(panic))
    }

    fn join(&mut self) -> Option<thread::Result<Result<(), RestoreFailure>>> {
        let thread = self.thread.take()?;
        self.shared.is_stopped.store(true, Ordering::Release);
        thread.thread().unpark();
        Some(thread.join())
    }
}

impl Drop for Standby {
    fn drop(&mut self) {
        // The thread has logged its error.
        let _ = self.join();
    }
}
