//! The port: a request queue through which an `async` procedure uses the object store. It is the only code that retries
//! requests.
//!
//! The procedure's owner delivers the store's results with [`StorePort::answer`], runs the
//! procedure with [`StorePort::poll`], and passes its new requests on with [`StorePort::submit`].

use std::ops::Range;
use std::pin::Pin;
use std::task::Poll;

use bytes::Bytes;
use foundation::executor::{Clock, Port, Shared, until};
use xxhash_rust::xxh3::xxh3_64;

use crate::jobs::JobError;
use crate::jobs::download::Depth;
use crate::key::{DataKey, WrappedKey};
use crate::name::Segment;
use crate::object::Encoder;
use crate::retry;
use crate::store::{Busy, Listed, Outcome, StoreError, Task};

/// The maximum number of bytes that a procedure takes from the work budget at a time. The budget limits the bytes that
/// are processed in one poll.
const SLICE_BYTES: usize = 256 << 10;

/// A procedure's handle to the store, the clock and the work budget. Clones share all three.
#[derive(Clone)]
pub struct StorePort {
    tasks: Port<Task, Result<Outcome, StoreError>>,
    clock: Clock,
    pub(crate) state: Shared<PortState>,
    attempts: u32,
}

/// The state that a procedure shares with its owner.
#[derive(Default)]
pub(crate) struct PortState {
    /// A request that the store was too busy to accept.
    refused: Option<(u64, Task)>,
    /// The random number for the next backoff. If this is `None`, the number is derived from the time.
    pub(crate) jitter: Option<u64>,
    /// The consecutive failures of the latest request.
    pub(crate) failures: u32,
    /// The error that has caused the latest retry.
    pub(crate) retried: Option<StoreError>,
    /// The bytes that the procedure may still process in this poll.
    pub(crate) budget: usize,
    /// True if the last poll has stopped because the budget was used up.
    pub(crate) lacks_budget: bool,
}

impl StorePort {
    /// Creates a port that gives a request up after this many temporary failures.
    #[must_use]
    pub fn new(attempts: u32) -> Self {
        Self {
            tasks: Port::default(),
            clock: Clock::default(),
            state: Shared::default(),
            attempts,
        }
    }

    /// Returns a handle of the same port that gives a request up after this many temporary failures.
    #[must_use]
    pub fn with_attempts(&self, attempts: u32) -> Self {
        Self {
            attempts,
            ..self.clone()
        }
    }

    /// Returns the monotonic clock.
    #[must_use]
    pub const fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Delivers the result of the request with this token.
    pub fn answer(&self, token: u64, result: Result<Outcome, StoreError>) {
        self.tasks.answer(token, result);
    }

    /// Runs a procedure until it waits, ends or has processed about `budget` bytes.
    pub fn poll<F>(&self, procedure: Pin<&mut F>, now: u64, budget: usize) -> Poll<F::Output>
    where
        F: Future + ?Sized,
    {
        let mut state = self.state.lock();
        (state.budget, state.lacks_budget) = (budget, false);
        drop(state);
        self.clock.poll(procedure, now)
    }

    /// Passes the new requests to `submit` in order. A refused request is kept, and is passed first in
    /// the next call.
    pub fn submit(&self, mut submit: impl FnMut(u64, Task) -> Result<(), Busy>) {
        let mut state = self.state.lock();
        while let Some((token, task)) = state.refused.take().or_else(|| self.tasks.next_request()) {
            if submit(token, task.clone()).is_err() {
                state.refused = Some((token, task));
                break;
            }
        }
    }

    /// Performs one request, and repeats it with backoff while it fails temporarily.
    ///
    /// # Errors
    /// Returns the last error of the store.
    pub async fn perform(&self, task: Task) -> Result<Outcome, StoreError> {
        let mut failures = 0;
        loop {
            let result = self.tasks.send(task.clone()).await;
            let backoff = {
                let mut state = self.state.lock();
                failures += 1;
                match result {
                    Err(error) if error.is_passing() && failures < self.attempts => {
                        (state.failures, state.retried) = (failures, Some(error));
                    }
                    result => {
                        state.failures = 0;
                        return result;
                    }
                }
                let of_time = || xxh3_64(&self.clock.now().to_le_bytes());
                retry::wait(failures, state.jitter.take().unwrap_or_else(of_time))
            };
            self.clock.sleep(backoff).await;
        }
    }

    /// Waits until the work budget has room, and returns the bytes that may be processed.
    pub(crate) async fn take_budget(&self) -> usize {
        until(|| {
            let mut state = self.state.lock();
            let slice = state.budget.min(SLICE_BYTES);
            (state.budget, state.lacks_budget) = (state.budget - slice, slice == 0);
            (slice > 0).then_some(slice)
        })
        .await
    }

    /// Returns these bytes of an object, or fewer if it ends before them.
    ///
    /// # Errors
    /// Fails if the object is missing or the store fails.
    pub async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, JobError> {
        let name = name.to_owned();
        match self.perform(Task::Get { name, range }).await? {
            Outcome::Bytes(bytes) => Ok(bytes),
            _ => Err(JobError::Confused),
        }
    }

