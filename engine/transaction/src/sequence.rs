//! The coordinator, which gives a request's chains the results that they would have if one group executed them in
//! order. An *intent* is a group's prepared part of a transaction.
//!
//! 1. **Combined attempt.** All events first run as one transaction, as if they were a single chain. If none fails,
//!    that takes three round trips, no matter how the chains depend on each other.
//! 2. **Splitting.** A large request is split if an event fails. The chains
//!    before the failed chain get one combined attempt, and those after it get another.
//! 3. **Chain by chain.** Otherwise each chain is a transaction. Every group gets its parts in the order of the
//!    request, and stops at the first part whose result depends on an open intent. The chains before that part's chain
//!    are decided together, and the others are then sent again.
//!
//! - The coordinator works in rounds. All chains of a round are at the same step of the commit protocol, and each group
//!   gets one message per round. A group therefore stores its rows in the order of the client's request.
//! - If a chain waits for an intent of another client request, the later chains of its own request release their
//!   intents, so client requests cannot deadlock.
//! - After such a wait, a request opens only few intents at a time. Many open intents would make the
//!   results of all requests on those accounts uncertain. Long requests that keep waiting take turns.
//! - Every choice follows from the groups' records, so several coordinators can run one request.

mod contention;
mod id_checks;

use std::collections::BTreeSet;

use ledger::status::CreateResult;
use ledger::transaction::ID_EXISTS;
use ledger::transfer::Transfer;

use self::contention::Contention;
use crate::attempt::{CommitAttempt, CommitStep};
use crate::mutants::{Mutant, is_planted};
use crate::regions::Regions;
use crate::request_chains::{ChainSpan, RequestEvents};
use crate::resolver::PATIENCE_NS;
use crate::round::{Round, overflows, put};
use crate::routes::Routes;
use crate::successors::Successors;
use crate::{Ask, Garbled, address};

/// The smallest number of events for which splitting a request is worth the extra round trips. All coordinators of a
/// request must agree on this number, so it does not depend on the build.
const SPLIT_EVENTS_MIN: usize = 256;
/// The number of times that a request may be split. Each split sends the rest of the request again.
const SPLITS_MAX: usize = 3;
/// The smallest window (the number of chains that a round may send) after some chains had to wait.
const WINDOW_MIN: usize = 8;
/// The number of rounds for which a chain waits for another request before the later chains release
/// their intents. The other request usually ends within that many rounds.
const STALLS_MAX: u32 = 2;
/// The interval in nanoseconds at which a long request renews its intents. A resolver would otherwise treat them as
/// abandoned.
const RENEWAL_NS: u64 = PATIENCE_NS / 3;

#[cfg(feature = "testing")]
thread_local! {
    static SPLITS_SMALL_REQUESTS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Sets whether this thread's coordinators split even small requests. This is for tests, whose requests would otherwise
/// be too small to be split. Such a test must run all coordinators on one thread.
#[cfg(feature = "testing")]
pub fn split_small_requests(is_on: bool) {
    SPLITS_SMALL_REQUESTS.set(is_on);
}

fn split_events_min() -> usize {
    #[cfg(feature = "testing")]
    if SPLITS_SMALL_REQUESTS.get() {
        return 12;
    }
    SPLIT_EVENTS_MIN
}

/// A linked chain of transfers that spans several groups.
#[derive(Clone, Debug)]
pub struct Chain {
    /// The number of the chain's first attempt, from [`crate::numbers::first`].
    pub number: u128,
    /// The chain's events, each with the address of its group.
    pub events: Vec<(u64, Transfer)>,
    /// The routing of a chain that spans several regions, or `None` within one cluster. If it is
    /// set, every group's address includes its cluster ([`crate::address`]), and at least one group
    /// is in the local region.
    pub across: Option<Across>,
}

/// The local region and the decider of a chain that spans several regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Across {
    /// The client's region, as the lower 32 bits of its cluster's number.
    pub home: u32,
    /// The group in a decision cluster that records the outcome. If it is `None`, the chain's first
    /// group in the local region decides.
    pub decider: Option<u64>,
}

/// A chain of a request, together with the facts that a group needs to execute the chain's events.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Member {
    /// The chain. It may lie in a single group, and may consist of a single event.
    pub chain: Chain,
    /// True if the events are accounts, which have the size of transfers.
    pub has_accounts: bool,
    /// True if the first event of the chain's batch has the flag `imported`.
    pub imports: bool,
}

