//! The interface between a shard and the replicated state machine of a group.

#![allow(
    deprecated,
    reason = "machines may implement the former names of methods"
)]

use std::fmt;
use std::sync::Arc;

use crate::ids::Index;

/// One committed entry, lent for the time of the call. The bytes are those that the client sent.
#[derive(Clone, Copy, Debug)]
pub struct Command<'a> {
    /// Position in the group's log.
    pub index: Index,
    /// The leader's wall clock when it proposed the entry, in nanoseconds since the Unix epoch.
    /// Not monotone across leaders: a machine that needs monotone time takes the maximum itself.
    pub time: u64,
    /// What to do; its meaning is the machine's.
    pub operation: u8,
    /// The request's body.
    pub payload: &'a [u8],
}

/// The client of a command, from its entry's head: its random id, and the number of its request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Asker {
    /// The client.
    pub client: u128,
    /// Its number of the request.
    pub number: u64,
}

/// A deterministic machine: its state after an entry is a function of the log up to that entry alone.
///
/// No clock, no dice, no floats, no iteration over hash maps: two replicas at one index must have one digest
/// (docs/architecture.md).
pub trait StateMachine {
    /// Whether this request may enter the log. Checked by the leader before it proposes, so that a malformed body costs no
    /// entry. Returns a reply to send instead, or `Ok` to continue. Must not change state.
    fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal>;

    /// As [`StateMachine::admit`], with the client, for a state machine that remembers its clients.
    fn admit_for(&self, asker: Asker, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        let _ = asker;
        self.admit(operation, payload)
    }

    /// Whether all these events of an operation would find room in their tables. It may decide what an entry does, so it
    /// depends on the log alone.
    fn has_room(&self, operation: u8, events: &[u8]) -> bool {
        let _ = (operation, events);
        true
    }

    /// Returns true if these events of an operation have to wait for unfinished work to end. Like
    /// [`StateMachine::has_room`], it depends on the log alone.
    fn is_held(&self, operation: u8, events: &[u8]) -> bool {
        let _ = (operation, events);
        false
    }

