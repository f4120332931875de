//! The runner, which connects this crate's `async` procedures to an object store and to the time.
//!
//! A procedure puts its requests into a [`Port`] and waits for the answers. Its owner polls it
//! again whenever an answer has arrived or [`Runner::wake_at`] has passed. Every poll must reach all
//! futures that wait, as `futures_lite::future::zip` and [`InOrder`] do.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::Poll;

use cold::retry::ATTEMPTS_MAX;
use cold::store::{Ended, ObjectStore, Outcome, StoreError, Task};
use cold::store_port::StorePort;
use foundation::executor;
use machine::ownership::Split;

use crate::clock::ClockReading;

/// A procedure that a [`Runner`] can poll.
pub type Procedure<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// A queue of requests of type `Q`, each of which gets one answer of type `A`. Clones share it.
pub struct Port<Q, A>(executor::Port<Q, A>);

impl<Q, A> Clone for Port<Q, A> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<Q, A> Default for Port<Q, A> {
    fn default() -> Self {
        Self(executor::Port::default())
    }
}

impl<Q, A> Port<Q, A> {
    /// Queues a request and waits for its answer.
    pub(crate) async fn ask(&self, request: Q) -> A {
        self.0.send(request).await
    }

    /// Removes and returns the oldest request that somebody still waits for, with its token.
    #[must_use]
    pub fn next_request(&self) -> Option<(u64, Q)> {
        self.0.next_request()
    }

    /// Delivers the answer to the request with this token.
    pub fn answer(&self, token: u64, answer: A) {
        self.0.answer(token, answer);
    }
}

/// A procedure's access to the object store and to the time. Clones share one [`Runner`].
#[derive(Clone)]
pub struct Store {
    pub(crate) port: StorePort,
    wall: Rc<Cell<u64>>,
    /// The last reading of the store's clock.
    pub(crate) reading: Rc<Cell<Option<ClockReading>>>,
    is_encrypted: bool,
    /// For each group that is known to have been split off another, that split.
    pub(crate) splits: Rc<RefCell<BTreeMap<u64, Split>>>,
}

impl Store {
    pub(crate) fn new(port: StorePort, is_encrypted: bool) -> Self {
        Self {
            port,
            wall: Rc::default(),
            reading: Rc::default(),
            splits: Rc::default(),
            is_encrypted,
        }
    }

    /// Sets the monotonic and the Unix time, and then runs a procedure until it waits or ends.
    pub(crate) fn poll<F: Future + ?Sized>(
        &self,
        procedure: Pin<&mut F>,
        now: u64,
        wall: u64,
    ) -> Poll<F::Output> {
        self.wall.set(wall);
        self.port.poll(procedure, now, usize::MAX)
    }

    /// Returns the monotonic time of the current poll in nanoseconds.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.port.clock().now()
    }

    /// Returns the time of the current poll in nanoseconds since the Unix epoch.
    #[must_use]
    pub(crate) fn wall(&self) -> u64 {
        self.wall.get()
    }

    /// Returns true if new objects are encrypted.
    #[must_use]
    pub const fn is_encrypted(&self) -> bool {
        self.is_encrypted
    }

    /// Returns a handle that abandons a request after this many temporary failures.
    #[must_use]
    pub fn with_attempts(&self, attempts: u32) -> Self {
        Self {
            port: self.port.with_attempts(attempts),
            ..self.clone()
        }
    }

    /// Waits for this many nanoseconds. With 0, it only lets the owner and other procedures run.
    pub async fn pause(&self, nanoseconds: u64) {
        self.port.clock().sleep(nanoseconds).await;
    }

    /// Performs one request, and repeats it with backoff while it fails temporarily.
    ///
    /// # Errors
    /// Returns the last error of the store.
    pub async fn perform(&self, task: Task) -> Result<Outcome, StoreError> {
        self.port.perform(task).await
    }

    /// Returns the port, on which the procedures of the cold tier run.
    #[must_use]
    pub const fn port(&self) -> &StorePort {
        &self.port
    }
}

