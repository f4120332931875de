//! The messages between a shard and its object store client. A leader uses them to check the stored log and to store
//! snapshots.
//!
//! A *timeline* is one fork of a cluster's history; a restore, for example, begins a new one. A timeline's *origin* is
//! the recorded time at which it began. A store's *identity* is an object in the store that names the cluster and the
//! origin. *Old history* means the past transfers that are not kept in memory.
//!
//! ```text
//! Survey -> Surveyed -> Accept or Refuse
//! StoreState -> (Read -> Piece)* -> StateEnded
//! ReadOld, StoreOld or ListOld -> Old
//! Identify -> Identified
//! ```

use std::sync::Arc;

use bytes::Bytes;
use sealed::OwnedEntry;
use wal::archive::Name;

use crate::group::manifest::Manifest;
use crate::group::receipt::Receipt;

/// The end of a group's log in the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredLog {
    /// The index of the last stored entry, or 0 if there is none.
    pub last: u64,
    /// True if the store has never had an entry of the group.
    pub is_new: bool,
    /// The last entry that could be read. Its head has the leader's timestamp, so the entry differs between two
    /// diverged copies of a cluster even if the term and the command are equal.
    pub entry: Option<OwnedEntry>,
    /// If the newest segment is missing or damaged, the last index of the log without that segment, or 0.
    pub lost_after: Option<u64>,
    /// The receipt for the newest segment, if that segment could be read.
    pub receipt: Option<Receipt>,
    /// The index of the newest stored snapshot, or 0 if there is none.
    pub newest_state: u64,
}

/// The reason why a leader does not write into the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mismatch {
    /// The stored log is longer than the leader's.
    Beyond {
        /// The index of the last stored entry.
        stored: u64,
        /// The index of the leader's last applied entry.
        own: u64,
    },
    /// The stored entry with this index differs from the leader's entry.
    Differs(u64),
    /// The stored entry with this index cannot be read, and no upload receipt in the group's log
    /// confirms it.
    Unreadable(u64),
    /// The store lacks earlier uploads, and too many of the group's voters use a different store.
    OtherStore,
}

/// The result of a node's latest check of its store's identity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Standing {
    /// The origin (start time) of the cluster's current timeline, once the node has verified that the store's identity
    /// object names this origin.
    pub origin: Option<u64>,
    /// True if the node has long been unable to check the store's identity, because it does not know
    /// the origin of the cluster's timeline.
    pub lacks_origin: bool,
    /// True if the store has answered recently, and is this cluster's.
    pub is_own: bool,
    /// The store's identity as text, once the node has verified it. It is equal on all nodes that use
    /// the same store.
    pub identity: Option<Arc<str>>,
    /// The reason why the store cannot be used. A new fault that may be transient is not reported.
    pub fault: Option<Arc<str>>,
    /// The seconds between two runs of the store maintenance.
    pub chores_every: u64,
    /// The number that identifies the store, as the node last read it from the store's identity, or 0.
    pub store: u64,
}

/// A command of a group's leader to the store client.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Order {
    /// Makes sure that the store is this cluster's, and reads the end of the group's log.
    Survey {
        /// The cluster's number.
        cluster: u128,
        /// The leader's term, which is echoed in the answer.
        term: u64,
    },
    /// Reports that the stored log, which ends at this index, matches the leader's log.
    Accept(u64),
    /// Reports that the stored log does not match the leader's log.
    Refuse(Mismatch),
    /// The group is being backed up, so its stored log may expire only when no retained restore point needs it.
    KeepForBackup,
    /// Stores a snapshot and its chapters.
    StoreState {
        /// The cluster's number.
        cluster: u128,
        /// The list of the files.
        manifest: Box<Manifest>,
        /// The state machine's time at or after the snapshot.
        time: u64,
    },
    /// Stops storing the snapshot. No answer follows.
    AbandonState,
    /// The answer to the [`Event::Read`] with this token, or `None` if the file cannot be read.
    Piece(u64, Option<Bytes>),
    /// Reads a part of a file of old history. Followers may send this too.
    ReadOld {
        /// A request id that is echoed in the answer.
        token: u64,
        /// True if the file is read from the store that the cluster used before.
        is_previous: bool,
        /// The file's number; see [`machine::old_history`].
        file: u64,
        /// The position of the part in the file.
        offset: u64,
        /// The length of the part, unless the file ends earlier.
        bytes: usize,
    },
    /// Stores a file of old history, and reads it back.
    StoreOld {
        /// A request id that is echoed in the answer.
        token: u64,
        /// The file's number.
        file: u64,
        /// The file's content, in consecutive pieces.
        pieces: Vec<Vec<u8>>,
    },
    /// Tells the client about the group's splits. Files from before a split are stored under the parent
    /// group's name.
    LearnSplits(Vec<machine::ownership::Split>),
    /// Lists chapters, as [`machine::old_history::FileOrder::List`] describes.
    ListOld {
        /// A request id that is echoed in the answer.
        token: u64,
        /// The number of the first file.
        file: u64,
    },
    /// Checks whether the store is this cluster's. Every core sends this once a second, as a command of
    /// the core's first group.
    Identify {
        /// The cluster's number.
        cluster: u64,
        /// The origin of the cluster's timeline, from group 0 or else from a peer.
        origin: Option<u64>,
        /// True if this node leads the group, and has found the stored log to match its own.
        is_surveyed: bool,
    },
}

/// A message of the store client to a group's leader.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Event {
    /// The answer to [`Order::Survey`].
    Surveyed {
        /// The term that was given in `Order::Survey`.
        term: u64,
        /// The end of the stored log, or `None` if the store failed or is another cluster's.
        log: Option<StoredLog>,
    },
    /// The client needs a piece of one of the snapshot's files.
    Read {
        /// A request id that is echoed in the answer.
        token: u64,
        /// The file.
        name: Name,
        /// The position of the piece in the file.
        offset: u64,
        /// The length of the piece, which is at most [`wal::archive::PIECE_BYTES_MAX`].
        bytes: usize,
    },
    /// The answer to [`Order::StoreState`].
    StateEnded {
        /// The index of the snapshot.
        index: u64,
        /// False if the upload failed and must be tried again.
        is_stored: bool,
    },
    /// The offered segment that begins at this index is damaged on the node's disk.
    Damaged(u64),
    /// The answer to the command about old history that has this token.
    Old(u64, machine::old_history::FileAnswer),
    /// The answer to [`Order::Identify`]. It is sent only when it has changed.
    Identified(Standing),
}
