//! Rebuilds one group from the backup in a temporary folder, to read the group's state or to prove that the group can
//! be restored.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use backup::catalog::{self, Route};
use backup::replay::{Files, Finding, Replay, ReplayError, remove_all_but};
use backup::restorable::Restorable;
use backup::runner::Store;
use wal::archive::folder::{ArchiveThread, FolderArchive};
use wal::cipher::{self, DataKeys};

use super::{ObjectError, RestoreFailure, Restorer};
use crate::config::error::EngineError;
use crate::restore::source::run_locally;
use crate::telemetry::notices::TARGET;

/// A copy of one group's state that follows the backup.
pub struct GroupCopy {
    machines: Arc<dyn Restorable>,
    replay: Replay,
    archive: FolderArchive,
}

impl Restorer {
    /// Begins the copy of one group in the empty folder `dir`. `route` lists the backup's objects.
    /// If `is_secret`, the files are encrypted with a key that is never stored.
    ///
    /// # Errors
    /// Fails if another application has made the backup, or if the folder cannot be used.
    pub fn copy(
        &self,
        route: &Route,
        group: u64,
        dir: &Path,
        is_secret: bool,
    ) -> Result<GroupCopy, RestoreFailure> {
        let machines = self.machines_of(route)?;
        let key = is_secret.then(cipher::random).transpose();
        let key = key.map_err(EngineError::file("encrypt", dir))?;
        let keys = key.map(|key| DataKeys::new(&key, &[]));
        let thread = ArchiveThread::start(|| {});
        let thread = thread.map_err(|source| EngineError::Start { core: 0, source })?;
        let archive = FolderArchive::open_with_keys(dir, thread, None, keys);
        Ok(GroupCopy {
            machines,
            replay: Replay::new(group, route.moment.groups_at(0)),
            archive: archive.map_err(ReplayError::Disk)?,
        })
    }
}

impl GroupCopy {
    /// Replays the group's log up to the backup barrier (the log entry that the restore point of
    /// `route` names), and compares the state's digest with the cluster's. `progress` is called with
    /// the bytes of each step. Like a restore, the replay works around a lost object if it can, and
    /// logs the loss.
    ///
    /// # Errors
    /// Fails if an object or the folder cannot be used, or if the digests differ.
    ///
    /// # Panics
    /// Panics if the route lacks the copy's group.
    pub async fn advance(
        &mut self,
        store: &Store,
        route: &Route,
        progress: &dyn Fn(u64),
    ) -> Result<(), RestoreFailure> {
        store.learn_splits(&route.moment.splits());
        let mut files = Files::new(store, &mut self.archive, &*self.machines, progress);
        // Ignore the time of `route`. It may end the replay before the backup barrier, and the
        // digest is known only at the barrier.
        let group = self.replay.group() as usize;
        let (mut part, mut causes) = (route.groups[group].clone(), Vec::<ObjectError>::new());
        while let Err(error) = (self.replay.advance(&mut files, &part, u64::MAX)).await {
            match error {
                ReplayError::Object(cause)
                    if cause.is_permanent()
                        && causes.iter().all(|it| it.object() != cause.object()) =>
                {
                    causes.push(cause);
                }
                error => return Err(error.into()),
            }
            let lost = BTreeSet::from_iter(causes.iter().map(|it| it.object().to_owned()));
            let other = catalog::route_avoiding(store, Some(route.time), &lost).await;
            let other = other.map_err(|error| error.with_cause_among(&causes))?;
            part = other.groups.into_iter().nth(group).unwrap_or(part);
        }
        let findings = files.take_findings().into_iter();
        for finding in causes.into_iter().map(Finding::PassedOver).chain(findings) {
            if let Finding::PassedOver(cause) = finding {
                log::warn!(target: TARGET, "{cause}; the replay does without it");
            }
        }
        let state = self.replay.checkpoint(&mut files).await?;
        remove_all_but(&mut self.archive, &[state]).map_err(ReplayError::Disk)?;
        Ok(())
    }

    /// Returns the copied group, once it has a state.
    #[must_use]
    pub fn group(&self) -> Option<u64> {
        self.replay.machine().map(|_| self.replay.group())
    }

    /// Answers a read from the state.
    ///
    /// # Errors
    /// Fails if a file of the old history cannot be read.
    ///
    /// # Panics
    /// Panics if the copy has no [group](Self::group) yet.
    pub fn read(&mut self, operation: u8, body: &[u8]) -> Result<Vec<u8>, ReplayError> {
        run_locally(async |store| {
            let mut files = Files::new(store, &mut self.archive, &*self.machines, &|_| {});
            self.replay.query(&mut files, operation, body).await
        })
    }
}

impl fmt::Debug for GroupCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f.debug_struct("GroupCopy")
            .field("group", &self.replay.group()))
        .finish_non_exhaustive()
    }
}
