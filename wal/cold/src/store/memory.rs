//! An in-memory object store with fault injection, for tests and the simulator.
//!
//! - Operations on objects are linearizable. A listing may lack the last few changes.
//! - As in S3, the modification time of a multipart object is the start of its upload.
//! - When a response is lost, the task may or may not have taken effect. Both cases are simulated.
//! - The behaviour is deterministic for a given source of random numbers.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::{Busy, Ended, Listed, ObjectStore, Outcome, RETAINED, StoreError, Task};
use crate::key::{KeyError, KeyKeeper};
use crate::limits::{TASKS_MAX, list_max};

/// The faults to inject. Each field except `slow` is a probability in 256ths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    /// The chance that the store is busy and does nothing.
    pub unavailable: u8,
    /// The chance that a task takes effect but its response is lost.
    pub lost_answer: u8,
    /// The chance that a task is lost before it takes effect.
    pub lost_task: u8,
    /// The chance that a read returns fewer bytes than requested.
    pub truncated: u8,
    /// The chance that a read returns one flipped bit.
    pub flipped: u8,
    /// The chance that a listing is stale.
    pub stale_listing: u8,
    /// The chance that the store forgets a multipart upload when a part arrives.
    pub lost_upload: u8,
    /// The maximum number of polls by which a task is delayed.
    pub slow: u8,
}

struct Object {
    bytes: Bytes,
    written: u64,
    locked_until: u64,
}

/// An unfinished multipart upload.
struct InParts {
    begun: u64,
    parts: BTreeMap<usize, Bytes>,
}

/// A source of random numbers.
pub type Dice = Box<dyn FnMut() -> u64 + Send>;

/// An in-memory object store.
pub struct Memory {
    objects: BTreeMap<String, Object>,
    uploads: BTreeMap<String, InParts>,
    uploads_begun: u64,
    /// Earlier listings, from which stale listings are served.
    past: Vec<Vec<Listed>>,
    waiting: Vec<(u64, Task, u64)>,
    provider: Option<Box<dyn KeyKeeper>>,
    faults: Faults,
    random: Dice,
    /// The store's clock, seconds since the Unix epoch.
    pub now: u64,
    /// The number of seconds for which newly written objects are locked, like a bucket's default
    /// retention.
    pub lock_seconds: u64,
    /// True if the store supports locking individual objects.
    pub has_locks: bool,
    /// The total number of faults injected so far.
    pub faults_injected: u64,
    done: BTreeMap<&'static str, u64>,
}

const PAST_MAX: usize = 4;

impl Memory {
    /// Creates an empty store that never fails.
    #[must_use]
    pub fn new() -> Self {
        Self::with_faults(Faults::default(), Box::new(|| 0))
    }

    /// Creates an empty store that injects these faults, using the random numbers of `random`.
    #[must_use]
    pub fn with_faults(faults: Faults, random: Dice) -> Self {
        Self {
            objects: BTreeMap::new(),
            uploads: BTreeMap::new(),
            uploads_begun: 0,
            past: Vec::new(),
            waiting: Vec::new(),
            provider: None,
            faults,
            random,
            now: 0,
            lock_seconds: 0,
            has_locks: false,
            faults_injected: 0,
            done: BTreeMap::new(),
        }
    }

    /// Sets the key provider.
    #[must_use]
    pub fn with_keeper(mut self, provider: Box<dyn KeyKeeper>) -> Self {
        self.provider = Some(provider);
        self
    }

    /// Replaces the faults for all later tasks.
    pub const fn set_faults(&mut self, faults: Faults) {
        self.faults = faults;
    }

    /// Drops all tasks in progress, as if the process was killed. Whether each task takes effect is random.
    pub fn abandon(&mut self) {
        for (_, task, _) in std::mem::take(&mut self.waiting) {
            if (self.random)() & 1 == 1 {
                // The task takes effect, but the killed process never sees its result.
                let _ = self.perform(task);
            }
        }
    }

    /// Returns the name and content of every object.
    pub fn objects(&self) -> impl Iterator<Item = (&str, &Bytes)> {
        self.objects
            .iter()
            .map(|(name, object)| (name.as_str(), &object.bytes))
    }

    /// Returns whether an object has this name.
    #[must_use]
    pub fn has(&self, name: &str) -> bool {
        self.objects.contains_key(name)
    }

    /// Returns how many tasks of a kind were performed. The kinds are create, begin, part,
    /// complete, abort, get, head, list, delete, lock and key.
    #[must_use]
    pub fn tasks_done(&self, kind: &str) -> u64 {
        self.done.get(kind).copied().unwrap_or(0)
    }

    /// Returns the number of multipart uploads that were started and neither completed nor aborted.
    #[must_use]
    pub fn uploads_open(&self) -> usize {
        self.uploads.len()
    }