impl From<Chain> for Member {
    fn from(chain: Chain) -> Self {
        Self {
            chain,
            has_accounts: false,
            imports: false,
        }
    }
}

/// The two-phase commit coordinator for the chains of one request. It does no I/O:
/// the caller sends the requests from `asks` and passes the replies to `answered`.
pub struct IntentCoordinator {
    request: RequestEvents,
    members: Vec<ChainSpan>,
    /// Either one attempt that combines all chains, or one attempt for each chain.
    chains: Vec<CommitAttempt>,
    is_combined: bool,
    /// The index of the first chain that has not ended.
    first: usize,
    /// The number of chains from `first` on that a round may send.
    window: usize,
    contention: Contention,
    /// The value of `first` when a chain last had to wait.
    blocked_at: Option<usize>,
    /// The number of waits since the last progress.
    stalls: u32,
    /// The groups' time at the first answer, or at the last renewal of the intents.
    renewed_at: Option<u64>,
    /// The local cluster's number if any chain spans regions, and otherwise 0.
    local_cluster: u32,
    /// The later chains that are releasing their intents.
    yielding: Vec<usize>,
    /// The index after the last chain that was ever sent.
    begun: usize,
    /// True if, in new attempts, the payee's region votes straight to the deciding group.
    takes_shortcut: bool,
    /// The number of groups that are checked for the events' ids, or 0 if ids are not checked.
    groups: u64,
    /// The chains whose ids the round in flight checks.
    checking: Vec<usize>,
    /// The ids that the request mentions in several groups.
    shared: BTreeSet<u128>,
    /// True if no other coordinator can be running the same request.
    is_alone: bool,
    /// The number of times that the request was split.
    splits: usize,
    /// The runs (consecutive ranges) of chains that follow `members`, last run first. Each run is executed like a
    /// separate request.
    postponed: Vec<Vec<ChainSpan>>,
    /// The chains before `members`, and the results of their events.
    earlier: Vec<ChainSpan>,
    earlier_results: Vec<CreateResult>,
    round: Round,
    news: Vec<Ask>,
}

impl IntentCoordinator {
    /// Creates a coordinator for these chains.
    ///
    /// Together they must not exceed a request's limit of events. `after` is the latest timestamp that the client has
    /// seen, or 0. If a decision cluster does not respond, a chain fails over to the next one in `deciders`.
    ///
    /// # Panics
    /// Panics if a chain has no event in the local region. The last event of a chain that is not
    /// closed does not count.
    #[must_use]
    pub fn new(members: Vec<Member>, after: u64, deciders: &[u64]) -> Self {
        let mut request = RequestEvents::default();
        let span = |member: Member| {
            let (first, events) = (request.events.len(), member.chain.events);
            request.groups.extend(events.iter().map(|(group, _)| group));
            request.events.extend(events.iter().map(|(_, event)| event));
            ChainSpan {
                events: first..request.events.len(),
                number: Some(member.chain.number),
                across: member.chain.across,
                has_accounts: member.has_accounts,
                imports: member.imports,
            }
        };
        let members = members.into_iter().map(span).collect();
        Self::of_request(request, members, after, deciders)
    }

    /// Acts as [`Self::new`] for chains that are ranges of a request's events.
    #[must_use]
    pub fn of_request(
        mut request: RequestEvents,
        members: Vec<ChainSpan>,
        after: u64,
        deciders: &[u64],
    ) -> Self {
        let shared = request.disentangle(&members);
        let combined_attempt = request.combined_attempt(&members);
        let mut round = Round::new(after);
        round.deciders = deciders.to_vec();
        let across = members.iter().find_map(|member| member.across);
        Self {
            local_cluster: across.map_or(0, |across| across.home),
            is_combined: combined_attempt.is_some(),
            chains: match combined_attempt {
                Some(combined_attempt) => vec![combined_attempt],
                None => request.attempts(&members),
            },
            window: members.len(),
            request,
            members,
            first: 0,
            contention: Contention::default(),
            blocked_at: None,
            stalls: 0,
            renewed_at: None,
            yielding: Vec::new(),
            begun: 0,
            takes_shortcut: false,
            groups: 0,
            checking: Vec::new(),
            shared,
            is_alone: false,
            splits: 0,
            postponed: Vec::new(),
            earlier: Vec::new(),
            earlier_results: Vec::new(),
            round,
            news: Vec::new(),
        }
        .after_splits(0)
    }