    /// Applies one committed entry and appends the reply to `reply`. Never fails: what a customer did
    /// wrong is an outcome inside the reply.
    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>);

    /// As [`StateMachine::apply`], with the client, for a state machine that remembers its clients.
    fn apply_for(&mut self, asker: Asker, command: Command<'_>, reply: &mut Vec<u8>) {
        let _ = asker;
        self.apply(command, reply);
    }

    /// The machine is that of this group, in a cluster of so many. Called once, before anything is applied or restored.
    fn assign_group(&mut self, group: u64, groups: u64) {
        let _ = (group, groups);
    }

    /// From the next command on, every replica's program can write the formats of this level, so the state machine may
    /// write them, too. Levels rise from 0 and are reported again after a restore. All replicas agree on the entry that
    /// brings a level, so its consequences are the same everywhere.
    fn raise(&mut self, level: u8) {
        let _ = level;
    }

    /// The highest level of the state, as far as the state machine keeps it in its snapshots.
    fn level(&self) -> u8 {
        0
    }

    /// Answers a read-only request from the state as it is.
    fn query(&self, operation: u8, payload: &[u8], reply: &mut Vec<u8>);

    /// The state hash: equal on two replicas that applied the same entries.
    fn digest(&self) -> u128;

    /// The newest time in the state, ns since the Unix epoch; 0 if it keeps none. A leader continues from there.
    fn time(&self) -> u64 {
        0
    }

    /// The next change that no client asks for: its time (nanoseconds, as in [`Command::time`]), and the operation that
    /// triggers it. A leader proposes it then if nothing else is proposed.
    fn due(&self) -> Option<(u64, u8)> {
        None
    }

    /// The body of the operation that is [due](Self::due).
    fn due_body(&self, _operation: u8) -> Vec<u8> {
        Vec::new()
    }

    /// Whether another process has to end something in the state. Called often: it must be as cheap as reading a count.
    fn is_unfinished(&self) -> bool {
        false
    }

    /// Begins a snapshot of the present state. Commands may be applied while its pieces are taken; the snapshot stays the
    /// same. An earlier unfinished snapshot is discarded. Returns false if the state machine has no snapshots: then its log
    /// is never truncated.
    ///
    /// The joined pieces depend only on the state and on the number of chapters attached at that moment: two replicas at
    /// one index that had attached equally many write the same bytes. The snapshot refers to those chapters and does not
    /// contain them; see [`StateMachine::due_chapter`].
    fn begin_snapshot(&mut self) -> bool {
        self.begin_image()
    }

    /// Appends the next piece of the snapshot, at most about `budget` bytes. True when it was the last.
    fn next_snapshot_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        self.next_image_piece(budget, piece)
    }

    /// Discards the snapshot, finished or not.
    fn abandon_snapshot(&mut self) {
        self.abandon_image();
    }

    /// Forgets all state, attached chapters too, and is ready for the pieces of a snapshot.
    fn begin_restore(&mut self) {}

    /// Takes the next piece of a snapshot, cut anywhere.
    ///
    /// # Errors
    /// When the bytes cannot be a snapshot of this machine. It is of no use then until a restore ends well.
    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        let _ = piece;
        Err(RestoreError::Unsupported)
    }

    /// The snapshot is complete, and all chapters that it needs are attached. The state is that at its beginning.
    ///
    /// # Errors
    /// When something is missing or does not fit together.
    fn end_restore(&mut self) -> Result<(), RestoreError> {
        Err(RestoreError::Unsupported)
    }

    /// The number of the next chapter, if enough of the state is finished for it. A chapter is a part of the state that
    /// will never change again. It is written once and then read in place, so that it need not stay in memory. Chapters
    /// are numbered from 0 and depend on the state alone: every replica writes the same bytes, at any time.
    fn due_chapter(&self) -> Option<u64> {
        None
    }

    /// How much of the state waits in memory for its chapter, and how much may: from there on commands wait until some is
    /// attached. Of any unit; 0 of 0 from a machine that has no chapters.
    fn backlog(&self) -> (u64, u64) {
        (0, 0)
    }

    /// Appends the next piece of the due chapter, at most about `budget` bytes. True when it was the last. The
    /// chapter stays due until it is attached.
    fn next_chapter_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        let _ = (budget, piece);
        true
    }

    /// Hands the making of the next chapter over to another thread, a step at a time: from [`Handover::Ready`] on the work needs
    /// nothing of this machine, and the next call is about the chapter behind it. Works are done in their order, by one thread.
    /// It is also called while a snapshot is taken.
    fn hand_over_chapter(&mut self) -> Handover {
        Handover::Never
    }

    /// What was handed over is not made: it begins anew with the due chapter.
    fn take_back_chapters(&mut self) {}

    /// A chapter is durable and can be read in place: the machine may drop it from memory. In the order of their
    /// numbers; while a restore is in progress, any chapter that its snapshot counts on.
    ///
    /// # Errors
    /// When the bytes are not that chapter.
    fn attach_chapter(
        &mut self,
        chapter: u64,
        bytes: Arc<dyn ChapterBytes>,
    ) -> Result<(), RestoreError> {
        self.shelve(chapter, bytes)
    }

    /// As [`StateMachine::attach_chapter`], for bytes known to be unchanged since they were last verified.
    ///
    /// # Errors
    /// As `attach_chapter`, as far as a partial check finds them.
    fn attach_unchanged(
        &mut self,
        chapter: u64,
        bytes: Arc<dyn ChapterBytes>,
    ) -> Result<(), RestoreError> {
        self.attach_chapter(chapter, bytes)
    }

    /// An attached chapter was corrupt and has been replaced: the machine reads the new copy from here on.
    ///
    /// # Errors
    /// When the bytes are not that chapter.
    fn replace_chapter(
        &mut self,
        chapter: u64,
        bytes: Arc<dyn ChapterBytes>,
    ) -> Result<(), RestoreError> {
        self.reshelve(chapter, bytes)
    }

    /// Whether all of this chapter will be read to make a later one, so that it should stay in memory.
    fn reads_again(&self, chapter: u64) -> bool {
        let _ = chapter;
        false
    }

    /// How many chapters have been attached: all with lower numbers.
    fn chapters(&self) -> u64 {
        0
    }

    /// The table that is nearest to its limit, for monitoring; `None` if there are no limits. Called often: it must be as
    /// cheap as comparing counts.
    fn fullest_table(&self) -> Option<TableFill> {
        None
    }

    /// Calls `each` with every table that has a limit, always in the same order. As cheap as [`StateMachine::fullest_table`].
    fn tables(&self, each: &mut dyn FnMut(TableFill)) {
        self.fullest_table().into_iter().for_each(each);
    }

    /// Former name of [`StateMachine::begin_snapshot`], which calls this one in state machines that implement it.
    #[doc(hidden)]
    #[deprecated(since = "0.1.0", note = "renamed to `begin_snapshot`")]
    fn begin_image(&mut self) -> bool {
        false
    }

    /// Former name of [`StateMachine::next_snapshot_piece`].
    #[doc(hidden)]
    #[deprecated(since = "0.1.0", note = "renamed to `next_snapshot_piece`")]
    fn next_image_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        let _ = (budget, piece);
        true
    }

    /// Former name of [`StateMachine::abandon_snapshot`].
    #[doc(hidden)]
    #[deprecated(since = "0.1.0", note = "renamed to `abandon_snapshot`")]
    fn abandon_image(&mut self) {}

    /// Former name of [`StateMachine::attach_chapter`].
    #[doc(hidden)]
    #[deprecated(since = "0.1.0", note = "renamed to `attach_chapter`")]
    fn shelve(&mut self, chapter: u64, bytes: Arc<dyn ChapterBytes>) -> Result<(), RestoreError> {
        let _ = (chapter, bytes);
        Err(RestoreError::Unsupported)
    }

    /// Former name of [`StateMachine::replace_chapter`].
    #[doc(hidden)]
    #[deprecated(since = "0.1.0", note = "renamed to `replace_chapter`")]
    fn reshelve(&mut self, chapter: u64, bytes: Arc<dyn ChapterBytes>) -> Result<(), RestoreError> {
        let _ = (chapter, bytes);
        Err(RestoreError::Unsupported)
    }
}

