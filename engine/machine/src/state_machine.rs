//! The interface between a shard and the replicated state machine of a group.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use crate::hooks::{Hooks, Upkeep, no_upkeep};
use crate::ids::Index;
use crate::old_history::{OldHistory, Recall};

/// One committed entry, borrowed while the state machine applies it. The payload is the bytes that
/// the client sent, unless [`crate::hooks::Secrets::encrypt`] has replaced them.
#[derive(Clone, Copy, Debug)]
pub struct Command<'a> {
    /// The entry's index in the group's log.
    pub index: Index,
    /// The leader's wall-clock time when it proposed the entry, in nanoseconds since the Unix
    /// epoch. It can go backwards when the leader changes, so a state machine that needs monotonic
    /// time must keep the maximum itself.
    pub time: u64,
    /// The operation code, whose meaning the state machine defines.
    pub operation: u8,
    /// The request's body.
    pub payload: &'a [u8],
}

/// The client id and request number of a command, by which a state machine can recognise a retried
/// request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Asker {
    /// The client's random id.
    pub client: u128,
    /// The number that the client gave the request.
    pub number: u64,
}

/// An estimate made before a read runs: the maximum size of its reply, and whether it is a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueryCost {
    /// The largest possible reply, in bytes. That much memory is reserved before the read begins.
    pub reply_bytes_max: usize,
    /// True if the work can grow with the size of the state. Such reads have queues of their own,
    /// so that they do not delay lookups.
    pub is_scan: bool,
    /// True if the read is a step of a write, and its caller may write. Such a read is not throttled in favour of
    /// writes, unless its sender has a read-only role.
    pub is_for_write: bool,
}

impl QueryCost {
    /// Creates the cost of a read.
    #[must_use]
    pub const fn new(reply_bytes_max: usize, is_scan: bool) -> Self {
        Self {
            reply_bytes_max,
            is_scan,
            is_for_write: false,
        }
    }
}

impl Default for QueryCost {
    /// Returns the cost of a lookup whose reply may fill a frame of 1 MiB.
    fn default() -> Self {
        Self::new(1 << 20, false)
    }
}

/// A backup barrier. It names the log indexes up to which a group's leader must upload the log, and a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupMark {
    /// The newest applied entry that requires the log to be uploaded.
    pub index: Index,
    /// The newest applied entry that also requires a snapshot.
    pub snapshot_at: Option<Index>,
}

impl BackupMark {
    /// Creates the description of a barrier from the indexes up to which the log and a snapshot
    /// must be uploaded.
    #[must_use]
    pub const fn new(index: Index, snapshot_at: Option<Index>) -> Self {
        Self { index, snapshot_at }
    }
}

/// Whatever a state machine needs to continue a read. It is `None` before the first slice, and is
/// dropped when the read ends or is abandoned.
pub type QueryProgress = Option<Box<dyn Any + Send>>;

/// One slice of a read; see [`StateMachine::query_slice`].
#[non_exhaustive]
pub struct QuerySlice<'a> {
    /// The index of the last entry that was applied.
    pub applied: Index,
    /// The operation code.
    pub operation: u8,
    /// The request's body.
    pub payload: &'a [u8],
    /// The state that the previous slice left.
    pub progress: &'a mut QueryProgress,
    /// The reply so far, which is empty before the first slice.
    pub reply: &'a mut Vec<u8>,
    /// The state machine calls this after every small step, with the step's cost. A cost of 1 equals reading one row in
    /// memory. The call returns false when the slice's budget is used up.
    pub spend: &'a mut dyn FnMut(usize) -> bool,
}

impl<'a> QuerySlice<'a> {
    /// Creates a slice from the values of its fields.
    #[must_use]
    pub fn new(
        applied: Index,
        (operation, payload): (u8, &'a [u8]),
        progress: &'a mut QueryProgress,
        reply: &'a mut Vec<u8>,
        spend: &'a mut dyn FnMut(usize) -> bool,
    ) -> Self {
        Self {
            applied,
            operation,
            payload,
            progress,
            reply,
            spend,
        }
    }
}

/// A deterministic state machine, whose state after an entry depends only on the log up to that
/// entry.
///
/// Two replicas at the same index must have the same digest (see `docs/internals/architecture.md`). An
/// implementation must therefore not use clocks, random numbers, floating-point arithmetic or the
/// iteration order of hash maps.
///
/// Avoid adding methods to this trait, because every wrapper of a state machine must forward each method. A new
/// capability becomes a hook behind [`StateMachine::hooks`].
pub trait StateMachine: Any {
    /// Returns the state machine's name. A data folder records the name at its first start, and a state machine with
    /// another name cannot open that folder.
    #[must_use]
    fn name() -> &'static str
    where
        Self: Sized,
    {
        "unnamed"
    }

