//! The pending result of a ledger client's call, which is stored once and taken once.

use std::future::Future;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use node::client::slot::{self, Turn};
use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

use crate::service::ledger_client::LedgerClientError;

pub(super) type Slot = slot::Slot<CallState>;
pub(super) type Filled = slot::Filled<CallState>;

/// What the worker tells the caller of one call.
#[derive(Debug, Default)]
pub(super) struct CallState {
    pub(super) result: Option<Result<Vec<u8>, LedgerClientError>>,
    pub(super) is_repetition: bool,
}

/// The future result of a call. Dropping it cancels a read. A write is cancelled only if it repeats
/// an earlier call that is still waiting.
#[derive(Debug)]
#[must_use = "a call that nobody waits for may have failed"]
pub struct Pending<R> {
    slot: Arc<Slot>,
    turn: Turn,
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
        let result = self.slot.wait(time, |state| state.result.take());
        results(result.ok_or(LedgerClientError::TimedOut)?)
    }
}

impl<R> Pending<R> {
    /// Returns the same result as the bytes of its records.
    pub fn into_bytes(self) -> Pending<u8> {
        let Self { slot, turn, .. } = self;
        Pending {
            turn,
            ..Pending::of(slot)
        }
    }

    /// Returns true while the call only waits for an identical earlier call. Dropping it then
    /// cancels it.
    #[must_use]
    pub fn is_repetition(&self) -> bool {
        self.slot.with(|state| state.is_repetition)
    }

    pub(super) fn is_ready(&self) -> bool {
        self.slot.with(|state| state.result.is_some())
    }

    pub(super) fn of(slot: Arc<Slot>) -> Self {
        Self {
            slot,
            turn: Turn::default(),
            results: PhantomData,
        }
    }
}

impl<R: FromBytes + Immutable + KnownLayout + Unaligned + Clone> Future for Pending<R> {
    type Output = Result<Vec<R>, LedgerClientError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { slot, turn, .. } = self.get_mut();
        let result = slot.poll(context, turn, |state| state.result.take());
        result.map(results)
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
