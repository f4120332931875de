//! The reasons why a restore fails.

use std::path::PathBuf;

use backup::catalog::{RouteError, utc};
use backup::error::ObjectError;
use backup::replay::ReplayError;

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
    /// The new cluster would have the number of the one that made the backup.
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
    /// The folder holds an unfinished restore that does not fit this one. The text says why.
    #[error("the folder holds an unfinished restore {0}")]
    OtherRestore(String),
    /// The folder is complete already.
    #[error("the folder is already restored, from {0}")]
    Finished(Origin),
    /// The folder holds neither a standby nor an unfinished restore.
    #[error("{0} holds no standby")]
    NoStandby(PathBuf),
    /// The store cannot be used, but the folder has a state that can be restored without it.
    #[error("{cause}; without the store, this standby can take over at {}", utc(*.saved_at))]
    OnlySaved {
        /// The failure of the store.
        cause: Box<Self>,
        /// The time of the standby's state, in nanoseconds since the Unix epoch.
        saved_at: u64,
    },
}

impl From<ObjectError> for RestoreFailure {
    fn from(error: ObjectError) -> Self {
        RouteError::from(error).into()
    }
}

impl RestoreFailure {
    /// Returns true if the failure is one of the store, which may be gone at the next attempt.
    pub(super) const fn may_pass(&self) -> bool {
        match self {
            Self::Route(RouteError::Keys { .. }) => false,
            Self::Route(RouteError::Store(error)) => !error.is_of_keys(),
            Self::Route(_) | Self::NoStore(_) => true,
            _ => false,
        }
    }

    /// Adds the time of a standby's state to a failure that names no other time.
    pub(super) fn offering(self, saved_at: Option<u64>) -> Self {
        let names_time = matches!(&self, Self::Route(error) if error.nearest().is_some());
        match saved_at.filter(|_| self.may_pass() && !names_time) {
            None => self,
            Some(saved_at) => Self::OnlySaved {
                cause: Box::new(self),
                saved_at,
            },
        }
    }
}
