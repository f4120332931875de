//! The pending result of a call, which a thread can block on or any async runtime can await.
//!
//! A result is stored once and taken once.

use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

use crate::service::ledger_client::LedgerClientError;

/// Passes a result from the worker to the waiting caller.
#[derive(Debug, Default)]
pub(super) struct Slot {
    state: Mutex<SlotState>,
    filled: Condvar,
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

    pub(super) fn put(&self, result: Result<Vec<u8>, LedgerClientError>) {
        let mut state = self.state();
        state.result = Some(result);
        let waker = state.waker.take();
        drop(state);
        self.filled.notify_all();
        if let Some(waker) = waker {
            waker.wake();
        }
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
        let state = self.slot.state();
        let is_empty = |state: &mut SlotState| state.result.is_none();
        let waited = self.slot.filled.wait_while(state, is_empty);
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        results(state.result.take().expect("it was waited for"))
    }

    /// Waits for the result, at most this long.
    ///
    /// # Errors
    /// As `wait`, and `TimedOut`.
    pub fn wait_for(self, time: Duration) -> Result<Vec<R>, LedgerClientError> {
        let state = self.slot.state();
        let is_empty = |state: &mut SlotState| state.result.is_none();
        let waited = self.slot.filled.wait_timeout_while(state, time, is_empty);
        let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
        results(state.result.take().ok_or(LedgerClientError::TimedOut)?)
    }
}

impl<R> Pending<R> {
    /// Returns the same result as the bytes of its records.
    #[doc(hidden)]
    pub fn into_bytes(self) -> Pending<u8> {
        Pending::of(self.slot)
    }

    /// Returns true while the call only waits for an identical earlier call. Dropping it then
    /// cancels it.
    #[doc(hidden)]
    #[must_use]
    pub fn is_repetition(&self) -> bool {
        self.slot.state().is_repetition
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
