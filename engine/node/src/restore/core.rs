//! The part of a restore that belongs to one core: its archive of snapshots and chapter files, and the
//! log replays of its groups.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use backup::catalog::Route;
use backup::erasures::Erasure;
use backup::error::ObjectError;
use backup::replay::{Files, Finding, Replay, ReplayError};
use backup::restorable::Restorable;
use raft::membership::Membership;
use shard::group::manifest::Manifest;
use wal::archive::Archive;
use wal::archive::folder::{ArchiveThread, FolderArchive};

use super::RestoreFailure;
use super::source::{Access, Source, run_locally};
use crate::config::error::EngineError;
use crate::storage::folder::{self, ARCHIVE, FormatOptions};
use crate::storage::keys::FolderKeys;
use crate::storage::log;

/// Selects how a restore treats the old history, which is the past rows that a node does not keep in
/// memory.
#[derive(Clone, Copy)]
pub(super) struct OldHistory {
    /// True if the old history is copied to the disk, instead of being left in the store.
    pub(super) is_copied: bool,
    /// True if the restore may go on although the store lacks chapters.
    pub(super) accepts_loss: bool,
}

impl OldHistory {
    const fn set(self, files: Files<'_>) -> Files<'_> {
        (files.copying_old_history(self.is_copied)).accepting_loss(self.accepts_loss)
    }
}

/// The point in the backup to which a core's groups are restored, and the options for reaching it.
#[derive(Clone)]
pub(super) struct Goal {
    pub(super) route: Arc<Route>,
    /// True if each group's final state is checked against the digest recorded at its backup
    /// barrier.
    pub(super) verifies: bool,
    pub(super) old_history: OldHistory,
}

/// One core of the node that is being restored.
pub(super) struct Core {
    number: u16,
    dir: PathBuf,
    archive: FolderArchive,
    machines: Arc<dyn Restorable>,
    pub(super) replays: Vec<Replay>,
    /// The core's own connection to the store, once it has needed one.
    source: Option<Source>,
    /// The snapshots that the core has written last.
    pub(super) written: Vec<Manifest>,
    /// The defects of the old history that were found and not reported yet.
    pub(super) findings: Vec<Finding>,
}

impl Core {
    pub(super) fn open(
        dir: &Path,
        number: u16,
        thread: ArchiveThread,
        keys: Option<&FolderKeys>,
        machines: Arc<dyn Restorable>,
        replays: Vec<Replay>,
    ) -> Result<Self, RestoreFailure> {
        let (dir, keys) = (
            folder::core_dir(dir, number),
            keys.map(FolderKeys::of_files),
        );
        let archive = FolderArchive::open_with_keys(&dir.join(ARCHIVE), thread, None, keys);
        let mut archive = archive.map_err(ReplayError::Disk)?;
        // Listing removes the unfinished files of an interrupted run.
        archive.list_now().map_err(ReplayError::Disk)?;
        Ok(Self {
            number,
            dir,
            archive,
            machines,
            replays,
            source: None,
            written: Vec::new(),
            findings: Vec::new(),
        })
    }

    /// Keeps one replay for each of the core's groups that existed at the time of `route`, and none for other groups. A
    /// route lists the backup's objects that lead to one time.
    pub(super) fn follow_splits(&mut self, route: &Route, cores: u16) {
        let groups = route.groups.len() as u64;
        self.replays.retain(|replay| replay.group() < groups);
        let added = net::placement::groups_of(self.number, cores, groups).skip(self.replays.len());
        self.replays
            .extend(added.map(|group| Replay::new(group, route.moment.groups_at(0))));
    }

    /// Connects the core to the store, unless it is connected.
    pub(super) fn connect(&mut self, access: Access) -> Result<(), RestoreFailure> {
        if self.source.is_none() {
            self.source = Some(Source::with(access)?);
        }
        Ok(())
    }

