//! The requests that an attempt sends in each of its steps.

use ledger::instruction::operation;
use ledger::transaction::{CONCEALED, Context, DELEGATE, Reserve, Resolve, TELL, WITHDRAW};
use ledger::transfer::Transfer;
use zerocopy::IntoBytes;

use crate::attempt::{CommitAttempt, Step, is_confidential};
use crate::decisions;
use crate::mutants::{Mutant, is_planted};
use crate::part::Part;
use crate::votes::ASKS_FOR_VOTE;

/// The nanoseconds after which a waiting chain joins the wait queues of its accounts. Most waits end
/// earlier, and then block no other chain. A payment between regions joins at once.
const LINE_AFTER_NS: u64 = 20_000_000;

/// A sub-request from one chain to one of its groups. The coordinator batches it with those of
/// other chains.
pub(crate) struct Question {
    pub(crate) part: usize,
    pub(crate) group: u64,
    pub(crate) operation: u8,
    pub(crate) bytes: Vec<u8>,
}

impl CommitAttempt {
    /// Returns the sub-requests for the current step. `after` is the latest timestamp seen.
    /// `is_behind` says whether an earlier chain of the request comes first in a group.
    pub(crate) fn questions(&self, after: u64, is_behind: impl Fn(u64) -> bool) -> Vec<Question> {
        let only = self.only();
        let polls_gate = self.is_decider_silent && self.order.is_some();
        let question = |(at, part): (usize, &Part)| {
            let is_due = part.is_open() && !part.is_left && only.is_none_or(|only| only == at);
            let reserve = || self.reserve(at, after, is_behind(part.group));
            let resolve = |action| self.resolve(at, action, after, is_behind(part.group));
            match self.step {
                Step::Reserve => (is_due && !part.is_abroad).then(reserve),
                Step::Delegate => (at == self.gate).then(|| resolve(DELEGATE)),
                Step::ReserveAbroad if self.takes_shortcut && at == self.decider => {
                    self.decision_by_vote()
                }
                Step::ReserveAbroad => (is_due && part.is_abroad).then(reserve),
                Step::Gate if at != self.gate => None,
                Step::Gate => Some(resolve(self.broken.map_or(DELEGATE, |_| WITHDRAW))),
                Step::Decide if at == self.decider || is_planted(Mutant::PostsUndecided) => {
                    Some(resolve(self.outcome()))
                }
                Step::Decide => (polls_gate && at == self.gate).then(|| resolve(TELL)),
                Step::Follow => {
                    (part.is_followed() && !part.has_ended()).then(|| resolve(self.outcome()))
                }
                Step::Screen | Step::CheckIds | Step::Done => None,
            }
        };
        self.parts.iter().enumerate().filter_map(question).collect()
    }

    /// Returns the part that must reserve before the others, because it was contended.
    pub(super) fn only(&self) -> Option<usize> {
        let contended = self.order?.contended;
        contended.filter(|at| self.parts[*at].is_open())
    }

    /// Returns the notifications that report the outcome to remote groups after the chain has ended.
    /// They may be lost, because a group's resolver then queries the decider.
    pub(crate) fn news(&self) -> Vec<Question> {
        // A coordinator that finds the chain already posted cannot know whether the remote groups
        // were notified, so it notifies all of them.
        let tells_all = self.broken.is_none() && self.order.is_some();
        let parts = self.parts.iter().enumerate();
        let told = parts.filter(|(_, part)| {
            let may_wait = part.answer.is_some() || tells_all && !part.places.is_empty();
            part.is_abroad && !part.is_left && may_wait && !part.has_ended()
        });
        let told = told.filter(|(_, part)| part.group != crate::address::NOWHERE);
        told.map(|(at, _)| self.resolve(at, self.outcome(), 0, false))
            .collect()
    }

    /// Returns the notifications that keep resolvers from voiding the attempt's local intents. A
    /// payment between regions that awaits its decision is not renewed, so that its age reveals how
    /// long it has waited.
    pub(crate) fn renewals(&self) -> impl Iterator<Item = Question> {
        let renewal = Resolve {
            number: self.number.into(),
            posts: TELL.into(),
            ..Resolve::default().with_flags(Resolve::RENEWS)
        };
        let is_due = self.is_reserving() || self.persists() && self.step < Step::Follow;
        let parts = self.parts.iter().enumerate();
        let held = parts.filter(move |(_, part)| is_due && !part.is_abroad && part.is_reserved());
        held.map(move |(at, _)| self.resolving(at, &renewal))
    }

