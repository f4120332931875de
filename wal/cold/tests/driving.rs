//! Shared helpers: files, keys, random numbers, and a loop that runs a `Tier` (the runner of jobs on a store) until a
//! job has ended.

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;

use cold::jobs::JobError;
use cold::jobs::publish::Change;
use cold::jobs::sweep::Swept;
use cold::key::{FileKeeper, KeyKeeper};
use cold::manifest::{Manifest, Retention};
use cold::name::{ContentHash, Segment};
use cold::store::{ObjectStore, Outcome, StoreError, Task};
use cold::tier::{Finished, JobId, Tier, stored};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};

pub(crate) const GROUP: u64 = 7;

pub(crate) fn seeded_random(seed: u64) -> Box<dyn FnMut() -> u64 + Send> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    Box::new(move || random.next_u64())
}

/// Returns the `nth` test segment and its file, which has `bytes` bytes that differ from every
/// other segment's.
pub(crate) fn file(nth: u64, bytes: usize) -> (Segment, Arc<Vec<u8>>) {
    let mut random = ChaCha8Rng::seed_from_u64(nth);
    let mut content = vec![0; bytes];
    random.fill_bytes(&mut content);
    let segment = segment_of(nth * 10 + 1, nth * 10 + 10, &content);
    (segment, Arc::new(content))
}

/// Returns the segment of a file that holds the entries `first..=last`.
pub(crate) fn segment_of(first: u64, last: u64, file: &[u8]) -> Segment {
    Segment {
        group: GROUP,
        first,
        last,
        bytes: file.len() as u64,
        hash: ContentHash::of(file),
        copy: 0,
    }
}

/// Returns a key file with these wrapping keys. Equal numbers give equal keys.
pub(crate) fn key_file(keys: &[u8]) -> FileKeeper {
    let lines = Vec::from_iter(keys.iter().map(|key| format!("k{key} {key:064}")));
    FileKeeper::parse(&lines.join("\n")).expect("keys")
}

pub(crate) fn key_provider(keys: &[u8]) -> Box<dyn KeyKeeper> {
    Box::new(key_file(keys))
}

/// Performs one task on a store that completes it at the next poll.
pub(crate) fn perform(store: &mut impl ObjectStore, task: Task) -> Result<Outcome, StoreError> {
    let mut ended = Vec::new();
    store.submit(0, task).expect("it is idle");
    store.poll(&mut ended);
    ended.remove(0).result
}

/// A tier with its simulated clock.
pub(crate) struct Driven<S> {
    pub(crate) tier: Tier<S>,
    pub(crate) now: u64,
    pub(crate) random: Box<dyn FnMut() -> u64 + Send>,
    /// The wake-ups of a real store, or `None` for a store in memory.
    pub(crate) woken: Option<Receiver<()>>,
}

impl<S: ObjectStore> Driven<S> {
    pub(crate) fn new(store: S, is_secret: bool, seed: u64) -> Self {
        Self {
            tier: Tier::new(store, is_secret, 64 << 20),
            now: 0,
            random: seeded_random(seed),
            woken: None,
        }
    }

    /// Advances the clock and runs one turn. With a real store, it skips every retry delay.
    pub(crate) fn turn(&mut self) {
        let (step_ns, budget) = match self.woken {
            Some(_) => (60_000_000_000, 8 << 20),
            None => (50_000_000, 128 << 10),
        };
        self.now += step_ns;
        self.tier.turn(self.now, budget, &mut self.random);
    }

    /// Waits for a real store's result, but only briefly, because a job may just need another turn.
    pub(crate) fn wait(&self) {
        if let Some(woken) = &self.woken {
            let _ = woken.recv_timeout(Duration::from_millis(20));
        }
    }

    /// Runs turns until the job has ended.
    pub(crate) fn finish(&mut self, id: JobId) -> Result<Finished, JobError> {
        for _ in 0..1_000_000 {
            self.turn();
            if let Some((ended, result)) = self.tier.next_finished() {
                assert_eq!(ended, id, "one job at a time");
                return result;
            }
            self.wait();
        }
        panic!("the job never ends");
    }

    /// Uploads the `nth` test segment without adding it to the manifest.
    pub(crate) fn upload(&mut self, nth: u64, bytes: usize) -> Result<Segment, JobError> {
        let (segment, file) = file(nth, bytes);
        let id = self.tier.upload(segment, file, None).expect("it is idle");
        self.finish(id).map(|_| segment)
    }

    /// Changes the manifest, and returns the newest one.
    pub(crate) fn publish(&mut self, change: Change) -> Result<Manifest, JobError> {
        let id = self.tier.publish(change, Manifest::empty(GROUP));
        match self.finish(id.expect("it is idle"))? {
            Finished::Published(manifest) => Ok(manifest),
            other => panic!("{other:?}"),
        }
    }

    /// Uploads the `nth` test segment and adds it to the manifest.
    pub(crate) fn try_offload(&mut self, nth: u64, bytes: usize) -> Result<Segment, JobError> {
        let segment = self.upload(nth, bytes)?;
        self.publish(stored(segment, Retention::Keep))?;
        Ok(segment)
    }

    pub(crate) fn offload(&mut self, nth: u64, bytes: usize) -> Segment {
        self.try_offload(nth, bytes).expect("no faults")
    }

    pub(crate) fn fetch(&mut self, segment: Segment) -> Result<Vec<u8>, JobError> {
        let id = self.tier.download(segment).expect("it is idle");
        match self.finish(id)? {
            Finished::Downloaded(_, file) => Ok(file),
            other => panic!("a download gives a file, not {other:?}"),
        }
    }

    /// Runs a sweep (garbage collection) at the Unix time `now`.
    pub(crate) fn sweep(&mut self, now: u64, grace: u64) -> Result<Swept, JobError> {
        let id = self.tier.sweep(GROUP, now, grace).expect("it is idle");
        match self.finish(id)? {
            Finished::Swept(swept) => Ok(swept),
            other => panic!("{other:?}"),
        }
    }

    /// Removes the segments up to index `upto` from the manifest, and runs a sweep.
    pub(crate) fn delete_upto(&mut self, upto: u64) -> Swept {
        let change = Change::Truncate { upto, now: 0 };
        self.publish(change).expect("no faults");
        self.sweep(u64::MAX, 0).expect("no faults")
    }

    /// Returns the end of the store's lock on a segment.
    pub(crate) fn lock_of(&mut self, segment: Segment) -> Result<u64, JobError> {
        let id = self.tier.lock_of(segment).expect("it is idle");
        match self.finish(id)? {
            Finished::LockedUntil(_, until) => Ok(until),
            other => panic!("{other:?}"),
        }
    }
}