    /// Returns an upper bound on the bytes of progress that [`Self::advance`] will report.
    pub(super) fn bytes_ahead(&mut self, route: &Route) -> Result<u64, ObjectError> {
        let source = self.source.as_mut().expect("the core was given a source");
        source.run(async |store| {
            let mut bytes = 0;
            for replay in &self.replays {
                let part = &route.groups[replay.group() as usize];
                bytes += replay.bytes_ahead(store, part, route.time).await?;
            }
            Ok(bytes)
        })
    }

    /// Brings the core's groups to the time that is being restored.
    pub(super) fn advance(
        &mut self,
        goal: &Goal,
        progress: &dyn Fn(u64),
    ) -> Result<(), ReplayError> {
        let route = &*goal.route;
        let source = self.source.as_mut().expect("the core was given a source");
        source.run(async |store| {
            store.learn_splits(&route.moment.splits());
            let files = Files::new(store, &mut self.archive, &*self.machines, progress);
            let mut files = goal.old_history.set(files);
            for replay in &mut self.replays {
                let part = &route.groups[replay.group() as usize];
                replay.advance(&mut files, part, route.time).await?;
                self.findings.extend(files.take_findings());
                if goal.verifies {
                    replay.verify(&mut files, part).await?;
                }
            }
            Ok(())
        })
    }

    /// Checks that the disk has the old history of the core's groups, without contacting the store.
    pub(super) fn complete_alone(&mut self, old_history: OldHistory) -> Result<(), ReplayError> {
        run_locally(async |store| {
            let mut files = old_history.set(Files::new(
                store,
                &mut self.archive,
                &*self.machines,
                &|_| {},
            ));
            for replay in &mut self.replays {
                replay.complete_old_history(&mut files).await?;
            }
            self.findings.extend(files.take_findings());
            Ok(())
        })
    }

    /// Saves the snapshots of the core's groups.
    pub(super) fn checkpoint(&mut self) -> Result<(), ReplayError> {
        self.written.clear();
        run_locally(async |store| {
            let mut files = Files::new(store, &mut self.archive, &*self.machines, &|_| {});
            for replay in &mut self.replays {
                (self.written).push(replay.checkpoint(&mut files).await?);
            }
            Ok(())
        })
    }

    /// Writes the snapshots with which the core's groups begin in the new cluster.
    pub(super) fn finish(
        &mut self,
        members: &Membership,
        erasures: &[Erasure],
    ) -> Result<(), ReplayError> {
        self.written.clear();
        run_locally(async |store| {
            let mut files = Files::new(store, &mut self.archive, &*self.machines, &|_| {});
            for replay in self.replays.drain(..) {
                let restored = replay.finish(&mut files, members, erasures).await?;
                self.written.push(restored.manifest);
            }
            Ok(())
        })
    }

    /// Creates the core's log, in place of any that an interrupted run has left.
    pub(super) fn create_log(
        &self,
        format: &FormatOptions,
        keys: Option<&FolderKeys>,
    ) -> Result<(), EngineError> {
        let files = fs::read_dir(&self.dir).map_err(EngineError::file("read", &self.dir))?;
        for path in files
            .flatten()
            .map(|file| file.path())
            .filter(|path| path.is_file())
        {
            fs::remove_file(&path).map_err(EngineError::file("remove", &path))?;
        }
        let keys = keys.map(FolderKeys::of_log).transpose()?;
        log::create(&self.dir, format, self.number, keys, &self.written)?;
        crate::config::files::sync_dir(&self.dir)
    }

    /// Deletes the files that these snapshots do not need.
    pub(super) fn keep_only(&mut self, states: &[Manifest]) -> Result<(), ReplayError> {
        Ok(backup::replay::remove_all_but(&mut self.archive, states)?)
    }

    /// Deletes the files that the most recently written snapshots do not need.
    pub(super) fn tidy(&mut self) -> Result<(), ReplayError> {
        self.keep_only(&self.written.clone())
    }
}
