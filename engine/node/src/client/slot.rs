//! The place in which a worker leaves a result, which threads can block on and any async runtime can await.
//!
//! - Several callers may wait for one slot, as those of one batch do.
//! - Slots that are likely to be filled together can share a signal, so that one system call wakes all their
//!   threads.

use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Passes a result from a worker to the waiting callers. The closures that are passed to its methods must not panic.
#[derive(Debug, Default)]
pub struct Slot<T> {
    state: Mutex<State<T>>,
    signal: OnceLock<Arc<Signal>>,
}

#[derive(Debug, Default)]
struct State<T> {
    content: T,
    wakers: Wakers,
}

/// The tasks that wait for a slot. The first needs no allocation.
#[derive(Debug, Default)]
struct Wakers(Option<Waker>, Vec<Waker>);

/// A task's position among the tasks that wait for one slot. It ensures that the task is listed only once, however
/// often it polls.
#[derive(Debug, Default)]
pub struct Turn(Option<usize>);

/// Wakes the threads that block on any of several slots.
#[derive(Debug, Default)]
struct Signal {
    has_sleepers: Mutex<bool>,
    filled: Condvar,
}

impl Signal {
    fn has_sleepers(&self) -> MutexGuard<'_, bool> {
        (self.has_sleepers.lock()).unwrap_or_else(PoisonError::into_inner)
    }
}

/// A slot that has its result. Dropping this value wakes the callers.
#[derive(Debug)]
pub struct Filled<T>(Arc<Slot<T>>, Wakers);

impl<T> Drop for Filled<T> {
    fn drop(&mut self) {
        // A waiting thread creates the signal before it checks for the result. If there is no
        // signal, no thread is blocked.
        if let Some(signal) = self.0.signal.get()
            && std::mem::take(&mut *signal.has_sleepers())
        {
            signal.filled.notify_all();
        }
        let Wakers(first, others) = std::mem::take(&mut self.1);
        first.into_iter().chain(others).for_each(Waker::wake);
    }
}

impl<T> Slot<T> {
    fn state(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn signal(&self) -> &Arc<Signal> {
        self.signal.get_or_init(Arc::default)
    }

    /// Makes a new slot use the signal of another.
    pub fn share_signal(&self, other: &Self) {
        self.signal.get_or_init(|| Arc::clone(other.signal()));
    }

    /// Reads or changes the content, and wakes nobody.
    pub fn with<R>(&self, access: impl FnOnce(&mut T) -> R) -> R {
        access(&mut self.state().content)
    }

    /// Stores the result. A slot is filled only once.
    pub fn fill(self: Arc<Self>, store: impl FnOnce(&mut T)) -> Filled<T> {
        let mut state = self.state();
        store(&mut state.content);
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        Filled(self, wakers)
    }

    /// Blocks until `read` finds the result, or for at most `time`.
    pub fn wait<R>(&self, time: Duration, mut read: impl FnMut(&mut T) -> Option<R>) -> Option<R> {
        let (signal, mut result) = (self.signal(), None);
        let sleeps = |has_sleepers: &mut bool| {
            result = self.with(&mut read);
            *has_sleepers |= result.is_none();
            result.is_none()
        };
        drop((signal.filled).wait_timeout_while(signal.has_sleepers(), time, sleeps));
        result
    }

    /// Returns the result if `read` finds it, and otherwise has the task woken when the slot is filled.
    pub fn poll<R>(
        &self,
        context: &Context<'_>,
        turn: &mut Turn,
        read: impl FnOnce(&mut T) -> Option<R>,
    ) -> Poll<R> {
        let mut state = self.state();
        if let Some(result) = read(&mut state.content) {
            return Poll::Ready(result);
        }
        let (Wakers(first, others), waker) = (&mut state.wakers, context.waker());
        let next = usize::from(first.is_some()) + others.len();
        match turn.0.get_or_insert(next).checked_sub(1) {
            None => *first = Some(waker.clone()),
            Some(at) if at < others.len() => others[at].clone_from(waker),
            Some(_) => others.push(waker.clone()),
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[test]
    fn callers_that_share_a_signal_get_their_own_results_one_by_one() {
        let slots: [Arc<Slot<Option<u8>>>; 9] = Default::default();
        (slots[1..].iter()).for_each(|slot| slot.share_signal(&slots[0]));
        let wait = |slot: &Arc<Slot<Option<u8>>>| {
            let slot = Arc::clone(slot);
            std::thread::spawn(move || slot.wait(Duration::MAX, Option::take))
        };
        let threads = Vec::from_iter(slots[1..].iter().map(wait));
        for ((slot, thread), number) in slots[1..].iter().zip(threads).zip(0..) {
            // A caller that gives up must not make the others miss their wake-up.
            assert_eq!(slots[0].wait(Duration::from_millis(1), Option::take), None);
            Arc::clone(slot).fill(|content| *content = Some(number));
            assert_eq!(thread.join().expect("it ends"), Some(number));
        }
    }

    #[test]
    fn each_task_is_woken_once_however_often_it_has_polled() {
        #[derive(Default)]
        struct Task(AtomicUsize);
        impl std::task::Wake for Task {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Ordering::Relaxed);
            }
        }
        let slot = Arc::new(Slot::<Option<u8>>::default());
        let mut tasks: [(Arc<Task>, Turn); 3] = Default::default();
        for at in [0, 1, 0, 2, 1, 2] {
            let waker = Waker::from(Arc::clone(&tasks[at].0));
            let polled = slot.poll(&Context::from_waker(&waker), &mut tasks[at].1, |it| *it);
            assert!(polled.is_pending());
        }
        slot.fill(|content| *content = Some(1));
        assert_eq!(tasks.map(|task| task.0.0.load(Ordering::Relaxed)), [1; 3]);
    }
}
