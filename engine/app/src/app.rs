//! The trait that an application implements to define its rules.

use rkyv::Archived;

use crate::codec::Archivable;
use crate::context::Context;
use crate::key::Key;
use crate::state::State;
use crate::versions::Previous;
use crate::view::{Unavailable, View};

/// The state of one group, and the rules by which commands change it.
///
/// Every replica applies the same commands, and applies them again after a restart. The state, the replies and the
/// records must therefore depend on nothing else: not on a clock, a random number, a file or the order of a hash
/// table. [`TestKit`](crate::TestKit) looks for such dependencies.
pub trait App: State + Default {
    /// The application's name, of 1 to 64 visible ASCII characters. A node refuses folders, clusters and backups that
    /// belong to an application with another name.
    const NAME: &'static str;
    /// The version of the rules and the types. Raise it whenever a command would have another effect than before, or
    /// a type changes, and name the old rules in [`App::previous`].
    const VERSION: u32;
    /// The names that [`App::command_name`] and [`App::query_name`] may return. The first 48 are measured separately.
    const OPERATIONS: &'static [&'static str] = &[];

    /// A request that changes the state.
    type Command: Archivable;
    /// The result of a command, which includes any refusal by the rules.
    type Reply: Archivable;
    /// A request that only reads.
    type Query: Archivable;
    /// The result of a query.
    type Answer: Archivable;
    /// An item of the journal, or `()`.
    type Record: Archivable;

    /// Executes a command exactly once, after it is durable on a quorum. There is no rollback, so make all checks
    /// before you change the state.
    ///
    /// A panic stops the node before anybody sees the half-changed state.
    fn apply(
        &mut self,
        at: &mut Context<'_, Self>,
        command: &Archived<Self::Command>,
    ) -> Self::Reply;

    /// Answers a query from a state that reflects every acknowledged command.
    ///
    /// # Errors
    /// Passes on the error of a read of the journal. The query runs again when the records have been fetched.
    fn query(
        &self,
        at: &View<'_, Self>,
        query: &Archived<Self::Query>,
    ) -> Result<Self::Answer, Unavailable>;

    /// Refuses a command that is wrong in any state, before it costs a log entry. The client and the leader both call
    /// this function. The commands of timers are not checked.
    ///
    /// # Errors
    /// Returns the reason, which the caller gets as [`Error::Invalid`](crate::Error::Invalid).
    fn check(command: &Archived<Self::Command>) -> Result<(), &'static str> {
        let _ = command;
        Ok(())
    }

    /// Returns the key that chooses a command's group. Only a cluster with several groups needs one.
    fn command_key(command: &Archived<Self::Command>) -> Option<Key<'_>> {
        let _ = command;
        None
    }

    /// Returns the key that chooses a query's group.
    fn query_key(query: &Archived<Self::Query>) -> Option<Key<'_>> {
        let _ = query;
        None
    }

    /// Returns the name under which a command appears in the metrics. A name that is not in [`App::OPERATIONS`] counts
    /// as `command`.
    fn command_name(command: &Archived<Self::Command>) -> &'static str {
        let _ = command;
        "command"
    }

    /// Returns the name under which a query appears in the metrics. A name that is not in [`App::OPERATIONS`] counts as
    /// `query`.
    fn query_name(query: &Archived<Self::Query>) -> &'static str {
        let _ = query;
        "query"
    }

    /// Returns the version that this one replaces, as in `Some(Previous::of::<v1::Books>())`.
    #[must_use]
    fn previous() -> Option<Previous<Self>> {
        None
    }
}
