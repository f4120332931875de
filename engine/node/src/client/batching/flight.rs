//! Splits a *run* (a list of commands to be executed in order) into requests to one group, and interprets the replies.
//! This module does no I/O.
//!
//! - A refused batch is halved until the refused command is alone. The batches then grow again.
//! - If a batch is refused while an earlier attempt may still be executed, an empty batch is sent under the same
//!   number. The group executes whichever of the two it applies first, and the reply says how many commands were
//!   executed.

use bytes::Bytes;
use machine::batch::{self, BATCH};
use machine::sessions::KEPT_BYTES_MAX;
use net::checksum::crc;
use net::limits::CLIENT_BULK_BYTES_MAX;
use net::request::{ReplyHead, RequestHead, Status};

use crate::client::batching::CallError;
use crate::client::batching::calls::{Lane, Run};
use crate::client::is_passing;
use crate::client::session::{Heard, Session};
use crate::client::upstreams::Question;

/// The number of "busy" replies after which a batch is halved, because the cause may be one of its commands.
const BUSY_MAX: u32 = 16;

/// A client identity, with its session.
#[derive(Debug)]
pub(super) struct Sender {
    pub(super) identity: u128,
    pub(super) session: Session,
}

/// A run that the worker has taken, with its request in flight.
#[derive(Debug)]
pub(super) struct Flight {
    pub(super) lane: Lane,
    pub(super) run: Run,
    /// The client identity and the session with which the run is sent. A read needs no session.
    pub(super) sender: Sender,
    body: Bytes,
    crc: u32,
    /// The number of commands that wait for the request in flight. `count_max` limits the commands in the next request.
    count: usize,
    count_max: usize,
    /// True if the request is being repeated as an empty batch, to settle whether its earlier
    /// attempt was executed.
    is_emptied: bool,
    busy: u32,
}

/// The next step after a reply.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// The same request is sent again. The search for the leader decides when, and to which node.
    Repeat,
    /// The run goes on at once, unless it has no commands left.
    GoOn,
}

impl Flight {
    pub(super) fn new(lane: Lane, run: Run, sender: Sender) -> Self {
        let mut flight = Self {
            lane,
            run,
            sender,
            body: Bytes::new(),
            crc: 0,
            count: 0,
            count_max: usize::MAX,
            is_emptied: false,
            busy: 0,
        };
        flight.begin();
        flight
    }

    /// Prepares the next request. Commands at the front of the run that are too long for any request fail here.
    fn begin(&mut self) {
        self.sender.session.begin();
        (self.is_emptied, self.busy) = (false, 0);
        while self.run.left() > 0 {
            let (commands, first) = (&self.run.commands, self.run.replies.len());
            self.count = match self.lane.is_read {
                true => usize::from(commands.get(first).1.len() <= CLIENT_BULK_BYTES_MAX),
                false => commands.fitting(first).min(self.count_max),
            };
            if self.count > 0 {
                return self.set_body(match self.lane.is_read {
                    true => commands.get(first).1.to_vec(),
                    false => commands.payload(first..first + self.count),
                });
            }
            (self.run.replies).fail(1, CallError::Refused(Status::TooLarge));
        }
    }

    fn set_body(&mut self, body: Vec<u8>) {
        (self.crc, self.body) = (crc(&body), body.into());
    }

    /// Returns the next attempt of the request.
    pub(super) fn attempt(&mut self, id: u64, sent_at: u64) -> Question {
        let mut head = RequestHead {
            id,
            group: self.lane.group.0,
            operation: BATCH,
            sent_at,
            client: self.sender.identity,
            ..RequestHead::default()
        };
        if self.lane.is_read {
            // If the operation is really a write, the group refuses it for lack of a session, so
            // repeating this query cannot execute anything twice.
            head.operation = self.run.commands.get(0).0;
            head = Session::default().label(head);
        } else {
            head = self.sender.session.label(head);
            self.sender.session.sending(true);
        }
        Question {
            head,
            body: self.body.clone(),
            crc: self.crc,
            waits: Default::default(),
        }
    }

    /// Takes the reply to the latest attempt.
    pub(super) fn hear(&mut self, head: &ReplyHead, body: Bytes) -> Next {
        if self.lane.is_read {
            return self.hear_read(head, body);
        }
        match (self.sender.session.hear(head), head.status) {
            (Heard::Again, _) => return Next::GoOn,
            (Heard::RefusedInDoubt, _) if !self.is_emptied => {
                self.is_emptied = true;
                self.set_body(self.run.commands.payload(0..0));
                return Next::GoOn;
            }
            (Heard::RefusedInDoubt | Heard::Unknown, _) => {
                (self.run.replies).fail(self.count, CallError::OutcomeUnknown);
            }
            (_, Status::Ok) => self.executed(body),
            (_, Status::Busy) if self.is_stuck() => self.count_max = self.count.div_ceil(2),
            (_, status) if is_passing(status) => {
                self.busy += u32::from(status == Status::Busy);
                return Next::Repeat;
            }
            (_, status @ (Status::UnknownGroup | Status::StorageFull)) => {
                self.give_up(CallError::Refused(status));
            }
            (_, status) => {
                self.count_max = self.count.div_ceil(2);
                (self.run.replies).fail(usize::from(self.count == 1), CallError::Refused(status));
            }
        }
        self.begin();
        Next::GoOn
    }

    fn is_stuck(&self) -> bool {
        self.busy >= BUSY_MAX && self.count > 1 && !self.sender.session.may_be_executed()
    }

    fn hear_read(&mut self, head: &ReplyHead, body: Bytes) -> Next {
        let whole = Some(0..body.len());
        match (Session::default().hear(head), head.status) {
            (Heard::Again, _) => self.give_up(CallError::Refused(Status::UnknownOperation)),
            (_, Status::Ok) => self.run.replies.push(body, vec![whole]),
            (_, status) if is_passing(status) => return Next::Repeat,
            (_, status) => self.give_up(CallError::Refused(status)),
        }
        Next::GoOn
    }

    fn executed(&mut self, body: Bytes) {
        let counts = usize::from(!self.is_emptied)..=self.count;
        let ranges = batch::replies(&body).filter(|ranges| counts.contains(&ranges.len()));
        let Some(ranges) = ranges.filter(|_| self.sender.session.is_open()) else {
            // The reply is not that of a batch, so the state machine has treated the batch as one
            // of its own commands.
            return (self.run.replies).fail(self.count, CallError::OutcomeUnknown);
        };
        // Limit the next batch by the size of these replies. If the next batch's replies did not fit, its remaining
        // commands would have to be sent and logged a second time.
        self.count_max = match body.len() > KEPT_BYTES_MAX / 3 {
            true => ranges.len(),
            false => self.count_max.saturating_mul(2),
        };
        self.run.replies.push(body, ranges);
    }

    /// Fails the remaining commands. A command that an attempt may have executed gets `OutcomeUnknown`.
    pub(super) fn give_up(&mut self, error: CallError) {
        if self.sender.session.may_be_executed() {
            (self.run.replies).fail(self.count, CallError::OutcomeUnknown);
        }
        let left = self.run.left();
        self.run.replies.fail(left, error);
    }
}