    /// Removes an object regardless of any lock, to simulate its loss.
    pub fn lose(&mut self, name: &str) {
        self.objects.remove(name);
    }

    /// Lets `change` modify an object's bytes, to simulate corruption.
    pub fn damage(&mut self, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
        if let Some(object) = self.objects.get_mut(name) {
            let mut bytes = object.bytes.to_vec();
            change(&mut bytes);
            object.bytes = bytes.into();
        }
    }

    fn strikes(&mut self, chance: u8) -> bool {
        let strikes = chance > 0 && (self.random)() & 0xff < u64::from(chance);
        self.faults_injected += u64::from(strikes);
        strikes
    }

    fn listing(&self) -> Vec<Listed> {
        self.objects
            .iter()
            .map(|(name, object)| listed(name, object))
            .collect()
    }

    fn put(&mut self, name: String, bytes: Bytes, written: u64) {
        if self.faults.stale_listing > 0 {
            self.past.push(self.listing());
            if self.past.len() > PAST_MAX {
                self.past.remove(0);
            }
        }
        let object = Object {
            bytes,
            written,
            locked_until: self.now + self.lock_seconds,
        };
        self.objects.insert(name, object);
    }

    fn attempt(&mut self, task: Task) -> Result<Outcome, StoreError> {
        if self.strikes(self.faults.unavailable) {
            return Err(StoreError::Unavailable("injected".into()));
        }
        if self.strikes(self.faults.lost_task) {
            return Err(StoreError::Unknown("injected".into()));
        }
        let result = self.perform(task);
        if self.strikes(self.faults.lost_answer) {
            return Err(StoreError::Unknown("injected".into()));
        }
        result
    }

    fn perform(&mut self, task: Task) -> Result<Outcome, StoreError> {
        *self.done.entry(kind(&task)).or_default() += 1;
        match task {
            Task::Create { name, .. } if self.objects.contains_key(&name) => {
                Err(StoreError::Exists)
            }
            Task::Create { name, pieces } => {
                self.put(name, pieces.concat().into(), self.now);
                Ok(Outcome::Done)
            }
            Task::Replace {
                name,
                start,
                pieces,
            } => self.replace(name, &start, &pieces),
            Task::Begin { .. } => {
                self.uploads_begun += 1;
                let upload = format!("upload-{}", self.uploads_begun);
                let in_parts = InParts {
                    begun: self.now,
                    parts: BTreeMap::new(),
                };
                self.uploads.insert(upload.clone(), in_parts);
                Ok(Outcome::Begun(upload))
            }
            Task::Part {
                upload,
                part,
                pieces,
                ..
            } => self.part(&upload, part, &pieces),
            Task::Complete {
                name,
                upload,
                parts,
            } => self.complete(name, &upload, &parts),
            Task::Abort { upload, .. } => {
                self.uploads.remove(&upload);
                Ok(Outcome::Done)
            }
            Task::Get { name, range } => self.get(&name, range.start, range.end),
            Task::Head { name } => {
                let object = self.objects.get(&name).ok_or(StoreError::NotFound)?;
                Ok(Outcome::Length(object.bytes.len() as u64, object.written))
            }
            Task::List { prefix, after } => Ok(self.list(&prefix, &after)),
            Task::ListRemnants { .. } => Ok(Outcome::Listed(Vec::new(), false)),
            Task::Delete { name } => self.delete(&name),
            Task::Lock { .. } | Task::LockOf { .. } if !self.has_locks => {
                Err(StoreError::Unsupported)
            }
            Task::Lock { name, until } => {
                let object = self.objects.get_mut(&name).ok_or(StoreError::NotFound)?;
                object.locked_until = object.locked_until.max(until);
                Ok(Outcome::Done)
            }
            Task::LockOf { name } => {
                let object = self.objects.get(&name).ok_or(StoreError::NotFound)?;
                Ok(Outcome::LockedUntil(object.locked_until))
            }
            Task::NewKey => {
                let (key, wrapped) = self.provider()?.generate()?;
                Ok(Outcome::Key(key, wrapped))
            }
            Task::OpenKey(wrapped) => {
                let key = self.provider()?.open(&wrapped)?;
                Ok(Outcome::Key(key, wrapped))
            }
        }
    }

    fn provider(&mut self) -> Result<&mut Box<dyn KeyKeeper>, KeyError> {
        self.provider.as_mut().ok_or(KeyError::NoKeeper)
    }

    fn part(&mut self, upload: &str, part: usize, pieces: &[Bytes]) -> Result<Outcome, StoreError> {
        if self.strikes(self.faults.lost_upload) {
            self.uploads.remove(upload);
        }
        let held = self.uploads.get_mut(upload).ok_or(StoreError::NotFound)?;
        held.parts.insert(part, pieces.concat().into());
        Ok(Outcome::Part(format!("{upload}/{part}")))
    }

