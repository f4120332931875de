//! The interface through which a state machine keeps its old history outside of memory.
//!
//! *Old history* is the part of the state below the *horizon*, a boundary that is moved by a log entry. Applying an
//! entry never reads old history. Instead, the leader looks up the old rows that a request may need. It proposes these
//! *prefetched rows* as log entries directly before the request.
//!
//! The state machine performs no I/O. It gives file commands ([`FileOrder`]) to its owner, which
//! executes them and returns the answers. A file is identified by a number. Numbers below
//! [`INDEX_FILES`] belong to *chapters* (immutable files of finished state), and the others to files
//! that the state machine derives from chapters.

use core::any::Any;
use core::fmt;

use crate::state_machine::{ChapterWork, QueryProgress};

/// The lowest number of a file that is not a chapter.
pub const INDEX_FILES: u64 = 1 << 63;

/// The most bytes that one [`FileOrder::Read`] requests from a peer. A read from another source may be up to four times
/// as long.
///
/// A read never crosses a file offset that is a multiple of the limit for its source.
pub const PEER_READ_BYTES: usize = 256 << 10;

/// A location from which a file can be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Source {
    /// This node's disk.
    Disk,
    /// The cluster's object store.
    Store,
    /// An object store that the cluster used before, or from which it was restored.
    PreviousStore,
    /// The connected peer with this position, counted from 0.
    Peer(usize),
}

/// A command for a file, which a state machine gives to its owner. Every command gets one answer.
#[non_exhaustive]
pub enum FileOrder {
    /// Reads a part of a file. The answer has fewer bytes if the file ends earlier.
    Read {
        /// The location from which the file is read.
        source: Source,
        /// The position of the part in the file.
        offset: u64,
        /// The length of the part.
        bytes: usize,
    },
    /// Produces the file and makes it durable on the disk. A group's write commands run on another thread, in the order
    /// in which they were issued.
    Write(Box<dyn ChapterWork>),
    /// Removes the file from the disk, unless the group's snapshot needs it.
    Remove,
    /// Stores the file with these consecutive pieces in the object store, and reads it back.
    Upload(Vec<Vec<u8>>),
    /// Lists the chapters in the object store, from this file on. The listing may lack recent uploads.
    ///
    /// The answer consists of little-endian u64s. The first is the file number at which the listing ends (exclusive).
    /// The others are the numbers of the files that the store has, in ascending order.
    List,
}

impl fmt::Debug for FileOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read {
                source,
                offset,
                bytes,
            } => write!(f, "Read({source:?}, {offset}, {bytes})"),
            Self::Write(_) => f.write_str("Write"),
            Self::Remove => f.write_str("Remove"),
            Self::Upload(_) => f.write_str("Upload"),
            Self::List => f.write_str("List"),
        }
    }
}

/// The reason why a file command was not executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FileError {
    /// The source has no intact file with this number.
    Missing,
    /// The source did not answer or could not do the work, so a later attempt may succeed.
    Failed,
}

/// The answer to a [`FileOrder`]. Only a read returns bytes.
pub type FileAnswer = Result<Vec<u8>, FileError>;

/// The settings and the state of a replica's node. They determine where the replica keeps its old history.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Conditions {
    /// The monotonic time in nanoseconds.
    pub now: u64,
    /// The number of connected peers.
    pub peers: usize,
    /// True if [`Source::Store`] exists.
    pub has_store: bool,
    /// True if [`Source::PreviousStore`] exists.
    pub has_previous_store: bool,
    /// True if this replica is the one that writes into the store.
    pub may_upload: bool,
    /// The most bytes of old history that stay on the disk. Only files that the store has are evicted to meet this
    /// limit.
    pub disk_bytes_max: Option<u64>,
    /// The rate at which old history on the disk is verified. The value 0 turns that off.
    pub scrub_bytes_per_second: u64,
    /// The number of the first chapter that a snapshot on the disk still needs.
    pub needed_chapter: u64,
    /// The number of members that are not connected, and whose disks therefore cannot be read.
    pub absent_peers: usize,
    /// True while the object store fails, or is not known to belong to this cluster.
    pub doubts_store: bool,
    /// True if this replica may replace a file that the store has lost, whether or not it leads.
    pub may_repair: bool,
    /// The nanoseconds between two passes of the scrub that verifies the store's files. The value 0
    /// turns that off.
    pub store_scrub_every: u64,
    /// The bytes that the store's scrub may read per `store_scrub_every`.
    pub store_scrub_bytes: u64,
    /// The cluster's number, if the group must record that its history begins a new fork (timeline) in
    /// that cluster.
    pub origin_in: Option<u64>,
}