    /// Validates a request and classifies it as a write or a read. The leader calls this before it
    /// proposes, so that a malformed request takes no log entry. A refusal is sent to the client.
    /// The method must not change the state.
    fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal>;

    /// Applies one committed entry and appends the reply to `reply`. The method cannot fail: a
    /// client's mistake is reported as a result inside the reply.
    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>);

    /// Acts as [`StateMachine::apply`], but also receives the client's identity and the request's number.
    /// The commands of a [batch](crate::batch) go to `apply` instead.
    fn apply_for(&mut self, requester: Asker, command: Command<'_>, reply: &mut Vec<u8>) {
        let _ = requester;
        self.apply(command, reply);
    }

    /// Answers a read-only request from the current state, and appends the reply to `reply`.
    fn query(&self, operation: u8, payload: &[u8], reply: &mut Vec<u8>);

    /// Estimates the cost of an admitted read.
    fn query_cost(&self, operation: u8, payload: &[u8]) -> QueryCost {
        let _ = (operation, payload);
        QueryCost::default()
    }

    /// Performs the next slice of a read. Returns `None` if more slices are needed. Otherwise it returns a log index,
    /// and the reply equals what [`StateMachine::query`] gives for the state at that index.
    ///
    /// The index must be the `applied` index of one of the read's slices.
    ///
    /// Between two slices, entries may be applied, chapters attached and snapshots taken. A read is
    /// never continued after [`StateMachine::begin_restore`]. The method must not change the
    /// replicated state.
    ///
    /// The default answers in one slice. A state machine whose reads can take longer than a fraction of a millisecond
    /// should implement this method, because its core does nothing else meanwhile.
    fn query_slice(&mut self, slice: QuerySlice<'_>) -> Option<Index> {
        self.query(slice.operation, slice.payload, slice.reply);
        Some(slice.applied)
    }

    /// Returns a hash of the state, which is equal on replicas that have applied the same entries.
    /// Running replicas compare it every few seconds, and less often if it takes over 20 ms.
    fn digest(&self) -> u128;

    /// Begins a snapshot of the current state, and discards any unfinished one. Commands may be
    /// applied while the pieces are read, and must not change the snapshot. Returns false if the
    /// state machine does not support snapshots, in which case its log is never truncated.
    ///
    /// The concatenated pieces depend only on the state and on the number of attached chapters. Two
    /// replicas at the same index with equally many chapters therefore write the same bytes. The
    /// snapshot refers to those chapters but does not contain them; see
    /// [`StateMachine::due_chapter`].
    fn begin_snapshot(&mut self) -> bool {
        false
    }

