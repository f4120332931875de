//! A minimal executor for `async` procedures that do no I/O. It has no thread, clock or waker.
//!
//! A procedure sends its requests through a [`Port`], and reads the time from a [`Clock`]. The procedure's owner is a
//! thread in production, and the simulator in tests. The owner repeats these steps:
//!
//! 1. It delivers the answers that have arrived, with [`Port::answer`].
//! 2. It polls the procedure, with [`Clock::poll`], or with [`poll`] if the procedure never sleeps.
//! 3. It performs the new requests, which it takes with [`Port::next_request`].
//! 4. It waits for an answer, or until [`Clock::wake_at`].
//!
//! Nothing records which future an answer is for, so every poll must reach all futures that wait.
//! [`try_join_all`] polls its futures in a fixed order, which makes a run
//! deterministic. A procedure is cancelled by dropping it.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// A procedure that may move to another thread.
pub type Procedure<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// A procedure that stays on its thread.
pub type LocalProcedure<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Runs a procedure until it waits or ends. It must not be polled after it has ended.
pub fn poll<F: Future + ?Sized>(procedure: Pin<&mut F>) -> Poll<F::Output> {
    procedure.poll(&mut Context::from_waker(Waker::noop()))
}

/// A value that procedures share with each other and with their owner. Clones refer to one value.
#[derive(Debug, Default)]
pub struct Shared<T>(Arc<Mutex<T>>);

impl<T> Shared<T> {
    /// Creates the first reference to a value.
    pub fn new(value: T) -> Self {
        Self(Arc::new(Mutex::new(value)))
    }

    /// Locks the value. Release it before the next `await`.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

/// A queue of requests of type `Q`, each of which gets one answer of type `A`. Clones share it.
pub struct Port<Q, A>(Shared<Queues<Q, A>>);

struct Queues<Q, A> {
    last_token: u64,
    requests: VecDeque<(u64, Q)>,
    /// One entry for each request that a procedure still waits for.
    answers: BTreeMap<u64, Option<A>>,
}

impl<Q, A> Port<Q, A> {
    /// Queues a request at once, and returns the future of its answer.
    pub fn send(&self, request: Q) -> Answer<Q, A> {
        let mut queues = self.0.lock();
        queues.last_token += 1;
        let token = queues.last_token;
        queues.requests.push_back((token, request));
        queues.answers.insert(token, None);
        Answer {
            port: self.clone(),
            token,
        }
    }

    /// Removes the oldest request that a procedure still waits for, and returns it with its token.
    #[must_use]
    pub fn next_request(&self) -> Option<(u64, Q)> {
        let Queues {
            requests, answers, ..
        } = &mut *self.0.lock();
        std::iter::from_fn(|| requests.pop_front()).find(|(token, _)| answers.contains_key(token))
    }

    /// Removes all requests with their tokens, including those that no procedure waits for.
    #[must_use]
    pub fn take_requests(&self) -> VecDeque<(u64, Q)> {
        std::mem::take(&mut self.0.lock().requests)
    }

    /// Delivers the answer to the request with this token, or drops it if no procedure waits for it.
    pub fn answer(&self, token: u64, answer: A) {
        if let Some(slot) = self.0.lock().answers.get_mut(&token) {
            *slot = Some(answer);
        }
    }
}

impl<Q, A> Clone for Port<Q, A> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<Q, A> Default for Port<Q, A> {
    fn default() -> Self {
        Self(Shared::new(Queues {
            last_token: 0,
            requests: VecDeque::new(),
            answers: BTreeMap::new(),
        }))
    }
}

/// The future of the answer to one request. Dropping it abandons the request.
#[must_use]
pub struct Answer<Q, A> {
    port: Port<Q, A>,
    token: u64,
}

impl<Q, A> Answer<Q, A> {
    /// Returns the token of the request.
    #[must_use]
    pub const fn token(&self) -> u64 {
        self.token
    }
}

impl<Q, A> Future for Answer<Q, A> {
    type Output = A;

