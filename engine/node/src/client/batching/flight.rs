//! One request of a batching client, which is a batch or a read, and the meaning of its replies. This module does no I/O.
//!
//! If a batch is refused while an earlier attempt may still be executed, an empty batch is sent under the same number.
//! The group executes whichever of the two it applies first, and the reply says how many commands were executed.

use bytes::Bytes;
use machine::batch::{self, BATCH, Commands};
use machine::ids::{GroupId, Time};
use machine::sessions::KEPT_BYTES_MAX;
use net::checksum::crc;
use net::limits::CLIENT_BULK_BYTES_MAX;
use net::request::{ReplyHead, RequestHead, Status};

use crate::client::batcher::{Batcher, Call, Sender};
use crate::client::batching::CallError;
use crate::client::batching::calls::Run;
use crate::client::is_passing;
use crate::client::session::{Heard, Session};
use crate::client::upstreams::Question;

/// The number of "busy" replies after which a batch is halved, because the cause may be one of its commands.
const BUSY_MAX: u32 = 16;

/// A request that is repeated until it is answered.
#[derive(Debug)]
pub(super) struct Flight {
    pub(super) group: GroupId,
    kind: Kind,
    body: Bytes,
    crc: u32,
}

#[derive(Debug)]
enum Kind {
    /// A read with its client id. It needs no session.
    Read(Run, u128),
    Batch(Batch),
}

/// The state of a batch in flight. Its sender has its runs.
#[derive(Debug)]
struct Batch {
    sender: usize,
    /// True if the request is being repeated as an empty batch, to settle whether its earlier attempt was executed.
    is_emptied: bool,
    busy: u32,
}

/// The next step after a reply.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// The same request is sent again. The search for the leader decides when, and to which node.
    Repeat,
    /// The request has a new number or a new body, and is sent at once.
    SendAnew,
    /// The request has ended. Commands that have no result are back in the batcher's queue.
    End,
}

impl Flight {
    /// Returns the request for a read, or refuses a read that is too long.
    pub(super) fn of_read(group: GroupId, mut run: Run, client: u128) -> Option<Self> {
        let body = run.commands.get(0).1.to_vec();
        if body.len() > CLIENT_BULK_BYTES_MAX {
            run.replies.fail(1, CallError::Refused(Status::TooLarge));
            return None;
        }
        run.allowance().charge = None;
        Some(Self::new(group, Kind::Read(run, client), body))
    }

    /// Returns the next batch of an idle sender, unless the batcher's queue is empty.
    pub(super) fn of_batch(
        group: GroupId,
        batcher: &mut Batcher<Run>,
        sender: usize,
        now: Time,
    ) -> Option<Self> {
        batcher.queue.front()?;
        batcher.fill(sender, now);
        let batch = Batch {
            sender,
            is_emptied: false,
            busy: 0,
        };
        let body = body_of(&batcher.senders[sender]);
        Some(Self::new(group, Kind::Batch(batch), body))
    }

    fn new(group: GroupId, kind: Kind, body: Vec<u8>) -> Self {
        Self {
            group,
            kind,
            crc: crc(&body),
            body: body.into(),
        }
    }

    /// Returns the index of a batch's sender, or `None` for a read.
    pub(super) const fn sender(&self) -> Option<usize> {
        match &self.kind {
            Kind::Read(..) => None,
            Kind::Batch(batch) => Some(batch.sender),
        }
    }

    /// Returns true for a read that nobody waits for.
    pub(super) fn is_needless(&self) -> bool {
        matches!(&self.kind, Kind::Read(run, _) if run.is_abandoned())
    }

    /// Returns the next attempt of the request.
    pub(super) fn attempt(&self, batcher: &mut Batcher<Run>, id: u64, sent_at: u64) -> Question {
        let head = |operation, client| RequestHead {
            id,
            group: self.group.0,
            operation,
            sent_at,
            client,
            ..RequestHead::default()
        };
        let head = match &self.kind {
            // If the operation is really a write, the group refuses it for lack of a session, so
            // repeating this query cannot execute anything twice.
            Kind::Read(run, client) => {
                Session::default().label(head(run.commands.get(0).0, *client))
            }
            Kind::Batch(batch) => {
                let sender = &mut batcher.senders[batch.sender];
                sender.session.sending(true);
                sender.session.label(head(BATCH, sender.client))
            }
        };
        Question {
            head,
            body: self.body.clone(),
            crc: self.crc,
            waits: Default::default(),
        }
    }

    /// Records that the latest attempt has not left this process.
    pub(super) fn unsent(&self, batcher: &mut Batcher<Run>) {
        if let Some(at) = self.sender() {
            batcher.senders[at].session.unsent();
        }
    }