    /// Makes a chain fail if any of the cluster's `groups` has one of its ids. `is_alone` says
    /// that no other coordinator can be running the same request.
    #[must_use]
    pub fn unique_among(mut self, groups: u64, is_alone: bool) -> Self {
        (self.groups, self.is_alone) = (groups, is_alone);
        (self.chains.iter_mut()).for_each(|chain| chain.check_ids(groups));
        self
    }

    fn note_shared(&mut self) {
        if !self.shared.is_empty() && !self.is_combined {
            (self.chains.iter_mut()).for_each(|chain| chain.note_shared(&self.shared));
        }
    }

    /// Enables two optimizations of a combined attempt: the deciding group votes last and posts at once, and a failed
    /// event splits the request. `splits` is the number of earlier splits of the request.
    fn after_splits(mut self, splits: usize) -> Self {
        self.splits = splits;
        self.note_shared();
        if self.is_combined {
            let events_min = split_events_min();
            let is_worth_it = splits < SPLITS_MAX && self.chains[0].ids().count() >= events_min;
            // A failure of the first event suggests a repeated request, and a failure soon after the
            // last split suggests many failures. Neither splits the request, because both are served
            // faster chain by chain.
            let first = if splits == 0 { 1 } else { events_min };
            self.chains[0].use_last_agent(is_worth_it.then_some(first));
        }
        self
    }

    /// Uses the payee's entry in `routes` to choose the deciding group and the path. This applies only if all chains
    /// pay the same remote group and no other remote group.
    ///
    /// Only then does one group see all remote parts, so that it can keep their order without the coordinator.
    ///
    /// The caller must send the [notifications](Self::take_news) of a round before its requests.
    #[must_use]
    pub fn by_routes(mut self, routes: &Routes) -> Self {
        let payee = self.chains.first().and_then(CommitAttempt::payee);
        let payee = payee.filter(|_| self.chains.iter().all(|chain| chain.payee() == payee));
        let deciders = &mut self.round.deciders;
        if let Some(route) = payee.and_then(|payee| routes.get(&address::cluster(payee)))
            && let Some(position) = deciders.iter().position(|one| *one == route.decider)
        {
            deciders[..=position].rotate_right(1);
            self.takes_shortcut = route.is_shortcut;
        }
        self
    }

    /// Makes the chains that have not reserved yet use the successors of restored decision clusters.
    /// Call it before each round.
    ///
    /// A chain may wait for a transaction that only a reconciliation ends. If the chain then named the old cluster as
    /// its decider, it would stay open until another reconciliation.
    pub fn follow_successors(&mut self, map: &Regions) {
        self.round.successors = Successors::of(map);
        for decider in &mut self.round.deciders {
            *decider = self.round.successors.get(*decider).unwrap_or(*decider);
        }
    }

    /// Returns the requests of the next round, which the caller sends after [`Self::pause_ns`]. The
    /// list is empty when all chains have ended.
    pub fn asks(&mut self) -> Vec<Ask> {
        if self.first == self.chains.len()
            && let Some(members) = self.postponed.pop()
        {
            self.continue_with(members);
        }
        let due = self.due();
        let steps = due.iter().map(|at| self.chains[*at].step());
        let (step, mut requests) = (steps.min().unwrap_or(CommitStep::Done), Vec::new());
        if let CommitStep::Screen | CommitStep::CheckIds | CommitStep::Examine = step {
            self.checking = due;
            self.checking.retain(|at| self.chains[*at].step() == step);
            return self.check_requests();
        }
        // The groups in which a chain must wait for an earlier chain of the request.
        let mut behind: Vec<u64> = Vec::new();
        // Normalize the addresses of local groups, which include the cluster only in chains that span
        // regions.
        let local_cluster = u64::from(self.local_cluster);
        let in_full = |group| match address::cluster(group) {
            0 => address::of(local_cluster, group),
            _ => group,
        };
        self.round.begin();
        for at in due {
            let chain = &mut self.chains[at];
            let mut sub_requests = Vec::new();
            if chain.step() == step {
                chain.begin(&self.round.deciders, self.takes_shortcut);
                chain.replace_decider(&self.round.successors);
                // Chains that are releasing their intents are treated in every group as waiting for an earlier chain.
                // Another coordinator may have decided them, and they must not be posted out of order.
                let yields = !self.yielding.is_empty();
                let is_behind = |group| yields || behind.contains(&in_full(group));
                sub_requests = chain.sub_requests(self.round.after, is_behind);
                (sub_requests.iter_mut()).for_each(|one| one.group = in_full(one.group));
            }
            if sub_requests.iter().any(|one| overflows(one, &requests)) {
                break;
            }
            let has_request = |part| sub_requests.iter().any(|one| one.part == part);
            let groups: Vec<u64> = match step {
                CommitStep::Reserve | CommitStep::Delegate | CommitStep::ReserveRemote => {
                    sub_requests.iter().map(|one| one.group).collect()
                }
                // Later chains wait in every group where this chain is unfinished. A deciding group that is sent its
                // decision is an exception, because its part ends in this round.
                _ => (chain.unfinished_groups())
                    .filter(|(part, _)| step != CommitStep::Decide || !has_request(*part))
                    .map(|(_, group)| in_full(group))
                    .collect(),
            };
            for group in groups {
                if !behind.contains(&group) {
                    behind.push(group);
                }
            }
            for sub_request in &sub_requests {
                self.round.add_sub_request(at, sub_request, &mut requests);
            }
            if let Some(opening) = chain.opening().filter(|_| !sub_requests.is_empty()) {
                put(&opening, &mut self.news);
            }
            self.begun = self.begun.max(at + 1);
        }
        requests
    }

