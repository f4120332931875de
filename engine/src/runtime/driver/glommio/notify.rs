//! A notification from the tasks of a core to its shard's task.
//!
//! - A notification stays until it is taken: nothing that happens between a poll and a wait is
//!   lost.
//! - Two notifications before it is taken count as one.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

/// A single-threaded signal with one listener. It stays set until the listener takes it.
#[derive(Debug, Default)]
pub(super) struct Notify {
    rung: Cell<bool>,
    listener: RefCell<Option<Waker>>,
}

impl Notify {
    /// Wakes the listener, or makes its next wait return at once.
    pub(super) fn ring(&self) {
        if !self.rung.replace(true)
            && let Some(listener) = self.listener.borrow_mut().take()
        {
            listener.wake();
        }
    }

    /// Clears the notification, and returns whether it was set.
    pub(super) fn hear(&self) -> bool {
        self.rung.replace(false)
    }

    /// Returns `Ready` and clears the signal if it is set. Otherwise registers the task to be
    /// woken.
    pub(super) fn poll(&self, context: &Context<'_>) -> Poll<()> {
        if self.hear() {
            return Poll::Ready(());
        }
        let mut listener = self.listener.borrow_mut();
        match &mut *listener {
            Some(known) => known.clone_from(context.waker()),
            none => *none = Some(context.waker().clone()),
        }
        Poll::Pending
    }

    /// Waits for the next notification.
    pub(super) async fn wait(&self) {
        poll_fn(|context| self.poll(context)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::task::{Context, Poll, Wake, Waker};

    use super::Notify;

    #[derive(Default)]
    struct Count(AtomicUsize);

    impl Wake for Count {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_ring_before_the_wait_is_heard_by_it() {
        let count = Arc::new(Count::default());
        let waker = Waker::from(Arc::clone(&count));
        let context = Context::from_waker(&waker);
        let notify = Notify::default();
        notify.ring();
        assert_eq!(notify.poll(&context), Poll::Ready(()));
        assert_eq!(notify.poll(&context), Poll::Pending);
        assert_eq!(count.0.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn rings_wake_a_waiting_listener_once() {
        let count = Arc::new(Count::default());
        let waker = Waker::from(Arc::clone(&count));
        let context = Context::from_waker(&waker);
        let notify = Notify::default();
        assert_eq!(notify.poll(&context), Poll::Pending);
        notify.ring();
        notify.ring();
        assert_eq!(count.0.load(Ordering::Relaxed), 1);
        assert_eq!(notify.poll(&context), Poll::Ready(()));
    }

    #[test]
    fn a_notification_wakes_once() {
        let notify = Notify::default();
        notify.ring();
        assert!(notify.hear());
        assert!(!notify.hear());
    }
}
