//! A replica's outbox, and the reads that it has forwarded to the leader.
//!
//! Both are usually empty, so a flag for each lets `Raft::drain` skip them without touching their
//! memory.
//!
//! - Code that adds a message or a read result goes through `open`, which sets the outbox's flag.
//! - A forwarded read is answered once, or fails at its deadline.

use crate::alarm::Alarm;
use crate::effects::{Effects, ReadAborted};
use crate::message::Message;
use crate::reads::Forwarded;
use machine::ids::{Index, NodeId, ReadId, Time};

/// A replica's outbox and forwarded reads. The flags are stored inline with the replica's hot
/// fields, and the lists are on the heap.
#[derive(Clone, Debug, Default)]
#[repr(C)]
pub(crate) struct Mail {
    /// True if a message or a read result may be waiting for the next drain.
    waits: bool,
    /// True if a forwarded read is waiting for the leader's answer.
    forwards: bool,
    items: Box<MailItems>,
}

/// The heap-allocated lists of a `Mail`.
#[derive(Clone, Debug, Default)]
pub(crate) struct MailItems {
    /// The messages that the next drain sends.
    pub(crate) outbox: Vec<(NodeId, Message)>,
    /// The read results that the next drain reports.
    pub(crate) answers: Vec<(ReadId, Result<Index, ReadAborted>)>,
    forwarded: Forwarded,
}

impl Mail {
    /// Returns the lists for adding to them, and marks them for the next drain.
    pub(crate) fn open(&mut self) -> &mut MailItems {
        self.waits = true;
        &mut self.items
    }

    pub(crate) fn post(&mut self, to: NodeId, message: Message) {
        self.open().outbox.push((to, message));
    }

    /// Moves all queued messages and read results into `effects`.
    #[inline]
    pub(crate) fn hand_out(&mut self, effects: &mut Effects) {
        if self.waits {
            self.waits = false;
            effects.send.append(&mut self.items.outbox);
            effects.reads.append(&mut self.items.answers);
        }
    }

    /// Returns the number of forwarded reads that wait for the leader's answer.
    pub(crate) fn forwarded(&self) -> usize {
        self.items.forwarded.len()
    }

    /// Records that a read was forwarded to the leader. It fails unless the answer arrives before
    /// `deadline`.
    pub(crate) fn forward(&mut self, id: ReadId, deadline: Time) {
        self.items.forwarded.push(id, deadline);
        self.forwards = true;
    }

    /// Completes a forwarded read with the leader's answer. An unknown id is ignored.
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

    /// Returns the earliest deadline of the forwarded reads.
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