    /// Begins the next run of postponed chains, after all earlier chains have ended.
    fn continue_with(&mut self, members: Vec<ChainSpan>) {
        let request = std::mem::take(&mut self.request);
        let mut next = Self::of_request(request, members, self.round.after, &[]);
        next.earlier_results = self.event_results();
        next.earlier = std::mem::take(&mut self.earlier);
        next.earlier.append(&mut self.members);
        next.postponed = std::mem::take(&mut self.postponed);
        next.shared.append(&mut self.shared);
        if self.groups > 0 {
            next = next.unique_among(self.groups, false);
        }
        *self = next.after_splits(self.splits);
    }

    /// Returns the indexes of the chains that may take their next step, in ascending order.
    fn due(&mut self) -> Vec<usize> {
        let Some(first) = self.chains.get(self.first) else {
            return Vec::new();
        };
        if first.is_blocked() {
            self.try_again();
        }
        if !self.yielding.is_empty() {
            return self.yielding.clone();
        }
        let (mut due, mut outdated_routing) = (Vec::new(), usize::MAX);
        let window = self.window.min(self.contention.window(self.first));
        for at in (self.first..self.chains.len()).take(window) {
            let chain = &mut self.chains[at];
            // A chain must not reach a ledger's new group before an earlier chain that is still sent to the old group.
            if chain.is_blocked() || chain.is_unrouted() || chain.routing() > outdated_routing {
                break;
            }
            let runs_alone = chain.shares_ids() && !chain.is_done();
            if runs_alone && at > self.first {
                break;
            }
            if chain.is_outdated() && !chain.is_done() {
                outdated_routing = chain.routing();
            }
            chain.unblock(at == self.first);
            due.push(at);
            if runs_alone || chain.bars_later_chains() {
                break;
            }
        }
        due
    }

    /// Lets the chains that had to wait be sent again. The window is sized by the progress since
    /// the last wait, which keeps the wasted work within a multiple of the useful work.
    fn try_again(&mut self) {
        let progress = self.first - self.blocked_at.unwrap_or(0);
        self.stalls = if progress == 0 { self.stalls + 1 } else { 0 };
        self.blocked_at = Some(self.first);
        self.window = WINDOW_MIN.max(2 * progress);
        for chain in &mut self.chains[self.first..self.begun] {
            chain.unblock(false);
        }
        if self.stalls >= STALLS_MAX {
            self.window = 1;
            self.yield_from(self.first + 1);
        }
        if self.stalls > 0 && !self.is_combined {
            self.note_contention();
        }
    }

    /// Makes the chains from this index on release their intents.
    fn yield_from(&mut self, later: usize) {
        for at in later..self.begun {
            match (self.chains[at].step_back(), self.chains[at].is_done()) {
                (true, false) => self.yielding.push(at),
                (true, true) => _ = self.end(at),
                (false, _) => {}
            }
        }
        // Lower `begun`, so that later waits do not visit all the chains that hold no intent.
        let holds = |at: &usize| !self.chains[*at].is_untouched();
        self.begun = (later..self.begun)
            .rfind(holds)
            .map_or(later.min(self.begun), |at| at + 1);
    }

