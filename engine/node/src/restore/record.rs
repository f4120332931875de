//! The file `restore.json`, which marks a folder as an unfinished restore, and the file
//! `take-over`, which signals a standby to stop.
//!
//! The *record*, `restore.json`, is written before any other file of a restore, and is removed once the
//! folder's description has been written. It holds the standby's checkpoint, so that all groups switch
//! to a new checkpoint atomically.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use backup::catalog::Route;
use backup::replay::Replay;
use backup::restorable::Label;
use serde::{Deserialize, Serialize};
use shard::group::manifest::Manifest;

use super::{RestoreFailure, RestoreOptions};
use crate::config::Limits;
use crate::config::error::EngineError;
use crate::config::files::replace_file;
use crate::storage::folder::{self, Lock};

const RECORD: &str = folder::RESTORE_RECORD;
/// The name under which a record is written before it is renamed.
const PARTIAL: &str = "restore.json.partial";
const TAKE_OVER: &str = "take-over";
/// The size limit of a record. A chapter takes about 100 bytes of it.
const BYTES_MAX: u64 = 4 << 30;
/// The time between two attempts to get the lock from a standby.
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// The settings of the cluster that made a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Backup {
    pub(super) cluster: u64,
    pub(super) cores: u16,
    pub(super) groups: u64,
    pub(super) accounts_max: u64,
    pub(super) transfers_max: u64,
}

impl Backup {
    pub(super) fn of(route: &Route) -> Self {
        let source = route.moment.source();
        Self {
            cluster: source.cluster,
            cores: u16::try_from(source.cores).unwrap_or(u16::MAX),
            groups: route.moment.groups_at(0),
            accounts_max: source.accounts_max,
            transfers_max: source.transfers_max,
        }
    }

    pub(super) const fn limits(self) -> Limits {
        Limits {
            accounts_max: self.accounts_max,
            transfers_max: self.transfers_max,
        }
    }
}

/// The restore point that a folder has reached. It shows whether a store holds the same timeline (fork
/// of the cluster) as the folder.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Reached {
    pub(super) time: u64,
    /// The index and the time of each group's backup barrier.
    pub(super) marks: Vec<(u64, u64)>,
}

impl Reached {
    pub(super) fn of(route: &Route) -> Self {
        let barriers = route.groups.iter().map(|it| (it.mark.index, it.mark.time));
        Self {
            time: route.moment.time(),
            marks: barriers.collect(),
        }
    }
}

/// The settings and the checkpoint of an unfinished restore.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) backup: Backup,
    from: String,
    cluster: u64,
    node: u32,
    nodes: Vec<(u32, String)>,
    pub(super) cores: u16,
    segment_bytes: Option<u64>,
    prewrite_bytes: u64,
    /// True if the process that holds the folder stops on request.
    follows: bool,
    /// The time of the saved state, and the encoded manifest of each group.
    pub(super) checkpoint: Option<(u64, Vec<Vec<u8>>)>,
    /// The restore point of the saved state. The record of an earlier release has none.
    #[serde(default)]
    pub(super) reached: Option<Reached>,
    /// The origin of the timeline that the store's `identity` object names, or `None` until that object has been read.
    #[serde(default)]
    pub(super) history: Option<u64>,
    /// The name and the version of the application that has written the folder, unless it is the built-in ledger.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    application: Option<(String, u32)>,
}

impl Record {
    pub(super) fn new(
        options: &RestoreOptions,
        backup: Backup,
        label: Option<Label>,
        cores: u16,
        follows: bool,
    ) -> Self {
        let nodes = options.nodes.iter();
        Self {
            backup,
            from: options.from.clone(),
            cluster: options.cluster,
            node: options.node,
            nodes: nodes
                .map(|(id, endpoint)| (*id, endpoint.to_string()))
                .collect(),
            cores,
            segment_bytes: options.segment_bytes,
            prewrite_bytes: options.prewrite_bytes,
            follows,
            checkpoint: None,
            reached: None,
            history: None,
            application: label.map(|label| (label.name, label.version)),
        }
    }

    pub(super) fn label(&self) -> Option<Label> {
        (self.application.clone()).map(|(name, version)| Label { name, version })
    }

    pub(super) fn options(&self, dir: &Path) -> Result<RestoreOptions, EngineError> {
        let parse = |(id, endpoint): &(u32, String)| Some((*id, endpoint.parse().ok()?));
        let nodes: Option<Vec<_>> = self.nodes.iter().map(parse).collect();
        let nodes = nodes.ok_or_else(|| damaged(dir, "a node's address is invalid"))?;
        let mut options = RestoreOptions::new(dir, &self.from, self.cluster, self.node, nodes);
        (options.cores, options.segment_bytes) = (Some(self.cores), self.segment_bytes);
        options.prewrite_bytes = self.prewrite_bytes;
        Ok(options)
    }

