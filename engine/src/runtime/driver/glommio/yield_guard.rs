//! Lets a task that is always ready yield until the executor has polled its rings once.
//!
//! - The executor polls its rings only when no task is ready, and its preemption timer is off (see
//!   `PREEMPT_AFTER`). A task that stays ready for long must therefore wait for a poll
//!   periodically.
//! - All waiting tasks share one poll, which is triggered by one byte on the core's wake fd.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Poll, Waker};

use crate::runtime::driver::wake::Wake;

/// The tasks that wait for the next poll of the rings. One per core.
#[derive(Debug)]
pub(super) struct YieldGuard {
    wake_fd: Wake,
    round: Cell<u64>,
    waiting: RefCell<Vec<Waker>>,
}

impl YieldGuard {
    /// Creates a guard that triggers polls by writing to `wake_fd`. The task that reads the wake fd
    /// must call `begin`.
    pub(super) fn new(wake_fd: Wake) -> Self {
        Self {
            wake_fd,
            round: Cell::new(0),
            waiting: RefCell::default(),
        }
    }

    /// Returns after the executor has polled its rings and all tasks that became ready could run.
    pub(super) async fn next(&self) {
        let requested_in = self.round.get();
        poll_fn(|context| {
            if self.round.get() != requested_in {
                return Poll::Ready(());
            }
            let mut waiting = self.waiting.borrow_mut();
            if waiting.is_empty() {
                self.wake_fd.wake();
            }
            waiting.push(context.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Resumes the waiting tasks. Call this after reading the wake fd, which proves that the
    /// executor has polled its rings.
    pub(super) fn begin(&self) {
        self.round.set(self.round.get() + 1);
        self.waiting.borrow_mut().drain(..).for_each(Waker::wake);
    }
}
