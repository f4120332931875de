//! A wait that ends at a notification or at a deadline, using at most one timer.
//!
//! A timer that is armed for an earlier time stays armed, and is replaced only when it fires. A
//! deadline that moves later with every turn, such as an election timeout, therefore does not cost
//! a new timer per turn.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use glommio::timer::Timer;
use raft::ids::Time;

use crate::config::clock::SystemClock;
use crate::runtime::driver::glommio::notify::Notify;

/// The timer state that a core's task keeps between waits.
#[derive(Debug, Default)]
pub(super) struct TimedWait {
    armed: Option<(Time, Timer)>,
}

impl TimedWait {
    /// Returns when notified, or when `until` has come.
    pub(super) async fn wait(&mut self, notify: &Notify, until: Option<Time>) {
        match until {
            None => notify.wait().await,
            Some(until) => poll_fn(|context| self.poll(context, notify, until)).await,
        }
    }

    fn poll(&mut self, context: &mut Context<'_>, notify: &Notify, until: Time) -> Poll<()> {
        if notify.poll(context).is_ready() {
            return Poll::Ready(());
        }
        let now = SystemClock.now();
        if now >= until {
            return Poll::Ready(());
        }
        if self
            .armed
            .as_ref()
            .is_some_and(|&(at, _)| now < at && at <= until)
        {
            return Poll::Pending;
        }
        let timer = Timer::new(Duration::from_nanos(until.since(now)));
        let (_, timer) = self.armed.insert((until, timer));
        // The timer wakes this task, the only one that polls it, so its waker stays valid.
        Pin::new(timer).poll(context).map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use glommio::LocalExecutorBuilder;

    use super::TimedWait;
    use crate::config::clock::SystemClock;
    use crate::runtime::driver::glommio::notify::Notify;

    const MILLISECOND: u64 = 1_000_000;

    fn in_executor<F: Future<Output = ()> + 'static>(body: impl FnOnce() -> F + Send + 'static) {
        let executor = LocalExecutorBuilder::default().io_memory(0);
        executor
            .spawn(body)
            .expect("an executor")
            .join()
            .expect("no panic");
    }

    #[test]
    fn an_instant_ends_the_rest_and_not_before() {
        in_executor(|| async {
            let (mut rest, notify) = (TimedWait::default(), Notify::default());
            for wait in [3, 1, 2, 0] {
                let until = SystemClock.now().plus(wait * MILLISECOND);
                rest.wait(&notify, Some(until)).await;
                assert!(SystemClock.now() >= until);
            }
        });
    }

    #[test]
    fn a_notification_ends_the_wait_before_the_instant_and_leaves_the_next_one_right() {
        in_executor(|| async {
            let (mut rest, notify) = (TimedWait::default(), Rc::new(Notify::default()));
            let far = SystemClock.now().plus(3_600_000 * MILLISECOND);
            let ringer = Rc::clone(&notify);
            let task = glommio::spawn_local(async move { ringer.ring() });
            rest.wait(&notify, Some(far)).await;
            task.await;
            assert!(SystemClock.now() < far);
            // An earlier instant than the armed one, then a later one than the armed one.
            for wait in [1, 2] {
                let until = SystemClock.now().plus(wait * MILLISECOND);
                rest.wait(&notify, Some(until)).await;
                assert!(SystemClock.now() >= until);
            }
        });
    }
}
