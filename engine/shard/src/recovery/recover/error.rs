//! Errors of a log that cannot belong to this node.

use crate::group::entry::EntryHeadError;
use crate::group::hard_state::HardStateError;

/// A log that cannot be what this node wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    /// The record belongs to a group that this node does not hold.
    #[error("the log holds a record of group {0}, which is not part of this node's layout")]
    UnknownGroup(u64),
    /// A group's entries do not follow each other.
    #[error("group {group}: entry {found} follows entry {last}")]
    Gap {
        /// The group.
        group: u64,
        /// The newest entry before.
        last: u64,
        /// The entry that does not follow.
        found: u64,
    },
    /// An applied, and therefore committed, entry is superseded.
    #[error("group {group}: entry {index} was committed and is overwritten")]
    CommittedOverwritten {
        /// The group.
        group: u64,
        /// The entry.
        index: u64,
    },
    /// An entry's head cannot be read.
    #[error("group {group}, entry {index}: {error}")]
    Head {
        /// The group.
        group: u64,
        /// The entry.
        index: u64,
        /// Why.
        error: EntryHeadError,
    },
    /// A configuration entry cannot be read.
    #[error("group {group}, entry {index}: unreadable configuration")]
    Configuration {
        /// The group.
        group: u64,
        /// The entry.
        index: u64,
    },
    /// A hard state cannot be read.
    #[error("group {group}: {error}")]
    Promise {
        /// The group.
        group: u64,
        /// Why.
        error: HardStateError,
    },
}
