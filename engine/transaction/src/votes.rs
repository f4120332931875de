//! The votes that a payee's region sends straight to the decision cluster, on the
//! [shortcut](crate::routes).
//!
//! 1. The coordinator asks the payee's region to reserve and to vote. At the same time, it asks the decision cluster to
//!    reserve, and to decide once the vote has arrived.
//! 2. The payee's peering port turns its group's answer into a vote ([`cast`]).
//! 3. The decision cluster's port holds the coordinator's request until the vote arrives ([`BallotBox`]), and then
//!    passes the request on as an ordinary post or void.
//!
//! A vote only gives the port the information that the payee's answer would have given the coordinator.
//! No group knows of votes, and nothing about them is durable. Without a vote the attempt is voided,
//! and the next attempt does not use the shortcut.

use std::collections::{BTreeMap, VecDeque};

use ledger::instruction::operation;
use ledger::transaction::{
    Answer, CONCEALED, NUMBER_TAKEN, Reserve, Resolve, State, TELL, reserves,
};
use zerocopy::{FromBytes, IntoBytes};

use crate::attempt::{RESTARTED, SubRequest};
use crate::mutants::{Mutant, is_planted};
use crate::round::put;
use crate::{Ask, address};

/// The flag of a reservation's context that requests a vote from the payee's peering port.
pub(crate) const REQUESTS_VOTE: u16 = 1 << 15;
/// `IS_VOTE` marks a `Resolve` that is a vote. The next flag marks a `Resolve` that waits for a vote. Both kinds carry
/// the voting group in the field `after`, which peering ports otherwise ignore.
const IS_VOTE: u8 = 1 << 6;
const AWAITS_VOTE: u8 = 1 << 7;

/// The time for which a request waits for its votes, and for which a vote is kept.
const WAIT_NS: u64 = 1_000_000_000;
/// The maximum number of votes that are kept for one region. Beyond that number, the region's oldest votes are dropped.
const VOTES_MAX: usize = 1 << 16;

/// The statuses in a vote. `YES` posts the payment and `OBJECTS` fails it. Any other status means that
/// the payment needs another attempt.
const YES: u32 = 0;
const OBJECTS: u32 = 1;
const UNDECIDED: u32 = 2;

/// The transaction that a vote is about, and the address of the group that votes on it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Subject {
    number: u128,
    fingerprint: u64,
    voter: u64,
}

impl Subject {
    const fn new(number: u128, fingerprint: u64, voter: u64) -> Self {
        Self {
            number,
            fingerprint,
            voter,
        }
    }
}

fn message(subject: Subject, action: u32, status: u32, flag: u8) -> Resolve {
    let message = Resolve {
        number: subject.number.into(),
        after: subject.voter.into(),
        posts: action.into(),
        status: status.into(),
        ..Resolve::default()
    };
    message
        .with_fingerprint(subject.fingerprint)
        .with_flags(flag)
}

fn subject(message: &Resolve) -> Subject {
    let fingerprint = message
        .reserved
        .first_chunk()
        .map_or(0, |bytes| u64::from_le_bytes(*bytes));
    Subject::new(message.number.get(), fingerprint, message.after.get())
}

/// Returns the coordinator's request to decide by the payee's vote. The request has the form of a void, because a void
/// is the decision if no vote arrives.
pub(crate) fn awaiting(number: u128, fingerprint: u64, voter: u64) -> Resolve {
    let subject = Subject::new(number, fingerprint, voter);
    message(subject, 0, RESTARTED, AWAITS_VOTE)
}

/// Returns the elements of a request if it is a `resolve` whose first element has this flag.
fn flagged(operation: u8, body: &[u8], flag: u8) -> Option<&[Resolve]> {
    let all = <[Resolve]>::ref_from_bytes(body).ok()?;
    (operation == operation::RESOLVE && all.first()?.flags() & flag != 0).then_some(all)
}

/// Returns whether a decision cluster's port holds this request until its votes have come.
#[must_use]
pub fn awaits_votes(operation: u8, body: &[u8]) -> bool {
    flagged(operation, body, AWAITS_VOTE).is_some()
}

/// Returns the votes to send for a request to the group `voter`, given the peering port's reply to that request. The
/// votes go to every peering port of the deciders, and get no answer.
#[must_use]
pub fn cast(voter: u64, operation: u8, body: &[u8], reply: &[u8]) -> Vec<Ask> {
    let requested = (operation == operation::RESERVE).then(|| reserves(body));
    let answers = <[Answer]>::ref_from_bytes(reply).unwrap_or_default();
    let mut requests = Vec::new();
    for ((head, _), answer) in requested.flatten().into_iter().flatten().zip(answers) {
        let context = head.context();
        if context.has(REQUESTS_VOTE) {
            let subject = Subject::new(head.number.get(), context.fingerprint.get(), voter);
            let vote = message(subject, TELL, status_of(head, answer), IS_VOTE);
            let sub_request = SubRequest {
                part: 0,
                group: head.first_group.get(),
                operation: operation::RESOLVE,
                bytes: vote.as_bytes().to_vec(),
            };
            put(&sub_request, &mut requests);
        }
    }
    requests
}

