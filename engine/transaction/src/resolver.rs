//! The resolver ends in-doubt transactions that were abandoned because their client, gateway or
//! node failed.
//!
//! Each group has a resolver on the node that leads it. The resolver lists the transactions that have
//! been open for longer than [`PATIENCE_NS`], and requests that the deciding group void them. It then
//! applies the decider's answer, which may be that the transaction was already posted. Two resolvers
//! for the same group do no harm.
//!
//! A transaction that spans regions has a longer timeout. Only the region that began it, or its
//! decision cluster, knows the outcome. The reservation stays until one of them answers.
//!
//! The resolver queries both the decision cluster and the transaction's *home group*, its first group in the client's
//! region. The home group knows whether the transaction was withdrawn before it reached the decider. It also knows
//! about a post that the decider has lost in a restore. A reservation that was made below format level 5 names no home
//! group, and ends as its decider says.
//!
//! A *successor*, which is a cluster restored from another's backup, may have lost a decision to post. The resolver
//! therefore follows an outcome that the successor has recorded, but never asks the successor to void. Without a
//! recorded outcome, it leaves the transaction to [`crate::reconcile`] ([`Resolver::with_map`]).

use std::collections::BTreeMap;

use ledger::instruction::operation;
use ledger::status::CreateTransferStatus;
use ledger::transaction::{
    Answer, BY_GATE, OpenFilter, OpenTransaction, Resolve, State, TELL, WITHDRAW,
};
use zerocopy::{FromBytes, IntoBytes};

use crate::mutants::{Mutant, is_planted};
use crate::regions::Regions;
use crate::successors::Successors;
use crate::{Ask, ELSEWHERE, Garbled, address};

/// Age in nanoseconds after which a reservation counts as abandoned.
pub const PATIENCE_NS: u64 = 3_000_000_000;

/// The status of an abandoned transaction that is voided.
pub(crate) const EXPIRED: u32 = CreateTransferStatus::PendingTransferExpired.number();

/// Maximum number of transactions that one round ends.
const AT_ONCE: u32 = 1_000;

enum Phase {
    /// Lists the open transactions of the group.
    List,
    /// Lists the home groups of these transactions.
    ListHomeGroups(Vec<OpenTransaction>),
    /// Queries the deciders and then the home groups, in this order, for the outcomes.
    Decide {
        open: Vec<OpenTransaction>,
        home_groups: Vec<OpenTransaction>,
    },
    Done,
}

/// The local region of a resolver's group, in a deployment with several regions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Home {
    /// The lower 32 bits of the local cluster's number.
    pub cluster: u32,
    /// The age in nanoseconds after which a reservation of a cross-region transaction counts as
    /// abandoned.
    pub patience_ns: u64,
}

/// The state of one round of resolving a group's abandoned transactions.
pub struct Resolver {
    group: u64,
    now: u64,
    local_region: Option<Home>,
    /// The transaction number from which the next round continues.
    next: u128,
    filter: OpenFilter,
    successors: Successors,
    /// The group's current time, from which the ages of transactions are computed. It is set only if the requests to
    /// other clusters state those ages.
    ages_at: Option<u64>,
    phase: Phase,
    /// For each request of [`Phase::Decide`]: the number of transactions in it.
    request_sizes: Vec<usize>,
}

impl Resolver {
    /// Starts a round and returns its first request, which lists the group's open transactions.
    /// `now` is the group's time in nanoseconds since the Unix epoch.
    #[must_use]
    pub fn begin(group: u64, now: u64) -> (Self, Ask) {
        Self::begin_at(group, now, None, 0)
    }

    /// Starts a round like `begin`, for a group that may belong to a region. The round considers
    /// only transaction numbers from `from` on.
    #[must_use]
    pub fn begin_at(group: u64, now: u64, local_region: Option<Home>, from: u128) -> (Self, Ask) {
        let filter = OpenFilter {
            before: now.saturating_sub(PATIENCE_NS).into(),
            limit: AT_ONCE.into(),
            from: from.into(),
            ..OpenFilter::default()
        };
        let resolver = Self {
            group,
            now,
            local_region,
            next: 0,
            filter,
            successors: Successors::NONE,
            ages_at: None,
            phase: Phase::List,
            request_sizes: Vec::new(),
        };
        let request = resolver.list();
        (resolver, request)
    }

    /// Makes the round use successors: if this map says that a cluster was replaced after a restore, requests for that
    /// cluster go to its successor.
    #[must_use]
    pub fn with_map(mut self, map: &Regions) -> Self {
        self.successors = Successors::of(map);
        self
    }

    /// Makes the requests to other clusters state how old each transaction is at the group's time `now`. A
    /// peering port needs that for [`crate::border::Border::judge_remembering`].
    #[must_use]
    pub const fn stating_ages(mut self, now: u64) -> Self {
        self.ages_at = Some(now);
        self
    }

