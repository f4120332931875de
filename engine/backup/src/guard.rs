//! The guard, which keeps a node from using the wrong object store. Every request to the store passes
//! through it.
//!
//! - A write waits until the store's [`crate::identity`] was checked within the last ten seconds, and a
//!   deletion within the last second. If the check fails, the request fails with the check's error.
//! - A read waits only for the first check. It fails while the store is known to be the wrong one, so
//!   that no reader mistakes another cluster's data for its own, or an unmounted network share for lost
//!   objects.

use std::collections::VecDeque;
use std::task::Poll;

use cold::store::{Busy, Ended, ObjectStore, Outcome, StoreError, Task};

use crate::error::ObjectError;
use crate::identity::{Expectation, Found, Verdict};
use crate::ownership::{ClaimError, has_owner};
use crate::runner::{Procedure, Runner};

/// The nanoseconds for which a successful identity check allows writes. The next constant is the limit for deletions.
const WRITE_LEASE_NS: u64 = 10_000_000_000;
const DELETE_LEASE_NS: u64 = 1_000_000_000;

/// The nanoseconds for which a store counts as the wrong one without another check.
const REFUSAL_NS: u64 = 500_000_000;

/// The object store, which receives both the guard's own identity checks and the requests of the code
/// that owns the guard. The lowest bit of a request's token is 1 for a check, and 0 for the owner.
struct SharedStore<S> {
    objects: S,
    /// The answers for the guard's owner.
    ended: Vec<Ended>,
    traffic: Traffic,
}

/// Counts of the requests that have passed a guard, and of the object bytes in those requests and their answers.
#[derive(Clone, Copy, Default)]
pub(crate) struct Traffic {
    pub(crate) requests: u64,
    pub(crate) sent_bytes: u64,
    pub(crate) received_bytes: u64,
}

impl<S: ObjectStore> SharedStore<S> {
    fn send(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        let (requests, bytes) = match &task {
            Task::NewKey | Task::OpenKey(_) => (0, 0),
            Task::Create { pieces, .. }
            | Task::Replace { pieces, .. }
            | Task::Part { pieces, .. } => (1, pieces.iter().map(|piece| piece.len() as u64).sum()),
            _ => (1, 0),
        };
        self.objects.submit(token, task)?;
        self.traffic.requests += requests;
        self.traffic.sent_bytes += bytes;
        Ok(())
    }
}

impl<S: ObjectStore> ObjectStore for SharedStore<S> {
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        self.send(2 * token + 1, task)
    }

    fn poll(&mut self, ended: &mut Vec<Ended>) {
        let mut all = Vec::new();
        self.objects.poll(&mut all);
        for Ended { token, result } in all {
            if let Ok(Outcome::Bytes(bytes)) = &result {
                self.traffic.received_bytes += bytes.len() as u64;
            }
            let queue = if token % 2 == 1 {
                &mut *ended
            } else {
                &mut self.ended
            };
            queue.push(Ended {
                token: token / 2,
                result,
            });
        }
    }
}

/// A wrapper that passes requests to an object store only while that store is the expected one.
pub struct Guard<S> {
    runner: Runner<SharedStore<S>>,
    expectation: Expectation,
    check: Option<Procedure<'static, Verdict>>,
    /// The time and the result of this guard's last check.
    checked: Option<(u64, Verdict)>,
    /// The requests that wait for an identity check. `released` has those that passed the check, but
    /// found the store too busy to accept them.
    held: Vec<(u64, Task)>,
    released: VecDeque<(u64, Task)>,
    now: u64,
    wall: u64,
}

/// Returns the nanoseconds for which a successful identity check allows this request, or `None` if the
/// request does not modify the store.
const fn lease_of(task: &Task) -> Option<u64> {
    match task {
        Task::Delete { .. } | Task::Replace { .. } => Some(DELETE_LEASE_NS),
        Task::Create { .. }
        | Task::Begin { .. }
        | Task::Part { .. }
        | Task::Complete { .. }
        | Task::Abort { .. }
        | Task::Lock { .. } => Some(WRITE_LEASE_NS),
        Task::Get { .. }
        | Task::Head { .. }
        | Task::List { .. }
        | Task::ListRemnants { .. }
        | Task::LockOf { .. }
        | Task::NewKey
        | Task::OpenKey(_) => None,
    }
}

/// Returns the error with which a request fails after this check.
fn refusal(task: &Task, verdict: &Verdict) -> Option<StoreError> {
    match verdict.as_ref().err()? {
        error if !error.is_final() && lease_of(task).is_none() => None,
        ClaimError::Object(ObjectError::Store { source, .. }) => Some(source.clone()),
        error @ (ClaimError::OriginUnknown | ClaimError::Copy) => {
            Some(StoreError::Unavailable(error.to_string()))
        }
        error => Some(StoreError::Denied(error.to_string())),
    }
}