fn status_of(head: &Reserve, answer: &Answer) -> u32 {
    match (State::from_number(answer.state.get()), answer.status.get()) {
        // The group obeys only the deciding group that it has recorded. If another coordinator has made it record a
        // different decider, the vote must not be yes.
        (Some(State::Reserved), _) if answer.first_group != head.first_group => UNDECIDED,
        // The payment has met another transaction with one of its ids. Later chains must wait for its next attempt.
        (Some(State::Reserved), RESTARTED) => UNDECIDED,
        (Some(State::Reserved), _) if is_planted(Mutant::ObjectionVotesYes) => YES,
        (Some(State::Reserved), 0) => YES,
        (Some(State::Reserved | State::Refused), status) if status != NUMBER_TAKEN => OBJECTS,
        _ => UNDECIDED,
    }
}

/// The recent votes of one region.
#[derive(Default)]
struct Voter {
    statuses: BTreeMap<Subject, u32>,
    /// The subjects with the times of their first votes, oldest first.
    arrivals: VecDeque<(u64, Subject)>,
}

/// A request that waits for votes.
struct Held<T> {
    token: T,
    until: u64,
    elements: Vec<Resolve>,
    /// The number of the request's elements that have already been turned into their final post or
    /// void.
    settled: usize,
}

/// The votes that a decision cluster's port has received, and the requests that wait for votes.
///
/// `T` identifies a request for the caller. The caller must limit the number of waiting requests. Times are in
/// nanoseconds.
pub struct BallotBox<T> {
    voters: BTreeMap<u32, Voter>,
    held: VecDeque<Held<T>>,
}

impl<T> Default for BallotBox<T> {
    fn default() -> Self {
        Self {
            voters: BTreeMap::new(),
            held: VecDeque::new(),
        }
    }
}

/// The output omits the contents, so that no request's data is printed.
impl<T> std::fmt::Debug for BallotBox<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BallotBox").finish_non_exhaustive()
    }
}

impl<T> BallotBox<T> {
    /// Records the votes in a request from the cluster `from`, which can vote only for its own groups.
    /// Returns false if the request is of another kind.
    pub fn count(&mut self, from: u32, operation: u8, body: &[u8], now: u64) -> bool {
        let Some(votes) = flagged(operation, body, IS_VOTE) else {
            return false;
        };
        let voter = self.voters.entry(from).or_default();
        for vote in votes
            .iter()
            .filter(|vote| address::cluster(vote.after.get()) == from)
        {
            if voter
                .statuses
                .insert(subject(vote), vote.status.get())
                .is_none()
            {
                voter.arrivals.push_back((now, subject(vote)));
            }
        }
        voter.forget(now);
        true
    }

    /// Holds a request if it waits for votes, and otherwise returns false.
    pub fn hold(&mut self, token: T, operation: u8, body: &[u8], now: u64) -> bool {
        let held = flagged(operation, body, AWAITS_VOTE).map(|elements| Held {
            token,
            until: now + WAIT_NS,
            elements: elements.to_vec(),
            settled: 0,
        });
        held.map(|held| self.held.push_back(held)).is_some()
    }

    /// Returns the time at which the oldest request stops waiting.
    #[must_use]
    pub fn next_due(&self) -> Option<u64> {
        self.held.front().map(|held| held.until)
    }

    /// Returns the requests that have finished waiting, each with its body of posts and voids. Like any other body,
    /// that body must still pass the [peering policy](crate::border).
    pub fn release(&mut self, now: u64) -> Vec<(T, Vec<u8>)> {
        self.voters.values_mut().for_each(|voter| voter.forget(now));
        let mut released = Vec::new();
        for mut held in std::mem::take(&mut self.held) {
            match held.settle(&self.voters, now) {
                true => released.push((held.token, held.elements.as_bytes().to_vec())),
                false => self.held.push_back(held),
            }
        }
        released
    }
}

impl Voter {
    fn forget(&mut self, now: u64) {
        while let Some(&(at, subject)) = self.arrivals.front()
            && (now > at + WAIT_NS || self.arrivals.len() > VOTES_MAX)
        {
            self.arrivals.pop_front();
            self.statuses.remove(&subject);
        }
    }
}

impl<T> Held<T> {
    /// Turns the elements whose votes have come into posts and voids. Returns whether the request has
    /// nothing more to wait for.
    ///
    /// An element without a vote of `YES` or `OBJECTS` stays a void, and so do all later elements. That
    /// element's chain is retried, and the later chains of the request must not be posted before the
    /// retry.
    fn settle(&mut self, voters: &BTreeMap<u32, Voter>, now: u64) -> bool {
        while let Some(element) = self.elements.get_mut(self.settled) {
            let subject = subject(element);
            let voter = voters.get(&address::cluster(subject.voter));
            let status = voter
                .and_then(|voter| voter.statuses.get(&subject))
                .copied();
            let is_assumed = now >= self.until && is_planted(Mutant::MissingVoteIsYes);
            *element = match status.or(is_assumed.then_some(YES)) {
                Some(YES) => message(subject, 1, 0, 0),
                Some(OBJECTS) => message(Subject::new(subject.number, 0, 0), 0, CONCEALED, 0),
                Some(_) => return true,
                None => return now >= self.until,
            };
            self.settled += 1;
        }
        true
    }
}