    fn complete(
        &mut self,
        name: String,
        upload: &str,
        parts: &[String],
    ) -> Result<Outcome, StoreError> {
        let held = self.uploads.get(upload).ok_or(StoreError::NotFound)?;
        let mut bytes = Vec::new();
        for nth in 0..parts.len() {
            bytes.extend_from_slice(held.parts.get(&nth).ok_or(StoreError::NotFound)?);
        }
        let begun = held.begun;
        self.uploads.remove(upload);
        self.put(name, bytes.into(), begun);
        Ok(Outcome::Done)
    }

    fn get(&mut self, name: &str, from: u64, to: u64) -> Result<Outcome, StoreError> {
        let (truncated, flipped) = (
            self.strikes(self.faults.truncated),
            self.strikes(self.faults.flipped),
        );
        let object = self.objects.get(name).ok_or(StoreError::NotFound)?;
        let end = usize::try_from(to)
            .unwrap_or(usize::MAX)
            .min(object.bytes.len());
        let start = usize::try_from(from).unwrap_or(usize::MAX).min(end);
        let mut bytes = object.bytes.slice(start..end);
        if truncated {
            bytes.truncate((self.random)() as usize % (bytes.len() + 1));
        }
        if flipped && !bytes.is_empty() {
            let at = (self.random)() as usize % (bytes.len() * 8);
            let mut wrong = bytes.to_vec();
            wrong[at / 8] ^= 1 << (at % 8);
            bytes = wrong.into();
        }
        Ok(Outcome::Bytes(bytes))
    }

    fn list(&mut self, prefix: &str, after: &str) -> Outcome {
        let is_old = self.strikes(self.faults.stale_listing) && !self.past.is_empty();
        let mut found: Vec<Listed> = if is_old {
            let which = (self.random)() as usize % self.past.len();
            let is_wanted =
                |listed: &&Listed| listed.name.starts_with(prefix) && listed.name.as_str() > after;
            self.past[which].iter().filter(is_wanted).cloned().collect()
        } else {
            let from = if after < prefix {
                Bound::Included(prefix)
            } else {
                Bound::Excluded(after)
            };
            let objects = self.objects.range::<str, _>((from, Bound::Unbounded));
            let objects = objects.take_while(|(name, _)| name.starts_with(prefix));
            objects
                .take(list_max(prefix, after) + 1)
                .map(|(name, object)| listed(name, object))
                .collect()
        };
        let more = found.len() > list_max(prefix, after);
        found.truncate(list_max(prefix, after));
        Outcome::Listed(found, more)
    }

    fn replace(
        &mut self,
        name: String,
        start: &[u8],
        pieces: &[Bytes],
    ) -> Result<Outcome, StoreError> {
        let present = self.objects.get(&name);
        let present = present.filter(|object| object.bytes.starts_with(start));
        if present.ok_or(StoreError::NotFound)?.locked_until > self.now {
            return Err(StoreError::Denied(RETAINED.into()));
        }
        self.put(name, pieces.concat().into(), self.now);
        Ok(Outcome::Done)
    }

    fn delete(&mut self, name: &str) -> Result<Outcome, StoreError> {
        match self.objects.get(name) {
            Some(object) if object.locked_until > self.now => {
                Err(StoreError::Denied("the object is locked".into()))
            }
            _ => {
                self.objects.remove(name);
                Ok(Outcome::Done)
            }
        }
    }
}

fn listed(name: &str, object: &Object) -> Listed {
    Listed {
        name: name.to_owned(),
        bytes: object.bytes.len() as u64,
        written: object.written,
    }
}

const fn kind(task: &Task) -> &'static str {
    match task {
        Task::Create { .. } | Task::Replace { .. } => "create",
        Task::Begin { .. } => "begin",
        Task::Part { .. } => "part",
        Task::Complete { .. } => "complete",
        Task::Abort { .. } => "abort",
        Task::Get { .. } => "get",
        Task::Head { .. } => "head",
        Task::List { .. } | Task::ListRemnants { .. } => "list",
        Task::Delete { .. } => "delete",
        Task::Lock { .. } | Task::LockOf { .. } => "lock",
        Task::NewKey | Task::OpenKey(_) => "key",
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self::new()
    }
}

impl ObjectStore for Memory {
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        if self.waiting.len() >= TASKS_MAX {
            return Err(Busy);
        }
        let polls = match self.faults.slow {
            0 => 0,
            most => (self.random)() % (u64::from(most) + 1),
        };
        self.waiting.push((token, task, polls));
        Ok(())
    }

    fn poll(&mut self, ended: &mut Vec<Ended>) {
        let mut still = Vec::new();
        for (token, task, polls) in std::mem::take(&mut self.waiting) {
            if polls > 0 {
                still.push((token, task, polls - 1));
                continue;
            }
            let result = self.attempt(task);
            ended.push(Ended { token, result });
        }
        self.waiting = still;
    }
}
