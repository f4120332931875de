//! Encrypts the objects that were stored before the cluster had keys.
//!
//! - Each object is overwritten with its encrypted form and keeps its name, so no manifest or restore point changes. If
//!   an object is replaced during a read, the reader reads it again.
//! - The replacement is atomic, and conditional on the object being unchanged. A pass may therefore be
//!   interrupted and repeated, and several nodes may run it at once.
//! - Afterwards unencrypted [old versions and temporary files](Task::ListRemnants) are deleted,
//!   once their locks have ended. A replacement is locked at least as long as the version that it
//!   replaces.

use bytes::Bytes;
use foundation::executor::try_join_all;

use crate::jobs::JobError;
use crate::jobs::download::Depth;
use crate::kinds::{Deleter, Kind, holds_ledger, remnant_of};
use crate::name::Segment;
use crate::object::{HEAD_BYTES, HEAD_BYTES_MAX, read_head};
use crate::offload::Policy;
use crate::rewrap::continuation;
use crate::store::{Listed, StoreError, Task};
use crate::store_port::StorePort;

/// The number of objects that are encrypted concurrently. An object above the size in the next constant is encrypted
/// alone.
const AT_ONCE: usize = 16;
const SMALL_BYTES_MAX: u64 = 4 << 20;

/// A header counts as damaged after this many failed reads. The scrub reports the damage, so this module does not.
const HEADER_READS_MAX: usize = 4;

/// The objects, old versions and temporary files that a pass has had to leave unencrypted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeftInClear {
    /// The objects that a lock or a retention policy protects.
    pub locked: Examples,
    /// The objects that are damaged, or whose replacement or deletion the store has refused for
    /// another reason.
    pub failed: Examples,
    /// The latest known end of a lock, in Unix seconds, or 0.
    pub locked_until: u64,
}

/// A count of objects, and a description of the first of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Examples {
    /// The number of objects.
    pub count: u64,
    /// The name of the first object, and the cause if its encryption or deletion has failed.
    pub first: String,
}

impl Examples {
    fn add(&mut self, description: String) {
        if self.count == 0 {
            self.first = description;
        }
        self.count += 1;
    }
}

/// The reason why an object, or an old version of one, stays unencrypted.
enum Obstacle {
    /// The object is locked until this Unix time in seconds. The time is 0 if the store does not report it.
    Locked(u64),
    Failed(String),
}

/// Returns the name of an object, old version or temporary file that has unencrypted ledger data,
/// if there is one.
///
/// # Errors
/// Fails if the store fails.
pub async fn find_clear(store: &StorePort) -> Result<Option<String>, JobError> {
    let mut pages = Pages::default();
    while let Some(page) = pages.next(store).await? {
        for batch in page.chunks(AT_ONCE) {
            let headers = batch.iter().map(|one| clear_header(store, &one.name));
            let headers = try_join_all(headers.collect()).await?;
            if let Some(position) = headers.iter().position(Option::is_some) {
                return Ok(Some(batch[position].name.clone()));
            }
        }
    }
    Ok(None)
}

/// One pass that encrypts a store.
pub struct Pass<'a> {
    /// The store, whose key provider makes the keys.
    pub store: &'a StorePort,
    /// The retention of the store's objects.
    pub policy: Policy,
    /// Returns the Unix time in seconds.
    pub second: &'a dyn Fn() -> u64,
}

