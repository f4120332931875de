//! Shares a core's time and memory for reads between senders, however many connections each has.
//!
//! A *sender* is the holder of a certificate. All connections without a certificate form a single sender.
//!
//! - The senders take turns, and so do the queues of each sender.
//! - A holder gets more memory only while the amount that stays free is at least the amount that it already holds (a
//!   dynamic threshold). A single holder therefore gets at most half of a limit, a second holder half of the rest, and
//!   so on.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use net::tls::name::Holder;

use crate::shard::reads::queues::{KINDS, QueueId};

/// The bytes of unanswered requests, and the bytes that are reserved for replies.
#[derive(Clone, Copy, Default)]
pub(super) struct Held {
    pub(super) requests: usize,
    pub(super) replies: usize,
}

#[derive(Default)]
struct Sender {
    /// The sender's queues, in the order of their next steps.
    turns: VecDeque<QueueId>,
    /// The last round in which the sender had a step, and its number of steps in that round.
    steps: (u64, usize),
    held: [Held; KINDS],
}

/// The senders that have queues.
#[derive(Default)]
pub(super) struct Senders {
    all: BTreeMap<Option<Holder>, Sender>,
    /// The sender that had the last step.
    last: Option<Holder>,
    /// The number of the round. No queue has more than one step in a round.
    round: u64,
    /// The totals of all senders, for each kind of queue.
    pub(super) held: [Held; KINDS],
}

impl Senders {
    pub(super) fn add(&mut self, holder: Option<Holder>, id: QueueId) {
        self.all.entry(holder).or_default().turns.push_back(id);
    }

    /// Removes a queue that holds no memory. Unless the caller begins a new round next, that queue must
    /// be the one that had the last step.
    pub(super) fn remove(&mut self, holder: Option<Holder>, id: QueueId) {
        let sender = self.all.get_mut(&holder).expect("it has a queue");
        let at = sender.turns.iter().rposition(|other| *other == id);
        sender.turns.remove(at.expect("it was added"));
        sender.steps.1 = sender.steps.1.saturating_sub(1);
        if sender.turns.is_empty() {
            self.all.remove(&holder);
        }
    }

    /// Returns the queue for the next step, or `None` if all have had theirs in this round.
    pub(super) fn next(&mut self, is_new_round: bool) -> Option<QueueId> {
        self.round += u64::from(is_new_round);
        let steps = |sender: &Sender| match sender.steps {
            (round, steps) if round == self.round => steps,
            _ => 0,
        };
        let later = (self.all).range((Bound::Excluded(self.last), Bound::Unbounded));
        let (&holder, sender) = later
            .chain(&self.all)
            .find(|(_, sender)| steps(sender) < sender.turns.len())?;
        let steps = (self.round, steps(sender) + 1);
        let sender = self.all.get_mut(&holder)?;
        (self.last, sender.steps) = (holder, steps);
        sender.turns.rotate_left(1);
        sender.turns.back().copied()
    }

    /// Changes the memory that a sender holds in its queues of one kind.
    pub(super) fn count(
        &mut self,
        holder: Option<Holder>,
        kind: usize,
        change: impl Fn(&mut Held),
    ) {
        change(&mut self.held[kind]);
        change(&mut self.all.get_mut(&holder).expect("it has a queue").held[kind]);
    }

    /// Returns how much of the memory limits for one kind of queue is unavailable to this sender.
    pub(super) fn denied(&self, holder: Option<Holder>, kind: usize) -> Held {
        let sender = self.all.get(&holder).filter(|_| holder.is_some());
        let own = sender.map_or_else(Held::default, |sender| sender.held[kind]);
        Held {
            requests: self.held[kind].requests + own.requests,
            replies: self.held[kind].replies + own.replies,
        }
    }
}
