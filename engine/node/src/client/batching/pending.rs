//! The future replies to the calls of a batching client.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use machine::ids::GroupId;

use crate::client::batching::CallError;
use crate::client::batching::calls::{Call, Calls, Replies, RunSlot, enqueue};
use crate::client::nanos;
use crate::client::queue::Handle;
use crate::client::slot::{Slot, Turn};
use crate::config::clock::SystemClock;

/// The state of a submitted call, and the position of its task among the tasks that wait for the
/// same result.
#[derive(Debug)]
pub(super) struct Ticket(Stage, Turn);

#[derive(Debug)]
enum Stage {
    /// The call's commands are part of a run, and begin at this index of the run.
    Queued(RunSlot, usize),
    Outside(Box<Outside>),
}

/// A call that waits for room in the queue.
#[derive(Debug)]
struct Outside {
    handle: Arc<Handle<Calls>>,
    group: GroupId,
    call: Option<Call<'static>>,
    room: Arc<Slot<bool>>,
}

impl Outside {
    fn try_again(&mut self) -> Ticket {
        let call = self.call.take().expect("the ticket is replaced at once");
        Ticket::new(&self.handle, self.group, call)
    }
}

/// Takes a call's result from the slot of its run, given the call's index there.
type Read<R> = fn(&mut Option<Replies>, usize) -> Option<Result<R, CallError>>;

impl Ticket {
    pub(super) fn new(handle: &Arc<Handle<Calls>>, group: GroupId, call: Call<'_>) -> Self {
        let stage = match enqueue(handle, group, call) {
            Ok((slot, index)) => Stage::Queued(slot, index),
            Err((call, room)) => Stage::Outside(Box::new(Outside {
                handle: Arc::clone(handle),
                group,
                call: Some(call.into_owned()),
                room,
            })),
        };
        Self(stage, Turn::default())
    }

    fn wait<R>(mut self, time: Duration, read: Read<R>) -> Result<R, CallError> {
        let deadline = SystemClock.now().plus(nanos(time));
        loop {
            let left = Duration::from_nanos(deadline.since(SystemClock.now()));
            self = match &mut self.0 {
                Stage::Queued(slot, index) => {
                    let result = slot.wait(left, |replies| read(replies, *index));
                    return result.ok_or(CallError::TimedOut)?;
                }
                Stage::Outside(outside) => {
                    let room = outside.room.wait(left, |has_room| has_room.then_some(()));
                    room.ok_or(CallError::TimedOut)?;
                    outside.try_again()
                }
            };
        }
    }

    fn poll<R>(&mut self, context: &Context<'_>, read: Read<R>) -> Poll<Result<R, CallError>> {
        loop {
            let Self(stage, turn) = self;
            *self = match stage {
                Stage::Queued(slot, index) => {
                    return slot.poll(context, turn, |replies| read(replies, *index));
                }
                Stage::Outside(outside) => {
                    ready!((outside.room).poll(context, turn, |has_room| has_room.then_some(())));
                    outside.try_again()
                }
            };
        }
    }
}

/// The future reply to a command or a query. Dropping it does not cancel a command that has been queued.
#[derive(Debug)]
#[must_use = "a call that nobody waits for may have failed, and is not sent if the queue is full"]
pub struct PendingReply(pub(super) Ticket);

impl PendingReply {
    const READ: Read<Bytes> = |replies, index| Some(replies.as_ref()?.bytes(index));

    /// Blocks until the reply arrives.
    ///
    /// # Errors
    /// Returns the reason why there is none.
    pub fn wait(self) -> Result<Bytes, CallError> {
        self.wait_for(Duration::MAX)
    }

    /// Waits for the reply, at most this long.
    ///
    /// # Errors
    /// As `wait`, and `TimedOut`.
    pub fn wait_for(self, time: Duration) -> Result<Bytes, CallError> {
        self.0.wait(time, Self::READ)
    }
}

impl Future for PendingReply {
    type Output = Result<Bytes, CallError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll(context, Self::READ)
    }
}

/// The future replies to a list of commands. Dropping it does not cancel commands that have been queued.
#[derive(Debug)]
#[must_use = "a call that nobody waits for may have failed, and is not sent if the queue is full"]
pub struct PendingReplies(pub(super) Ticket);

impl PendingReplies {
    const READ: Read<Replies> = |replies, _| replies.take().map(Ok);

    /// Blocks until every command has its result.
    ///
    /// # Errors
    /// Does not fail, because each command has its own error.
    pub fn wait(self) -> Result<Replies, CallError> {
        self.wait_for(Duration::MAX)
    }

    /// Waits for the results, at most this long.
    ///
    /// # Errors
    /// Returns `TimedOut`.
    pub fn wait_for(self, time: Duration) -> Result<Replies, CallError> {
        self.0.wait(time, Self::READ)
    }
}

impl Future for PendingReplies {
    type Output = Result<Replies, CallError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll(context, Self::READ)
    }
}
