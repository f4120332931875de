//! Rebuilds a group's state at a given time from the backup, and writes the files from which a new cluster starts.
//!
//! A replay follows a *route*: a base snapshot, and the log up to the *barrier*, the group's last entry in a restore
//! point. It writes into the *archive*, a core's local store of immutable files.
//!
//! ```text
//! base fetched -> log applied up to the cut -> verified -> time closed, later erasures repeated, sessions forgotten
//!     -> files written
//! ```
//!
//! - The result depends only on the backup and the time. It does not depend on the base snapshot, on
//!   the node, or on the steps in which a standby reached that time. So all nodes of the new cluster
//!   are equal.
//! - The new cluster's log begins afresh, with the restored state as a snapshot at [`FIRST_ENTRY`]. It
//!   inherits neither the terms nor the members of the old cluster.
//! - A *chapter* (an immutable file of past transfers) is written as soon as it is due, so memory does
//!   not grow with the log.
//! - The *old history*, which is the part that nodes do not keep in memory, is copied and verified too,
//!   unless it is left in the store. If the store has lost one of its chapters, that chapter is rebuilt
//!   from the log.
//! - Chapters and snapshots that an interrupted run has left in the archive are not fetched again.

mod completing;
mod files;
mod loading;
mod old_history;
mod rebuilding;
mod splits;
mod trimming;

use cold::name::Segment;
use machine::ids::{EntryId, Index, Term};
use machine::state_machine::{Command, StateMachine};
use raft::membership::Membership;
use sealed::{OwnedEntry, SegmentReader};
use shard::group::chapter_list::ChapterList;
use shard::group::entry::{Entry, EntryHead, EntryKind};
use shard::group::fault::Fault;
use shard::group::manifest::chapter_name;
use shard::group::manifest::{FileId, Manifest};
use shard::turn::apply::raise;
use wal::archive::{Archive, ArchiveError};

pub use self::files::Finding;
pub use self::files::{Files, remove_all_but};
pub use self::rebuilding::{Rebuilder, store_chapter};
use crate::catalog::{GroupRoute, Route};
use crate::erasures::{self, Erasure};
use crate::error::ObjectError;
use crate::mutants::{Mutant, is_planted};
use crate::restorable::Restorable;
use crate::runner::{InOrder, Store};

/// The index and the term that a restored group's snapshot has in the new cluster's log.
pub const FIRST_ENTRY: EntryId = EntryId {
    index: Index(1),
    term: Term(1),
};

/// The number of segments that are downloaded while an earlier one is applied.
const SEGMENTS_AT_ONCE: usize = 8;

/// The reason why a group could not be rebuilt.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// An object of the route cannot be read.
    #[error(transparent)]
    Object(#[from] ObjectError),
    /// The local disk failed or is full.
    #[error(transparent)]
    Disk(#[from] ArchiveError),
    /// A local file cannot be loaded. The replay has discarded the file, and can be continued with a
    /// new route.
    #[error(transparent)]
    File(Fault),
    /// The route's segments lack an entry.
    #[error("the backup of group {group} lacks entry {index}")]
    Gap {
        /// The group whose log is incomplete.
        group: u64,
        /// The index of the first entry that is missing.
        index: u64,
    },
    /// A file of the old history is neither in the backup nor on the disk.
    #[error("the backup of group {group} has no intact copy of the file {file} of its old history")]
    OldHistory {
        /// The group whose old history is incomplete.
        group: u64,
        /// The file's number, with which the name of its object begins.
        file: u64,
    },
    /// A chapter of the old history can neither be read from the store nor be rebuilt from the stored
    /// log.
    #[error(
        "{cause}; it has old transfers of group {group}, which the stored log cannot give either"
    )]
    ChapterLost {
        /// The group whose old history is incomplete.
        group: u64,
        /// The chapter's object and its defect.
        cause: ObjectError,
    },
    /// The state machine has stopped for good, for example because it lacks the rules of an old version.
    #[error("the replay of group {group} cannot go on: {cause}")]
    Halted {
        /// The group whose replay has ended.
        group: u64,
        /// The reason that the state machine has given.
        cause: String,
    },
    /// The replay did not arrive at the state that the cluster had.
    #[error(
        "before entry {index}, group {group} has the digest {found:032x}, but the cluster had {expected:032x}"
    )]
    Diverged {
        /// The group that differs.
        group: u64,
        /// The index of the restore point's barrier.
        index: u64,
        /// The digest of the replayed state.
        found: u128,
        /// The digest in the restore point.
        expected: u128,
    },
}