/// The former methods of a machine that implements the present ones, for programs that call it by the former names.
#[doc(hidden)]
#[macro_export]
macro_rules! former_methods {
    () => {
        fn begin_image(&mut self) -> bool {
            self.begin_snapshot()
        }

        fn next_image_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
            self.next_snapshot_piece(budget, piece)
        }

        fn abandon_image(&mut self) {
            self.abandon_snapshot();
        }

        fn shelve(
            &mut self,
            chapter: u64,
            bytes: std::sync::Arc<dyn $crate::state_machine::ChapterBytes>,
        ) -> Result<(), $crate::state_machine::RestoreError> {
            self.attach_chapter(chapter, bytes)
        }

        fn reshelve(
            &mut self,
            chapter: u64,
            bytes: std::sync::Arc<dyn $crate::state_machine::ChapterBytes>,
        ) -> Result<(), $crate::state_machine::RestoreError> {
            self.replace_chapter(chapter, bytes)
        }
    };
}

/// The making of a chapter, on any thread.
pub trait ChapterWork: Send {
    /// Appends the next piece, at most about `budget` bytes. True when it was the last.
    fn next_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool;
}

/// How far a machine is with handing over the making of a chapter.
pub enum Handover {
    /// It makes its chapters itself ([`StateMachine::next_chapter_piece`]), or there is none to make now.
    Never,
    /// Call it again for the next step.
    Later,
    /// This is the work.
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

/// A part of the state that may only grow so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableFill {
    /// What it holds, in the plural.
    pub name: &'static str,
    /// How many.
    pub rows: u64,
    /// How many it may hold.
    pub rows_max: u64,
}

impl TableFill {
    /// How full it is, in percent, rounded down.
    #[must_use]
    pub fn percent(&self) -> u64 {
        let percent = u128::from(self.rows) * 100 / u128::from(self.rows_max.max(1));
        u64::try_from(percent).unwrap_or(u64::MAX)
    }
}

/// A finished chapter, read in place: the bytes of a file, most of them not in memory.
pub trait ChapterBytes: Send + Sync {
    /// All of it.
    fn bytes(&self) -> &[u8];
}

#[doc(hidden)]
pub use self::ChapterBytes as Shelved;

impl<B: AsRef<[u8]> + Send + Sync> ChapterBytes for B {
    fn bytes(&self) -> &[u8] {
        self.as_ref()
    }
}

/// Why a snapshot or a chapter was not taken over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestoreError {
    /// The machine keeps no snapshots.
    Unsupported,
    /// The bytes belong to a version that this machine does not read.
    Version(u32),
    /// The bytes are damaged or of another machine; the offset of what does not fit.
    Malformed(u64),
    /// The snapshot ended before its end.
    Incomplete,
    /// The snapshot counts on a chapter that was not attached.
    MissingChapter(u64),
    /// What was restored exceeds the limits that this machine was given.
    Full,
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsupported => write!(f, "the machine keeps no snapshots"),
            Self::Version(version) => {
                write!(f, "the snapshot has version {version}, which is not known")
            }
            Self::Malformed(offset) => write!(f, "the snapshot makes no sense at byte {offset}"),
            Self::Incomplete => write!(f, "the snapshot ends early"),
            Self::MissingChapter(chapter) => write!(f, "chapter {chapter} is missing"),
            Self::Full => write!(f, "the snapshot holds more than the machine may"),
        }
    }
}

impl std::error::Error for RestoreError {}

/// How an admitted request travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Through the log.
    Write,
    /// Answered by `query` once the replica may answer at the requested consistency.
    Read,
}

/// Why a request may not enter the log. The number travels to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The operation is unknown to this machine.
    UnknownOperation,
    /// The body has a wrong length, count or a reserved bit.
    MalformedBody,
    /// The machine has reached a limit it was given and would have to refuse every event.
    Full,
    /// Too much of the state waits to be attached. Try again soon.
    Busy,
}
