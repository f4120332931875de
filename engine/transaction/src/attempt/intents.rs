//! The state and the steps that let a chain take several attempts and still keep its order among the chains of its
//! request.

use ledger::status::CreateTransferStatus;
use ledger::transaction::{Context, State};

use crate::attempt::id_checks::{Announced, redirection};
use crate::attempt::{CommitAttempt, CommitStep, GIVEN_UP, MOVED, RESTARTED, Reason, SPLIT};
use crate::mutants::{Mutant, is_planted};
use crate::part::Part;
use crate::successors::Successors;
use crate::{address, numbers};

/// The number of a chain's attempts that may send requests to other regions. Without this limit, a
/// remote region that keeps holding the chain's ids could cause endless restarts.
const TRIPS_MAX: u32 = 64;

/// The longest pause, in nanoseconds, before the next attempt of a chain that had to wait in
/// another region. It is well above a round trip between continents.
const BACKOFF_NS_MAX: u64 = 1_000_000_000;

/// The longest pause before the next attempt of a chain that has lost a race for an id. The pause lasts about as long
/// as a few commits.
const RACE_BACKOFF_NS_MAX: u64 = 50_000_000;

/// For a chain in a wait queue of another region, each attempt lengthens the longest pause by this amount.
const IN_QUEUE_BACKOFF_NS: u64 = 50_000_000;

/// A chain's relation to its earlier attempts and to the other chains of its request.
#[derive(Clone, Copy, Default)]
pub(crate) struct IntentState {
    /// The flags of [`Context`] that describe the chain's events.
    pub(crate) flags: u16,
    /// True if the events' ids must be new to all groups.
    pub(crate) checks_ids: bool,
    /// True if the coordinator knows that the cluster has several groups.
    pub(crate) knows_siblings: bool,
    /// True if the request mentions one of the chain's ids in several groups. The chain then runs alone, because its id
    /// check must see the outcomes of all earlier chains, and of no later chain.
    pub(crate) shares_ids: bool,
    /// True if the chain's first account is malformed, and a later chain of the request has the same id. The refusal
    /// must then be recorded, because a retry would find that the id exists.
    pub(crate) needs_record: bool,
    /// True if the events are those of all chains of the request.
    pub(crate) is_combined: bool,
    /// True if the deciding group is asked only after all others have answered, so that it can post
    /// its events at once.
    pub(crate) has_last_agent: bool,
    /// For an attempt that combines all chains of a request: if an event at this index or a later one
    /// fails, the request is split at that event.
    pub(crate) splits_from: Option<usize>,
    /// True if the chain's last event has the flag `linked`. That event is then sent to no group.
    pub(crate) is_open_ended: bool,
    /// True if all earlier chains of the request have ended. If this chain waits, it then waits for another request.
    pub(crate) is_first: bool,
    /// True if a group has answered the last request to reserve with "busy".
    pub(crate) is_blocked: bool,
    /// The hash of the events, by which a group tells apart two chains with the same number.
    pub(crate) fingerprint: u64,
    /// The number of earlier attempts.
    pub(crate) restarts: u32,
    /// The number of earlier attempts that sent requests to other regions.
    pub(crate) trips: u32,
    /// True if this is the last attempt, which sends nothing to other regions.
    ///
    /// That attempt only finds out whether an event fails in a local group, as happens when a client repeats a chain.
    /// If none fails, the chain is aborted.
    pub(crate) is_last: bool,
    /// True once the attempt has sent a request. Until then its decider can still be chosen.
    pub(crate) has_begun: bool,
    /// The part whose ids were held by another transaction during an earlier attempt. That part is reserved before all
    /// others, so that the chain holds nothing while it waits.
    pub(crate) contended: Option<usize>,
    /// The local time at which a group first made the chain wait for another request.
    pub(crate) waits_since: Option<u64>,
    /// The index of the routing (the assignment of events to groups) that the attempt uses; see
    /// [`crate::request_chains::RequestEvents::later_groups`].
    pub(crate) routing: usize,
    /// True if the last attempt has ended because a ledger has moved, and its new group is not known yet.
    pub(crate) is_unrouted: bool,
    /// True if the newest known version of the ledger directory assigns the events to different groups.
    pub(crate) is_outdated: bool,
}

