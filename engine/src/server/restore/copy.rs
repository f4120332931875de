//! Proves that a route can be restored, by replaying a group into a folder that is thrown away.

use std::path::Path;

use backup::catalog::Route;
use backup::replay::{Files, Replay, ReplayError};
use backup::runner::Store;
use ledger::ledger::Ledger;
use raft::ids::GroupId;
use wal::archive::folder::{ArchiveThread, FolderArchive};
use wal::cipher::{self, DataKeys};

use super::RestoreFailure;
use crate::config::Limits;
use crate::config::error::EngineError;
use crate::server::ledgers;
use crate::service::gateway::with_sessions;

/// Rebuilds one group of a route in the empty folder `dir`, up to the moment's mark, and compares
/// its digest with the cluster's. If `is_secret`, the files are encrypted with a key that is never
/// stored. `progress` is called with the bytes of each step.
///
/// # Errors
/// Fails if an object or the folder cannot be used, or if the digests differ.
///
/// # Panics
/// Panics if the route has no such group.
pub async fn prove(
    store: &Store,
    (route, group): (&Route, u64),
    dir: &Path,
    is_secret: bool,
    progress: &dyn Fn(u64),
) -> Result<(), RestoreFailure> {
    let key = is_secret.then(cipher::random).transpose();
    let key = key.map_err(EngineError::file("encrypt", dir))?;
    let keys = key.map(|key| DataKeys::new(&key, &[]));
    let thread = ArchiveThread::start(|| {});
    let thread = thread.map_err(|source| EngineError::Start { core: 0, source })?;
    let archive = FolderArchive::open_with_keys(dir, thread, None, keys);
    let mut archive = archive.map_err(ReplayError::Disk)?.trusting_unchanged(true);
    let source = route.moment.source();
    let limits = Limits {
        accounts_max: source.accounts_max,
        transfers_max: source.transfers_max,
    };
    let machine = |group| {
        let ledger = Ledger::new(ledgers::limits(limits, 0));
        with_sessions(
            GroupId(group),
            ledger.expect("the limits are within `ROWS_MAX`"),
        )
    };
    let mut files = Files::new(store, &mut archive, progress);
    let mut replay = Replay::new(group, route.groups.len() as u64);
    // The route's own time may cut the log before the mark, where no digest is known.
    let part = &route.groups[group as usize];
    (replay.advance(&mut files, &machine, part, u64::MAX)).await?;
    replay.checkpoint(&mut files, &machine).await?;
    Ok(())
}
