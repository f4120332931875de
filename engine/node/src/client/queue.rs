//! The bounded queue between the callers of a client and its worker, which sends their calls in batches.
//!
//! - A caller wakes the worker only if the worker is asleep and waiting for a call.
//! - When the last handle is dropped, the worker ends and every waiting call fails.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};

use mio::{Registry, Token, Waker};

use crate::runtime::driver::wake::Wake;

/// The maximum bytes of calls that may wait to be sent.
pub const QUEUE_BYTES_MAX: usize = 64 << 20;

/// The calls that the worker has not taken yet.
#[derive(Debug, Default)]
pub struct Waiting<C> {
    /// The queued calls, in a container that the kind of client chooses.
    pub calls: C,
    /// True while the worker sleeps and could send a call at once.
    pub awaits_call: bool,
    /// True once the worker has ended.
    pub is_closed: bool,
}

/// The state that callers and the worker share.
#[derive(Debug)]
pub struct Queue<C> {
    waiting: Mutex<Waiting<C>>,
    /// The bytes of the calls that wait, here or in the worker.
    queued: Arc<AtomicUsize>,
    stop: AtomicBool,
    /// Fails the calls that will never be sent.
    fail: fn(C),
}

impl<C: Default> Queue<C> {
    /// Creates a queue that counts the bytes of its calls in `queued`. When the queue is closed, the remaining calls
    /// are passed to `fail`.
    #[must_use]
    pub fn new(queued: Arc<AtomicUsize>, fail: fn(C)) -> Arc<Self> {
        Arc::new(Self {
            waiting: Mutex::default(),
            queued,
            stop: AtomicBool::new(false),
            fail,
        })
    }

    /// Locks the waiting calls. Code that may panic must not run under the lock.
    pub fn lock(&self) -> MutexGuard<'_, Waiting<C>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns how many more bytes may be queued.
    #[must_use]
    pub fn room(&self) -> usize {
        QUEUE_BYTES_MAX.saturating_sub(self.queued.load(Ordering::Relaxed))
    }

    /// Returns the counter of queued bytes.
    pub(super) fn queued(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.queued)
    }

    /// Counts a call's bytes as queued.
    #[must_use]
    pub fn charge(&self, bytes: usize) -> Charge {
        Charge::new(&self.queued, bytes)
    }

    /// Returns true once the client has been dropped.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }

    /// Fails all waiting and later calls.
    pub fn close(&self) {
        let mut waiting = self.lock();
        waiting.is_closed = true;
        let calls = std::mem::take(&mut waiting.calls);
        drop(waiting);
        (self.fail)(calls);
    }
}

/// The bytes that a call occupies in its client's queue. Dropping this value releases them.
#[derive(Debug)]
pub struct Charge(Arc<AtomicUsize>, usize);

impl Charge {
    /// Adds the bytes to the counter `queued`.
    #[must_use]
    pub fn new(queued: &Arc<AtomicUsize>, bytes: usize) -> Self {
        queued.fetch_add(bytes, Ordering::Relaxed);
        Self(Arc::clone(queued), bytes)
    }

    pub(super) fn grow(&mut self, bytes: usize) {
        self.0.fetch_add(bytes, Ordering::Relaxed);
        self.1 += bytes;
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// The callers' handle to a worker. Dropping it ends the worker and closes the queue.
#[derive(Debug)]
pub struct Handle<C: Default> {
    /// The worker's queue.
    pub queue: Arc<Queue<C>>,
    wake: Wake,
    thread: Option<JoinHandle<()>>,
}

/// Returns the function that makes a worker's poll return.
///
/// # Errors
/// Fails if the operating system refuses a descriptor.
pub fn wake_of(registry: &Registry) -> io::Result<Wake> {
    let waker = Waker::new(registry, Token(usize::MAX))?;
    // An error means that the counter in the kernel is full, and then the thread wakes in any case.
    Ok(Wake::new(Arc::new(move || drop(waker.wake()))))
}

/// Returns a random, nonzero client id.
///
/// # Errors
/// Fails if the kernel gives no random bytes.
pub fn random_identity() -> io::Result<u128> {
    let random = ring::rand::generate(&ring::rand::SystemRandom::new());
    let random = random.map_err(|_| io::Error::other("the kernel gives no random bytes"))?;
    Ok(u128::from_le_bytes(random.expose()).max(1))
}

impl<C: Default> Handle<C> {
    /// Returns the handle to a worker. Calling `wake` must make the worker run.
    #[must_use]
    pub const fn new(queue: Arc<Queue<C>>, wake: Wake) -> Self {
        Self {
            queue,
            wake,
            thread: None,
        }
    }

    /// Runs the worker on a thread of its own.
    ///
    /// # Errors
    /// Fails if the operating system refuses the thread.
    pub fn spawn(&mut self, name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
        self.thread = Some(thread::Builder::new().name(name.to_owned()).spawn(run)?);
        Ok(())
    }

    /// Returns whether the worker has a thread of its own.
    #[must_use]
    pub const fn has_thread(&self) -> bool {
        self.thread.is_some()
    }

    /// Unlocks the queue after a call was added, and wakes the worker if it waits for one.
    pub fn notify(&self, mut waiting: MutexGuard<'_, Waiting<C>>) {
        let wakes = std::mem::take(&mut waiting.awaits_call);
        drop(waiting);
        if wakes {
            self.wake.wake();
        }
    }
}

impl<C: Default> Drop for Handle<C> {
    fn drop(&mut self) {
        self.queue.stop.store(true, Ordering::Release);
        self.wake.wake();
        if let Some(thread) = self.thread.take() {
            // If the thread has panicked, the waiting callers still get an error when the queue is closed below.
            drop(thread.join());
        }
        self.queue.close();
    }
}
