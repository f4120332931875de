//! The coordinator's state machine for one attempt at the two-phase commit of one chain.
//!
//! Several coordinators may run the same attempt at once. Each of them therefore takes the outcome
//! from a group's record, and never from its own intention.
//!
//! ```text
//! Reserve --> ReserveRemote --> HomeGroup --> Decide --> Follow --> Done
//! Reserve --> Delegate --> ReserveRemote --------------> Follow --> Done     (the shortcut)
//! Reserve (the others) --> Reserve (the decider) ------> Follow --> Done     (the last agent)
//! Screen --> Reserve --> CheckIds --> Examine --> Decide --> Follow --> Done (checked ids)
//! Reserve (the others) --> CheckIds --> Reserve (the decider) --> Follow     (both)
//! ```
//!
//! `Screen` applies only to chains of accounts, and `Examine` only to the events for which `CheckIds` has found a
//! possible conflict. A payment between regions first checks its ids, and then continues as in the first two lines of
//! the diagram.
//!
//! The *home group* is the chain's first group in the client's region. The ledger's interface calls that group the
//! *gate*. The *last agent* is a deciding group that votes after all others. On the *shortcut*, the payee's region
//! sends its vote straight to the deciding group. Each group prepares its part as an *intent*, whose events are
//! validated but not executed. A chain goes through the step `HomeGroup` if another cluster decides, or if the chain is
//! aborted before the home group has reserved. A chain starts another attempt if, and only if, the home group's record
//! says [`RESTARTED`] or shows that a resolver has voided the attempt. All coordinators of a request therefore agree on
//! whether the chain has ended.

mod id_checks;
mod intents;
mod rerouting;
mod shortcut;
mod sub_requests;

use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transaction::{Answer, CONCEALED, HELD, State};
pub(crate) use ledger::transaction::{MOVED, RESTARTED};
use ledger::transfer::Transfer;

use self::id_checks::{Announced, IdChecks};
pub(crate) use self::intents::IntentState;
pub(crate) use self::sub_requests::SubRequest;
use crate::mutants::{Mutant, is_planted};
use crate::part::Part;
use crate::sequence::Across;
use crate::{Garbled, address};

/// The number of "busy" answers from local groups after which a chain fails. With the pauses
/// between retries, they take a few seconds.
const BUSY_MAX: u32 = 2_000;
/// The number of "busy" answers from remote groups after which a chain fails. It is low because
/// each retry costs a round trip between regions.
const BUSY_REMOTE_MAX: u32 = 20;
/// The number of rounds for which an attempt keeps its reservations while another transaction holds its ids.
///
/// These rounds take about a third of a second. The attempt must release its reservations long before a resolver
/// considers it abandoned.
const HELD_ROUNDS_MAX: u32 = 8;
/// Replaces `HELD_ROUNDS_MAX` for an attempt that is in the wait queue of an account in another region.
///
/// The limit is low because an older payment in the opposite direction may be waiting for this attempt. A restart costs
/// little, since the chain keeps its position in the queue.
const IN_QUEUE_ROUNDS_MAX: u32 = 1;
/// The status of a chain that is aborted although none of its events violated a rule.
pub(crate) const GIVEN_UP: u32 = CreateTransferStatus::PendingTransferExpired.number();
/// The status of a chain that posts or voids an expired pending transfer. Clients see it as
/// `pending_transfer_expired`, but the records must distinguish it from [`GIVEN_UP`].
pub(crate) const EXPIRED_PENDING: u32 = 1105;

/// The status that ends a combined attempt (all chains of a request as one transaction) if the request must be split at
/// the failed event. Clients never see it.
const SPLIT: u32 = 1107;

/// Returns whether a status reveals something about a customer. Only the client's region and the failed event's region
/// may learn such a status.
pub(crate) fn is_confidential(status: u32) -> bool {
    ![0, GIVEN_UP, RESTARTED, MOVED].contains(&status) && !is_planted(Mutant::CauseTravels)
}

