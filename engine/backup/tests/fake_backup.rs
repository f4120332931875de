//! Writes the objects of a made-up cluster, as its leaders would.

#![allow(dead_code, reason = "two programs include this file")]

use std::collections::BTreeSet;
use std::sync::Arc;

use backup::catalog::{self, Route, RouteError};
use backup::moment::{Mark, Moment};
use backup::name::{Owner, StateName};
use backup::runner::{Runner, Store};
use backup::state::{Block, File, State};
use cold::jobs::publish::Change;
use cold::jobs::upload::UploadPlan;
use cold::key::FileKeeper;
use cold::manifest::{Manifest, Retention, Stored};
use cold::name::{ContentHash, Segment};
use cold::store::memory::Memory;
use sealed::{Entry, SegmentSpec, SegmentWriter, Taken};

pub(crate) const SECOND: u64 = 1_000_000_000;
pub(crate) const HOUR: u64 = 3_600 * SECOND;
pub(crate) const DAY: u64 = 24 * HOUR;

/// A midnight that is also the start of a 30-day interval.
pub(crate) const START: u64 = 700 * 30 * DAY;

/// Returns the sealed segment with these consecutive entries, and its file.
pub(crate) fn seal(cluster: u128, group: u64, entries: &[Entry<'_>]) -> (Segment, Vec<u8>) {
    let (first, last) = (entries[0].index, entries[entries.len() - 1].index);
    let mut writer = SegmentWriter::new(SegmentSpec::new(cluster, group), first).unwrap();
    let mut file = Vec::new();
    for entry in entries {
        while writer.append(entry, 1 << 16, &mut file).unwrap() == Taken::Part {}
    }
    while !writer.finish(1 << 16, &mut file).unwrap() {}
    let segment = Segment {
        group,
        first,
        last,
        bytes: file.len() as u64,
        hash: ContentHash::of(&file),
        copy: 0,
    };
    (segment, file)
}

/// Returns the store with a key provider that has one key. The key consists of these two hex digits, repeated.
pub(crate) fn with_key(memory: Memory, name: &str, digits: &str) -> Memory {
    let keys = FileKeeper::parse(&format!("{name} {}", digits.repeat(32))).unwrap();
    memory.with_keeper(Box::new(keys))
}

pub(crate) struct FakeBackup {
    pub(crate) runner: Runner<Memory>,
    pub(crate) store: Store,
    pub(crate) wall: u64,
    /// The index of each group's last entry.
    pub(crate) last: Vec<u64>,
    manifests: Vec<Manifest>,
}

impl FakeBackup {
    pub(crate) fn new(groups: u64) -> Self {
        Self::on(Runner::new(Memory::new(), false), groups)
    }

    pub(crate) fn on(runner: Runner<Memory>, groups: u64) -> Self {
        Self {
            store: runner.store(),
            runner,
            wall: START,
            last: vec![0; groups as usize],
            manifests: (0..groups).map(Manifest::empty).collect(),
        }
    }

    /// Creates a cluster of one group, which encrypts its objects with a key that has this name.
    pub(crate) fn encrypted(key: &str) -> Self {
        Self::on(Runner::new(with_key(Memory::new(), key, "ab"), true), 1)
    }

    /// Replaces the key; see [`with_key`].
    pub(crate) fn set_key(&mut self, name: &str, digits: &str) {
        let memory = std::mem::take(self.runner.objects());
        *self.runner.objects() = with_key(memory, name, digits);
    }

    pub(crate) fn run<T>(&mut self, procedure: impl AsyncFnOnce(&Store) -> T) -> T {
        let (mut now, wall) = (self.store.now(), self.wall);
        self.runner.objects().now = wall / SECOND;
        self.runner.finish(procedure(&self.store), |until| {
            now = until.unwrap_or(0).max(now + 1);
            (now, wall)
        })
    }

    pub(crate) fn change(&mut self, group: u64, change: Change) {
        let known = self.manifests[group as usize].clone();
        self.manifests[group as usize] = self
            .run(async |store| store.port().publish(change, known).await)
            .unwrap();
    }

    /// Removes the segments up to this index, as expiry and the following sweep do.
    pub(crate) fn expire(&mut self, group: u64, upto: u64) {
        self.change(group, Change::Truncate { upto, now: 0 });
        for name in self.names(&cold::name::segments_of(group)) {
            if cold::name::last_of(group, &name).unwrap() <= upto {
                self.runner.objects().lose(&name);
            }
        }
    }

    /// Stores the group's next entry as a segment.
    pub(crate) fn log(&mut self, group: u64) -> Segment {
        self.last[group as usize] += 1;
        let index = self.last[group as usize];
        let segment = self.upload(group, index, index, 0);
        self.publish(segment);
        segment
    }

    /// Stores a segment that the manifest does not reference.
    pub(crate) fn upload(&mut self, group: u64, first: u64, last: u64, copy: u64) -> Segment {
        let entry = |index| Entry {
            index,
            term: 1,
            time: self.wall,
            head: &[],
            payload: &[],
            payload_crc: 0,
        };
        let entries = Vec::from_iter((first..=last).map(entry));
        let (segment, file) = seal(0, group, &entries);
        self.store_segment(Segment { copy, ..segment }, file)
    }

    /// Uploads the file of a segment, and returns the segment.
    pub(crate) fn store_segment(&mut self, segment: Segment, file: Vec<u8>) -> Segment {
        let job = UploadPlan::new(segment, Arc::new(file), self.store.is_encrypted());
        self.run(async |store| job.run(store.port().clone(), Default::default()).await)
            .unwrap();
        segment
    }

    /// Adds a stored segment to its group's manifest.
    pub(crate) fn publish(&mut self, segment: Segment) {
        let retention = Retention::Keep;
        self.change(segment.group, Change::Put(Stored { segment, retention }));
    }

    /// Deletes all edits of a group's manifest.
    pub(crate) fn lose_manifest(&mut self, group: u64) {
        for name in self.names(&cold::name::edits_of(group)) {
            self.runner.objects().lose(&name);
        }
    }

    /// Stores the blocks of a snapshot at the group's last entry. Returns the snapshot, whose own object is not stored
    /// yet.
    pub(crate) fn blocks(&mut self, group: u64) -> State {
        let mut state = State::default();
        (state.group, state.index, state.time) = (group, self.last[group as usize], self.wall);
        let mut file = |owner| {
            let mut file = File::default();
            let block = self.run(async |store| Block::put(store, group, (owner, 0), b"rows").await);
            (file.bytes, file.blocks) = (4, vec![block.unwrap()]);
            file
        };
        state.snapshot = file(Owner::Snapshot(state.index));
        state.chapters = vec![file(Owner::Chapter(0))];
        state
    }

    pub(crate) fn state(&mut self, group: u64) -> StateName {
        let state = self.blocks(group);
        self.run(async |store| state.put(store).await).unwrap();
        state.name()
    }

    /// Stores a restore point with each group's last entry, and returns its time.
    pub(crate) fn store_restore_point(&mut self) -> u64 {
        let mut restore_point = Moment::default();
        (restore_point.time, restore_point.marks) =
            (self.wall, vec![Mark::default(); self.last.len()]);
        for (barrier, last) in restore_point.marks.iter_mut().zip(&self.last) {
            barrier.index = *last;
        }
        self.run(async |store| restore_point.put(store).await)
            .unwrap();
        self.wall
    }

    /// Lets time pass, and stores an entry of each group and a restore point.
    pub(crate) fn step(&mut self, nanoseconds: u64) -> u64 {
        self.wall += nanoseconds;
        for group in 0..self.last.len() {
            self.log(group as u64);
        }
        self.store_restore_point()
    }

    pub(crate) fn route(&mut self, at: Option<u64>) -> Result<Route, RouteError> {
        self.run(async |store| catalog::route(store, at).await)
    }

    pub(crate) fn periods(&mut self) -> Vec<(u64, u64)> {
        let periods = self.run(async |store| catalog::periods(store, &BTreeSet::new()).await);
        Vec::from_iter(periods.unwrap().iter().map(|one| (one.first, one.last)))
    }

    pub(crate) fn names(&mut self, prefix: &str) -> Vec<String> {
        let names = self.runner.objects().objects().map(|(name, _)| name);
        Vec::from_iter(
            names
                .filter(|name| name.starts_with(prefix))
                .map(Into::into),
        )
    }

    pub(crate) fn damage(&mut self, name: &str) {
        let flip = |object: &mut Vec<u8>| *object.iter_mut().nth_back(9).unwrap() ^= 1;
        self.runner.objects().damage(name, flip);
    }
}