impl ReplayError {
    /// Returns true if the backup lacks something, and the store and the disk themselves work.
    #[must_use]
    pub const fn is_of_backup(&self) -> bool {
        match self {
            Self::Object(error) => error.is_permanent(),
            Self::Gap { .. } | Self::OldHistory { .. } | Self::ChapterLost { .. } => true,
            Self::Disk(_) | Self::File(_) | Self::Halted { .. } | Self::Diverged { .. } => false,
        }
    }
}

/// A group whose files for the new cluster are durable.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestoredGroup {
    /// The manifest of the group's first state.
    pub manifest: Manifest,
    /// The index of the last entry that the state includes, in the old cluster's log.
    pub cut: u64,
    /// The state's digest after that entry.
    pub digest_at_cut: u128,
}

/// Restores the groups that `is_own` selects into one archive.
///
/// # Errors
/// Fails if an object of the route or the archive cannot be used.
pub async fn replay(
    store: &Store,
    route: &Route,
    archive: &mut dyn Archive,
    is_own: impl Fn(u64) -> bool,
    machines: &dyn Restorable,
    members: &Membership,
) -> Result<Vec<RestoredGroup>, ReplayError> {
    let (mut files, mut restored) = (Files::new(store, archive, machines, &|_| {}), Vec::new());
    let groups = route.moment.groups_at(0);
    store.learn_splits(&route.moment.splits());
    let mut later = erasures::after(store, route.moment.source().cluster, route.time).await?;
    later.lost.pop().map_or(Ok(()), Err)?;
    for (group, part) in (0..).zip(&route.groups).filter(|(group, _)| is_own(*group)) {
        let mut replay = Replay::new(group, groups);
        (replay.advance(&mut files, part, route.time)).await?;
        replay.verify(&mut files, part).await?;
        restored.push(replay.finish(&mut files, members, &later.erasures).await?);
    }
    let manifests = Vec::from_iter(restored.iter().map(|one| one.manifest.clone()));
    remove_all_but(files.archive, &manifests)?;
    Ok(restored)
}

/// The replay of one group's backup.
pub struct Replay {
    group: u64,
    groups: u64,
    /// The group to which the current state belongs. While the log from before a split is replayed, that is an ancestor
    /// of `group`.
    ancestor: u64,
    /// The state, which is `None` until it is needed.
    machine: Option<Box<dyn StateMachine>>,
    /// The highest format level that was passed to `machine`.
    level: u8,
    /// The index of the last entry that the state includes, in the old cluster's log.
    applied: u64,
    /// The time to which the group was replayed. A restore to that time includes all entries up to
    /// `applied`.
    time: u64,
    /// The chapters that the archive is known to have.
    chapters: Vec<FileId>,
    /// The newest state that is in the archive.
    saved: Option<Manifest>,
    /// The replay stops as soon as it has written the chapter with this number.
    last_chapter: u64,
    /// True once a check has shown that the store has all the old history that the replay does not copy to the archive.
    is_store_checked: bool,
    /// The next chapter of old history to remove from the archive if the store has an equal copy, or
    /// `None` until `trim_stored` has begun such removals.
    trimmed: Option<u64>,
}

impl Replay {
    /// Begins with the empty state of a group, in a cluster that was formatted with `groups` groups.
    #[must_use]
    pub const fn new(group: u64, groups: u64) -> Self {
        Self {
            group,
            groups,
            ancestor: group,
            machine: None,
            level: 0,
            applied: 0,
            time: 0,
            chapters: Vec::new(),
            saved: None,
            last_chapter: u64::MAX,
            is_store_checked: false,
            trimmed: None,
        }
    }

