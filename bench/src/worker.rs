//! Named threads, and groups of threads that run until their owner stops them.

use crate::error::BenchError;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

/// Starts a thread with this name.
pub(crate) fn spawn<T: Send + 'static>(
    name: &str,
    run: impl FnOnce() -> T + Send + 'static,
) -> Result<JoinHandle<T>, BenchError> {
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run);
    thread.map_err(BenchError::io("starting a thread"))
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

    /// Starts a thread. `run` must return soon after the function that it gets returns false.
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
