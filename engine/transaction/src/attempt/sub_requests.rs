//! The requests that an attempt sends in each of its steps.

use ledger::instruction::operation;
use ledger::pieces;
use ledger::transaction::{CONCEALED, Context, DELEGATE, Reserve, Resolve, TELL, WITHDRAW};
use ledger::transfer::{Transfer, TransferFlags};
use zerocopy::IntoBytes;

use crate::attempt::{CommitAttempt, CommitStep, is_confidential};
use crate::decisions;
use crate::mutants::{Mutant, is_planted};
use crate::part::Part;
use crate::votes::REQUESTS_VOTE;

/// The nanoseconds after which a waiting chain joins the wait queues of its accounts. Most waits end earlier, and so
/// never block another chain. A payment between regions joins the queues at once.
const QUEUE_AFTER_NS: u64 = 20_000_000;

/// A sub-request from one chain to one of its groups. The coordinator batches it with those of
/// other chains.
pub(crate) struct SubRequest {
    pub(crate) part: usize,
    pub(crate) group: u64,
    pub(crate) operation: u8,
    pub(crate) bytes: Vec<u8>,
}

impl CommitAttempt {
    /// Returns the sub-requests for the current step. `after` is the latest timestamp seen.
    /// `is_behind` says whether an earlier chain of the request comes first in a group.
    pub(crate) fn sub_requests(
        &self,
        after: u64,
        is_behind: impl Fn(u64) -> bool,
    ) -> Vec<SubRequest> {
        let only = self.only();
        let sub_request = |(at, part): (usize, &Part)| {
            let is_due = part.is_open() && !part.is_left && only.is_none_or(|only| only == at);
            let reserve = || self.reserve(at, after, is_behind(part.group));
            let resolve = |action| self.resolve(at, action, after, is_behind(part.group));
            match self.step {
                CommitStep::Reserve if self.announces(at) => is_due.then(|| self.announcement(at)),
                CommitStep::Reserve => {
                    (is_due && !part.is_remote && !self.awaits_others(at)).then(reserve)
                }
                CommitStep::Delegate => (at == self.home_part).then(|| resolve(DELEGATE)),
                CommitStep::ReserveRemote if self.takes_shortcut && at == self.decider => {
                    self.decision_by_vote()
                }
                CommitStep::ReserveRemote => (is_due && part.is_remote).then(reserve),
                CommitStep::HomeGroup if at != self.home_part => None,
                CommitStep::HomeGroup => {
                    Some(resolve(self.abort_reason.map_or(DELEGATE, |_| WITHDRAW)))
                }
                CommitStep::Decide if at == self.decider || is_planted(Mutant::PostsUndecided) => {
                    Some(resolve(self.outcome()))
                }
                CommitStep::Decide => {
                    (self.is_decider_silent && at == self.home_part).then(|| resolve(TELL))
                }
                CommitStep::Follow => {
                    (part.is_followed() && !part.has_ended()).then(|| resolve(self.outcome()))
                }
                CommitStep::Screen
                | CommitStep::CheckIds
                | CommitStep::Examine
                | CommitStep::Done => None,
            }
        };
        self.parts
            .iter()
            .enumerate()
            .filter_map(sub_request)
            .collect()
    }

    /// Returns whether this part is the last agent (the deciding group, which votes last), and another
    /// part has not answered yet.
    fn awaits_others(&self, at: usize) -> bool {
        (self.before_last_agent(at)).is_some_and(|mut others| others.any(Part::is_open))
    }

    /// Returns whether this part is the last agent, and all others have reserved valid events and
    /// wait for its decision.
    fn decides_at_once(&self, at: usize) -> bool {
        let has_agreed = |part: &Part| {
            part.is_reserved()
                && part.decider() == Some(self.parts[at].group)
                && (part.failed_event().is_none() || is_planted(Mutant::LastAgentOverrules))
        };
        (self.before_last_agent(at)).is_some_and(|mut others| others.all(has_agreed))
    }

    /// Returns the part that must reserve before the others, because another transaction held its ids in an earlier
    /// attempt.
    pub(super) fn only(&self) -> Option<usize> {
        let contended = self.intents.contended;
        contended.filter(|at| self.parts[*at].is_open())
    }

    /// Returns the notifications that report the outcome to remote groups after the chain has ended.
    /// Losing one does no harm, because the group's resolver then queries the decider.
    pub(crate) fn notifications(&self) -> Vec<SubRequest> {
        // A coordinator that finds the chain already posted cannot know whether the remote groups
        // were notified, so it notifies all of them.
        let notifies_all = self.abort_reason.is_none();
        let parts = self.parts.iter().enumerate();
        let notified = parts.filter(|(_, part)| {
            let may_wait = part.answer.is_some() || notifies_all && !part.positions.is_empty();
            part.is_remote && !part.is_left && may_wait && !part.has_ended()
        });
        let notified = notified.filter(|(_, part)| part.group != crate::address::NOWHERE);
        notified
            .map(|(at, _)| self.resolve(at, self.outcome(), 0, false))
            .collect()
    }

    /// Returns the notifications that renew the attempt's local intents, so that resolvers do not void them.
    ///
    /// A payment between regions is not renewed while it awaits its decision, so that its age shows how long it has
    /// waited.
    pub(crate) fn renewals(&self) -> impl Iterator<Item = SubRequest> {
        let renewal = Resolve {
            number: self.number.into(),
            posts: TELL.into(),
            ..Resolve::default().with_flags(Resolve::RENEWS)
        };
        let is_due = self.is_reserving() || self.persists() && self.step < CommitStep::Follow;
        let parts = self.parts.iter().enumerate();
        let held = parts.filter(move |(_, part)| is_due && !part.is_remote && part.is_reserved());
        held.map(move |(at, _)| self.resolving(at, &renewal))
    }