    /// Takes the reply to the latest attempt.
    pub(super) fn hear(
        &mut self,
        batcher: &mut Batcher<Run>,
        head: &ReplyHead,
        body: Bytes,
    ) -> Next {
        let batch = match &mut self.kind {
            Kind::Read(run, _) => return hear_read(run, head, body),
            Kind::Batch(batch) => batch,
        };
        let sender = &mut batcher.senders[batch.sender];
        let (heard, items) = (sender.session.hear(head), sender.items);
        let is_stuck = batch.busy >= BUSY_MAX && items > 1 && !sender.session.may_be_executed();
        match (heard, head.status) {
            (Heard::Again, _) => return Next::SendAnew,
            (Heard::RefusedInDoubt, _) if !batch.is_emptied => {
                batch.is_emptied = true;
                let body = Commands::default().payload(0..0);
                (self.crc, self.body) = (crc(&body), body.into());
                return Next::SendAnew;
            }
            (Heard::RefusedInDoubt | Heard::Unknown, _) => fail(sender, CallError::OutcomeUnknown),
            (_, Status::Ok) => executed(sender, batch.is_emptied, &body),
            (_, Status::Busy) if is_stuck => return halve(batcher, batch.sender),
            (_, status) if is_passing(status) => {
                batch.busy += u32::from(status == Status::Busy);
                return Next::Repeat;
            }
            (_, status @ (Status::UnknownGroup | Status::StorageFull)) => {
                self.give_up(batcher, CallError::Refused(status));
                return Next::End;
            }
            (_, _) if items > 1 => return halve(batcher, batch.sender),
            (_, status) => fail(sender, CallError::Refused(status)),
        }
        let runs = batcher.end(batch.sender, false);
        batcher.put_back(runs.into_iter().filter_map(Run::sendable).collect());
        Next::End
    }

    /// Fails all commands of the request's runs. A command that an attempt may have executed gets `OutcomeUnknown`.
    pub(super) fn give_up(&mut self, batcher: &mut Batcher<Run>, error: CallError) {
        let at = match &mut self.kind {
            Kind::Read(run, _) => return run.replies.fail(1, error),
            Kind::Batch(batch) => batch.sender,
        };
        if batcher.senders[at].session.may_be_executed() {
            fail(&mut batcher.senders[at], CallError::OutcomeUnknown);
        }
        for mut run in batcher.end(at, false) {
            let left = run.left();
            run.replies.fail(left, error);
        }
    }
}

fn body_of(sender: &Sender<Run>) -> Vec<u8> {
    if let [run] = &sender.calls[..] {
        let first = run.replies.len();
        return run.commands.payload(first..first + sender.items);
    }
    let mut joined = Commands::default();
    for run in &sender.calls {
        joined.extend(&run.commands, run.replies.len()..run.commands.len());
    }
    joined.payload(0..joined.len())
}

fn hear_read(run: &mut Run, head: &ReplyHead, body: Bytes) -> Next {
    let whole = std::iter::once(Some(0..body.len()));
    match (Session::default().hear(head), head.status) {
        (Heard::Again, _) => (run.replies).fail(1, CallError::Refused(Status::UnknownOperation)),
        (_, Status::Ok) => run.replies.push(body, whole),
        (_, status) if is_passing(status) => return Next::Repeat,
        (_, status) => run.replies.fail(1, CallError::Refused(status)),
    }
    Next::End
}

fn halve(batcher: &mut Batcher<Run>, sender: usize) -> Next {
    let items = batcher.senders[sender].items;
    let runs = batcher.end(sender, false);
    batcher.halve(runs, items);
    Next::End
}

/// Fails the commands that are in a sender's batch.
fn fail(sender: &mut Sender<Run>, error: CallError) {
    for run in &mut sender.calls {
        let count = run.left().min(sender.items);
        run.replies.fail(count, error);
    }
}

/// Gives the commands of a sender's batch their replies. The group may have executed only the first of them.
fn executed(sender: &mut Sender<Run>, is_emptied: bool, body: &Bytes) {
    let counts = usize::from(!is_emptied)..=sender.items;
    let ranges = batch::replies(body).filter(|ranges| counts.contains(&ranges.len()));
    let Some(ranges) = ranges.filter(|_| sender.session.is_open()) else {
        // The reply is not that of a batch, so the state machine has treated the batch as one of its own commands.
        return fail(sender, CallError::OutcomeUnknown);
    };
    let (count, mut ranges) = (ranges.len(), ranges.into_iter());
    for run in &mut sender.calls {
        let left = run.left();
        run.replies.push(body.clone(), ranges.by_ref().take(left));
        // Limit the next batch by the size of these replies. If the next batch's replies did not fit, its remaining
        // commands would have to be sent and logged a second time.
        let items_max = &mut run.allowance().items_max;
        *items_max = match body.len() > KEPT_BYTES_MAX / 3 {
            true => count,
            false => items_max.saturating_mul(2),
        };
    }
}
