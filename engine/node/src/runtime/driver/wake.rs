//! Wakes a core from other threads and from the kernel, through the epoll in which the core sleeps.
//!
//! - Waking never blocks and never fails.

use std::fmt;
use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;

use net::transport::tcp::{TcpTransport, Watcher};

/// Wakes one core from any thread, or from the kernel.
#[derive(Clone)]
pub struct Wake {
    pull: Arc<dyn Fn() + Send + Sync>,
    watcher: Option<Arc<Watcher>>,
}

impl Wake {
    /// Creates a handle that wakes a thread by calling `pull`, and cannot watch descriptors.
    pub fn new(pull: Arc<dyn Fn() + Send + Sync>) -> Self {
        Self {
            pull,
            watcher: None,
        }
    }

    /// Creates a handle for the core that sleeps in this transport's epoll. Fails if the process has no
    /// file descriptors left.
    pub(super) fn of(transport: &TcpTransport) -> io::Result<Self> {
        let waker = transport.waker();
        Ok(Self {
            // An error means that the counter in the kernel is full, so the core wakes in any case.
            pull: Arc::new(move || drop(waker.wake())),
            watcher: Some(Arc::new(transport.watcher()?)),
        })
    }

    /// Wakes the core. At least one turn begins after this call.
    pub fn wake(&self) {
        (self.pull)();
    }

    /// Returns a function that wakes the core, for devices that complete their I/O on other
    /// threads.
    #[must_use]
    pub fn function(&self) -> Arc<dyn Fn() + Send + Sync> {
        Arc::clone(&self.pull)
    }

    /// Wakes the core whenever `source` has new input. For example, an io_uring has input when the kernel completes its
    /// I/O.
    ///
    /// # Errors
    /// Fails if the descriptor cannot be added to the core's epoll.
    pub fn watch(&self, source: impl AsFd) -> io::Result<()> {
        let watcher = self.watcher.as_ref().ok_or(io::ErrorKind::Unsupported)?;
        watcher.watch(source)
    }
}

impl fmt::Debug for Wake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wake").finish_non_exhaustive()
    }
}