    /// Returns the resolve action for the chain's current state: 1 to post, or 0 to void.
    fn outcome(&self) -> u32 {
        u32::from(self.abort_reason.is_none())
    }

    pub(super) fn reserve(&self, at: usize, after: u64, follows: bool) -> SubRequest {
        let part = &self.parts[at];
        let decision = (part.positions.is_empty()).then(|| decisions::event(self.number));
        let own = part.positions.len().max(1);
        let head = Reserve {
            number: self.number.into(),
            after: part.after_to_send(after).into(),
            first_group: self.parts[self.decider].group.into(),
            events: (own as u32).into(),
            ..Reserve::default()
        };
        let head = head
            .with_context(self.context(at, after, follows))
            .with_outgoing(part.outgoing.len() as u16);
        let events = own + part.outgoing.len();
        let mut bytes = Vec::with_capacity(size_of_val(&head) + events * size_of::<Transfer>());
        bytes.extend_from_slice(head.as_bytes());
        bytes.extend_from_slice(decision.as_slice().as_bytes());
        for &position in part.positions.iter().chain(&part.outgoing) {
            bytes.extend_from_slice(self.events[position].as_bytes());
        }
        SubRequest {
            part: at,
            group: part.group,
            operation: operation::RESERVE,
            bytes,
        }
    }

    fn context(&self, at: usize, now: u64, follows: bool) -> Context {
        let (mut context, intents) = (Context::default(), &self.intents);
        context.fingerprint.set(intents.fingerprint);
        if at == self.home_part && self.decider != self.home_part {
            context.flags |= Context::GATE;
        }
        if self.decides_at_once(at) {
            context.flags |= Context::LAST_AGENT;
        }
        if follows && !is_planted(Mutant::ChainsOvertake) {
            context.flags |= Context::FOLLOWS;
        }
        if !self.parts[at].is_remote {
            context.flags |= Context::AT_HOME | intents.flags;
        } else if self.takes_shortcut && at != self.decider {
            context.flags |= REQUESTS_VOTE;
        }
        let has_waited = |since: &u64| self.across.is_some() || now >= since + QUEUE_AFTER_NS;
        if let Some(since) = intents.waits_since.filter(has_waited) {
            context = context.waiting_since(since);
        }
        if self.across.is_some() {
            context.gate.set(self.parts[self.home_part].group);
            let with_events = self.parts.iter().filter(|part| !part.positions.is_empty());
            context.groups.set(with_events.count() as u16);
        } else if self.has_accounts() && self.links_groups() {
            context.groups.set(self.parts.len() as u16);
        }
        // A group's record of the transaction can name only one partner, which is a remote group that is later checked
        // for data loss. If the chain has several remote groups, the transaction number selects the partner, so that
        // every remote group is checked for some transactions.
        let partners = || {
            self.parts
                .iter()
                .filter(|part| part.is_remote && !part.positions.is_empty())
        };
        let turn = (self.number >> 32) as usize % partners().count().max(1);
        if let Some(partner) = partners().nth(turn).filter(|_| !self.parts[at].is_remote) {
            context.partner.set(partner.group);
        }
        context
    }

    /// Returns whether some event is linked to a following event in another group. Accounts have the flag `linked` at
    /// the same offset as transfers.
    fn links_groups(&self) -> bool {
        let leaves = |part: &Part| {
            let mut runs = part.positions.chunk_by(|one, next| one + 1 == *next);
            runs.any(|run| {
                self.events[run[run.len() - 1]]
                    .flags()
                    .has(TransferFlags::LINKED)
            })
        };
        self.parts.len() > 1 && self.parts.iter().any(leaves)
    }

    fn resolve(&self, at: usize, action: u32, after: u64, defers: bool) -> SubRequest {
        let (event, status) = self.abort_reason.unwrap_or_default();
        let part = &self.parts[at];
        let mut resolve = Resolve {
            number: self.number.into(),
            after: part.after_to_send(after).into(),
            posts: action.into(),
            event: (event as u32).into(),
            status: status.into(),
            ..Resolve::default()
        };
        let is_ordered = !part.is_remote && self.step < CommitStep::Follow;
        if is_ordered && !is_planted(Mutant::PostsOutOfOrder) {
            resolve = resolve.with_flags(if defers {
                Resolve::DEFERS
            } else {
                Resolve::FOLLOWS
            });
        }
        let is_third_party = part.is_remote && !part.positions.contains(&event);
        // A reader of the log could use the hash of an account's attachment to test guesses of its text.
        let is_personal =
            || self.intents.flags & Context::ACCOUNTS != 0 && pieces::is_piece(&self.events[event]);
        if is_third_party && is_confidential(status) {
            (resolve.event, resolve.status) = (0.into(), CONCEALED.into());
        } else if status != 0 && !is_personal() {
            resolve = resolve.blaming(&self.events[event]);
        }
        self.resolving(at, &resolve)
    }

    pub(super) fn resolving(&self, at: usize, resolve: &Resolve) -> SubRequest {
        SubRequest {
            part: at,
            group: self.parts[at].group,
            operation: operation::RESOLVE,
            bytes: resolve.as_bytes().to_vec(),
        }
    }
}
