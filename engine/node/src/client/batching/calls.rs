//! The calls in a batching client's queue, and their replies.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use machine::batch::{COMMAND_BYTES_MAX, Commands};
use machine::ids::GroupId;
use net::request::Status;

use crate::client::batcher::{self, Allowance};
use crate::client::batching::CallError;
use crate::client::queue::Handle;
use crate::client::slot::Slot;

/// A run (a list of commands that are executed in order) takes no further command once it has this many bytes or
/// commands, and a batch takes no further run beyond them. This spreads a long queue over the group's sessions.
const RUN_BYTES_MAX: usize = 256 << 10;
const RUN_COMMANDS_MAX: usize = 8_192;
/// The overhead in bytes that each command and each run count against the queue's limit, besides their payloads.
const COMMAND_BYTES: usize = 16;
const RUN_BYTES: usize = 512;

/// The shared slot in which the worker leaves the replies to a run of commands.
pub(super) type RunSlot = Arc<Slot<Option<Replies>>>;

/// The shared slot that the worker fills to signal that the queue may have room again.
pub(super) type RoomSlot = Arc<Slot<bool>>;

/// The commands or the read that a caller submits.
#[derive(Debug)]
pub(super) enum Call<'a> {
    Write(u8, Cow<'a, [u8]>),
    Read(u8, Cow<'a, [u8]>),
    Writes(Commands),
}

impl Call<'_> {
    pub(super) fn into_owned(self) -> Call<'static> {
        match self {
            Self::Write(operation, payload) => Call::Write(operation, payload.into_owned().into()),
            Self::Read(operation, payload) => Call::Read(operation, payload.into_owned().into()),
            Self::Writes(commands) => Call::Writes(commands),
        }
    }
}

/// The replies to a list of commands, in their order.
#[derive(Debug, Default)]
pub struct Replies {
    /// The reply to each request.
    bodies: Vec<Bytes>,
    /// For each command, the index of its request and its position in that request's reply.
    places: Vec<Result<(usize, Range<usize>), CallError>>,
}

impl Replies {
    /// Returns the number of commands.
    #[must_use]
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// Returns whether there was no command.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// Returns the reply to a command.
    ///
    /// # Errors
    /// Returns the reason why that command has none.
    ///
    /// # Panics
    /// If there was no command with this index.
    #[inline]
    pub fn get(&self, index: usize) -> Result<&[u8], CallError> {
        let (body, range) = self.places[index].clone()?;
        Ok(&self.bodies[body][range])
    }

    /// Acts as [`Self::get`], but shares the bytes.
    ///
    /// # Errors
    /// Returns the reason why that command has no reply.
    pub fn bytes(&self, index: usize) -> Result<Bytes, CallError> {
        let (body, range) = self.places[index].clone()?;
        Ok(self.bodies[body].slice(range))
    }

    /// Returns the reply to each command.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Result<&[u8], CallError>> {
        (0..self.len()).map(|index| self.get(index))
    }

    /// Appends the replies that are at these positions of a request's reply.
    pub(super) fn push(&mut self, body: Bytes, ranges: impl Iterator<Item = Option<Range<usize>>>) {
        let at = self.bodies.len();
        self.bodies.push(body);
        let places = ranges.map(|range| Some((at, range?)));
        (self.places).extend(places.map(|place| place.ok_or(CallError::ReplyTooLong)));
    }

    /// Appends an error for each of the next `count` commands.
    pub(super) fn fail(&mut self, count: usize, error: CallError) {
        self.places.resize(self.len() + count, Err(error));
    }
}

/// Commands that are executed in order, or one read. Dropping a run delivers the replies that have arrived, and fails
/// the other commands with `Closed`.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) commands: Commands,
    pub(super) replies: Replies,
    /// True if the commands come from separate calls, so that more may join.
    is_shared: bool,
    allowance: Allowance,
    slot: RunSlot,
}

impl Run {
    /// Returns the number of commands that have no result yet.
    pub(super) fn left(&self) -> usize {
        self.commands.len() - self.replies.len()
    }

    /// Fails the next commands while they are too long for any batch. Returns the run if it has commands left.
    pub(super) fn sendable(mut self) -> Option<Self> {
        while self.left() > 0 {
            if self.commands.get(self.replies.len()).1.len() <= COMMAND_BYTES_MAX {
                return Some(self);
            }
            self.replies.fail(1, CallError::Refused(Status::TooLarge));
        }
        None
    }

    /// Returns true if no caller waits for the run.
    pub(super) fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.slot) == 1
    }

    fn is_open(&self) -> bool {
        self.is_shared
            && self.commands.len() < RUN_COMMANDS_MAX
            && self.commands.bytes() < RUN_BYTES_MAX
    }
}

