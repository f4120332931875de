//! Named threads, and groups of threads that run until their owner stops them.

use crate::basics::error::BenchError;
use crate::basics::progress::{Phase, Progress};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

pub(crate) fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>, BenchError> {
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run);
    thread.map_err(BenchError::io("starting a thread"))
}

/// Calls `work` for each item on a separate thread, and returns the results in the order of the items.
pub(crate) fn in_parallel<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    work: impl Fn(T) -> Result<R, BenchError> + Sync,
) -> Result<Vec<R>, BenchError> {
    std::thread::scope(|scope| {
        let work = &work;
        let start = |item| scope.spawn(move || work(item));
        let threads = Vec::from_iter(items.into_iter().map(start));
        let died = |_| BenchError::Thread { thread: "client" };
        let ends = threads.into_iter().map(|one| one.join().map_err(died)?);
        ends.collect()
    })
}

/// Returns an error if the user has stopped the run.
pub(crate) fn check_stopped(stopped: &AtomicBool) -> Result<(), BenchError> {
    let during = Phase::Load;
    match stopped.load(Ordering::Relaxed) {
        true => Err(BenchError::Cancelled { during }),
        false => Ok(()),
    }
}

/// Returns an error if the observer has cancelled the run, which is in the phase `during`.
pub(crate) fn check_cancelled(progress: &dyn Progress, during: Phase) -> Result<(), BenchError> {
    match progress.cancelled() {
        true => Err(BenchError::Cancelled { during }),
        false => Ok(()),
    }
}

/// A group of threads that each return a `T`. Dropping the group stops and joins them.
#[derive(Debug)]
pub(crate) struct Workers<T> {
    name: &'static str,
    is_stopped: Arc<AtomicBool>,
    threads: Vec<JoinHandle<T>>,
}

impl<T> Workers<T> {
    /// Returns an empty group, whose threads will have this name.
    pub(crate) fn new(name: &'static str) -> Self {
        Self {
            name,
            is_stopped: Arc::default(),
            threads: Vec::new(),
        }
    }

    /// Starts a thread that calls `run`. `run` is passed a function that returns false once the thread
    /// should stop, and must then return soon.
    pub(crate) fn spawn(
        &mut self,
        run: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
    ) -> Result<(), BenchError>
    where
        T: Send + 'static,
    {
        let is_stopped = Arc::clone(&self.is_stopped);
        let run = move || run(&|| !is_stopped.load(Ordering::Relaxed));
        self.threads.push(spawn(self.name, run)?);
        Ok(())
    }

    /// Returns whether all threads have ended by themselves.
    pub(crate) fn have_ended(&self) -> bool {
        self.threads.iter().all(JoinHandle::is_finished)
    }

    /// Stops all threads and returns their results. The group can then start new threads.
    pub(crate) fn stop(&mut self) -> Result<Vec<T>, BenchError> {
        std::mem::take(&mut self.is_stopped).store(true, Ordering::Relaxed);
        let died = |_| BenchError::Thread { thread: self.name };
        let threads = self.threads.drain(..);
        threads.map(|thread| thread.join().map_err(died)).collect()
    }
}

impl<T> Drop for Workers<T> {
    fn drop(&mut self) {
        // A thread that panicked has already printed its message.
        let _ = self.stop();
    }
}