    /// Appends the next piece of the snapshot, of at most about `budget` bytes. Returns true if it
    /// was the last piece.
    fn next_snapshot_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        let _ = (budget, piece);
        true
    }

    /// Discards the snapshot, finished or not.
    fn abandon_snapshot(&mut self) {}

    /// Drops all state, including attached chapters, and prepares to receive the pieces of a
    /// snapshot.
    fn begin_restore(&mut self) {}

    /// Restores the next piece of a snapshot. Pieces may be split at any byte.
    ///
    /// # Errors
    /// Fails if the bytes are not part of a valid snapshot of this state machine. The state is then
    /// unusable until a restore succeeds.
    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let _ = piece;
        Err(RestoreError::Unsupported)
    }

    /// Finishes a restore, after all pieces were passed and all chapters that the snapshot needs
    /// were attached. The state is then the one at which the snapshot began.
    ///
    /// # Errors
    /// Fails if a piece or chapter is missing, or if they are inconsistent.
    fn end_restore(&mut self) -> Result<(), RestoreError> {
        Err(RestoreError::Unsupported)
    }

    /// Returns the number of the next chapter, if enough finished state has accumulated to write
    /// it.
    ///
    /// A chapter is an immutable file with state that will never change again. It is written once
    /// and then read in place, so that this state need not stay in memory. Chapters are numbered
    /// from 0 and depend only on the state, so every replica writes the same bytes, whenever it
    /// writes them.
    fn due_chapter(&self) -> Option<u64> {
        None
    }

    /// Returns how much state waits in memory to be written as chapters, and the limit for that
    /// amount. At the limit, commands wait until a chapter is attached. The unit is arbitrary, and
    /// a state machine without chapters returns `(0, 0)`.
    fn backlog(&self) -> (u64, u64) {
        (0, 0)
    }

    /// Appends the next piece of the due chapter, of at most about `budget` bytes. Returns true if
    /// it was the last piece. The chapter stays due until it is attached, so a call after the last
    /// piece begins it again.
    fn next_chapter_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        let _ = (budget, piece);
        true
    }

    /// Performs one step of preparing the next chapter, so that another thread can write it.
    ///
    /// The work in [`Handover::Ready`] is independent of this state machine, and the next call
    /// concerns the following chapter. One thread runs the work items in order. The method is also
    /// called while a snapshot is being taken.
    fn hand_over_chapter(&mut self) -> Handover {
        Handover::Never
    }

    /// Cancels all chapter work that was handed over. The next handover starts again with the due
    /// chapter.
    fn take_back_chapters(&mut self) {}

    /// Attaches a durable chapter, which the state machine then reads in place. The state machine may then drop its own
    /// copy of that state from memory.
    ///
    /// Chapters are attached in the order of their numbers. During a restore, any chapter that the snapshot refers to
    /// may be attached.
    ///
    /// # Errors
    /// Fails if the bytes are not that chapter.
    fn attach_chapter(
        &mut self,
        chapter: u64,
        bytes: Arc<dyn ChapterBytes>,
    ) -> Result<(), RestoreError> {
        let _ = (chapter, bytes);
        Err(RestoreError::Unsupported)
    }

    /// Replaces an attached chapter whose file was repaired. The state machine reads the new copy from
    /// then on.
    ///
    /// # Errors
    /// Fails if the bytes are not that chapter.
    fn replace_chapter(
        &mut self,
        chapter: u64,
        bytes: Arc<dyn ChapterBytes>,
    ) -> Result<(), RestoreError> {
        let _ = (chapter, bytes);
        Err(RestoreError::Unsupported)
    }

    /// Returns the number of attached chapters. All chapters with lower numbers are attached.
    fn chapters(&self) -> u64 {
        0
    }

    /// Returns the manager of the old history, if the state machine has one. Without it, all
    /// chapters stay attached, and every snapshot needs all of them.
    fn old_history(&self) -> Option<&dyn OldHistory> {
        None
    }

    /// Acts as [`StateMachine::old_history`], but allows changes.
    fn old_history_mut(&mut self) -> Option<&mut dyn OldHistory> {
        None
    }

    /// Performs one step of the search for the old history that a write may need. The leader calls
    /// this before it proposes the write. `progress` is `None` at first.
    fn recall(&mut self, operation: u8, payload: &[u8], progress: &mut QueryProgress) -> Recall {
        let _ = (operation, payload, progress);
        Recall::Ready(Vec::new())
    }

    /// Returns the optional [hooks](crate::hooks), such as those for scheduled commands.
    fn hooks(&self) -> Hooks<'_> {
        Hooks::NONE
    }

    /// Acts as [`StateMachine::hooks`] for the hooks that change the state machine.
    fn hooks_mut(&mut self) -> &mut dyn Upkeep {
        no_upkeep()
    }
}

impl fmt::Debug for dyn StateMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StateMachine")
    }
}

impl dyn StateMachine {
    /// Returns the state machine as its own type, if that is `M`.
    #[must_use]
    pub fn downcast_ref<M: StateMachine>(&self) -> Option<&M> {
        (self as &dyn Any).downcast_ref()
    }

    /// Acts as `downcast_ref`, but allows changes.
    pub fn downcast_mut<M: StateMachine>(&mut self) -> Option<&mut M> {
        (self as &mut dyn Any).downcast_mut()
    }
}