impl<S: ObjectStore> Guard<S> {
    /// Creates the guard of a store. It lets every request through as long as `expectation` names no
    /// cluster.
    #[must_use]
    pub fn new(objects: S, is_encrypted: bool, expectation: Expectation) -> Self {
        let (ended, traffic) = Default::default();
        Self {
            runner: Runner::new(
                SharedStore {
                    objects,
                    ended,
                    traffic,
                },
                is_encrypted,
            ),
            expectation,
            check: None,
            checked: None,
            held: Vec::new(),
            released: VecDeque::new(),
            now: 0,
            wall: 0,
        }
    }

    /// Sets the monotonic and the Unix time in nanoseconds. Call it before each use of the store.
    pub const fn set_time(&mut self, now: u64, wall: u64) {
        (self.now, self.wall) = (now, wall);
    }

    /// Returns the object store.
    pub const fn objects(&mut self) -> &mut S {
        &mut self.runner.objects().objects
    }

    pub(crate) const fn traffic(&mut self) -> Traffic {
        self.runner.objects().traffic
    }

    /// Returns whether the guard has queued answers. The store does not wake the guard's owner for those answers.
    pub(crate) fn has_answers(&mut self) -> bool {
        !self.runner.objects().ended.is_empty()
    }

    pub(crate) const fn is_checking(&self) -> bool {
        self.check.is_some()
    }

    /// Starts a check of the store's identity, unless one is in progress.
    pub(crate) fn check_now(&mut self) {
        if self.check.is_none() {
            // The check makes only one attempt, because callers retry a failed request, which repeats
            // the check.
            let (store, expectation) = (
                self.runner.store().with_attempts(1),
                self.expectation.clone(),
            );
            let will_write = self.held.iter().any(|(_, task)| lease_of(task).is_some());
            let is_first = !matches!(self.checked, Some((_, Ok(Found::Identified(_)))));
            self.check = Some(Box::pin(async move {
                let found = expectation.check(&store, will_write).await?;
                // Read the object `owner` once, because a store that is a folder can detect an
                // unmounted network share only after that read.
                if let (Found::Identified(identity), true) = (found, is_first) {
                    _ = has_owner(&store, identity.cluster).await;
                }
                Ok(found)
            }));
            self.advance();
        }
    }

    /// Returns whether the last identity check suffices to allow or refuse this request.
    fn has_verdict_for(&self, task: &Task) -> bool {
        self.checked
            .as_ref()
            .is_some_and(|(at, verdict)| match (verdict, lease_of(task)) {
                (Err(error), _) if error.is_final() => self.now < at + REFUSAL_NS,
                (_, None) => true,
                (Ok(Found::Empty) | Err(_), _) => false,
                (Ok(_), Some(lease)) => self.now < at + lease,
            })
    }

    /// Answers a request with an error if the last check forbids it, and otherwise returns it.
    fn screen(&mut self, token: u64, task: Task) -> Option<Task> {
        let verdict = self.checked.as_ref().map(|(_, verdict)| verdict);
        let Some(error) = verdict.and_then(|verdict| refusal(&task, verdict)) else {
            return Some(task);
        };
        let result = Err(error);
        self.runner.objects().ended.push(Ended { token, result });
        None
    }

    /// Continues the identity check, and submits or refuses the requests that waited for it.
    fn advance(&mut self) {
        let (now, wall) = (self.now, self.wall);
        if let Some(check) = &mut self.check
            && let Poll::Ready(verdict) = self.runner.poll(check.as_mut(), now, wall)
        {
            let is_empty = verdict == Ok(Found::Empty);
            (self.check, self.checked) = (None, Some((now, verdict)));
            for (token, task) in std::mem::take(&mut self.held) {
                if is_empty && lease_of(&task).is_some() {
                    self.held.push((token, task));
                } else if let Some(task) = self.screen(token, task) {
                    self.released.push_back((token, task));
                }
            }
            if !self.held.is_empty() {
                self.check_now();
            }
        }
        while let Some((token, task)) = self.released.front().cloned()
            && self.runner.objects().send(2 * token, task).is_ok()
        {
            self.released.pop_front();
        }
    }
}

impl<S: ObjectStore> ObjectStore for Guard<S> {
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        if matches!(task, Task::NewKey | Task::OpenKey(_)) || !self.expectation.has_cluster() {
            return self.runner.objects().send(2 * token, task);
        } else if !self.has_verdict_for(&task) {
            self.held.push((token, task));
            self.check_now();
        } else if let Some(task) = self.screen(token, task) {
            self.runner.objects().send(2 * token, task)?;
        }
        Ok(())
    }

    fn poll(&mut self, ended: &mut Vec<Ended>) {
        if self.check.is_none() {
            self.runner.objects().poll(&mut Vec::new());
        }
        self.advance();
        ended.append(&mut self.runner.objects().ended);
    }
}