    /// Reports the outcome of an attempt that has ended, and returns whether another follows.
    fn end(&mut self, at: usize) -> bool {
        for sub_request in self.chains[at].notifications() {
            put(&sub_request, &mut self.news);
        }
        let Some(next) = self.chains[at].next_attempt() else {
            return false;
        };
        self.round.pause_ns = self.round.pause_ns.max(self.chains[at].backoff_ns());
        self.chains[at] = next;
        self.route(at);
        // Stop the payee's direct votes, which could post a later chain before the next attempt of this chain.
        self.leave_shortcut();
        true
    }

    fn leave_shortcut(&mut self) {
        if std::mem::take(&mut self.takes_shortcut) {
            self.chains
                .iter_mut()
                .for_each(CommitAttempt::leave_shortcut);
        }
    }

    /// Renews the open intents, if that is due.
    fn renew(&mut self) {
        let now = self.round.after;
        let renewed_at = self.renewed_at.get_or_insert(now);
        if now - *renewed_at >= RENEWAL_NS && !is_planted(Mutant::IntentsNotRenewed) {
            *renewed_at = now;
            // Stop the payee's direct votes, which allow no failover. The deciding group was chosen
            // when the request began, and may have failed since.
            self.leave_shortcut();
            for sub_request in self.chains[self.first..]
                .iter()
                .flat_map(CommitAttempt::renewals)
            {
                put(&sub_request, &mut self.news);
            }
        }
    }

    /// Processes the answers to the last round's requests, in the same order. Pass an empty answer
    /// for a remote region that did not respond.
    ///
    /// # Errors
    /// Fails if the number of answers is wrong, or if an answer from the local cluster does not
    /// match its request.
    pub fn answered<B: AsRef<[u8]>>(&mut self, answers: &[B]) -> Result<(), Garbled> {
        self.contention.pause_ns = 0;
        if self.is_alone
            && self.is_combined
            && self.chains[0].step() == CommitStep::Screen
            && self.postpone_new_accounts(answers)
        {
            return Ok(());
        }
        let (is_check, had_waited) = (!self.checking.is_empty(), self.has_waited());
        let mut ended = match is_check {
            true => self.ids_checked(answers)?,
            false => self.round.answered(&mut self.chains, answers)?,
        };
        // Later chains must not be handed to a decider that may be down.
        if !is_check && answers.iter().any(|answer| answer.as_ref().is_empty()) {
            self.leave_shortcut();
        }
        ended.retain(|at| self.chains[*at].is_done());
        if self.is_combined && !ended.is_empty() && !self.chains[0].is_posted() {
            match self.chains[0].split_at() {
                Some(failed) => self.split(failed),
                None if self.chains[0].has_moved() => _ = self.end(0),
                None => self.end_combined_attempt(),
            }
            return Ok(());
        }
        let chains = &self.chains;
        (self.yielding).retain(|at| !chains[*at].is_done() && !chains[*at].is_decided());
        ended.retain(|at| self.end(*at));
        // A later chain's intent could block a new attempt, and must not be posted before that attempt.
        if let Some(restarted) = ended.first().filter(|_| self.yielding.is_empty()) {
            self.yield_from(restarted + 1);
        }
        if ended.first() == Some(&self.first) {
            if self.chains[self.first].restarts() >= STALLS_MAX {
                self.window = 1;
            }
            if self.chains[self.first].has_given_way() && self.is_long() {
                self.note_contention();
            }
        }
        self.pass_ended_chains();
        if !had_waited && self.has_waited() {
            self.give_way();
        }
        self.rest_if_due();
        self.renew();
        Ok(())
    }

    fn pass_ended_chains(&mut self) {
        let before = self.first;
        while self
            .chains
            .get(self.first)
            .is_some_and(CommitAttempt::is_done)
        {
            self.first += 1;
        }
        if self.first > before {
            self.window = self.members.len().min(2 * self.window);
        }
    }

    fn route(&mut self, at: usize) {
        if self.is_combined {
            self.request.route(&mut self.chains[0], &self.members);
            self.request.routing = self.chains[0].routing();
        } else {
            self.request
                .route(&mut self.chains[at], &self.members[at..=at]);
        }
    }

    /// Returns whether [`Self::asks`] returned no request only because a ledger has moved and its new group is not
    /// known yet.
    #[must_use]
    pub fn is_unrouted(&self) -> bool {
        self.chains
            .get(self.first)
            .is_some_and(CommitAttempt::is_unrouted)
    }