/// The owner of an object store, which polls procedures and performs their requests.
pub struct Runner<S> {
    objects: S,
    store: Store,
}

impl<S: ObjectStore> Runner<S> {
    /// Creates the runner of this store. New objects are encrypted if `is_encrypted` is true.
    #[must_use]
    pub fn new(objects: S, is_encrypted: bool) -> Self {
        let store = Store::new(StorePort::new(ATTEMPTS_MAX), is_encrypted);
        Self { objects, store }
    }

    /// Returns the handle that procedures take.
    #[must_use]
    pub fn store(&self) -> Store {
        self.store.clone()
    }

    /// Returns the object store.
    pub const fn objects(&mut self) -> &mut S {
        &mut self.objects
    }

    /// Delivers the store's answers, polls the procedure once and submits its new requests. `now` is
    /// the monotonic time and `wall` the Unix time, both in nanoseconds.
    pub fn poll<F: Future + ?Sized>(
        &mut self,
        procedure: Pin<&mut F>,
        now: u64,
        wall: u64,
    ) -> Poll<F::Output> {
        let (port, mut ended) = (&self.store.port, Vec::new());
        self.objects.poll(&mut ended);
        for Ended { token, result } in ended {
            port.answer(token, result);
        }
        let progress = self.store.poll(procedure, now, wall);
        port.submit(|token, task| self.objects.submit(token, task));
        progress
    }

    /// Returns the monotonic time at which the procedure must be polled again, because one of its pauses ends.
    #[must_use]
    pub fn wake_at(&self) -> Option<u64> {
        self.store.port.clock().wake_at()
    }

    /// Polls a procedure until it ends. Before each poll it calls `wait` with [`Self::wake_at`].
    /// `wait` blocks until that time or until the store has answered, and returns the monotonic and
    /// the Unix time.
    pub fn finish<F: Future>(
        &mut self,
        procedure: F,
        mut wait: impl FnMut(Option<u64>) -> (u64, u64),
    ) -> F::Output {
        let (mut procedure, mut until) = (std::pin::pin!(procedure), Some(0));
        loop {
            let (now, wall) = wait(until);
            if let Poll::Ready(output) = self.poll(procedure.as_mut(), now, wall) {
                return output;
            }
            until = self.wake_at();
        }
    }
}

/// Runs a bounded number of futures at once, and returns their results in their original order.
pub struct InOrder<I: Iterator<Item: Future>> {
    rest: I,
    running: VecDeque<FutureState<I::Item>>,
    at_once: usize,
}

enum FutureState<F: Future> {
    Pending(Pin<Box<F>>),
    Done(F::Output),
}

impl<I: Iterator<Item: Future>> InOrder<I> {
    /// Prepares to run these futures. At most `at_once` are running or waiting to be collected.
    pub const fn new(futures: I, at_once: usize) -> Self {
        Self {
            rest: futures,
            running: VecDeque::new(),
            at_once,
        }
    }

    /// Returns the result of the next future, or `None` after the last.
    pub async fn next_result(&mut self) -> Option<<I::Item as Future>::Output> {
        let more = self.rest.by_ref().take(self.at_once - self.running.len());
        (self.running).extend(more.map(|future| FutureState::Pending(Box::pin(future))));
        poll_fn(|context| {
            for running in &mut self.running {
                if let FutureState::Pending(future) = running
                    && let Poll::Ready(output) = future.as_mut().poll(context)
                {
                    *running = FutureState::Done(output);
                }
            }
            match self.running.pop_front() {
                None => Poll::Ready(None),
                Some(FutureState::Done(output)) => Poll::Ready(Some(output)),
                Some(pending) => {
                    self.running.push_front(pending);
                    Poll::Pending
                }
            }
        })
        .await
    }
}