    /// Continues from a [checkpoint](Self::checkpoint) that was taken at `time`.
    #[must_use]
    pub fn resume(checkpoint: Manifest, groups: u64, time: u64) -> Self {
        let empty = Self::new(checkpoint.group, groups);
        Self {
            applied: loading::applied_in(&checkpoint),
            time,
            chapters: checkpoint.chapters.clone(),
            saved: Some(checkpoint),
            ..empty
        }
    }

    /// Returns the group's number.
    #[must_use]
    pub const fn group(&self) -> u64 {
        self.group
    }

    /// Returns the index of the last entry that the state includes, in the old cluster's log.
    #[must_use]
    pub const fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the state, unless it has not been loaded yet.
    #[must_use]
    pub fn machine(&self) -> Option<&dyn StateMachine> {
        self.machine.as_deref()
    }

    /// Answers a read from the loaded state, with its old history from the archive.
    ///
    /// # Errors
    /// Fails if a file of the old history cannot be read.
    ///
    /// # Panics
    /// Panics if the state has not been loaded.
    pub async fn query(
        &mut self,
        files: &mut Files<'_>,
        operation: u8,
        body: &[u8],
    ) -> Result<Vec<u8>, ReplayError> {
        let group = self.group;
        files.query(group, self.loaded(), (operation, body)).await
    }

    /// Returns true if the route's log leads from the current state to `time`.
    fn can_continue(&self, route: &GroupRoute, time: u64) -> bool {
        let base = route
            .base
            .map_or(route.origin.is_some().into(), |base| base.index);
        self.ancestor == self.group
            && self.time <= time
            && (base..=route.mark.index).contains(&self.applied)
    }

    /// Returns the most bytes that [`Self::advance`] and [`Self::verify`] will report as progress.
    ///
    /// # Errors
    /// Fails if the route's base cannot be read.
    pub async fn bytes_ahead(
        &self,
        store: &Store,
        route: &GroupRoute,
        time: u64,
    ) -> Result<u64, ObjectError> {
        let (applied, bytes) = match route.base {
            _ if self.can_continue(route, time) => (self.applied, 0),
            None => match &route.origin {
                Some(origin) => (
                    0,
                    Box::pin(
                        Self::new(self.group, self.groups).bytes_ahead(store, &origin.1, time),
                    )
                    .await?,
                ),
                None => (0, 0),
            },
            Some(name) => (name.index, loading::bytes(store, name).await?),
        };
        Ok(bytes + after(route, applied).map(|one| one.bytes).sum::<u64>())
    }

    /// Replays the log up to the *cut*, the last entry that a restore to `time` includes. The time may
    /// be earlier than in the last call. After an error, the call can be repeated with another route.
    ///
    /// # Errors
    /// Fails if an object of the route or the archive cannot be used.
    pub async fn advance(
        &mut self,
        files: &mut Files<'_>,
        route: &GroupRoute,
        time: u64,
    ) -> Result<(), ReplayError> {
        if !self.can_continue(route, time) {
            if time < self.time {
                self.forget_volumes(files);
            }
            self.load_base(files, route).await?;
            self.pass_splits(files, route).await?;
        }
        self.load_saved(files)?;
        self.time = time;
        self.apply_log(files, route, false).await?;
        self.complete_old_history(files).await
    }

    /// Compares the state's digest with the one recorded for the route's barrier, unless
    /// [`Self::advance`] has done so on the same route. The state is saved, replayed up to the barrier
    /// and then loaded again, so it does not change.
    ///
    /// # Errors
    /// Fails if the digests differ, or like [`Self::advance`].
    pub async fn verify(
        &mut self,
        files: &mut Files<'_>,
        route: &GroupRoute,
    ) -> Result<(), ReplayError> {
        if self.applied + 1 >= route.mark.index {
            return Ok(());
        }
        let checkpoint = self.checkpoint(files).await?;
        let at_cut = Self::resume(checkpoint, self.groups, self.time);
        let mut ahead = std::mem::replace(self, at_cut);
        ahead.load_saved(files)?;
        ahead.time = u64::MAX;
        ahead.apply_log(files, route, true).await
    }