    pub(super) fn exists(dir: &Path) -> bool {
        dir.join(RECORD).exists()
    }

    /// Returns the record of a folder, or `None` if the folder is missing or empty. Fails if the
    /// folder holds anything else than an unfinished restore.
    pub(super) fn read(dir: &Path) -> Result<Option<Self>, RestoreFailure> {
        if let Some(origin) = folder::origin_of(dir) {
            return Err(RestoreFailure::Finished(origin));
        }
        if !super::is_unfinished(dir) {
            return Ok(check_empty(dir).map(|()| None)?);
        }
        let path = dir.join(RECORD);
        let text = wal::whole_file::read(&path, BYTES_MAX);
        let text = text.map_err(EngineError::file("read", path))?;
        Ok(serde_json::from_slice(&text).map_err(|error| damaged(dir, error))?)
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), EngineError> {
        let text = serde_json::to_string(self).expect("numbers and strings always serialize");
        replace_file(dir, RECORD, &text)
    }

    /// Removes the record of a finished restore. A leftover record is harmless, so errors are
    /// ignored.
    pub(super) fn remove(dir: &Path) {
        let _ = [RECORD, TAKE_OVER].map(|name| fs::remove_file(dir.join(name)));
    }

    pub(super) fn saved_at(&self) -> Option<u64> {
        self.manifests().map(|(time, _)| time)
    }

    /// Returns the index that each group of the checkpoint has applied, or an empty list if there is no
    /// checkpoint.
    pub(super) fn applied(&self) -> Vec<u64> {
        let manifests = self.manifests().into_iter().flat_map(|(_, all)| all);
        let resumed = manifests.map(|one| Replay::resume(one, 1, 0));
        resumed.map(|replay| replay.applied()).collect()
    }

    /// Returns the checkpoint, if it has a valid manifest for every group.
    pub(super) fn manifests(&self) -> Option<(u64, Vec<Manifest>)> {
        let (time, encoded) = self.checkpoint.as_ref()?;
        let parse = |(group, bytes): (u64, &Vec<u8>)| {
            let (manifest, _) = Manifest::parse(bytes).ok()?;
            (manifest.group == group).then_some(manifest)
        };
        let manifests: Vec<_> = (0..).zip(encoded).map(parse).collect::<Option<_>>()?;
        (manifests.len() as u64 >= self.backup.groups).then_some((*time, manifests))
    }
}

fn damaged(dir: &Path, cause: impl ToString) -> EngineError {
    let cause = format!("{}; delete the folder and begin again", cause.to_string());
    EngineError::file("parse", dir.join(RECORD))(io::Error::other(cause))
}

fn check_empty(dir: &Path) -> Result<(), EngineError> {
    let files = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        files => files.map_err(EngineError::file("read", dir))?,
    };
    let mut names = files.flatten().map(|file| file.file_name());
    match names
        .all(|name| name == folder::LOCK || name == PARTIAL || folder::is_of_file_system(&name))
    {
        true => Ok(()),
        false => Err(EngineError::FolderNotEmpty {
            dir: dir.to_owned(),
        }),
    }
}

/// Returns true if another process waits for the standby in this folder to stop.
pub(super) fn is_taken_over(dir: &Path) -> bool {
    dir.join(TAKE_OVER).exists()
}

/// Creates and locks the folder. With `takes_over`, it first stops a standby that runs in the folder.
pub(super) fn lock(dir: &Path, takes_over: bool) -> Result<Lock, RestoreFailure> {
    wal::private::create_dir_all(dir).map_err(EngineError::file("create", dir))?;
    let request = dir.join(TAKE_OVER);
    let is_standby = || Record::read(dir).map(|record| record.is_some_and(|it| it.follows));
    loop {
        match folder::lock(dir) {
            Err(EngineError::FolderInUse { .. }) if takes_over && is_standby()? => {
                // The request is repeated, because a supervisor may restart the standby.
                wal::private::create(&request).map_err(EngineError::file("create", &request))?;
                std::thread::park_timeout(LOCK_PAUSE);
            }
            Err(error) => return Err(error.into()),
            Ok(lock) => {
                // Ignore errors, because the file `take-over` is usually absent.
                let _ = fs::remove_file(&request);
                return Ok(lock);
            }
        }
    }
}
