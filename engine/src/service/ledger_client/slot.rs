//! The pending result of a call, which a thread can block on or any async runtime can await.
//!
//! - A result is stored once and taken once.
//! - Calls that are likely to share a request also share a [`Signal`], so that one system call wakes
//!   all their threads.

use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

use crate::service::ledger_client::LedgerClientError;

/// Passes a result from the worker to the waiting caller.
#[derive(Debug, Default)]
pub(super) struct Slot {
    state: Mutex<SlotState>,
    signal: OnceLock<Arc<Signal>>,
}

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

/// A slot that has its result. Dropping this value wakes the caller.
#[derive(Debug)]
pub(super) struct Filled(Arc<Slot>, Option<Waker>);

impl Drop for Filled {
    fn drop(&mut self) {
        // A thread creates the signal before it looks for the result, so without one nobody blocks.
        if let Some(signal) = self.0.signal.get()
            && std::mem::take(&mut *signal.has_sleepers())
        {
            signal.filled.notify_all();
        }
        self.1.take().into_iter().for_each(Waker::wake);
    }
}

#[derive(Debug, Default)]
struct SlotState {
    result: Option<Result<Vec<u8>, LedgerClientError>>,
    waker: Option<Waker>,
    is_repetition: bool,
}

impl Slot {
    fn state(&self) -> MutexGuard<'_, SlotState> {
        // No code that may panic runs under this lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_repetition(&self, is_repetition: bool) {
        self.state().is_repetition = is_repetition;
    }

    fn signal(&self) -> &Arc<Signal> {
        self.signal.get_or_init(Arc::default)
    }

    /// Makes a new slot use the signal of another.
    pub(super) fn share_signal(&self, other: &Self) {
        self.signal.get_or_init(|| Arc::clone(other.signal()));
    }

    pub(super) fn put(self: Arc<Self>, result: Result<Vec<u8>, LedgerClientError>) -> Filled {
        let mut state = self.state();
        state.result = Some(result);
        let waker = state.waker.take();
        drop(state);
        Filled(self, waker)
    }

    /// Blocks until the slot has its result, or for at most `time`.
    fn take(&self, time: Duration) -> Result<Vec<u8>, LedgerClientError> {
        let (signal, mut result) = (self.signal(), None);
        let sleeps = |has_sleepers: &mut bool| {
            result = self.state().result.take();
            *has_sleepers |= result.is_none();
            result.is_none()
        };
        drop((signal.filled).wait_timeout_while(signal.has_sleepers(), time, sleeps));
        result.ok_or(LedgerClientError::TimedOut)?
    }
}

/// The future result of a call. Dropping it cancels a read. A write is cancelled only if it repeats
/// an earlier call that is still waiting.
#[derive(Debug)]
#[must_use = "a call that nobody waits for may have failed"]
pub struct Pending<R> {
    slot: Arc<Slot>,
    results: PhantomData<fn() -> R>,
}

impl<R: FromBytes + Immutable + KnownLayout + Unaligned + Clone> Pending<R> {
    /// Blocks until the result arrives.
    ///
    /// # Errors
    /// Returns `Forgotten`, `Refused`, `NoNode` or `Closed`.
    pub fn wait(self) -> Result<Vec<R>, LedgerClientError> {
        self.wait_for(Duration::MAX)
    }

    /// Waits for the result, at most this long.
    ///
    /// # Errors
    /// As `wait`, and `TimedOut`.
    pub fn wait_for(self, time: Duration) -> Result<Vec<R>, LedgerClientError> {
        results(self.slot.take(time))
    }
}

impl<R> Pending<R> {
    /// Returns the same result as the bytes of its records.
    pub fn into_bytes(self) -> Pending<u8> {
        Pending::of(self.slot)
    }

    /// Returns true while the call only waits for an identical earlier call. Dropping it then
    /// cancels it.
    #[must_use]
    pub fn is_repetition(&self) -> bool {
        self.slot.state().is_repetition
    }

    pub(super) fn is_ready(&self) -> bool {
        self.slot.state().result.is_some()
    }

    pub(super) fn of(slot: Arc<Slot>) -> Self {
        Self {
            slot,
            results: PhantomData,
        }
    }
}

impl<R: FromBytes + Immutable + KnownLayout + Unaligned + Clone> Future for Pending<R> {
    type Output = Result<Vec<R>, LedgerClientError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut state = self.slot.state();
        match state.result.take() {
            Some(result) => Poll::Ready(results(result)),
            None => {
                state.waker = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

fn results<R>(result: Result<Vec<u8>, LedgerClientError>) -> Result<Vec<R>, LedgerClientError>
where
    R: FromBytes + Immutable + KnownLayout + Unaligned + Clone,
{
    let bytes = result?;
    let rows = <[R]>::ref_from_bytes(&bytes).map_err(|_| LedgerClientError::Closed)?;
    Ok(rows.to_vec())
}

#[test]
fn callers_that_share_a_signal_get_their_own_results_one_by_one() {
    let slots: [Arc<Slot>; 9] = Default::default();
    slots[1..]
        .iter()
        .for_each(|slot| slot.share_signal(&slots[0]));
    let wait = |slot: &Arc<Slot>| {
        let pending = Pending::<u8>::of(Arc::clone(slot));
        std::thread::spawn(|| pending.wait())
    };
    let threads = Vec::from_iter(slots[1..].iter().map(wait));
    for ((slot, thread), number) in slots[1..].iter().zip(threads).zip(0..) {
        // A caller that gives up must not make the others miss their wake-up.
        let early = slots[0].take(Duration::from_millis(1));
        assert!(matches!(early, Err(LedgerClientError::TimedOut)));
        Arc::clone(slot).put(Ok(vec![number]));
        assert_eq!(thread.join().unwrap().unwrap(), [number]);
    }
}