    /// Applies the route's log up to the cut. `is_resumed` says that the progress of the first
    /// segment has been reported before.
    async fn apply_log(
        &mut self,
        files: &mut Files<'_>,
        route: &GroupRoute,
        mut is_resumed: bool,
    ) -> Result<(), ReplayError> {
        let store = files.store;
        let download = |segment: Segment| async move { (segment, store.segment(segment).await) };
        let mut downloads =
            InOrder::new(after(route, self.applied).map(download), SEGMENTS_AT_ONCE);
        while let Some((segment, file)) = downloads.next_result().await {
            // The pause lets the runner start the next download.
            store.pause(0).await;
            let is_cut = self.apply_segment(files, segment, file?, route).await?;
            if !std::mem::take(&mut is_resumed) {
                files.report(segment.bytes);
            }
            if is_cut {
                return Ok(());
            }
        }
        (self.applied == route.mark.index)
            .then_some(())
            .ok_or_else(|| self.gap())
    }

    const fn gap(&self) -> ReplayError {
        let (group, index) = (self.ancestor, self.applied + 1);
        ReplayError::Gap { group, index }
    }

    fn loaded(&mut self) -> &mut dyn StateMachine {
        self.machine.as_deref_mut().expect("the state was loaded")
    }

    /// Applies the entries of a segment, and returns true if the cut lies among them.
    async fn apply_segment(
        &mut self,
        files: &mut Files<'_>,
        segment: Segment,
        file: Vec<u8>,
        route: &GroupRoute,
    ) -> Result<bool, ReplayError> {
        let damaged = |cause: String| ObjectError::damaged(&segment.object(), cause);
        let reader = SegmentReader::open(file).map_err(|damage| damaged(damage.to_string()))?;
        let (mut room, mut reply) = (Vec::new(), Vec::new());
        for entry in reader.entries(self.applied + 1) {
            let entry = entry.map_err(|damage| damaged(damage.to_string()))?;
            if entry.index != self.applied + 1 {
                return Err(self.gap());
            }
            let entry = parse(entry).map_err(damaged)?;
            let is_barrier = entry.index.0 == route.mark.index;
            if is_barrier {
                self.check_digest(files.machines, route)?;
            }
            if !self.apply(files.machines, &entry, &mut room, &mut reply) {
                return Ok(true);
            }
            check_health(self.group, self.loaded())?;
            self.write_chapters(files).await?;
            if is_barrier || self.heir(files).is_some() || self.chapters.end() > self.last_chapter {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn check_digest(
        &mut self,
        machines: &dyn Restorable,
        route: &GroupRoute,
    ) -> Result<(), ReplayError> {
        let (found, expected) = (machines.digest(self.loaded()), route.mark.digest);
        (found == expected)
            .then_some(())
            .ok_or(ReplayError::Diverged {
                group: self.group,
                index: route.mark.index,
                found,
                expected,
            })
    }

    /// Applies an entry as a shard does. Returns false, and changes nothing, if it is after the cut.
    fn apply(
        &mut self,
        machines: &dyn Restorable,
        entry: &Entry,
        room: &mut Vec<u8>,
        reply: &mut Vec<u8>,
    ) -> bool {
        let machine = self.machine.as_deref_mut().expect("the state was loaded");
        let command = (entry.head.kind() == EntryKind::Command).then(|| Command {
            index: entry.index,
            time: entry.head.time.get(),
            operation: entry.head.operation,
            payload: entry.plain(room),
        });
        let begins_at = |command: Command<'_>| match is_planted(Mutant::CutByEntryClock) {
            true => command.time,
            false => machines.first_timestamp(&*machine, entry.head.asker(), command),
        };
        if command.map_or(0, begins_at) > self.time {
            return false;
        }
        raise(machine, &mut self.level, entry.head.level);
        if let Some(command) = command {
            reply.clear();
            machine.apply_for(entry.head.asker(), command, reply);
        }
        self.applied = entry.index.0;
        true
    }

    async fn write_chapters(&mut self, files: &mut Files<'_>) -> Result<(), ReplayError> {
        while let Some(number) = self.loaded().due_chapter() {
            let group = self.group;
            match files.write_chapter(self.loaded(), group, number).await {
                Ok(file) => self.chapters.push(file),
                Err(error) => {
                    // Reset the replay, because the state machine has written part of the chapter and
                    // cannot restart it.
                    *self = Self::new(group, self.groups);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Saves the state in the archive, unless it is there already. The manifest is only returned and
    /// not written to the archive, because a node must not find a manifest of the old cluster among its
    /// files.
    ///
    /// # Errors
    /// Fails if the archive cannot be written.
    pub async fn checkpoint(&mut self, files: &mut Files<'_>) -> Result<Manifest, ReplayError> {
        let is_current = |saved: &&Manifest| loading::applied_in(saved) == self.applied;
        if let Some(saved) = self.saved.as_ref().filter(is_current) {
            return Ok(saved.clone());
        }
        self.load_saved(files)?;
        let manifest = loading::manifest(self.group, self.applied);
        let manifest = self.write_snapshot(files, manifest).await?;
        Ok(self.saved.insert(manifest).clone())
    }

    /// Saves the state and drops its state machine, which is loaded again when it is needed.
    async fn reload(&mut self, files: &mut Files<'_>) -> Result<Manifest, ReplayError> {
        let saved = self.checkpoint(files).await?;
        *self = Self {
            ancestor: self.ancestor,
            ..Self::resume(saved.clone(), self.groups, self.time)
        };
        Ok(saved)
    }

    /// Writes the snapshot that this manifest names, and completes the manifest.
    async fn write_snapshot(
        &mut self,
        files: &mut Files<'_>,
        manifest: Manifest,
    ) -> Result<Manifest, ReplayError> {
        self.write_chapters(files).await?;
        let first = self
            .loaded()
            .old_history()
            .map_or(0, |old| old.first_chapter());
        let image = files.write_snapshot(self.loaded(), manifest.snapshot_name());
        let image = image.await?;
        for number in self.chapters.listed().0..first {
            files.archive.retire_now(chapter_name(self.group, number))?;
        }
        self.chapters = self.chapters.between(first, u64::MAX);
        Ok(Manifest {
            image,
            digest: self.loaded().digest(),
            chapters: self.chapters.clone(),
            ..manifest
        })
    }

    /// Turns the state into the first one of a new cluster with these members, and writes its files. `erasures` lists
    /// the attachments that the old cluster erased after the restored time.
    ///
    /// # Errors
    /// Fails if the archive cannot be used.
    pub async fn finish(
        mut self,
        files: &mut Files<'_>,
        members: &Membership,
        erasures: &[Erasure],
    ) -> Result<RestoredGroup, ReplayError> {
        self.load_saved(files)?;
        let (time, machine) = (self.time, self.loaded());
        let digest_at_cut = files.machines.digest(machine);
        files.machines.found(machine, time, erasures);
        let manifest = Manifest {
            last: FIRST_ENTRY,
            membership: members.clone(),
            ..loading::manifest(self.group, 0)
        };
        let manifest = self.write_snapshot(files, manifest).await?;
        files.write_manifest(&manifest).await?;
        self.trim_later(files).await?;
        Ok(RestoredGroup {
            manifest,
            cut: self.applied,
            digest_at_cut,
        })
    }
}

fn check_health(group: u64, machine: &dyn StateMachine) -> Result<(), ReplayError> {
    let cause = machine.hooks().health.failure().map(str::to_owned);
    cause.map_or(Ok(()), |cause| Err(ReplayError::Halted { group, cause }))
}

/// Returns the segments of a route that hold the entries from after `applied` to the barrier.
fn after(route: &GroupRoute, applied: u64) -> impl Iterator<Item = Segment> {
    let is_needed = move |one: &Segment| applied < one.last.min(route.mark.index);
    route.segments.iter().copied().filter(is_needed)
}

fn parse(entry: OwnedEntry) -> Result<Entry, String> {
    let head = EntryHead::parse(&entry.head);
    let head = head.and_then(|head| head.check(&entry.payload).map(|()| head));
    Ok(Entry {
        index: Index(entry.index),
        term: Term(entry.term),
        head: head.map_err(|error| error.to_string())?,
        payload: entry.payload.into(),
        payload_crc: entry.payload_crc,
    })
}
