//! Serializes the changes of one account's attachment, or of one hold, within this node.
//!
//! A change reads the current value, writes the new value with a compare-and-swap, and retries on a conflict. Without a
//! queue, n concurrent changes would take about n² / 2 writes. The queue only saves work, and is not needed for
//! correctness.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The time after which a change stops waiting for its turn and proceeds. The change ahead of it may be waiting for the
/// object store or for a site, and must not block changes that need neither.
pub(crate) const TURN_WAIT_MAX: Duration = Duration::from_secs(1);

/// One queue for each account whose attachment is being changed, with the number of changes in that queue.
#[derive(Default)]
pub(crate) struct Turns(Mutex<BTreeMap<u128, (Arc<Semaphore>, usize)>>);

/// A place in an account's queue, which is given up when this value is dropped.
pub(crate) struct Turn<'a> {
    turns: &'a Turns,
    account: u128,
    permit: Option<OwnedSemaphorePermit>,
}

impl Turns {
    fn queues(&self) -> MutexGuard<'_, BTreeMap<u128, (Arc<Semaphore>, usize)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the earlier changes of this account have ended, but no longer than `wait_max`.
    pub(crate) async fn take(&self, account: u128, wait_max: Duration) -> Turn<'_> {
        let queue = {
            let mut queues = self.queues();
            let new = || (Arc::new(Semaphore::new(1)), 0);
            let (queue, changes) = queues.entry(account).or_insert_with(new);
            *changes += 1;
            Arc::clone(queue)
        };
        let mut turn = Turn {
            turns: self,
            account,
            permit: None,
        };
        let permit = tokio::time::timeout(wait_max, queue.acquire_owned()).await;
        turn.permit = permit.ok().and_then(Result::ok);
        turn
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.turns.queues();
        match queues.get_mut(&self.account) {
            Some((_, changes)) if *changes > 1 => *changes -= 1,
            _ => drop(queues.remove(&self.account)),
        }
    }
}

#[test]
fn a_change_waits_only_for_those_of_its_account_and_not_for_ever() {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().build().expect("it has a clock");
    let (turns, hour) = (Turns::default(), Duration::from_secs(3_600));
    runtime.block_on(async {
        let context = &mut Context::from_waker(Waker::noop());
        let first = turns.take(1, hour).await;
        let mut second = pin!(turns.take(1, hour));
        assert!(second.as_mut().poll(context).is_pending());
        assert!(pin!(turns.take(2, hour)).poll(context).is_ready());
        assert!(turns.take(1, Duration::ZERO).await.permit.is_none());
        drop(first);
        let second = second.poll(context);
        assert!(matches!(second, Poll::Ready(turn) if turn.permit.is_some()));
    });
    assert!(turns.queues().is_empty());
}
