//! The writes that wait on a group's leader while the leader prefetches rows for them from *old history*: the past
//! transfers that are not kept in memory.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use machine::ids::{Index, Term};
use machine::state_machine::QueryProgress;

use crate::group::replica::Request;
use crate::limits;

/// A write that waits until the rows of old history that it may need are prefetched.
#[derive(Debug)]
pub(crate) struct ParkedWrite {
    pub(crate) request: Request,
    /// The progress of the search in old history. Only the shard's thread uses it; the mutex just keeps
    /// the public type `Replica` `Sync`.
    pub(crate) progress: Mutex<QueryProgress>,
    /// True if the state machine refused the write because a table is full. The refusal is final unless
    /// the prefetch finds a row of old history that changes the outcome.
    pub(crate) was_refused: bool,
}

impl ParkedWrite {
    pub(crate) fn progress(&self) -> MutexGuard<'_, QueryProgress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The writes of one group that wait for rows of old history, and what the leader knows about log
/// entries that move the horizon (the end of old history).
#[derive(Debug, Default)]
pub(crate) struct Prefetches {
    pub(crate) parked: VecDeque<ParkedWrite>,
    pub(crate) bytes: usize,
    /// The writes that were refused while they waited for the object store or a peer, oldest first.
    /// They are kept so that a retry can continue their search.
    pub(crate) deferred: VecDeque<ParkedWrite>,
    /// The term and the value of `Replica::restores` when the state machine last previewed the unapplied entries. From
    /// that preview, the state machine learns how earlier leaders moved the horizon.
    pub(crate) shown: (Term, u64),
    /// The term and the index of the entry with which this replica has last moved the horizon.
    pub(crate) moved: (Term, Index),
}

impl Prefetches {
    pub(crate) fn is_empty(&self) -> bool {
        self.parked.is_empty()
    }

    /// Removes and returns all writes that wait.
    pub(crate) fn take_all(&mut self) -> impl Iterator<Item = Request> + use<> {
        (self.bytes, self.deferred) = (0, VecDeque::new());
        std::mem::take(&mut self.parked)
            .into_iter()
            .map(|parked| parked.request)
    }

    pub(crate) fn has_one_of(&self, request: &Request) -> bool {
        let client = |request: &Request| (request.connection, request.head.client);
        self.parked
            .iter()
            .any(|parked| client(&parked.request) == client(request))
    }

    pub(crate) fn park(&mut self, parked: ParkedWrite) {
        self.bytes += parked.request.payload.len();
        self.parked.push_back(parked);
    }

    /// Saves the progress of a refused write's search in old history, so that a retry continues it.
    pub(crate) fn defer(&mut self, parked: ParkedWrite) {
        if self.deferred.len() == limits::DEFERRED_MAX {
            self.deferred.pop_front();
        }
        self.deferred.push_back(parked);
    }

    /// Returns the search progress that an earlier attempt at the same write has saved, if any.
    #[inline]
    pub(crate) fn resume(&mut self, request: &Request) -> QueryProgress {
        let age = |old: &Request| request.stamps.received.since(old.stamps.received);
        (self.deferred).retain(|old| age(&old.request) < limits::DEFERRED_NS);
        let is_same = |ParkedWrite { request: old, .. }: &ParkedWrite| {
            (old.head.operation, old.payload_crc) == (request.head.operation, request.payload_crc)
                && old.payload == request.payload
        };
        let at = self.deferred.iter().position(is_same)?;
        self.deferred.remove(at)?.progress().take()
    }
}