impl CommitAttempt {
    /// Renumbers an attempt that combines all chains. Its number must differ from the number that the first chain has
    /// when that chain runs alone.
    pub(crate) fn renumbered(mut self) -> Self {
        self.number = numbers::next(self.number, self.intents.fingerprint);
        self
    }

    /// Adds the events for other regions to the part of the chain's first local group, so that the group can check them
    /// against its compliance rules.
    pub(super) fn with_outgoing(mut self) -> Self {
        let remote = self
            .parts
            .iter()
            .filter(|part| part.is_remote && part.group != address::NOWHERE);
        let mut outgoing = Vec::from_iter(remote.flat_map(|part| &part.positions).copied());
        outgoing.sort_unstable();
        self.parts[self.home_part].outgoing = outgoing;
        self
    }

    /// Assigns the first of `deciders` to a cross-region attempt that has not sent a request yet,
    /// and sets whether the payee votes straight to that group.
    pub(crate) fn begin(&mut self, deciders: &[u64], takes_shortcut: bool) {
        let is_new = !std::mem::replace(&mut self.intents.has_begun, true);
        if let Some(decider) = deciders.first().filter(|_| is_new && self.across.is_some()) {
            self.parts.retain(|part| !part.positions.is_empty());
            self.decides(*decider);
            self.takes_shortcut = takes_shortcut;
        }
    }

    /// Replaces the decider by its successor (the cluster that was restored from it) while the attempt is reserving in
    /// its own region.
    ///
    /// If a local group has already recorded the old decider, [`Self::adopt_recorded_decider`] handles the difference.
    pub(crate) fn replace_decider(&mut self, successors: &Successors) {
        let decider = &mut self.parts[self.decider];
        if self.step == CommitStep::Reserve && decider.positions.is_empty() {
            decider.group = successors.get(decider.group).unwrap_or(decider.group);
        }
    }

    /// Returns the next attempt, if the record in the home group (the chain's first local group) calls for another
    /// attempt.
    pub(crate) fn next_attempt(&self) -> Option<Self> {
        let status = self.parts[self.home_part].status();
        if !self.is_done() || !self.restarts_at(status) {
            return None;
        }
        let intents = self.intents;
        let was_contacted = |part: &Part| part.is_remote && (part.is_held || part.answer.is_some());
        let trips = intents.trips + u32::from(self.parts.iter().any(was_contacted));
        let is_silent = |part: &Part| part.is_silent;
        let number = numbers::next(self.number, intents.fingerprint);
        let contended = |part: &Part| part.is_held && !part.is_remote;
        let intents = IntentState {
            is_blocked: false,
            is_unrouted: status == MOVED,
            restarts: intents.restarts.saturating_add(1),
            trips,
            is_last: intents.is_last || trips >= TRIPS_MAX || self.parts.iter().any(is_silent),
            has_begun: false,
            // Keep the earlier conflict, because another coordinator may have ended the attempt
            // before this one learned that the ids are still held.
            contended: self.parts.iter().position(contended).or(intents.contended),
            ..intents
        };
        let (groups, routed_groups) = self.next_groups(status);
        let is_same = groups == self.groups();
        let intents = IntentState {
            is_unrouted: intents.is_unrouted && self.routed_groups.is_none(),
            contended: intents.contended.filter(|_| is_same),
            ..intents
        };
        Some(Self {
            routed_groups,
            ..Self::new(number, self.events.clone(), &groups, self.across, intents)
        })
    }

    /// Returns the group of each event that is sent to a group.
    pub(super) fn groups(&self) -> Vec<u64> {
        let mut groups = vec![0; self.parts.iter().map(|part| part.positions.len()).sum()];
        for part in &self.parts {
            for position in &part.positions {
                groups[*position] = part.group;
            }
        }
        groups
    }