impl batcher::Call for Run {
    /// The commands and the bytes of the runs in a batch.
    type Usage = (usize, usize);

    fn items(&self) -> usize {
        self.left()
    }

    fn fit(&self, (commands, bytes): &mut Self::Usage, most: usize) -> usize {
        let is_first = *commands == 0;
        *commands += self.left();
        *bytes += self.commands.bytes();
        match is_first || *commands <= RUN_COMMANDS_MAX && *bytes <= RUN_BYTES_MAX {
            true => self.commands.fitting(self.replies.len()).min(most),
            false => 0,
        }
    }

    fn is_like(&self, _other: &Self) -> bool {
        true
    }

    fn bytes(&self) -> usize {
        RUN_BYTES + COMMAND_BYTES * self.commands.len() + self.commands.bytes()
    }

    fn allowance(&mut self) -> &mut Allowance {
        &mut self.allowance
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.replies.fail(self.left(), CallError::Closed);
        let replies = std::mem::take(&mut self.replies);
        Arc::clone(&self.slot).fill(|content| *content = Some(replies));
    }
}

/// The signal that the queue may have room. Dropping the signal wakes the callers that wait for room.
#[derive(Debug, Default)]
pub(super) struct Room(RoomSlot);

impl Drop for Room {
    fn drop(&mut self) {
        Arc::clone(&self.0).fill(|has_room| *has_room = true);
    }
}

/// The key of one queue of runs. Each group has one lane for reads and one for writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lane {
    pub(super) group: GroupId,
    pub(super) is_read: bool,
}

/// The runs that wait to be sent.
#[derive(Debug, Default)]
pub(super) struct Calls {
    lanes: BTreeMap<Lane, VecDeque<Run>>,
    /// The signal for which callers wait while the queue is full. The queue must be unlocked when it is dropped.
    pub(super) room: Option<Room>,
}

impl Calls {
    /// Removes runs from the front of each lane, as many as `free` allows for that lane.
    pub(super) fn take(&mut self, free: impl Fn(Lane) -> usize) -> Vec<(Lane, Run)> {
        let mut taken = Vec::new();
        self.lanes.retain(|lane, runs| {
            let count = free(*lane).min(runs.len());
            taken.extend(runs.drain(..count).map(|run| (*lane, run)));
            !runs.is_empty()
        });
        taken
    }
}

/// Queues a call, and returns the slot of its run and the index of its first command.
///
/// # Errors
/// If the queue is full, returns the call and the slot that is filled when there may be room.
pub(super) fn enqueue<'a>(
    handle: &Handle<Calls>,
    group: GroupId,
    call: Call<'a>,
) -> Result<(RunSlot, usize), (Call<'a>, RoomSlot)> {
    let mut waiting = handle.queue.lock();
    if handle.queue.room() == 0 && !waiting.is_closed {
        let room = waiting.calls.room.get_or_insert_default();
        return Err((call, Arc::clone(&room.0)));
    }
    let is_read = matches!(call, Call::Read(..));
    let lane = Lane { group, is_read };
    if let Call::Write(operation, payload) = &call
        && let Some(runs) = waiting.calls.lanes.get_mut(&lane)
        && let Some(run) = runs.back_mut().filter(|run| run.is_open())
        && let Some(charge) = &mut run.allowance.charge
    {
        charge.grow(COMMAND_BYTES + payload.len());
        run.commands.push(*operation, payload);
        return Ok((Arc::clone(&run.slot), run.commands.len() - 1));
    }
    let (is_shared, slot) = (matches!(call, Call::Write(..)), RunSlot::default());
    let commands = match call {
        Call::Writes(commands) => commands,
        Call::Write(operation, payload) | Call::Read(operation, payload) => {
            let mut commands = Commands::default();
            commands.push(operation, &payload);
            commands
        }
    };
    let mut run = Run {
        commands,
        replies: Replies::default(),
        is_shared,
        allowance: Allowance::default(),
        slot: Arc::clone(&slot),
    };
    run.allowance.charge = Some(handle.queue.charge(batcher::Call::bytes(&run)));
    if !waiting.is_closed && run.left() > 0 {
        let runs = waiting.calls.lanes.entry(lane).or_default();
        runs.push_back(run);
        // Wake the worker only for the first run in a lane. A later run has to wait for a reply, and that reply wakes
        // the worker anyway.
        if runs.len() == 1 {
            handle.notify(waiting);
        }
    }
    Ok((slot, 0))
}