    /// Returns the first objects with this prefix whose names sort after `after`, and whether more
    /// follow.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn list(&self, prefix: &str, after: &str) -> Result<(Vec<Listed>, bool), JobError> {
        let (prefix, after) = (prefix.to_owned(), after.to_owned());
        self.page(Task::List { prefix, after }).await
    }

    /// Acts as [`Self::list`] for the store's [old versions and temporary files](Task::ListRemnants).
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn list_remnants(&self, after: &str) -> Result<(Vec<Listed>, bool), JobError> {
        let after = after.to_owned();
        self.page(Task::ListRemnants { after }).await
    }

    async fn page(&self, task: Task) -> Result<(Vec<Listed>, bool), JobError> {
        match self.perform(task).await? {
            Outcome::Listed(listed, has_more) => Ok((listed, has_more)),
            _ => Err(JobError::Confused),
        }
    }

    /// Returns all objects with this prefix whose names sort after `after`.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn list_all(&self, prefix: &str, after: &str) -> Result<Vec<Listed>, JobError> {
        let mut all: Vec<Listed> = Vec::new();
        loop {
            let after = all.last().map_or(after, |last| &last.name);
            let (listed, has_more) = self.list(prefix, after).await?;
            let is_last = !has_more || listed.is_empty();
            all.extend(listed);
            if is_last {
                return Ok(all);
            }
        }
    }

    /// Performs [`Task::NewKey`] or [`Task::OpenKey`].
    ///
    /// # Errors
    /// Fails if the key provider fails.
    pub async fn key(&self, task: Task) -> Result<(DataKey, WrappedKey), JobError> {
        match self.perform(task).await? {
            Outcome::Key(key, wrapped) => Ok((key, wrapped)),
            _ => Err(JobError::Confused),
        }
    }

    /// Returns the pieces of the object that holds a file, encrypted with a new key if `is_secret` is true.
    ///
    /// # Errors
    /// Fails if the key provider fails.
    pub async fn encode(
        &self,
        segment: &Segment,
        file: &[u8],
        is_secret: bool,
    ) -> Result<Vec<Bytes>, JobError> {
        let key = match is_secret {
            true => Some(self.key(Task::NewKey).await?),
            false => None,
        };
        let mut encoder = Encoder::new(segment, key.as_ref().map(|key| (&key.0, &key.1)));
        while !encoder.step(file, file.len()) {}
        Ok(encoder.finish())
    }

    /// Overwrites an object, unless it is gone or no longer begins with `start`. A mismatch can also mean that an
    /// earlier attempt succeeded and its response was lost.
    ///
    /// # Errors
    /// Fails if the replacement cannot be decoded, or if the store or the key provider fails.
    pub async fn replace(
        &self,
        name: &str,
        start: Bytes,
        pieces: Vec<Bytes>,
    ) -> Result<(), JobError> {
        let object = Bytes::from(pieces.concat());
        drop(pieces);
        // The store may have the only copy of the file, so prove that its replacement can be read.
        (self.decode(name, None, object.clone(), Depth::Verify)).await?;
        let replace = Task::Replace {
            name: name.to_owned(),
            start,
            pieces: vec![object],
        };
        match self.change(replace).await {
            Err(JobError::Store(StoreError::NotFound)) => Ok(()),
            result => result,
        }
    }

    /// Returns the end of the lock of an object or an old version in Unix seconds, or 0 if the store reports no lock.
    ///
    /// # Errors
    /// Fails if the store cannot be reached.
    pub async fn locked_until(&self, name: &str) -> Result<u64, JobError> {
        let name = name.to_owned();
        match self.perform(Task::LockOf { name }).await {
            Ok(Outcome::LockedUntil(until)) => Ok(until),
            Err(error) if error.is_passing() => Err(error.into()),
            // Treat a refusal as "no lock", so that users of a bucket without locks need no permission to read locks.
            _ => Ok(0),
        }
    }

    /// Performs a task that has no return value.
    pub(crate) async fn change(&self, task: Task) -> Result<(), JobError> {
        match self.perform(task).await? {
            Outcome::Done => Ok(()),
            _ => Err(JobError::Confused),
        }
    }

    pub(crate) async fn exists(&self, name: String) -> Result<bool, JobError> {
        match self.perform(Task::Head { name }).await {
            Ok(Outcome::Length(..)) => Ok(true),
            Ok(_) => Err(JobError::Confused),
            Err(StoreError::NotFound) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Creates an object. Returns false if the object already exists, which may be because an earlier attempt succeeded
    /// and its response was lost.
    pub(crate) async fn create(&self, name: String, pieces: Vec<Bytes>) -> Result<bool, JobError> {
        match self.change(Task::Create { name, pieces }).await {
            Err(JobError::Store(StoreError::Exists)) => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Deletes an object. Returns false if the store refuses.
    pub(crate) async fn delete(&self, name: String) -> Result<bool, JobError> {
        match self.change(Task::Delete { name }).await {
            Err(JobError::Store(error)) if !error.is_passing() => Ok(false),
            result => result.map(|()| true),
        }
    }
}