/// The result of one step of prefetching rows; see [`crate::state_machine::StateMachine::recall`].
#[derive(Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Recall {
    /// The request may be proposed, provided that the horizon does not move first. The list has the
    /// operation and the payload of each entry that must be proposed directly before the request, and
    /// is usually empty.
    Ready(Vec<(u8, Vec<u8>)>),
    /// The search is not finished, and [`OldHistory::wait_of`] says when to continue.
    Unfinished,
    /// The request must be refused as "busy".
    Busy,
}

/// The reason why a read or a prefetch of rows is unfinished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Wait {
    /// It can continue at once.
    None,
    /// It waits for this node's disk, and can continue after an answer to a file command.
    Disk,
    /// It waits for a file command to a store or a peer, which may take long.
    Remote,
    /// The old history that it needs is out of reach at present.
    Failed,
}

impl Wait {
    /// Returns whether an answer to a file command is outstanding.
    #[must_use]
    pub const fn is_for_pages(self) -> bool {
        matches!(self, Self::Disk | Self::Remote)
    }
}

/// Where a replica's rows are: in memory, on the disk or in the store. The report also counts the replica's reads since
/// the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The number of all rows of the history.
    pub rows: u64,
    /// The number of the newest rows, which are only in memory and in the log.
    pub rows_in_memory: u64,
    /// The number of rows below the horizon.
    pub horizon: u64,
    /// The number of rows, counted from the oldest, that this replica can search without memory-mapping
    /// them.
    pub rows_indexed: u64,
    /// The number of rows, counted from the oldest, that this replica knows to be in the object store.
    pub rows_stored: u64,
    /// The number of the first chapter that is not among `rows_stored`.
    pub chapters_stored: u64,
    /// The number of rows below the horizon that are not on this node's disk.
    pub rows_elsewhere: u64,
    /// The number of chapters that are mapped into memory.
    pub chapters_mapped: u64,
    /// The bytes on the disk that count against [`Conditions::disk_bytes_max`].
    pub disk_bytes: u64,
    /// The number of ids in the old history that are out of ascending order, and so need index
    /// entries.
    pub random_ids: u64,
    /// The bytes in the page cache, which the groups of a core may share.
    pub cache_bytes: u64,
    /// The limit on `cache_bytes`.
    pub cache_bytes_max: u64,
    /// The number of accesses that the cache served.
    pub cache_hits: u64,
    /// The number of reads from the disk that the cache made.
    pub disk_reads: u64,
    /// The number of reads from a store or a peer that the cache made.
    pub remote_reads: u64,
    /// The bytes of `remote_reads`.
    pub remote_bytes: u64,
    /// The number of files on the disk that were found damaged or missing, and were replaced.
    pub files_repaired: u64,
    /// The number of a file of which no source has an intact copy.
    pub lost_file: Option<u64>,
    /// True while the indexes of old history lag so far behind that building them should have priority.
    pub is_late: bool,
    /// True while some old history is neither on this node's disk nor known to be in the object store.
    /// This replica then cannot take the place of another replica.
    pub lacks_rows: bool,
    /// True if the replica has indexed all of its old history, and its disk has all the files that
    /// belong there.
    pub is_complete: bool,
    /// True while some old history is not on this node's disk, and has not been confirmed to be in
    /// the object store.
    pub is_unconfirmed: bool,
    /// The number of files that the store lacks and that could not be uploaded again, although a
    /// node has them.
    pub files_unrepaired: u64,
    /// The number of rows that no source has, and whose loss nobody has accepted.
    pub rows_lost: u64,
    /// The number of rows whose loss an operator has accepted.
    pub rows_given_up: u64,
    /// The number of the cluster in which this fork (timeline) of the history began, and the time at
    /// which it began. The time distinguishes it from other forks with the same cluster number.
    pub origin: Option<(u64, u64)>,
}

/// The part of a state machine that manages its old history.
pub trait OldHistory: Any {
    /// Continues the background work, and appends new file commands, each with a token and a file. Call
    /// it after answers, after a chapter was attached, after a read or a prefetch began to wait, and
    /// several times a second.
    fn advance(&mut self, conditions: &Conditions, commands: &mut Vec<(u64, u64, FileOrder)>);

    /// Delivers the answer to a file command. Commands from before a restore must not be answered.
    fn answer(&mut self, token: u64, answer: FileAnswer);

    /// Returns the operation and the payload of an entry that is due, if there is one. The entry either
    /// moves the horizon or records the start of a new fork (timeline) of the history.
    fn due_horizon(&self) -> Option<(u8, Vec<u8>)>;

    /// Tells a leader's state machine about a command that is in the log but is not applied yet. If the command moves
    /// the horizon, prefetches then use the new horizon.
    fn expect(&mut self, operation: u8, payload: &[u8]);

    /// Returns why the read or the prefetch with this progress is unfinished.
    fn wait_of(&self, progress: &QueryProgress) -> Wait;

    /// Returns the number of the first chapter that a snapshot would need if it began now.
    fn first_chapter(&self) -> u64;

    /// Returns how many rows are in memory, on the disk and in the store.
    fn report(&self) -> Report;
}
