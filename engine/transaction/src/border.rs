//! The peering policy, which determines the requests that one region may send to another.
//!
//! | request about a transaction | allowed for |
//! |---|---|
//! | reserve | the region that began it, debiting only accounts that the map grants to it |
//! | post or void | the region that began it |
//! | report the state | every region |
//! | void if undecided | every region, at a decision cluster, if the number is a hash or its originator has left the map |
//!
//! - A malicious region can therefore debit only the accounts that other regions keep for it, and only up to their
//!   limits.
//! - Transaction numbers from before format level 5 can be guessed, so knowing such a number grants no rights. Knowing
//!   a hashed number grants the right to void an undecided transaction, because only the chain's regions know that
//!   number, and each of them could have refused the chain anyway. A payee can thus end a payment whose payer died
//!   before the decision cluster heard of the payment.
//! - A decision cluster whose folders were restored from a copy or formatted again may have forgotten that it posted a
//!   payment. A payee may therefore void only payments that are younger than the cluster's data folder, and learns the
//!   outcome of older ones from the payer's region.
//! - Nobody may reserve, post or void a transaction of a cluster that a restore has replaced. This fences off a
//!   surviving node of the old cluster. Such a node has the region's certificate, but uses only the old cluster's
//!   transaction numbers.
//! - The answer to a query of the state does not say why a transaction has failed.
//! - A refused request never reaches a group. It gets an answer in the same format as a ledger's.

use ledger::instruction::operation;
use ledger::pieces;
use ledger::status::CreateTransferStatus;
use ledger::transaction::{
    Answer, CONCEALED, Context, MOVED, Reserve, Resolve, State, TELL, reserves, resolves,
};
use ledger::transfer::Transfer;
use zerocopy::{FromBytes, IntoBytes};

use crate::attempt::is_confidential;
use crate::mutants::{Mutant, is_planted};
use crate::regions::{Region, Regions};
use crate::{address, decisions, numbers};

/// The ids that a transaction derives from its number for its own rows are multiples of this value.
const ROW_IDS_APART: u128 = 16;

/// The result of checking one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The request is allowed, and these sanitized bytes go to the group.
    Passes(Vec<u8>),
    /// The request is refused with this answer, for this reason.
    Refused(Answer, Reason),
}

/// The reasons why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    /// Another region began the transaction.
    #[error("the transaction was begun by another region")]
    NotItsOwn,
    /// The request names a deciding group that, according to the map of regions, may not decide this
    /// transaction.
    #[error("it names cluster {0} as its decider, which this region's map does not allow")]
    UnknownDecider(u32),
    /// The group does not keep the ledger.
    #[error("ledger {0} does not belong to this region, or was sent to the wrong group")]
    NotKeptHere(u32),
    /// The map of regions does not allow the sending region to debit this account.
    #[error("it may not debit account {0}: the map does not name it in accounts_of")]
    NotItsAccount(u128),
    /// A transaction of another region may need this id for a row of its own.
    #[error("transfer id {0} is reserved for the payments of another region")]
    NotItsId(u128),
    /// A decision cluster received an event that is not a decision.
    #[error("this is a decision cluster, which accepts no transfers")]
    NoDecision,
}

/// The peering policy of one region, which checks the requests from other regions.
#[derive(Clone, Copy, Debug)]
pub struct Border<'a> {
    /// The map of all regions.
    pub regions: &'a Regions,
    /// The region that receives the requests.
    pub own: &'a Region,
}