    /// Takes the cause of a voided payment from the home group's record. Several coordinators of
    /// one payment may have received different answers from other regions, but must report the same
    /// cause.
    pub(super) fn adopt_cause_from_home_group(&mut self) {
        let home_part = &self.parts[self.home_part];
        let is_void = self.across.is_some() && home_part.state() == Some(State::Void);
        if let Some(answer) = home_part.answer.filter(|_| is_void) {
            let event = (answer.event.get() as usize).min(self.events.len() - 1);
            self.abort_reason = Some((event, home_part.status()));
        }
    }

    /// Returns the pause in nanoseconds before the next attempt, during which the chain holds
    /// nothing.
    ///
    /// Each region reserves its own part first, so payments from two regions can wait for each other.
    /// Both then give up at about the same time. If both are in wait queues, the older payment goes
    /// first. Otherwise only a random pause keeps them from colliding again.
    pub(crate) fn backoff_ns(&self) -> u64 {
        let mut held = self
            .parts
            .iter()
            .filter(|part| part.is_held && part.is_remote);
        let is_held = held.clone().next().is_some();
        let is_queued = is_held && held.all(|part| part.is_queued);
        // A peering port restarts a payment if a transaction in another of its groups has one of the ids.
        let has_met_rival =
            |part: &Part| part.is_remote && matches!(part.failed_event(), Some((_, RESTARTED)));
        let longest = match is_held && !is_planted(Mutant::RegionsRestartTogether) {
            // The chain must retry before it loses its position in the account's wait queue.
            true if is_queued => {
                let trips = u64::from(self.intents.trips);
                ((1 + trips) * IN_QUEUE_BACKOFF_NS).min(BACKOFF_NS_MAX * 2 / 3)
            }
            true => BACKOFF_NS_MAX,
            false if self.parts.iter().any(has_met_rival) => BACKOFF_NS_MAX,
            false if self.checks.has_raced => RACE_BACKOFF_NS_MAX,
            false => return 0,
        };
        self.jitter_ns(longest)
    }

    /// Returns a pause shorter than `longest`. The pause varies from attempt to attempt.
    pub(crate) const fn jitter_ns(&self, longest: u64) -> u64 {
        (self.number >> 32) as u64 % longest
    }

    /// Returns whether an earlier attempt has restarted because it had to wait in a local group.
    pub(crate) const fn has_given_way(&self) -> bool {
        self.intents.contended.is_some()
    }

    /// Returns whether a group has made the chain wait for another request.
    pub(crate) const fn has_waited(&self) -> bool {
        self.intents.waits_since.is_some()
    }

    pub(crate) const fn forget_wait(&mut self) {
        self.intents.waits_since = None;
    }

    pub(crate) const fn step(&self) -> CommitStep {
        self.step
    }

    pub(crate) fn is_posted(&self) -> bool {
        self.is_done() && self.abort_reason.is_none()
    }

    /// Returns whether the attempt is still in its initial state, as before its first request.
    pub(crate) fn is_untouched(&self) -> bool {
        !self.is_blocked() && self.parts.iter().all(|part| part.answer.is_none())
    }

    pub(crate) fn holds_nothing(&self) -> bool {
        self.is_done()
            || self.step <= CommitStep::Reserve && !self.parts.iter().any(Part::is_reserved)
    }

    /// Enables the last-agent optimization, in which the deciding group votes last, for a combined
    /// attempt of transfers. A failed event whose index is at least `splits_from` then splits the
    /// request.
    pub(crate) fn use_last_agent(&mut self, splits_from: Option<usize>) {
        let intents = &mut self.intents;
        if intents.is_combined && intents.flags == 0 {
            (intents.has_last_agent, intents.splits_from) = (true, splits_from);
        }
    }

