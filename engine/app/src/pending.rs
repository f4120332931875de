//! A result that a thread waits for, or that a task of any runtime awaits.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

use node::config::clock::SystemClock;

/// The result of a call that is on its way. Use `.await`, or [`Pending::wait`].
///
/// The client repeats the call until it is answered, and a command is executed once. Dropping a `Pending` does not
/// cancel the command. After a timeout, wait again and do not resubmit the command.
#[must_use = "a call that finds the queue full is sent only when it is awaited"]
pub struct Pending<T>(Pin<Box<dyn Future<Output = T> + Send>>);

impl<T> Pending<T> {
    pub(crate) fn new(result: impl Future<Output = T> + Send + 'static) -> Self {
        Self(Box::pin(result))
    }

    /// Blocks the thread until the result is there.
    pub fn wait(mut self) -> T {
        loop {
            match self.wait_for(Duration::from_secs(3_600)) {
                Ok(result) => return result,
                Err(pending) => self = pending,
            }
        }
    }

    /// Blocks the thread until the result is there, or for `timeout`.
    ///
    /// # Errors
    /// After a timeout, returns the `Pending` itself. The call is still in progress.
    pub fn wait_for(mut self, timeout: Duration) -> Result<T, Self> {
        let timeout = u64::try_from(timeout.as_nanos()).unwrap_or(u64::MAX);
        let deadline = SystemClock.now().0.saturating_add(timeout);
        let waker = Waker::from(Arc::new(Unpark(thread::current())));
        loop {
            if let Poll::Ready(result) = self.0.as_mut().poll(&mut Context::from_waker(&waker)) {
                return Ok(result);
            }
            match deadline.saturating_sub(SystemClock.now().0) {
                0 => return Err(self),
                left => thread::park_timeout(Duration::from_nanos(left)),
            }
        }
    }
}

impl<T> Future for Pending<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        self.0.as_mut().poll(context)
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}