    /// Continues after the ledger directory was read again. Call it between two rounds of messages to the groups. It
    /// may also be called during a round that only checks whether ids are free, and that round is then
    /// abandoned. `groups` is the current number of groups, and `is_settled` says that no further change of the
    /// directory is in progress.
    pub fn reroute(&mut self, later_groups: Vec<Vec<u64>>, groups: u64, is_settled: bool) {
        self.request.later_groups = later_groups;
        self.shared.extend(self.request.disentangle(&self.members));
        self.note_shared();
        if self.groups > 0 {
            self.groups = groups;
        }
        self.checking.clear();
        (self.first..self.chains.len()).for_each(|at| self.route(at));
        match is_settled && self.is_unrouted() {
            true if self.is_combined => self.end_combined_attempt(),
            true => {
                self.chains[self.first].fail_unrouted();
                self.pass_ended_chains();
            }
            false => {}
        }
    }

    /// Splits the chains into three runs, and postpones all three: the chains before the failed chain, the failed
    /// chain, and the chains after it. `failed` is the index of the failed event.
    fn split(&mut self, failed: usize) {
        let after = self.members.split_off(self.chains_up_to(failed));
        let culprit = Vec::from_iter(self.members.pop());
        let runs = [after, culprit, std::mem::take(&mut self.members)];
        (self.postponed).extend(runs.into_iter().filter(|run| !run.is_empty()));
        self.splits += 1;
        self.end_combined_attempt();
    }

    /// Returns the number of chains up to and including the one that has the event with this index.
    fn chains_up_to(&self, event: usize) -> usize {
        let mut events = 0;
        let is_begun = |member: &&ChainSpan| {
            let first = events;
            events += member.events.len();
            first <= event
        };
        self.members.iter().take_while(is_begun).count()
    }

    /// Stops running all chains as one transaction, and continues with one transaction per chain.
    fn end_combined_attempt(&mut self) {
        self.chains = self.request.attempts(&self.members);
        if self.groups > 0 {
            (self.chains.iter_mut()).for_each(|chain| chain.check_ids(self.groups));
        }
        (self.is_combined, self.window) = (false, self.members.len());
        self.note_shared();
        (self.blocked_at, self.stalls, self.begun) = (None, 0, 0);
    }

    /// Abandons the combined attempt if one of the accounts to be created already exists.
    ///
    /// The chains after the last existing account are tried together later, because a resumed bulk load would otherwise
    /// create them one at a time. Returns false if all ids are new.
    fn postpone_new_accounts<B: AsRef<[u8]>>(&mut self, answers: &[B]) -> bool {
        let last_in = |states: &B| {
            states
                .as_ref()
                .iter()
                .rposition(|state| *state == ID_EXISTS)
        };
        let Some(last) = answers.iter().filter_map(last_in).max() else {
            return false;
        };
        let later = self.members.split_off(self.chains_up_to(last));
        self.postponed.extend((!later.is_empty()).then_some(later));
        self.checking.clear();
        self.end_combined_attempt();
        true
    }

    /// Returns the notifications that report outcomes to remote regions, renew local intents, revoke claims, or
    /// request a reservation from a decision cluster. Send them after each call of `asks`, without
    /// waiting for the answers.
    pub fn take_news(&mut self) -> Vec<Ask> {
        std::mem::take(&mut self.news)
    }

    /// Returns the nanoseconds that the next requests should wait, because a group was busy or the request is backing
    /// off for a competitor.
    #[must_use]
    pub const fn pause_ns(&self) -> u64 {
        self.round.pause_ns + self.contention.pause_ns
    }

    /// Returns the latest timestamp that the client has reported, or that an answer from the local region has
    /// contained.
    #[must_use]
    pub const fn after(&self) -> u64 {
        self.round.after
    }

    /// Returns the results of each chain. Call it once `asks` returns no more requests.
    #[must_use]
    pub fn results(&self) -> Vec<Vec<CreateResult>> {
        let mut all = self.event_results().into_iter();
        let chains = self.earlier.iter().chain(&self.members);
        chains
            .map(|chain| all.by_ref().take(chain.events.len()).collect())
            .collect()
    }

    /// Returns the results of all chains' events, in one list.
    #[must_use]
    pub fn event_results(&self) -> Vec<CreateResult> {
        let mut all = self.earlier_results.clone();
        self.chains
            .iter()
            .for_each(|chain| all.extend(chain.results()));
        all
    }
}