    /// Returns whether this transaction's decider may have lost its decision in a restore.
    fn is_in_doubt(&self, open: &OpenTransaction) -> bool {
        self.successors.get(open.first_group.get()).is_some()
            && !is_planted(Mutant::SuccessorDecides)
    }

    fn list(&self) -> Ask {
        Ask {
            group: self.group,
            operation: operation::GET_OPEN_TRANSACTIONS,
            body: self.filter.as_bytes().to_vec(),
        }
    }

    /// Returns the transaction number at which the next round should start. It is 0 unless this
    /// round's list was cut off at its limit.
    #[must_use]
    pub const fn next(&self) -> u128 {
        self.next
    }

    /// Returns whether a listed transaction counts as abandoned. One that spans regions must be
    /// older than the region map's timeout.
    fn is_left(&self, open: &OpenTransaction) -> bool {
        if !is_across(open) {
            return true;
        }
        let local_region = self.local_region.as_ref();
        local_region.is_some_and(|local_region| {
            open.since.get() < self.now.saturating_sub(local_region.patience_ns)
        })
    }

    /// Returns whether a group's address is in the resolver's own cluster.
    fn is_local(&self, group: u64) -> bool {
        let cluster = address::cluster(group);
        cluster == 0
            || self
                .local_region
                .is_some_and(|local_region| local_region.cluster == cluster)
    }

    /// Returns one answer for each transaction that was queried, or `None` where the reply was missing
    /// or invalid.
    fn ends<B: AsRef<[u8]>>(&self, answers: &[B]) -> Vec<Option<Answer>> {
        let mut ends = Vec::new();
        for (answer, count) in answers.iter().zip(&self.request_sizes) {
            match crate::answers(answer.as_ref(), *count) {
                Some(answers) => ends.extend(answers.iter().copied().map(Some)),
                // A malformed reply from one decider must not block the transactions of other
                // deciders.
                None => ends.resize(ends.len() + count, None),
            }
        }
        ends
    }

    /// Processes the answers to the previous requests, in the same order, and returns the next
    /// requests. The list is empty when the round is over. Pass an empty answer for a remote region
    /// that did not respond.
    ///
    /// # Errors
    /// Fails if the list of open transactions is malformed, or if the number of answers is wrong.
    pub fn answered<B: AsRef<[u8]>>(&mut self, answers: &[B]) -> Result<Vec<Ask>, Garbled> {
        match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::List => {
                let listed = listed(answers)?;
                if let Some(last) = listed.last().filter(|_| listed.len() == AT_ONCE as usize) {
                    self.next = last.number.get() + 1;
                }
                let open = self.abandoned(listed);
                if open.iter().any(is_across) {
                    self.phase = Phase::ListHomeGroups(open);
                    self.filter.reserved.set(BY_GATE);
                    return Ok(vec![self.list()]);
                }
                Ok(self.outcome_requests(open, Vec::new()))
            }
            Phase::ListHomeGroups(open) => {
                let home_groups = self.abandoned(listed(answers)?);
                Ok(self.outcome_requests(open, home_groups))
            }
            Phase::Decide { open, home_groups } => {
                let ends = self.ends(answers);
                if ends.len() != open.len() + home_groups.len() {
                    return Err(Garbled);
                }
                let at_home_groups = home_groups.iter().zip(&ends[open.len()..]);
                let at_home_groups =
                    at_home_groups.map(|(one, end)| (one.number, (one.first_group, *end)));
                let at_home_groups: BTreeMap<_, _> = at_home_groups.collect();
                let follows = open.iter().zip(ends).filter_map(|(one, decided)| {
                    let is_unknown = |end: &Answer| end.state.get() == State::Unknown as u32;
                    let decided = decided.filter(|end| !(is_unknown(end) && self.is_in_doubt(one)));
                    match at_home_groups.get(&one.number) {
                        Some((home_group, end)) => {
                            self.follow_either(one, decided, home_group.get(), *end)
                        }
                        None => follow(one, &decided?, self.is_local(one.first_group.get())),
                    }
                });
                // The round's last request applies the outcomes in the local group.
                let request = crate::resolving(self.group, follows);
                Ok(Vec::from_iter(
                    Some(request).filter(|request| !request.body.is_empty()),
                ))
            }
            Phase::Done => Ok(Vec::new()),
        }
    }

    /// Returns the abandoned transactions of a list, sorted by the group to query.
    fn abandoned(&self, listed: &[OpenTransaction]) -> Vec<OpenTransaction> {
        let left = listed.iter().filter(|one| self.is_left(one));
        let mut open: Vec<OpenTransaction> = left.copied().collect();
        open.sort_by_key(|one| one.first_group.get());
        open
    }

    /// Returns the void requests for the deciders, and the queries of the state for the home groups.
    fn outcome_requests(
        &mut self,
        open: Vec<OpenTransaction>,
        home_groups: Vec<OpenTransaction>,
    ) -> Vec<Ask> {
        let mut requests = Vec::new();
        for (all, action) in [(&open, 0), (&home_groups, TELL)] {
            for some in all.chunk_by(|one, other| one.first_group == other.first_group) {
                let group = match is_planted(Mutant::VoidsAlone) {
                    true => self.group,
                    false => some[0].first_group.get(),
                };
                let action = if self.is_in_doubt(&some[0]) {
                    TELL
                } else {
                    action
                };
                let receiver = self.successors.get(group).unwrap_or(group);
                let now = self
                    .ages_at
                    .filter(|_| !self.is_local(receiver))
                    .unwrap_or(0);
                let aged = |one: &OpenTransaction| Resolve {
                    after: now.saturating_sub(one.since.get()).into(),
                    ..expire(one, action)
                };
                requests.push(crate::resolving(receiver, some.iter().map(aged)));
                self.request_sizes.push(some.len());
            }
        }
        if !requests.is_empty() {
            self.phase = Phase::Decide { open, home_groups };
        }
        requests
    }

    /// Returns the request to send to the local group, given the answers of the decider and the home
    /// group. If neither knows an outcome and the local group is the home group, the request withdraws
    /// the transaction.
    fn follow_either(
        &self,
        open: &OpenTransaction,
        decided: Option<Answer>,
        home_group: u64,
        at_home_group: Option<Answer>,
    ) -> Option<Resolve> {
        // Ignore the answer of a home group that has lost the transaction in a restore, because it says
        // nothing about the decision.
        let at_home_group = at_home_group.filter(|end| end.state.get() != State::Unknown as u32);
        let ends = [
            (decided, open.first_group.get()),
            (at_home_group, home_group),
        ]
        .into_iter();
        let follows = ends.filter_map(|(end, from)| follow(open, &end?, self.is_local(from)));
        let is_own = |local_region: Home| {
            address::of(local_region.cluster.into(), address::group(self.group)) == home_group
        };
        let withdrawal = self
            .local_region
            .is_some_and(is_own)
            .then(|| expire(open, WITHDRAW));
        // The decider and the home group can disagree only after a restore. A post then wins, because
        // it must not be undone.
        follows
            .min_by_key(|one| one.posts.get() == 0)
            .or(withdrawal)
    }
}