/// Gives access to the newest rows of a state machine that stores transfers.
pub trait TransferRows {
    /// Returns the number of all stored transfers.
    fn transfer_count(&self) -> u64;

    /// Returns the numbers of the rows that are in memory, which are the newest ones.
    fn rows_in_memory(&self) -> std::ops::Range<u64>;

    /// Returns the ledger of the transfer in one of those rows, or `None` if the row holds something else.
    fn ledger_at(&self, row: u64) -> Option<u32>;

    /// Returns whether the transfer in one of those rows is linked to the next one, so that both
    /// succeed or fail together.
    fn is_linked(&self, _row: u64) -> bool {
        false
    }
}

/// The work of writing one chapter, which can run on any thread.
pub trait ChapterWork: Send {
    /// Appends the next piece of the chapter, of at most about `budget` bytes. Returns true if it
    /// was the last piece.
    fn next_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool;
}

/// The result of one step of handing a chapter over to another thread.
pub enum Handover {
    /// No chapter is due, or the state machine writes its chapters itself with
    /// [`StateMachine::next_chapter_piece`].
    Never,
    /// The preparation is not finished, so call `hand_over_chapter` again.
    Later,
    /// The work is ready to run on another thread.
    Ready(Box<dyn ChapterWork>),
}

impl fmt::Debug for Handover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Never => "Never",
            Self::Later => "Later",
            Self::Ready(_) => "Ready",
        })
    }
}

/// The current size and the limit of one table of a state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableFill {
    /// The table's name, which is a plural noun such as "accounts".
    pub name: &'static str,
    /// The number of rows in the table.
    pub rows: u64,
    /// The maximum number of rows.
    pub rows_max: u64,
}

impl TableFill {
    /// Returns how full the table is, in percent and rounded down.
    #[must_use]
    pub fn percent(&self) -> u64 {
        let percent = u128::from(self.rows) * 100 / u128::from(self.rows_max.max(1));
        u64::try_from(percent).unwrap_or(u64::MAX)
    }
}

/// The bytes of a finished chapter. They are a verified copy of the chapter's file, and parts may be paged in on
/// demand. Copy the bytes before you pass them to a system call.
pub trait ChapterBytes: Send + Sync {
    /// Returns the entire chapter.
    fn bytes(&self) -> &[u8];
}

impl<B: AsRef<[u8]> + Send + Sync> ChapterBytes for B {
    fn bytes(&self) -> &[u8] {
        self.as_ref()
    }
}

/// The reason why a snapshot could not be restored or a chapter could not be attached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreError {
    /// The state machine does not support snapshots.
    Unsupported,
    /// The bytes have this format version, which the state machine cannot read.
    Version(u32),
    /// The bytes are corrupt or belong to another kind of state machine. The value is the offset of
    /// the first invalid byte.
    Malformed(u64),
    /// The snapshot is truncated.
    Incomplete,
    /// The snapshot refers to this chapter, which was not attached.
    MissingChapter(u64),
    /// The restored state exceeds the state machine's configured limits.
    Full,
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsupported => write!(f, "the state machine does not support snapshots"),
            Self::Version(version) => {
                write!(f, "the snapshot has the unknown format version {version}")
            }
            Self::Malformed(offset) => write!(f, "the snapshot is corrupt at byte {offset}"),
            Self::Incomplete => write!(f, "the snapshot is truncated"),
            Self::MissingChapter(chapter) => write!(f, "chapter {chapter} is missing"),
            Self::Full => write!(f, "the snapshot exceeds the configured limits"),
        }
    }
}

impl std::error::Error for RestoreError {}

/// The way in which an admitted request is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The request is appended to the log and applied once it is committed.
    Write,
    /// The request is answered by `query`, once the replica can provide the requested consistency.
    Read,
}

/// The reason why a request is refused before it enters the log. The client receives it as a
/// numeric code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The state machine does not know the operation.
    UnknownOperation,
    /// The body has a wrong length or count, or a reserved bit is set.
    MalformedBody,
    /// The state machine has reached a configured limit and would have to refuse every event.
    Full,
    /// Too much state waits in memory to be written as chapters. Retry soon.
    Busy,
}
