//! The errors for a log that is readable but that this node cannot have written.

use crate::group::entry::EntryHeadError;
use crate::group::hard_state::HardStateError;

/// The reason why a log cannot have been written by this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    /// A record belongs to a group that this node does not hold.
    #[error("the log holds a record of group {0}, which is not part of this node's layout")]
    UnknownGroup(u64),
    /// The indexes of a group's entries are not consecutive.
    #[error("group {group}: the log has a gap, because entry {found} follows entry {last}")]
    Gap {
        /// The group.
        group: u64,
        /// The index of the preceding entry.
        last: u64,
        /// The index of the entry that does not follow it.
        found: u64,
    },
    /// A later record overwrites an entry that was already committed and applied.
    #[error("group {group}: a later record in the log overwrites the committed entry {index}")]
    CommittedOverwritten {
        /// The group.
        group: u64,
        /// The index of the overwritten entry.
        index: u64,
    },
    /// An entry's head cannot be read.
    #[error("group {group}, entry {index}: {error}")]
    Head {
        /// The group.
        group: u64,
        /// The index of the entry.
        index: u64,
        /// The reason why the head cannot be read.
        error: EntryHeadError,
    },
    /// A configuration entry cannot be read.
    #[error("group {group}, entry {index}: the membership in it cannot be read")]
    Configuration {
        /// The group.
        group: u64,
        /// The index of the configuration entry.
        index: u64,
    },
    /// A hard state cannot be read.
    #[error("group {group}: {error}")]
    Promise {
        /// The group.
        group: u64,
        /// The reason why the hard state cannot be read.
        error: HardStateError,
    },
}
