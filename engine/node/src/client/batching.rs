//! The batching client for any state machine, whose calls can be awaited in any runtime or waited for.
//!
//! ```text
//!  submit --> the group's open run --> the group's batcher --> batches --> replies
//! ```
//!
//! - A *run* is a list of commands that are executed in order. Commands that are submitted while all of a
//!   group's sessions have a request in flight join one run, and share its buffer and its result.
//! - The [batcher](super::batcher) puts short runs into one batch, and spreads a long run over several.
//! - Each command is executed exactly once. The client repeats a request until it is answered.
//! - Separate calls that are in flight together may be executed in any order.
//! - If the state machine refuses one command, the client splits the batch, so the other commands are still executed.
//! - While the queue is full, a call is not sent until its caller waits for it and there is room.

mod calls;
mod flight;
mod pending;
mod worker;

use std::borrow::Cow;
use std::io;
use std::sync::Arc;

pub use machine::batch::Commands;
use machine::ids::GroupId;
use net::request::Status;
use net::session::SessionError;

pub use crate::client::batching::calls::Replies;
use crate::client::batching::calls::{Call, Calls};
use crate::client::batching::pending::Ticket;
pub use crate::client::batching::pending::{PendingReplies, PendingReply};
use crate::client::batching::worker::Worker;
use crate::client::discovery::Discovery;
use crate::client::queue::{Handle, Queue, wake_of};
use crate::config::methods::for_client;

/// The reason why a call has no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The group has refused the call and has not executed it. A repetition would not help.
    #[error("the call is refused: {}", explain(*.0))]
    Refused(Status),
    /// The group has evicted the client's session while a reply was outstanding. The command was executed
    /// once or not at all.
    #[error("the outcome is unknown; read the state before you send the command again")]
    OutcomeUnknown,
    /// The command was executed, but its reply exceeds [`machine::batch::REPLY_BYTES_MAX`].
    #[error(
        "the command was executed, but its reply has more than 64 KiB; fetch such data by a query"
    )]
    ReplyTooLong,
    /// No reply came in time. The client keeps trying, so a command may still be executed, once.
    #[error("no answer in time; the command may still be executed")]
    TimedOut,
    /// The client was closed before the reply came. A command may have been executed.
    #[error("the client was closed before the answer came")]
    Closed,
    /// The nodes refuse this client permanently, and have not executed the call.
    #[error("{}", for_client(.0))]
    NotAdmitted(SessionError),
}

const fn explain(status: Status) -> &'static str {
    match status {
        Status::UnknownGroup => "the cluster has no such group",
        Status::Malformed => "the state machine finds it malformed",
        Status::UnknownOperation => {
            "the state machine has no such operation, or the cluster needs `quorate cluster upgrade`"
        }
        Status::StateFull => "the state machine is full",
        Status::StorageFull => "the disk is full; free some space",
        Status::TooLarge => "it is too long; a command may have 512 KiB, and a query 1 MiB",
        _ => "try again later",
    }
}

/// A client of one cluster. Clones share its thread and connections, and the last one to be dropped closes it.
#[derive(Clone, Debug)]
pub struct BatchClient {
    handle: Arc<Handle<Calls>>,
    groups: u64,
}

impl BatchClient {
    /// Creates a client for a cluster that has been discovered. It connects when the first call is made.
    ///
    /// # Errors
    /// Fails if the operating system refuses a thread or a descriptor.
    pub fn new(discovery: Discovery) -> io::Result<Self> {
        let (queue, groups) = (Queue::new(Arc::default(), drop), discovery.layout.groups);
        let worker = Worker::new(discovery, Arc::clone(&queue))?;
        let mut handle = Handle::new(queue, wake_of(worker.poll.registry())?);
        handle.spawn("quorate-client", move || worker.run())?;
        let handle = Arc::new(handle);
        Ok(Self { handle, groups })
    }

    /// Returns the number of groups.
    #[must_use]
    pub const fn groups(&self) -> u64 {
        self.groups
    }

    /// Returns how many more bytes can be queued before calls have to wait for room.
    #[must_use]
    pub fn room(&self) -> usize {
        self.handle.queue.room()
    }

    /// Sends a command, in one batch with the other commands that wait for the same group.
    pub fn submit(&self, group: GroupId, operation: u8, payload: &[u8]) -> PendingReply {
        let call = Call::Write(operation, Cow::Borrowed(payload));
        PendingReply(Ticket::new(&self.handle, group, call))
    }

    /// Sends any number of commands, which are executed in order. The list is not atomic: a single command may be
    /// refused, and commands of other calls may be executed in between.
    pub fn submit_all(&self, group: GroupId, commands: Commands) -> PendingReplies {
        PendingReplies(Ticket::new(&self.handle, group, Call::Writes(commands)))
    }

    /// Sends a linearizable read. The operation must not be a write, because a read is repeated freely.
    pub fn query(&self, group: GroupId, operation: u8, payload: &[u8]) -> PendingReply {
        let call = Call::Read(operation, Cow::Borrowed(payload));
        PendingReply(Ticket::new(&self.handle, group, call))
    }
}