fn listed<B: AsRef<[u8]>>(answers: &[B]) -> Result<&[OpenTransaction], Garbled> {
    let listed = answers.first().ok_or(Garbled)?.as_ref();
    <[OpenTransaction]>::ref_from_bytes(listed).map_err(|_| Garbled)
}

fn is_across(open: &OpenTransaction) -> bool {
    address::cluster(open.first_group.get()) != 0
}

/// Returns the request that applies the decider's answer in the local group, or `None` if the
/// transaction is undecided.
fn follow(open: &OpenTransaction, end: &Answer, is_local: bool) -> Option<Resolve> {
    let reason = (end.event.get(), end.status.get());
    let is_across = is_across(open);
    match State::from_number(end.state.get())? {
        State::Posted => Some(Resolve {
            // Other regions must not advance the clock of this one.
            after: if is_local { end.timestamp } else { 0.into() },
            ..resolve(open, None).with_fingerprint(end.first_group.get())
        }),
        State::Void => Some(resolve(open, Some(reason)).with_fingerprint(end.first_group.get())),
        // The decider's index of the failed event counts only the decider's own events, so it is meaningless in this
        // group. The coordinator gets the index from the decider.
        State::Refused => Some(resolve(open, Some((ELSEWHERE, reason.1)))),
        // A region reserves its own part before it contacts other regions, so "unknown" means that the region has lost
        // the transaction.
        State::Unknown if is_across => Some(resolve(open, Some((0, EXPIRED)))),
        State::Unknown | State::Reserved | State::Busy => None,
    }
}

/// Builds the request that posts a transaction. If `broken` gives a failed event and its status, the request voids the
/// transaction instead.
fn resolve(open: &OpenTransaction, broken: Option<(u32, u32)>) -> Resolve {
    let (event, status) = broken.unwrap_or_default();
    Resolve {
        number: open.number,
        posts: u32::from(broken.is_none()).into(),
        event: event.into(),
        status: status.into(),
        ..Resolve::default()
    }
}

/// Returns a resolve request with this action. The request gives as its reason that the transaction was abandoned.
fn expire(open: &OpenTransaction, action: u32) -> Resolve {
    Resolve {
        posts: action.into(),
        ..resolve(open, Some((0, EXPIRED)))
    }
}
