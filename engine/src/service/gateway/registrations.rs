//! Tracks session registrations, the only state on which a gateway's threads must agree.
//!
//! The sessions of all threads compete for one table in group 0. So the rate limit holds for all
//! threads together, and each thread must learn when the others' registrations could evict its idle
//! sessions.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use machine::ids::Time;
use mio::Waker;

use crate::service::gateway::origins::{Allowances, Origin};

/// The number of registrations after which all threads are woken.
const WAKE_EVERY: u64 = 8;

/// The registrations at one gateway.
#[derive(Debug, Default)]
pub(crate) struct Registrations {
    allowances: Mutex<Allowances>,
    total: AtomicU64,
    threads: Vec<Arc<Waker>>,
}

impl Registrations {
    /// Creates the state of a gateway whose threads have these wakers.
    pub(super) fn of(threads: Vec<Arc<Waker>>) -> Self {
        Self {
            threads,
            ..Self::default()
        }
    }

    /// Returns whether the client identity may register one more session, and charges it if so.
    pub(crate) fn allow(&self, origin: Origin, now: Time) -> bool {
        let mut allowances = self
            .allowances
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        allowances.take(origin, now)
    }

    /// Counts a registration that is about to be sent.
    pub(crate) fn count(&self) {
        if self
            .total
            .fetch_add(1, Ordering::Release)
            .is_multiple_of(WAKE_EVERY)
        {
            // Waking fails only if the kernel's event counter is full, and the thread then wakes anyway.
            self.threads.iter().for_each(|thread| drop(thread.wake()));
        }
    }

    pub(crate) fn total(&self) -> u64 {
        self.total.load(Ordering::Acquire)
    }
}
