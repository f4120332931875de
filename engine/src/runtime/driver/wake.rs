//! Wakes a core from other threads and from the kernel, by one byte on a socket.
//!
//! - Waking never blocks and never fails: if the socket is full, a wake-up is already pending.

use std::fmt;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

use rustix::net::{SendFlags, send};

/// Wakes one core from any thread, or from the kernel.
#[derive(Clone)]
pub struct Wake {
    pull: Arc<dyn Fn() + Send + Sync>,
    socket: Option<Arc<OwnedFd>>,
}

impl Wake {
    /// Creates a handle that wakes the core by calling `pull`.
    pub(crate) fn new(pull: Arc<dyn Fn() + Send + Sync>) -> Self {
        Self { pull, socket: None }
    }

    /// Creates a handle that wakes the core through a socket pair. Also returns the non-blocking
    /// end on which the core sleeps.
    ///
    /// # Errors
    /// Fails if the process has no file descriptors left.
    #[cfg_attr(
        not(feature = "glommio"),
        allow(dead_code, reason = "only that driver needs it")
    )]
    pub(crate) fn pair() -> io::Result<(Self, OwnedFd)> {
        let (ours, theirs) = UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        theirs.set_nonblocking(true)?;
        let socket = Arc::new(OwnedFd::from(ours));
        let end = Arc::clone(&socket);
        let pull = Arc::new(move || {
            // Errors are harmless: a full socket already wakes its reader, and a closed one has no
            // reader.
            let _ = send(&*end, &[1], SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
        });
        Ok((
            Self {
                pull,
                socket: Some(socket),
            },
            theirs.into(),
        ))
    }

    /// Wakes the core. At least one turn begins after this call.
    pub(crate) fn wake(&self) {
        (self.pull)();
    }

    /// Returns a function that wakes the core, for devices that complete their I/O on other
    /// threads.
    #[must_use]
    pub fn function(&self) -> Arc<dyn Fn() + Send + Sync> {
        Arc::clone(&self.pull)
    }

    /// Returns a socket that wakes the core whenever a byte is sent on it, for an io_uring that
    /// completes I/O in the kernel. Returns `None` if the driver does not sleep on a socket.
    ///
    /// # Errors
    /// Fails if the process has no file descriptors left.
    pub fn socket(&self) -> io::Result<Option<OwnedFd>> {
        self.socket
            .as_ref()
            .map(|socket| socket.as_fd().try_clone_to_owned())
            .transpose()
    }
}

impl fmt::Debug for Wake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Wake")
            .field("socket", &self.socket)
            .finish_non_exhaustive()
    }
}
