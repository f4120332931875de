//! The reasons why a restore fails.

use std::path::PathBuf;

use backup::catalog::{RouteError, utc};
use backup::error::ObjectError;
use backup::replay::ReplayError;
use backup::restorable::Label;

use crate::config::error::EngineError;
use crate::config::origin::Origin;
use crate::storage::keys::KeysError;

/// The reason why a restore or a standby has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreFailure {
    /// The options, the folder or the store's address cannot be used.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The keys of the new folder cannot be used.
    #[error(transparent)]
    Keys(#[from] KeysError),
    /// The store is a folder that does not exist.
    #[error("there is no folder {0}")]
    NoStore(PathBuf),
    /// The time cannot be restored, or the store does not answer.
    #[error(transparent)]
    Route(#[from] RouteError),
    /// The local disk failed, or the replay does not match the backup.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// The new cluster would have the same cluster number as the cluster that made the backup.
    #[error("the backup was made by cluster {0}, so the new cluster needs another number")]
    SameCluster(u64),
    /// The backup is not that of the expected cluster.
    #[error("the backup was made by cluster {found}, and not by cluster {expected}")]
    OtherSource {
        /// The cluster that made the backup.
        found: u64,
        /// The cluster that the options name.
        expected: u64,
    },
    /// The backup belongs to another application. `None` stands for the built-in ledger.
    #[error(
        "the backup was made by {}, so {} cannot restore it; {}",
        name_of(.found.as_ref()), name_of(.own.as_ref()), how_to_restore(.found.as_ref())
    )]
    OtherApplication {
        /// The application that made the backup.
        found: Option<Label>,
        /// The application that was asked to restore it.
        own: Option<Label>,
    },
    /// A later version of the application has made the backup.
    #[error(
        "the backup was made by {found}, and this program has version {own}; use a program of version {} or later",
        .found.version
    )]
    NewerApplication {
        /// The application that made the backup.
        found: Label,
        /// The version of this program.
        own: u32,
    },
    /// A verification has found these objects missing or damaged.
    #[error("{}; bring the objects back from another copy of the store", list(.0))]
    Damaged(Vec<ObjectError>),
    /// The folder holds an unfinished restore that is incompatible with the requested restore. The text says why.
    #[error("the folder holds an unfinished restore {0}")]
    OtherRestore(String),
    /// The folder is complete already.
    #[error("the folder is already restored, from {0}")]
    Finished(Origin),
    /// The folder holds neither a standby nor an unfinished restore.
    #[error("{0} holds no standby")]
    NoStandby(PathBuf),
    /// The standby has a later state than the store can restore.
    #[error(
        "this standby is at {}, but the store can be restored only up to {}",
        utc(*.standby_at), utc(*.stored)
    )]
    StoreBehind {
        /// The time of the standby's state, in nanoseconds since the Unix epoch.
        standby_at: u64,
        /// The newest time that the store can restore.
        stored: u64,
    },
    /// The store holds a different timeline (fork of the cluster) than the folder has followed.
    #[error(
        "the store has the backup of another cluster with the number {cluster}, or of a copy of it that went another way"
    )]
    OtherHistory {
        /// The cluster number that both timelines share.
        cluster: u64,
        /// The time of the folder's state, if it has saved one.
        saved_at: Option<u64>,
    },
    /// A chapter (a file of old transfers) is missing from the store, and cannot be rebuilt from the
    /// stored log.
    #[error(
        "{cause}; it has old transfers of group {group}, which the stored log cannot give either"
    )]
    OldHistoryLost {
        /// The group whose history is incomplete.
        group: u64,
        /// The chapter's object and its defect.
        cause: ObjectError,
        /// The nearest time that does not need the chapter.
        nearest: Option<u64>,
    },
    /// The options have keys for the backup, but neither keys for the new folder nor `stores_clear`.
    #[error("the backup is read with keys, and the new folder would have its data in clear")]
    KeysMissing,
    /// The rules in the backup demand encrypted disks, and the options have no keys for the new folder.
    #[error(
        "the rules in the backup have `encrypted = true`, and the new folder would have no keys"
    )]
    KeysDemanded,
    /// The rules in the backup do not permit a standby at this site, or at its address.
    #[error(
        "the rules in the backup list sites, and permit no standby with the location {0:?} and this address"
    )]
    SiteForbidden(String),
    /// The store cannot be used, and the standby needs old transfers that it has not copied from there.
    #[error(
        "{cause}; this standby has left old transfers in the store, and cannot take over without it"
    )]
    OldHistoryAway {
        /// The failure of the store.
        cause: Box<Self>,
    },
    /// The store cannot be used, but the folder has a state that can be restored without it.
    #[error("{cause}; without the store, this standby can take over at {}", utc(*.saved_at))]
    OnlySaved {
        /// The failure of the store.
        cause: Box<Self>,
        /// The time of the standby's state, in nanoseconds since the Unix epoch.
        saved_at: u64,
    },
}

fn name_of(label: Option<&Label>) -> String {
    label.map_or_else(|| "the built-in ledger".to_owned(), Label::to_string)
}

const fn how_to_restore(label: Option<&Label>) -> &'static str {
    match label {
        Some(_) => {
            "use a program with that application, through `Host::restore`, `Host::verify` or a `Restorer`"
        }
        None => "use `quorate backup restore`",
    }
}

/// Names the first defects, and counts the others.
fn list(defects: &[ObjectError]) -> String {
    const NAMED_MAX: usize = 3;
    let mut parts = Vec::from_iter(defects.iter().take(NAMED_MAX).map(ObjectError::to_string));
    if defects.len() > NAMED_MAX {
        parts.push(format!(
            "further lost objects: {}",
            defects.len() - NAMED_MAX
        ));
    }
    parts.join("; ")
}

impl From<ObjectError> for RestoreFailure {
    fn from(error: ObjectError) -> Self {
        RouteError::from(error).into()
    }
}

impl RestoreFailure {
    /// Returns true if the failure comes from the object store and may be temporary.
    pub(super) const fn may_pass(&self) -> bool {
        match self {
            Self::Route(RouteError::Keys { .. }) => false,
            Self::Route(RouteError::Store(error)) => !error.is_of_keys(),
            Self::OldHistoryLost { cause, .. } => !cause.is_of_keys(),
            Self::Route(_) | Self::NoStore(_) | Self::StoreBehind { .. } => true,
            _ => false,
        }
    }

    /// Adds the time of the standby's checkpoint to a store error, because that time can still be restored. An error
    /// that already suggests a later time is left unchanged.
    pub(super) fn offering(self, saved_at: Option<u64>) -> Self {
        let is_offered = |saved_at: &u64| match &self {
            Self::Route(RouteError::TooEarly { .. } | RouteError::Gap { .. }) => false,
            Self::Route(error) => self.may_pass() && error.nearest() < Some(*saved_at),
            other => matches!(other, Self::NoStore(_)),
        };
        match saved_at.filter(is_offered) {
            None => self,
            Some(saved_at) => Self::OnlySaved {
                cause: Box::new(self),
                saved_at,
            },
        }
    }
}