impl Border<'_> {
    /// Checks each request in a body that the region `from` sent to `group`. Returns `None` if the
    /// body is invalid or the operation is not allowed.
    #[must_use]
    pub fn judge(
        &self,
        from: &Region,
        group: u64,
        operation: u8,
        body: &[u8],
    ) -> Option<Vec<Verdict>> {
        self.judge_remembering(u64::MAX, from, group, operation, body)
    }

    /// Acts as [`Self::judge`] for a cluster that may have forgotten the decisions that are older than `memory_ns`.
    #[must_use]
    pub fn judge_remembering(
        &self,
        memory_ns: u64,
        from: &Region,
        group: u64,
        operation: u8,
        body: &[u8],
    ) -> Option<Vec<Verdict>> {
        Some(match operation {
            operation::RESERVE => {
                let all = reserves(body)?.into_iter();
                all.map(|(head, events)| self.reserve(from, group, head, events))
                    .collect()
            }
            operation::RESOLVE => {
                let all = resolves(body)?.iter();
                all.map(|requested| Verdict::Passes(self.resolve(from, requested, memory_ns)))
                    .collect()
            }
            _ => return None,
        })
    }

    fn reserve(&self, from: &Region, group: u64, head: &Reserve, events: &[Transfer]) -> Verdict {
        let broken = self.refusal_of_head(from, head).map(|reason| (0, reason));
        let mut numbered_events = events.iter().enumerate();
        let broken = broken.or_else(|| {
            numbered_events.find_map(|(index, event)| {
                let reason = self.refusal_of_event(from, group, head, event)?;
                Some((index as u32, reason))
            })
        });
        let Some((event, reason)) = broken else {
            let head = Reserve {
                // Other regions must not advance the clock of this one.
                after: 0.into(),
                events: (events.len() as u32).into(),
                ..head.with_context(allowed_context(from, &head.context()))
            };
            return Verdict::Passes([head.as_bytes(), events.as_bytes()].concat());
        };
        let answer = Answer {
            state: (State::Refused as u32).into(),
            event: event.into(),
            status: CreateTransferStatus::DebitAccountNotFound.number().into(),
            ..Answer::default()
        };
        Verdict::Refused(answer, reason)
    }

    fn refusal_of_head(&self, from: &Region, head: &Reserve) -> Option<Reason> {
        let decider = address::cluster(head.first_group.get());
        let decides = |region: &Region| {
            (region.decides || region.cluster == from.cluster)
                && may_have(region, head.first_group.get())
        };
        if address::owner(head.number.get()) != from.cluster as u32 {
            Some(Reason::NotItsOwn)
        } else if !self.regions.of_cluster(decider).is_some_and(decides) {
            Some(Reason::UnknownDecider(decider))
        } else {
            None
        }
    }

    fn refusal_of_event(
        &self,
        from: &Region,
        group: u64,
        head: &Reserve,
        event: &Transfer,
    ) -> Option<Reason> {
        if self.own.decides {
            let is_decision = *event == decisions::event(head.number.get());
            return (!is_decision).then_some(Reason::NoDecision);
        }
        let (ledger, debited) = (event.ledger.get(), event.debit_account_id.get());
        let owner = self.regions.keeper_of(ledger);
        let is_kept = owner.is_some_and(|index| self.regions.all[index].name == self.own.name);
        if !is_kept || u64::from(ledger) % self.own.groups != group {
            return Some(Reason::NotKeptHere(ledger));
        }
        let id = event.id.get();
        if id.is_multiple_of(ROW_IDS_APART)
            && self.is_anothers(from, id)
            && !is_planted(Mutant::AnyIdPasses)
        {
            return Some(Reason::NotItsId(id));
        }
        if pieces::is_piece(event) {
            // Refuse version conditions from another region. They would let that region test guesses of an account's
            // balances, and block the account's payments while its transaction is open.
            let mut guarded = pieces::terms_of(event)
                .into_iter()
                .flat_map(|terms| terms.accounts);
            return guarded
                .find(|id| *id != 0)
                .map(|id| Reason::NotItsAccount(id.get()));
        }
        let accounts = self.own.accounts_of.get(&from.name);
        let is_its = accounts.is_some_and(|accounts| accounts.contains(&debited));
        (!is_its).then_some(Reason::NotItsAccount(debited))
    }

    /// Returns whether the number or id lies in the range of a cluster that the map of regions lists, other than the
    /// sender's cluster. A cluster from which the sender was restored counts as another cluster.
    fn is_anothers(&self, from: &Region, number: u128) -> bool {
        let owner = address::owner(number);
        owner != from.cluster as u32 && self.regions.answering_for(owner).is_some()
    }

    /// Returns the sanitized resolve request. If the sender may not end the transaction, the
    /// request is reduced to a query of its state.
    fn resolve(&self, from: &Region, requested: &Resolve, memory_ns: u64) -> Vec<u8> {
        let is_its = address::owner(requested.number.get()) == from.cluster as u32;
        let number = requested.number.get();
        // Only a reconciliation may end the transactions of a cluster that a restore has replaced.
        let is_known_to_few =
            numbers::is_hashed(number) && self.regions.of_cluster(address::owner(number)).is_some();
        // A resolver states the age of the transaction in `after`.
        let may_be_forgotten = requested.after.get() > memory_ns;
        let is_guarded = self.is_anothers(from, number)
            && (!is_known_to_few || may_be_forgotten)
            && !is_planted(Mutant::AnybodyVoids);
        let voids = requested.posts.get() == 0 && self.own.decides && !is_guarded;
        let posts = match is_its || voids {
            true => requested.posts.get(),
            false => TELL,
        };
        let requested = Resolve {
            after: 0.into(),
            posts: posts.into(),
            ..requested.with_flags(0)
        };
        requested.as_bytes().to_vec()
    }
}