/// The phase of the two-phase commit that an attempt is in.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CommitStep {
    /// The other groups are queried for the ids of the chain's accounts first, so that a chain that is certain to fail
    /// leaves no record.
    Screen,
    /// The groups of the client's region reserve their events.
    Reserve,
    /// After the reservation, the other groups are queried for the chain's ids. If two chains race for an id, at least
    /// one of them then sees the other.
    CheckIds,
    /// All groups report in detail on the events for which `CheckIds` has found a possible conflict.
    Examine,
    /// The home group hands the decision over to the decision cluster before any request goes to a
    /// remote region. This step is used if the payee votes directly (the shortcut).
    Delegate,
    /// The groups of remote regions reserve their events. If the payee votes directly, the deciding
    /// group decides in the same round.
    ReserveRemote,
    /// The home group (the chain's first local group) records one of two things: that it hands the decision over to the
    /// deciding group, or that the transaction is withdrawn (aborted before the handover).
    HomeGroup,
    /// The deciding group posts or voids its part, which is the commit point.
    Decide,
    /// The other local groups apply the decision. Remote groups are notified later, and nobody
    /// waits for their answers.
    Follow,
    Done,
}

/// The backoff before the next round of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Backoff {
    No,
    /// A table in the group's ledger is full, so the coordinator retries after a short pause, a limited
    /// number of times.
    Briefly,
    /// The chain has this position in an account's wait queue, and that queue is advancing. The pause
    /// is proportional to the position.
    InQueue(u32),
    /// The chain waits for another coordinator or a resolver, so the pause grows exponentially.
    Exponential,
}

/// The reason why a chain failed: the index of the failed event, and its status.
type Reason = (usize, u32);

/// The coordinator's state for the current attempt of one chain.
pub(crate) struct CommitAttempt {
    number: u128,
    events: Vec<Transfer>,
    across: Option<Across>,
    parts: Vec<Part>,
    /// The index in `parts` of the home group, which is the first group in the client's region.
    home_part: usize,
    /// The index in `parts` of the deciding group.
    decider: usize,
    /// True if the groups have recorded a different decider than this coordinator chose.
    is_redirected: bool,
    /// True if the decider did not respond to the request to decide.
    is_decider_silent: bool,
    /// True while the payee's region is to send its vote straight to the deciding group.
    takes_shortcut: bool,
    step: CommitStep,
    /// The reason for aborting the chain, or `None` while it can still be posted.
    abort_reason: Option<Reason>,
    busy: u32,
    held_rounds: u32,
    intents: IntentState,
    checks: IdChecks,
    /// The group that keeps each event's ledger. This is set only if some event was sent to a different group, namely
    /// the group that has the event's pending transfer.
    routed_groups: Option<Vec<u64>>,
}

impl CommitAttempt {
    /// Creates an attempt of a chain. `groups` has the group of each event. If the chain is not closed (its last event
    /// is flagged `linked`), `groups` omits that last event, because no group needs to see it.
    pub(crate) fn new(
        number: u128,
        events: Vec<Transfer>,
        groups: &[u64],
        across: Option<Across>,
        intents: IntentState,
    ) -> Self {
        let mut parts: Vec<Part> = Vec::new();
        for (position, &group) in groups.iter().enumerate() {
            match parts.iter_mut().find(|part| part.group == group) {
                Some(part) => part.positions.push(position),
                None => parts.push(Part::new(group, vec![position], across)),
            }
        }
        let home_part = parts.iter().position(|part| !part.is_remote);
        let home_part = home_part.expect("a chain has an event at home");
        let mut attempt = Self {
            number,
            events,
            across,
            parts,
            home_part,
            decider: home_part,
            is_redirected: false,
            is_decider_silent: false,
            takes_shortcut: false,
            step: CommitStep::Reserve,
            abort_reason: None,
            busy: 0,
            held_rounds: 0,
            intents,
            checks: IdChecks::default(),
            routed_groups: None,
        };
        if let Some(decider) = across.and_then(|across| across.decider) {
            attempt.decides(decider);
        }
        attempt.with_outgoing()
    }