    fn poll(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<A> {
        let answers = &mut self.port.0.lock().answers;
        let answer = answers.get_mut(&self.token).and_then(Option::take);
        answer.map_or(Poll::Pending, Poll::Ready)
    }
}

impl<Q, A> Drop for Answer<Q, A> {
    fn drop(&mut self) {
        self.port.0.lock().answers.remove(&self.token);
    }
}

/// The monotonic time in nanoseconds, which the procedure's owner sets at each poll. Clones share the time.
#[derive(Clone, Debug, Default)]
pub struct Clock(Shared<Times>);

#[derive(Debug, Default)]
struct Times {
    now: u64,
    wake_at: Option<u64>,
}

impl Clock {
    /// Sets the time, and then runs a procedure until it waits or ends.
    pub fn poll<F: Future + ?Sized>(&self, procedure: Pin<&mut F>, now: u64) -> Poll<F::Output> {
        *self.0.lock() = Times { now, wake_at: None };
        poll(procedure)
    }

    /// Returns the earliest wake-up time among the sleeps that were pending in the last poll.
    #[must_use]
    pub fn wake_at(&self) -> Option<u64> {
        self.0.lock().wake_at
    }

    /// Returns the time of the current poll.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.0.lock().now
    }

    /// Waits for this many nanoseconds. With 0, it only lets the owner and other procedures run.
    pub async fn sleep(&self, nanoseconds: u64) {
        let end = self.now().saturating_add(nanoseconds);
        self.sleep_until(end).await;
    }

    /// Waits until this time, and at least until the next poll.
    pub async fn sleep_until(&self, end: u64) {
        let mut has_waited = false;
        until(|| {
            let times = &mut *self.0.lock();
            if std::mem::replace(&mut has_waited, true) && times.now >= end {
                return Some(());
            }
            times.wake_at = Some(times.wake_at.map_or(end, |other| other.min(end)));
            None
        })
        .await;
    }
}

/// Waits until `check`, which is called at every poll, returns something.
pub async fn until<T>(mut check: impl FnMut() -> Option<T>) -> T {
    poll_fn(|_| check().map_or(Poll::Pending, Poll::Ready)).await
}

/// Runs the futures concurrently, and returns their results in order.
///
/// # Errors
/// Returns the first error at once, and drops the other futures.
pub async fn try_join_all<T, E, F>(futures: Vec<F>) -> Result<Vec<T>, E>
where
    F: Future<Output = Result<T, E>>,
{
    let mut running = Vec::from_iter(futures.into_iter().map(|future| (Box::pin(future), None)));
    poll_fn(|context| {
        for (future, result) in running.iter_mut().filter(|(_, result)| result.is_none()) {
            if let Poll::Ready(ended) = future.as_mut().poll(context) {
                *result = Some(ended?);
            }
        }
        if running.iter().any(|(_, result)| result.is_none()) {
            return Poll::Pending;
        }
        let results = running.drain(..).filter_map(|(_, result)| result);
        Poll::Ready(Ok(results.collect()))
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use super::*;

    #[test]
    fn answers_reach_their_requests_in_any_order() {
        let port = Port::<char, u8>::default();
        let send = async |request| Ok::<_, ()>(port.send(request).await);
        let mut both = pin!(try_join_all(vec![send('a'), send('b')]));
        assert_eq!(poll(both.as_mut()), Poll::Pending);
        assert_eq!(port.take_requests(), [(1, 'a'), (2, 'b')]);
        port.answer(2, 20);
        assert_eq!(poll(both.as_mut()), Poll::Pending);
        port.answer(1, 10);
        assert_eq!(poll(both), Poll::Ready(Ok(vec![10, 20])));
    }

    #[test]
    fn a_sleep_wakes_its_owner_and_a_dropped_request_is_abandoned() {
        let (port, clock) = (Port::<char, u8>::default(), Clock::default());
        let mut procedure = pin!(async {
            let _request = port.send('a');
            clock.sleep(5).await;
        });
        for now in [100, 104] {
            assert_eq!(clock.poll(procedure.as_mut(), now), Poll::Pending);
            assert_eq!(clock.wake_at(), Some(105));
        }
        assert_eq!(clock.poll(procedure, 105), Poll::Ready(()));
        assert_eq!((clock.wake_at(), port.next_request()), (None, None));
    }
}