impl Pass<'_> {
    /// Encrypts every object that is unencrypted, and deletes all unencrypted old versions and
    /// temporary files.
    ///
    /// # Errors
    /// Fails if the store or the key provider cannot be reached, or if a listing is refused.
    pub async fn run(&self) -> Result<LeftInClear, JobError> {
        let (mut pages, mut left) = (Pages::default(), LeftInClear::default());
        let are_small = |one: &Listed, next: &Listed| one.bytes.max(next.bytes) <= SMALL_BYTES_MAX;
        while let Some(page) = pages.next(self.store).await? {
            for batch in page.chunk_by(are_small).flat_map(|run| run.chunks(AT_ONCE)) {
                let visits = batch.iter().map(|one| self.visit(&one.name));
                for (one, obstacle) in batch.iter().zip(try_join_all(visits.collect()).await?) {
                    match obstacle {
                        None => {}
                        Some(Obstacle::Failed(why)) => left.failed.add(why),
                        Some(Obstacle::Locked(until)) => {
                            left.locked.add(one.name.clone());
                            left.locked_until = left.locked_until.max(until);
                        }
                    }
                }
            }
        }
        Ok(left)
    }

    async fn visit(&self, name: &str) -> Result<Option<Obstacle>, JobError> {
        let Some((segment, header)) = clear_header(self.store, name).await? else {
            return Ok(None);
        };
        let result = match remnant_of(name) {
            Some((object, _)) => self.delete_remnant(name, object).await,
            None => self.encrypt(name, segment, header).await.map(|()| None),
        };
        match result {
            Err(JobError::Store(StoreError::NotFound)) => Ok(None),
            Err(JobError::Store(error)) if error.is_retained() => Ok(Some(Obstacle::Locked(0))),
            Err(error @ (JobError::Store(StoreError::Denied(_)) | JobError::Object { .. })) => {
                Ok(Some(Obstacle::Failed(error.to_string())))
            }
            result => result,
        }
    }

    async fn encrypt(&self, name: &str, segment: Segment, start: Bytes) -> Result<(), JobError> {
        let store = self.store;
        let file = store.download(name, Some(segment), Depth::Keep).await?;
        let pieces = (store.encode(&segment, &file.unwrap_or_default(), true)).await?;
        let until = store.locked_until(name).await?;
        store.replace(name, start, pieces).await?;
        self.lock(name, until).await
    }

    async fn delete_remnant(&self, name: &str, object: &str) -> Result<Option<Obstacle>, JobError> {
        let until = self.store.locked_until(name).await?;
        if until > (self.second)() {
            // An earlier pass may have replaced the object, and then been interrupted before it set the lock.
            self.lock(object, until).await?;
            return Ok(Some(Obstacle::Locked(until)));
        }
        // The old version may be the last good copy of an object that is still needed.
        let may_be_gone = Kind::of(object).is_some_and(|it| it.row().deleter != Deleter::Nobody);
        match self.store.download(object, None, Depth::Verify).await {
            Err(JobError::Store(StoreError::NotFound)) if !may_be_gone => {
                let why = format!("{name} is the only copy of an object that the store lacks");
                return Ok(Some(Obstacle::Failed(why)));
            }
            Ok(_) | Err(JobError::Store(StoreError::NotFound)) => {}
            Err(error) => return Err(error),
        }
        let name = name.to_owned();
        (self.store.change(Task::Delete { name }).await).map(|()| None)
    }

    /// Locks a replacement object at least until the Unix time `until`, at which the replaced version's lock ends.
    async fn lock(&self, name: &str, until: u64) -> Result<(), JobError> {
        let now = (self.second)();
        if until <= now || self.store.locked_until(name).await? >= until {
            return Ok(());
        }
        // Retention assumes that an object stays locked for a full retention period after its last write.
        let until = match self.policy {
            Policy::Lock(period) => until.max(now.saturating_add(period)),
            _ => until,
        };
        let name = name.to_owned();
        match self.store.change(Task::Lock { name, until }).await {
            Err(JobError::Store(StoreError::NotFound)) => Ok(()),
            result => result,
        }
    }
}

/// If an object or an old version is unencrypted, returns its header, both parsed and as raw bytes.
async fn clear_header(store: &StorePort, name: &str) -> Result<Option<(Segment, Bytes)>, JobError> {
    for _ in 0..HEADER_READS_MAX {
        let start = match store.get(name, 0..HEAD_BYTES_MAX as u64).await {
            Err(JobError::Store(StoreError::NotFound)) => break,
            start => start?,
        };
        if let Ok(headed) = read_head(&start) {
            return Ok((headed.key.is_none()).then(|| (headed.segment, start.slice(..HEAD_BYTES))));
        }
    }
    Ok(None)
}

/// A listing of all objects with ledger data, followed by their old versions and temporary files.
#[derive(Default)]
struct Pages {
    part: Part,
    after: String,
}

#[derive(Clone, Copy, Default)]
enum Part {
    #[default]
    Objects,
    Remnants,
    End,
}

impl Pages {
    async fn next(&mut self, store: &StorePort) -> Result<Option<Vec<Listed>>, JobError> {
        let after = std::mem::take(&mut self.after);
        let ((mut listed, has_more), next_part) = match self.part {
            Part::Objects => (store.list("", &after).await?, Part::Remnants),
            Part::Remnants => (store.list_remnants(&after).await?, Part::End),
            Part::End => return Ok(None),
        };
        match (listed.last().filter(|_| has_more), self.part) {
            (Some(last), Part::Objects) => self.after = continuation(&last.name),
            (Some(last), _) => self.after.clone_from(&last.name),
            (None, _) => self.part = next_part,
        }
        listed.retain(|one| holds_ledger(&one.name));
        Ok(Some(listed))
    }
}