    /// Makes this group the decider. If it has no events in the chain, it is added as a part that
    /// only records the decision.
    fn decides(&mut self, group: u64) {
        let known = self.parts.iter().position(|part| part.group == group);
        self.decider = known.unwrap_or_else(|| {
            self.parts.push(Part {
                is_remote: true,
                ..Part::new(group, Vec::new(), None)
            });
            self.parts.len() - 1
        });
    }

    pub(crate) fn is_done(&self) -> bool {
        self.step == CommitStep::Done
    }

    pub(crate) fn is_remote(&self, part: usize) -> bool {
        self.parts[part].is_remote
    }

    fn local_parts(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|part| !part.is_remote)
    }

    fn is_reserving(&self) -> bool {
        matches!(
            self.step,
            CommitStep::Reserve
                | CommitStep::CheckIds
                | CommitStep::Examine
                | CommitStep::ReserveRemote
        )
    }

    /// Records the answer of the part with index `at`, and returns the backoff for the next round.
    pub(crate) fn answered(&mut self, at: usize, answer: Answer) -> Result<Backoff, Garbled> {
        let state = State::from_number(answer.state.get()).ok_or(Garbled)?;
        if state != State::Reserved && self.declines(at) {
            return Ok(Backoff::No);
        }
        let (step, is_reserving) = (self.step, self.is_reserving());
        let reserved_at = self.parts[self.home_part]
            .answer
            .map(|answer| answer.timestamp.get());
        let part = self.parts.get_mut(at).ok_or(Garbled)?;
        if is_reserving && state == State::Busy {
            let intents = &mut self.intents;
            intents.is_blocked = true;
            // The chain may only be waiting for earlier chains of its own request.
            if !intents.is_first {
                return Ok(Backoff::No);
            }
            if answer.status == HELD && !intents.is_combined {
                let since = if part.is_remote {
                    reserved_at
                } else {
                    Some(answer.timestamp.get())
                };
                intents.waits_since = intents.waits_since.or(since);
            }
        }
        if is_reserving {
            part.is_held = state == State::Busy && answer.status.get() == HELD;
            part.is_queued = part.is_held && answer.event > 0;
        }
        if state == State::Busy {
            let position = answer.event.get();
            let is_queued = is_reserving && part.is_queued && !part.is_remote;
            let wait = self.busy(at);
            return Ok(if is_queued {
                Backoff::InQueue(position)
            } else {
                wait
            });
        }
        part.answer = Some(answer);
        if state == State::Unknown {
            match step {
                // "Unknown" is not a valid answer to a reserve request, so it is treated as no
                // answer.
                CommitStep::ReserveRemote => self.timed_out(at, &mut Vec::new()),
                // The group has lost its data, including the reservation, so it can no longer post.
                CommitStep::Delegate | CommitStep::HomeGroup | CommitStep::Decide => {
                    self.abort_reason.get_or_insert((0, GIVEN_UP));
                }
                CommitStep::Follow => part.is_left = true,
                CommitStep::Screen
                | CommitStep::Reserve
                | CommitStep::CheckIds
                | CommitStep::Examine
                | CommitStep::Done => {}
            }
        }
        Ok(Backoff::No)
    }

    /// Counts a "busy" answer and returns the backoff. After too many such answers, it aborts or
    /// restarts the attempt.
    fn busy(&mut self, at: usize) -> Backoff {
        if !self.is_reserving() {
            return Backoff::Exponential;
        }
        let part = &mut self.parts[at];
        self.busy += u32::from(!part.is_held);
        let status = match (part.is_held, part.is_remote) {
            // The ids may be held by a retry of this same chain, which may yet be posted. Reporting
            // a failure could then be wrong, so the chain keeps waiting.
            (true, false) => is_planted(Mutant::HolderNotAwaited).then_some(GIVEN_UP),
            (true, true) if part.is_queued => {
                (self.held_rounds > IN_QUEUE_ROUNDS_MAX).then_some(RESTARTED)
            }
            (true, true) => (self.held_rounds > HELD_ROUNDS_MAX).then_some(RESTARTED),
            (false, false) => (self.busy > BUSY_MAX).then_some(GIVEN_UP),
            (false, true) => (self.busy > BUSY_REMOTE_MAX).then_some(GIVEN_UP),
        };
        if let Some(status) = status {
            self.abort_reason
                .get_or_insert((part.first_position(), status));
            part.answer = Some(Answer::default());
        }
        match part.is_held {
            true => Backoff::Exponential,
            false => Backoff::Briefly,
        }
    }

    /// Handles a timeout of a remote group.
    ///
    /// The timeout aborts an attempt that is still reserving. If the group did reserve, the decision will release that
    /// reservation. An unresponsive decider is removed from `deciders`, so that later attempts of this request choose
    /// another decider.
    pub(crate) fn timed_out(&mut self, at: usize, deciders: &mut Vec<u64>) {
        self.is_decider_silent |= self.step == CommitStep::Decide;
        if self.step != CommitStep::ReserveRemote {
            return;
        }
        let part = &mut self.parts[at];
        part.answer = Some(Answer::default());
        if is_planted(Mutant::SilenceIsConsent) {
            return;
        }
        let mut status = GIVEN_UP;
        if at == self.decider {
            deciders.retain(|decider| *decider != part.group);
            if !deciders.is_empty() && !is_planted(Mutant::SilentDeciderKept) {
                status = RESTARTED;
            }
        }
        part.is_silent = status == GIVEN_UP;
        // A restart with another decider is pointless if a region with events is unresponsive too. That region's
        // failure therefore takes precedence.
        if self
            .abort_reason
            .is_none_or(|(_, status)| status == RESTARTED)
        {
            self.abort_reason = Some((part.first_position(), status));
        }
    }

    /// Chooses the next step after all answers of a round have arrived. The step stays the same if
    /// a group was busy.
    pub(crate) fn advance(&mut self) {
        let next = match self.step {
            CommitStep::Reserve => self.after_local_reserve(),
            CommitStep::Delegate => self.after_delegating(),
            CommitStep::ReserveRemote => self.after_vote().or_else(|| self.after_remote_reserve()),
            CommitStep::HomeGroup => self.after_home_group(),
            CommitStep::Decide => self.outcome_at(self.decider).or_else(|| {
                // This coordinator may be unable to reach the decider. A resolver may have reached the decider
                // meanwhile, and applied the outcome at the home group.
                self.outcome_at(self.home_part)
            }),
            CommitStep::Screen
            | CommitStep::CheckIds
            | CommitStep::Examine
            | CommitStep::Follow
            | CommitStep::Done => None,
        };
        self.enter(next.unwrap_or(self.step));
    }

    fn enter(&mut self, step: CommitStep) {
        if matches!(step, CommitStep::Delegate | CommitStep::HomeGroup) {
            // Discard the home group's earlier answer. Only a new answer proves that the group has withdrawn the
            // transaction or handed it to the decider.
            self.parts[self.home_part].answer = None;
        }
        self.step = step;
        if self.step == CommitStep::Follow {
            let mut followed = self.parts.iter().filter(|part| part.is_followed());
            if followed.all(Part::has_ended) || is_planted(Mutant::FollowForgotten) {
                self.step = CommitStep::Done;
                self.adopt_cause_from_home_group();
            }
        }
    }

    /// Returns the step that follows the local groups' answers to the reserve requests, or `None` to
    /// repeat the requests.
    fn after_local_reserve(&mut self) -> Option<CommitStep> {
        if self.local_parts().any(|part| part.answer.is_none()) {
            let held = self.gives_way()?;
            self.abort_reason.get_or_insert((held, RESTARTED));
        }
        self.abort_reason = self.failure();
        self.adopt_recorded_decider();
        if let Some(part) = self
            .parts
            .iter()
            .find(|part| part.group == address::NOWHERE)
        {
            let status = CreateTransferStatus::DebitAccountNotFound.number();
            self.abort_reason
                .get_or_insert((part.first_position(), status));
        }
        if self.intents.is_last {
            let remote = self.parts.iter().find(|part| part.is_remote);
            self.abort_reason
                .get_or_insert((remote.map_or(0, Part::first_position), GIVEN_UP));
        }
        if self.needs_check() {
            self.held_rounds = 0;
            return Some(CommitStep::CheckIds);
        }
        Some(self.after_validation())
    }

    /// Returns the step that follows once the result of every local event is known.
    fn after_validation(&mut self) -> CommitStep {
        let is_valid = self.abort_reason.is_none() && self.local_parts().all(Part::is_reserved);
        if is_valid && self.announces(self.decider) {
            self.checks.announced = Announced::Checked;
            self.parts[self.decider].answer = None;
            return CommitStep::Reserve;
        }
        if is_valid && self.across.is_some() {
            // The counters restart, because remote regions have separate retry limits.
            (self.busy, self.held_rounds) = (0, 0);
            return self.first_remote_step();
        }
        self.after_reserving()
    }

    /// Decides whether this attempt must release its reservations and restart, because another transaction holds the
    /// ids of one of its parts. If so, returns the first event of that part.
    ///
    /// Two requests for the same ids may each have reserved in a different group. To avoid a
    /// deadlock, an attempt waits only for groups with higher addresses than all groups in which it
    /// has reserved (wait-die).
    fn gives_way(&mut self) -> Option<usize> {
        let held = self.local_parts().filter(|part| part.is_held);
        let (group, position) = held.map(|part| (part.group, part.first_position())).min()?;
        if self.intents.is_combined {
            self.held_rounds += HELD_ROUNDS_MAX / 2;
            return (self.held_rounds > HELD_ROUNDS_MAX).then_some(position);
        }
        let reserved = self.local_parts().filter(|part| part.is_reserved());
        let highest = reserved.map(|part| part.group).max()?;
        self.held_rounds += 1;
        (highest > group || self.held_rounds > HELD_ROUNDS_MAX).then_some(position)
    }

    /// Returns the step that follows the remote groups' answers to the reserve requests, or `None` to
    /// repeat the requests.
    fn after_remote_reserve(&mut self) -> Option<CommitStep> {
        let mut participants = self.parts.iter().filter(|part| !part.is_left);
        if participants.any(|part| part.answer.is_none()) {
            self.held_rounds += u32::from(self.parts.iter().any(|part| part.is_held));
            return None;
        }
        self.abort_reason = self.failure();
        self.adopt_recorded_decider();
        Some(self.after_reserving())
    }

    /// Returns the next step after the home group was asked to hand the transaction to the decider or
    /// to withdraw it. Returns `None` to repeat that request.
    fn after_home_group(&mut self) -> Option<CommitStep> {
        if !self.parts[self.home_part].is_reserved() {
            return self.outcome_at(self.home_part);
        }
        self.adopt_recorded_decider();
        Some(CommitStep::Decide)
    }

    /// Adopts the outcome that a part's group has recorded, even if this coordinator requested a different outcome.
    /// Returns `None` if the part has not ended.
    fn outcome_at(&mut self, at: usize) -> Option<CommitStep> {
        self.abort_reason = match self.parts[at].state()? {
            State::Posted => None,
            State::Void | State::Refused => {
                self.reason().or(self.abort_reason).or(Some((0, GIVEN_UP)))
            }
            State::Unknown | State::Reserved | State::Busy => return None,
        };
        Some(CommitStep::Follow)
    }

    /// Returns the step after the reserve phase. That is `Follow` if the outcome is already known, and otherwise a step
    /// that obtains the decision.
    fn after_reserving(&mut self) -> CommitStep {
        // A remote group's outcome is trusted only if that group is the decider.
        let counts = |at: usize, part: &Part| !part.is_remote || at == self.decider;
        let mut parts = self.parts.iter().enumerate();
        if parts.any(|(at, part)| counts(at, part) && part.state() == Some(State::Posted)) {
            self.abort_reason = None;
        }
        let home_part = &self.parts[self.home_part];
        let step = match home_part.state() {
            // The home group's record belongs to a different chain with the same number, so it says
            // nothing about the other parts.
            Some(State::Refused) if home_part.status() == RESTARTED => CommitStep::Done,
            _ if home_part.has_outcome() => CommitStep::Follow,
            Some(State::Reserved) if self.decider == self.home_part => CommitStep::Decide,
            _ => CommitStep::HomeGroup,
        };
        if is_planted(Mutant::PostsOnOneYes) && step == CommitStep::Decide {
            self.abort_reason = None;
        }
        step
    }

    /// Adopts the decider that the groups have recorded, and aborts the attempt if they disagree.
    ///
    /// A group keeps the first decider that it is given. That choice may come from another coordinator with a different
    /// map of regions. Only that decider may end the transaction, so a transaction whose groups recorded different
    /// deciders cannot be posted.
    fn adopt_recorded_decider(&mut self) {
        let first = self.local_parts().find(|part| part.is_reserved());
        let recorded = first.and_then(Part::decider);
        let Some(recorded) = recorded.filter(|_| !is_planted(Mutant::DeciderForgotten)) else {
            return;
        };
        let decider = self.own_name_of(recorded);
        if self.parts[self.decider].group != decider {
            let former = &mut self.parts[self.decider];
            former.is_left |= former.positions.is_empty();
            self.decides(decider);
            self.is_redirected = true;
        }
        let mut differs = (address::cluster(recorded) != 0) != self.across.is_some();
        for part in &mut self.parts {
            if part.is_reserved() && part.decider() != Some(recorded) {
                // The home group withdraws the transaction, and this part must learn of that.
                part.is_left = false;
                differs = true;
            }
        }
        if differs {
            self.abort_reason.get_or_insert((0, RESTARTED));
        }
    }

    /// Returns a group's address in the form that this chain uses. A local group's address may be
    /// written with or without its cluster.
    fn own_name_of(&self, group: u64) -> u64 {
        let is_local = [0, address::owner(self.number)].contains(&address::cluster(group));
        let is_it = |part: &&Part| is_local && address::group(part.group) == address::group(group);
        self.local_parts()
            .find(is_it)
            .map_or(group, |part| part.group)
    }

    /// Returns the reason for aborting the attempt after the groups have answered, if there is one.
    fn failure(&self) -> Option<Reason> {
        // An attempt that restarts to avoid a deadlock lacks the answers of some groups, so its
        // first failed event is unknown.
        let restart = self.abort_reason.filter(|(_, status)| *status == RESTARTED);
        let first_failed_event = self.first_failed_event().map(|one| self.reason_for(one));
        self.reason()
            .or(restart)
            .or(first_failed_event)
            .or(self.abort_reason)
    }

    /// Returns the reason for aborting the attempt, given that `found` is the attempt's first failed event.
    fn reason_for(&self, found: Reason) -> Reason {
        match self.intents.splits_from {
            // If the events were routed to outdated groups, any failure counts as `MOVED`. For example, a post that
            // names no ledger may have failed in the former group only because its pending transfer is in the new one.
            _ if found.1 == MOVED || self.is_outdated() => (0, MOVED),
            Some(first) if found.0 >= first => (found.0, SPLIT),
            _ if self.intents.is_combined => (0, RESTARTED),
            _ => found,
        }
    }

    /// Returns the earliest event that has failed in an intent, with its status.
    fn first_failed_event(&self) -> Option<Reason> {
        let failed = self.parts.iter().filter_map(Part::failed_event);
        failed.chain(self.open_end()).min()
    }

    /// Returns the earliest event that a group reported as the cause of a refusal or a void, with
    /// its status.
    fn reason(&self) -> Option<Reason> {
        let reasons = self.parts.iter().enumerate().filter_map(|(at, part)| {
            let answer = part.answer?;
            let event = answer.event.get() as usize;
            let reason = match part.state()? {
                State::Refused => Some((part.blamed(&answer), part.status())),
                // A remote region that is not the decider may name only its own events as the cause.
                State::Void
                    if part.is_remote && at != self.decider && !part.positions.contains(&event) =>
                {
                    Some((part.first_position(), GIVEN_UP))
                }
                State::Void => Some((event, part.status())),
                _ => None,
            };
            // Prefer any real cause to `CONCEALED`, the status that hides the cause from other
            // regions.
            Some((answer.status == CONCEALED, reason?))
        });
        let (is_concealed, (event, status)) = reasons.min()?;
        if is_concealed && self.is_voided_by_vote() && !self.parts[self.home_part].has_outcome() {
            // Only the payee knows the cause. If the payee has not reported it, the next attempt asks the payee again.
            return self.first_failed_event().or(Some((0, RESTARTED)));
        }
        Some((event.min(self.events.len() - 1), status))
    }

    /// Returns the failure that is reported to the client.
    ///
    /// When a client repeats a payment between regions, only local groups are asked. If the first local event has the
    /// status `exists`, that status is reported for the chain's first event, as a single group would report it.
    fn reported(&self, event: usize, status: u32) -> Reason {
        let is_first_local = event == self.parts[self.home_part].first_position();
        match is_first_local
            && status == CreateTransferStatus::Exists.number()
            && self.across.is_some()
        {
            true => (0, status),
            false => (event, status),
        }
    }

    /// Returns a result for each event, in order. Events in remote regions get timestamps that are based on the home
    /// group's timestamp, because remote clocks are not used.
    pub(crate) fn results(&self) -> Vec<CreateResult> {
        let mut results = vec![CreateResult::new(0, 0); self.events.len()];
        let timestamp_of = |part: &Part| part.answer.map_or(0, |answer| answer.timestamp.get());
        let created = |at| CreateResult::new(at, CreateTransferStatus::Created.number());
        let here = timestamp_of(&self.parts[self.home_part]);
        let abort_reason = self
            .abort_reason
            .map(|(event, status)| self.reported(event, status));
        for part in &self.parts {
            let at = if part.is_remote {
                here
            } else {
                timestamp_of(part)
            };
            let own_answer = part.answer.filter(|_| !part.is_remote);
            let step = 1 + own_answer.map_or(0, |answer| u64::from(answer.skipped.get()));
            for (own, &position) in part.positions.iter().enumerate() {
                results[position] = match abort_reason {
                    None if self.imports() => created(self.events[position].timestamp.get()),
                    None => created(at + own as u64 * step),
                    Some((event, RESTARTED | EXPIRED_PENDING)) if event == position => {
                        CreateResult::new(at, GIVEN_UP)
                    }
                    Some((event, status)) if event == position => match self.checks.existing {
                        0 => CreateResult::new(at, status),
                        existing => CreateResult::new(existing, status),
                    },
                    Some(_) => {
                        CreateResult::new(at, CreateTransferStatus::LinkedEventFailed.number())
                    }
                };
            }
        }
        if let Some((last, status)) = self.open_end() {
            results[last] = CreateResult::new(here, status);
        }
        results
    }
}
