//! Stops the API gracefully, without cutting off requests in progress. A proxy would report such a request with an
//! error of its own.

use std::future::poll_fn;
use std::sync::{Mutex, PoisonError, mpsc};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::sync::watch;

/// The time for which an idle connection stays open after the stop has begun, because its next request may be on its
/// way.
pub(crate) const IDLE_GRACE: Duration = Duration::from_millis(250);
/// The time after which the requests that still wait are answered with an error.
pub(crate) const REQUEST_GRACE: Duration = Duration::from_secs(5);
/// The further time in which those errors can be sent.
const SENDING_GRACE: Duration = Duration::from_secs(1);

/// The handle with which the API begins a graceful stop and waits for its tasks.
#[derive(Debug)]
pub(crate) struct Stopper {
    begin: watch::Sender<bool>,
    /// Nothing is sent on this channel, which closes with the last [`Work`]. The lock only makes it `Sync`.
    work: Mutex<mpsc::Receiver<()>>,
}

/// Signals to a task that the stop has begun.
#[derive(Clone, Debug)]
pub(crate) struct Stop(watch::Receiver<bool>);

/// A token of work in progress. A graceful stop waits until all tokens are dropped.
pub(crate) type Work = mpsc::Sender<()>;

impl Stopper {
    pub(crate) fn new() -> (Self, Stop, Work) {
        let ((begin, has_begun), (token, work)) = (watch::channel(false), mpsc::channel());
        let work = Mutex::new(work);
        (Self { begin, work }, Stop(has_begun), token)
    }

    pub(crate) fn stop(self) {
        self.begin.send_replace(true);
        let work = self
            .work
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner);
        // The wait always ends with an error. After a timeout, the remaining connections are cut.
        let _ = work.recv_timeout(REQUEST_GRACE + SENDING_GRACE);
    }
}

impl Stop {
    pub(crate) fn has_begun(&self) -> bool {
        *self.0.borrow()
    }

    /// Waits until the stop has begun, and then for this time.
    pub(crate) async fn after(mut self, grace: Duration) {
        // An error means that the API was dropped, which ends all tasks.
        let _ = self.0.wait_for(|has_begun| *has_begun).await;
        tokio::time::sleep(grace).await;
    }

    /// Acts as [`Self::after`], but registers no waker for the stop. Use it only in the task of a connection, which is
    /// woken by the stop anyway.
    pub(crate) async fn after_in_connection(&self, grace: Duration) {
        let has_begun = |_: &mut Context<'_>| match self.has_begun() {
            true => Poll::Ready(()),
            false => Poll::Pending,
        };
        poll_fn(has_begun).await;
        tokio::time::sleep(grace).await;
    }
}