    /// Returns the resolve action for the chain's current state: 1 to post, or 0 to void.
    fn outcome(&self) -> u32 {
        u32::from(self.broken.is_none())
    }

    pub(super) fn reserve(&self, at: usize, after: u64, follows: bool) -> Question {
        let part = &self.parts[at];
        let mut events: Vec<Transfer> = match part.places.is_empty() {
            true => vec![decisions::event(self.number)],
            false => part
                .places
                .iter()
                .map(|&place| self.events[place])
                .collect(),
        };
        let head = Reserve {
            number: self.number.into(),
            after: part.moment(after).into(),
            first_group: self.parts[self.decider].group.into(),
            events: (events.len() as u32).into(),
            ..Reserve::default()
        };
        let head = head
            .with_context(self.context(at, after, follows))
            .with_outgoing(part.outgoing.len() as u16);
        events.extend(part.outgoing.iter().map(|&place| self.events[place]));
        Question {
            part: at,
            group: part.group,
            operation: operation::RESERVE,
            bytes: [head.as_bytes(), events.as_bytes()].concat(),
        }
    }

    fn context(&self, at: usize, now: u64, follows: bool) -> Context {
        let mut context = Context::default();
        let Some(order) = self.order else {
            return context;
        };
        context.fingerprint.set(order.fingerprint);
        if at == self.gate && self.decider != self.gate {
            context.flags |= Context::GATE;
        }
        if follows && !is_planted(Mutant::ChainsOvertake) {
            context.flags |= Context::FOLLOWS;
        }
        if !self.parts[at].is_abroad {
            context.flags |= Context::AT_HOME | order.flags;
        } else if self.takes_shortcut && at != self.decider {
            context.flags |= ASKS_FOR_VOTE;
        }
        let has_waited = |since: &u64| self.across.is_some() || now >= since + LINE_AFTER_NS;
        if let Some(since) = order.waits_since.filter(has_waited) {
            context = context.waiting_since(since);
        }
        if self.across.is_some() {
            context.gate.set(self.parts[self.gate].group);
            let with_events = self.parts.iter().filter(|part| !part.places.is_empty());
            context.groups.set(with_events.count() as u16);
        }
        // A record can store only one partner. If there are several, the transaction number selects
        // one, so that each partner is recorded by some transactions.
        let partners = || {
            self.parts
                .iter()
                .filter(|part| part.is_abroad && !part.places.is_empty())
        };
        let turn = (self.number >> 32) as usize % partners().count().max(1);
        if let Some(partner) = partners().nth(turn).filter(|_| !self.parts[at].is_abroad) {
            context.partner.set(partner.group);
        }
        context
    }

    fn resolve(&self, at: usize, action: u32, after: u64, defers: bool) -> Question {
        let (event, status) = self.broken.unwrap_or_default();
        let part = &self.parts[at];
        let mut resolve = Resolve {
            number: self.number.into(),
            after: part.moment(after).into(),
            posts: action.into(),
            event: (event as u32).into(),
            status: status.into(),
            ..Resolve::default()
        };
        let is_ordered = self.order.is_some() && !part.is_abroad && self.step < Step::Follow;
        if is_ordered && !is_planted(Mutant::PostsOutOfOrder) {
            resolve = resolve.with_flags(if defers {
                Resolve::DEFERS
            } else {
                Resolve::FOLLOWS
            });
        }
        let is_third_party = part.is_abroad && !part.places.contains(&event);
        if self.order.is_some() && is_third_party && is_confidential(status) {
            (resolve.event, resolve.status) = (0.into(), CONCEALED.into());
        } else if self.order.is_some() && status != 0 {
            resolve = resolve.blaming(&self.events[event]);
        }
        self.resolving(at, &resolve)
    }

    pub(super) fn resolving(&self, at: usize, resolve: &Resolve) -> Question {
        Question {
            part: at,
            group: self.parts[at].group,
            operation: operation::RESOLVE,
            bytes: resolve.as_bytes().to_vec(),
        }
    }
}