    /// If the part with this index is the deciding group and votes last, returns the other parts. In a chain that
    /// checks its ids, the deciding group can vote last only after that check.
    pub(super) fn before_last_agent(&self, at: usize) -> Option<impl Iterator<Item = &Part>> {
        let is_checked = !self.intents.checks_ids || self.checks.announced == Announced::Checked;
        let is_last_agent = at == self.decider && self.intents.has_last_agent && is_checked;
        let others = self.parts.iter().enumerate();
        is_last_agent.then(|| others.filter_map(move |(other, part)| (other != at).then_some(part)))
    }

    /// Returns the index of the failed event at which the request is to be split. The index comes from the deciding
    /// group's record, so that all coordinators split the request at the same event.
    pub(crate) fn split_at(&self) -> Option<usize> {
        let decider = &self.parts[self.decider];
        let is_split = decider.state() == Some(State::Void) && decider.status() == SPLIT;
        Some(decider.answer.filter(|_| is_split)?.event.get() as usize)
    }

    pub(super) fn imports(&self) -> bool {
        self.intents.flags & Context::IMPORTS != 0
    }

    /// Returns the failure of the last event, if the chain is not closed.
    pub(super) fn open_end(&self) -> Option<Reason> {
        let status = CreateTransferStatus::LinkedEventChainOpen.number();
        self.intents
            .is_open_ended
            .then_some((self.events.len() - 1, status))
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.is_reserving() && self.intents.is_blocked
    }

    pub(crate) fn restarts(&self) -> u32 {
        self.intents.restarts
    }

    /// Returns whether the chain is retried without limit. That is true of every chain within one cluster.
    pub(super) const fn persists(&self) -> bool {
        self.across.is_none()
    }

    /// Returns whether another attempt follows an attempt that is voided with this status.
    ///
    /// An attempt that a resolver has voided is always retried. It has only timed out, and it may be the repetition of
    /// a chain that was already posted.
    fn restarts_at(&self, status: u32) -> bool {
        let persists = self.persists() || self.parts[self.home_part].was_abandoned();
        redirection(status).is_some()
            || status == MOVED
            || status == RESTARTED
            || status == GIVEN_UP && persists
    }

    fn is_restarting(&self) -> bool {
        (self.abort_reason).is_some_and(|(_, status)| self.restarts_at(status))
    }

    /// Returns whether the chain has its final outcome, but some groups have not applied that outcome yet.
    pub(crate) fn is_decided(&self) -> bool {
        self.step == CommitStep::Follow && !self.is_restarting()
    }

    /// Returns whether later chains must wait until this attempt has reserved everywhere or ended.
    pub(crate) fn bars_later_chains(&self) -> bool {
        !self.is_done()
            && (self.is_restarting() || self.step == CommitStep::Reserve && self.only().is_some())
    }

    /// Prepares the chain for a round in which it sends requests.
    pub(crate) fn unblock(&mut self, is_first: bool) {
        (self.intents.is_blocked, self.intents.is_first) = (false, is_first);
    }

    /// Returns the local groups in which the chain has not ended.
    pub(crate) fn unfinished_groups(&self) -> impl Iterator<Item = (usize, u64)> {
        let parts = self.parts.iter().enumerate();
        let open = parts.filter(|(_, part)| part.is_followed() && !part.has_ended());
        open.map(|(at, part)| (at, part.group))
    }

    /// Ends an attempt that holds intents but has no outcome yet, so that it holds nothing while an
    /// earlier chain waits. Returns whether the attempt has anything left to release. A chain that
    /// is decided keeps its intents until the earlier chains have ended.
    pub(crate) fn step_back(&mut self) -> bool {
        let is_at_home_group = matches!(self.step, CommitStep::Delegate | CommitStep::HomeGroup);
        let holds = is_at_home_group || self.parts.iter().any(Part::is_reserved);
        if self.step >= CommitStep::Follow || !holds {
            return self.step == CommitStep::Follow && self.is_restarting();
        }
        let moved = self.failure().filter(|(_, status)| *status == MOVED);
        self.abort_reason = self.reason().or(moved).or(Some((0, RESTARTED)));
        if self.step < CommitStep::HomeGroup {
            let step = self.after_reserving();
            self.enter(step);
        }
        !self.is_decided()
    }
}
