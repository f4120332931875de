//! Messages that wait for the next drain, and forwarded reads that wait for the leader's answer: usually none, so one
//! comparison is enough.
//!
//! - Whatever may add a message or an answer goes through `open`, which records that something may wait.
//! - A read that was forwarded to the leader is answered once, or fails at its deadline.

use crate::alarm::Alarm;
use crate::effects::{Effects, ReadAborted};
use crate::ids::{Index, NodeId, ReadId, Time};
use crate::message::Message;
use crate::reads::Forwarded;

/// A replica's waiting messages. The flags are next to the fields that every call uses, the messages elsewhere.
#[derive(Clone, Debug, Default)]
#[repr(C)]
pub(crate) struct Mail {
    /// A message or an answer may wait for the next drain.
    waits: bool,
    /// A forwarded read waits for the leader's answer.
    forwards: bool,
    items: Box<MailItems>,
}

/// The messages themselves.
#[derive(Clone, Debug, Default)]
pub(crate) struct MailItems {
    /// Messages that wait for nothing but the next drain.
    pub(crate) outbox: Vec<(NodeId, Message)>,
    /// Reads that are answered.
    pub(crate) answers: Vec<(ReadId, Result<Index, ReadAborted>)>,
    forwarded: Forwarded,
}

impl Mail {
    /// To add messages.
    pub(crate) fn open(&mut self) -> &mut MailItems {
        self.waits = true;
        &mut self.items
    }

    /// Adds a message.
    pub(crate) fn post(&mut self, to: NodeId, message: Message) {
        self.open().outbox.push((to, message));
    }

    /// Hands everything out.
    #[inline]
    pub(crate) fn hand_out(&mut self, effects: &mut Effects) {
        if self.waits {
            self.waits = false;
            effects.send.append(&mut self.items.outbox);
            effects.reads.append(&mut self.items.answers);
        }
    }

    /// Reads on their way to the leader.
    pub(crate) fn forwarded(&self) -> usize {
        self.items.forwarded.len()
    }

    /// A read was forwarded to the leader, whose answer is awaited until `deadline`.
    pub(crate) fn forward(&mut self, id: ReadId, deadline: Time) {
        self.items.forwarded.push(id, deadline);
        self.forwards = true;
    }

    /// The leader answered a forwarded read. Unknown ones are ignored.
    pub(crate) fn answered(&mut self, id: ReadId, answer: Result<Index, ReadAborted>) {
        if self.items.forwarded.take(id) {
            self.forwards = self.items.forwarded.len() > 0;
            self.open().answers.push((id, answer));
        }
    }

    /// Fails the forwarded reads whose deadline is not after `now`.
    pub(crate) fn expire(&mut self, now: Time) {
        if self.forwards {
            let items = &mut *self.items;
            items.forwarded.expire(now, &mut items.answers);
            self.waits = true;
            self.forwards = items.forwarded.len() > 0;
        }
    }

    /// The deadline of the next forwarded read.
    #[inline]
    pub(crate) fn alarm(&self) -> Alarm {
        if self.forwards {
            let deadline = self.items.forwarded.deadline();
            deadline.map_or(Alarm::NEVER, Alarm::at)
        } else {
            Alarm::NEVER
        }
    }
}