/// Returns whether a region may have a group at this address. The map's count of groups omits those that splits have
/// added, so the check also accepts higher group numbers.
const fn may_have(region: &Region, group: u64) -> bool {
    let splits = if region.decides {
        0
    } else {
        ledger::directory::REASSIGNMENTS_MAX as u64
    };
    address::group(group) < region.groups + splits
}

/// Returns the context of a chain, reduced to the facts that another region may state.
///
/// These facts are the fingerprint, the number of groups, the home group if it lies in that region, whether the chain
/// must follow the previous chain, and the time since which the chain has waited.
fn allowed_context(from: &Region, stated: &Context) -> Context {
    let (mut context, gate) = (Context::default(), stated.gate.get());
    context.fingerprint = stated.fingerprint;
    context.groups = stated.groups;
    context.flags = stated.flags & (Context::FOLLOWS | Context::WAITING);
    if address::cluster(gate) == from.cluster as u32 && may_have(from, gate) {
        context.gate = stated.gate;
    }
    context
}

/// Returns the operation for the group. Requests that only query states become a read, so that they
/// cost no log entry.
#[must_use]
pub fn operation_for(operation: u8, passed: &[u8]) -> u8 {
    let only_queries = |all: &[Resolve]| all.iter().all(|one| one.posts.get() == TELL);
    match operation == operation::RESOLVE && resolves(passed).is_some_and(only_queries) {
        true => operation::GET_TRANSACTION_STATES,
        false => operation,
    }
}

/// Returns the body to send to the group, which consists of the allowed requests.
#[must_use]
pub fn passed(verdicts: &[Verdict]) -> Vec<u8> {
    let mut body = Vec::new();
    for verdict in verdicts {
        if let Verdict::Passes(request) = verdict {
            body.extend_from_slice(request);
        }
    }
    body
}

/// Builds the reply to the remote region from the refusals and the group's answers. The answers that it uses are
/// removed from the front of `answers`. `decides` is true at a decision cluster.
pub fn reply(verdicts: &[Verdict], answers: &mut &[u8], decides: bool) -> Vec<u8> {
    let mut body = Vec::new();
    for verdict in verdicts {
        let mut answer = match (verdict, Answer::read_from_prefix(answers)) {
            (Verdict::Refused(answer, _), _) => *answer,
            (Verdict::Passes(_), Ok((answer, rest))) => {
                *answers = rest;
                answer
            }
            (Verdict::Passes(_), Err(_)) => break,
        };
        // Another region cannot reroute its request when a ledger has moved to a new group. That region is therefore
        // told that the debit account was not found.
        if answer.status == MOVED
            && !decides
            && matches!(verdict, Verdict::Passes(passed) if passed.len() > size_of::<Resolve>())
        {
            answer.status = CreateTransferStatus::DebitAccountNotFound.number().into();
        }
        // Hide the cause of a failure, because any region may query a state. The group with the
        // failed event knows the cause anyway.
        let is_query =
            |passed: &[u8]| Resolve::ref_from_bytes(passed).is_ok_and(|one| one.posts == TELL);
        if is_confidential(answer.status.get())
            && matches!(verdict, Verdict::Passes(passed) if is_query(passed))
        {
            (answer.event, answer.status) = (0.into(), CONCEALED.into());
        }
        // A resolver treats "unknown" as final and voids. At a decision cluster the transaction may
        // still arrive, so the answer becomes "busy".
        if decides
            && answer.state.get() == State::Unknown as u32
            && !is_planted(Mutant::UnknownIsAnEnd)
        {
            answer.state = (State::Busy as u32).into();
        }
        body.extend_from_slice(answer.as_bytes());
    }
    body
}
