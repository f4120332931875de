//! Checks the ids of a request's transfers against all groups, before each group executes its part.
//!
//! ```text
//! claim (the parts' groups) --> check (all) --> examine (all) --> give up claims --> the parts
//!                                   |               |                                   ^
//!                                   +---------------+------- no conflict ---------------+
//! ```
//!
//! - A *claim* makes a part's ids visible to other writes. Normally a part is sent only after its claim was committed
//!   and all groups were then checked. After a conflict, the claim is given up before the part is sent. The group then
//!   refuses the part, and its events run as transactions, which resolve the conflict.
//! - No two parts mention the same id, because events in different groups that share an id run as transactions.
//! - The parts themselves are the same with and without the check, so a retry finds the replies of the first attempt.
//! - Changes of credit limits cannot run as transactions, so they take other steps after the claim; see
//!   `credit_limits`.

mod credit_limits;

use bytes::Bytes;
use ledger::id_check::{CLAIM_IDS, CLAIM_IDS_TOLD};
use ledger::instruction::operation::{CREATE_TRANSFERS, EXAMINE_TRANSFERS, SET_CREDIT_LIMITS};
use ledger::pieces::is_piece;
use ledger::transfer::{Transfer, TransferFlags};
use net::tigerbeetle::batches;
use transaction::id_check::{self, Conflict, Findings};
use zerocopy::IntoBytes;

use crate::service::coordinator::client_request::{ClientRequest, RequestStep};
use crate::service::coordinator::plan::{self, Phase, PlannedRequest};
use crate::service::coordinator::routing::Routing;
use crate::service::gateway::origins::Origin;
use crate::service::gateway::route::{Part, Spread};

/// A write that waits for the check of its ids.
#[derive(Debug)]
pub(super) struct IdCheck {
    spread: Spread,
    /// The sub-requests of the write itself.
    writes: Vec<PlannedRequest>,
    /// The ascending ids of each part.
    ids: Vec<Vec<u128>>,
    has_limits: bool,
    /// The number of times that this request, which changes credit limits, has waited for another session's claim to
    /// end.
    waits: u32,
    round: Round,
}

#[derive(Debug)]
enum Round {
    Claim,
    Check,
    /// These events may conflict with another group, and are being examined in detail. Each comes with the number of
    /// its own group.
    Examine(Vec<(u64, Transfer)>),
    /// Other sessions' claims on the ids of credit limits are being revoked.
    Revoke,
    ExamineLimits,
    GiveUp,
}

impl ClientRequest {
    /// Returns the first step of a write that has been divided among groups. That step is the check of the ids if one
    /// is needed, and otherwise the write itself.
    pub(super) fn begin_write(
        &self,
        spread: Spread,
        writes: Vec<PlannedRequest>,
        routing: &Routing,
    ) -> RequestStep {
        let has_limits = self.request.operation == SET_CREDIT_LIMITS;
        let has_transfers = self.request.operation == CREATE_TRANSFERS;
        let has_several = self.directory(routing).groups() > 1;
        // The groups of a region are never split.
        let may_have_several = has_several || routing.remote.is_none();
        let needs_check = !writes.is_empty()
            && (has_transfers && has_several && routing.unique_ids.covers(spread.events())
                || has_limits && may_have_several && !spread.groups.is_empty());
        if !needs_check {
            return RequestStep::Enter(Phase::Spread(spread), writes);
        }
        let ids_of = |part: &Part| match has_limits {
            true => ascending(part.credit_limits().iter().map(|one| one.id.get())),
            false => ascending(part.transfers().iter().map(|one| one.id.get())),
        };
        let ids = Vec::from_iter(spread.parts.iter().map(ids_of));
        let parts = spread.parts.iter().zip(&ids);
        let claims = Vec::from_iter(parts.map(|(part, ids)| claim(part.group, ids, self.origin)));
        let check = IdCheck {
            spread,
            writes,
            ids,
            has_limits,
            waits: 0,
            round: Round::Claim,
        };
        RequestStep::Enter(Phase::Ids(Box::new(check)), claims)
    }

    /// Returns the step after a round of the check.
    pub(super) fn ids_checked(&mut self, answers: &[Bytes], routing: &Routing) -> RequestStep {
        let Phase::Ids(mut check) = std::mem::replace(&mut self.phase, Phase::Session) else {
            unreachable!("the caller has seen the phase");
        };
        let (round, planned) = check.next(answers, self.directory(routing).groups(), self.origin);
        if planned.is_empty() {
            return RequestStep::Enter(Phase::Spread(check.spread), check.writes);
        }
        check.round = round;
        RequestStep::Enter(Phase::Ids(check), planned)
    }
}

impl IdCheck {
    /// Returns whether the current round's sub-requests are writes within the client's session. Otherwise they are
    /// reads.
    pub(super) const fn is_in_session(&self) -> bool {
        matches!(self.round, Round::Claim | Round::GiveUp)
    }

    /// Returns the next round. It has no sub-requests if the check is over.
    fn next(
        &mut self,
        answers: &[Bytes],
        groups: u64,
        origin: Origin,
    ) -> (Round, Vec<PlannedRequest>) {
        let mut conflicting = Vec::new();
        match &self.round {
            Round::Claim | Round::Revoke => return (Round::Check, self.questions(groups)),
            Round::Check if groups == 1 => {}
            Round::Check if self.has_limits => return self.limits_checked(answers, groups),
            Round::ExamineLimits => conflicting = self.limits_examined(answers, groups),
            Round::Check if answers.iter().any(|answer| id_check::is_claimed(answer)) => {
                conflicting.extend(self.spread.parts.iter().map(|part| part.group));
            }
            Round::Check => {
                let suspects = self.suspects(answers);
                if !suspects.is_empty() {
                    let events = Vec::from_iter(suspects.iter().map(|(_, event)| *event));
                    let body = Bytes::copy_from_slice(events.as_bytes());
                    let planned = plan::of_all(groups, EXAMINE_TRANSFERS, &body);
                    return (Round::Examine(suspects), planned);
                }
            }
            Round::Examine(suspects) => {
                for (nth, (group, event)) in suspects.iter().enumerate() {
                    let findings = Findings::of(answers, nth);
                    // If the pending transfer was created after the lookup, treat this post as having come first, so
                    // that it fails.
                    let conflict = (findings.about_id(*group))
                        .or_else(|| findings.about_references(*group, event))
                        .filter(|conflict| !matches!(conflict, Conflict::PendingIn(_)));
                    conflicting.extend(conflict.map(|_| *group));
                }
                conflicting.dedup();
            }
            Round::GiveUp => {}
        }
        let give_up = |group| claim(group, &[], origin);
        (
            Round::GiveUp,
            conflicting.into_iter().map(give_up).collect(),
        )
    }

    /// Returns the checks for all groups. Even a group with nothing to check is asked, because its answer confirms that
    /// the group has not been split.
    fn questions(&self, groups: u64) -> Vec<PlannedRequest> {
        let parts = || self.spread.parts.iter().zip(&self.ids);
        let mut ids = Vec::new();
        for (part, own) in parts() {
            ids.extend(own.iter().map(|id| (*id, part.group)));
        }
        ids.sort();
        let question = |group| {
            let own = parts().find(|(part, _)| part.group == group && !self.has_limits);
            let (events, own) = own.map_or((&[][..], &[][..]), |(part, own)| {
                (part.transfers(), &own[..])
            });
            let holds = events.iter().filter_map(named_hold);
            let holds = ascending(holds.filter(|id| own.binary_search(id).is_err()));
            let accounts = events.iter().filter_map(accounts_of).flatten();
            let accounts = id_check::thinned(accounts, 2 * events.len());
            let ask = id_check::ask(group, &ids, &accounts, &holds);
            PlannedRequest {
                group,
                operation: ask.operation,
                body: ask.body.into(),
            }
        };
        (0..groups).map(question).collect()
    }

    /// Returns the events that may conflict, in the order of the parts. Such an event uses an id, an account or a hold
    /// that some group has reported in its answer.
    fn suspects(&self, answers: &[Bytes]) -> Vec<(u64, Transfer)> {
        let suspicious = id_check::suspicious(answers);
        let is_suspect = |event: &&Transfer| {
            let references = accounts_of(event).into_iter().flatten();
            let mut all = references.chain(named_hold(event)).chain([event.id.get()]);
            !is_piece(event) && all.any(|id| suspicious.contains(&id))
        };
        let mut suspects = Vec::new();
        for part in self.spread.parts.iter().filter(|_| !suspicious.is_empty()) {
            let own = part.transfers().iter().filter(is_suspect);
            suspects.extend(own.map(|event| (part.group, *event)));
        }
        suspects
    }
}

fn ascending(ids: impl Iterator<Item = u128>) -> Vec<u128> {
    let mut ids = Vec::from_iter(ids);
    ids.sort_unstable();
    ids.dedup();
    ids
}

/// Returns the accounts that a transfer needs. A post or a void takes them from its pending transfer.
fn accounts_of(event: &Transfer) -> Option<[u128; 2]> {
    let moves = !is_piece(event) && !event.flags().has(TransferFlags::RESOLVING);
    moves.then(|| [event.debit_account_id.get(), event.credit_account_id.get()])
}

/// Returns the id of the pending transfer, if the event is a post or a void that names its ledger. Posts and voids
/// without a ledger were looked up earlier.
fn named_hold(event: &Transfer) -> Option<u128> {
    let is_named = event.ledger != 0 && event.flags().has(TransferFlags::RESOLVING);
    is_named.then(|| event.pending_id.get())
}

/// Returns the sub-request that claims these ids in a group, or that gives up the claim if `ids` is empty.
pub(super) fn claim(group: u64, ids: &[u128], origin: Origin) -> PlannedRequest {
    let mut body = Vec::from_iter(ids.iter().flat_map(|id| id.to_le_bytes()));
    batches::close(&mut body, 0, &[ids.len() as u16], size_of::<u128>());
    let mut operation = CLAIM_IDS;
    if group != 0 {
        operation = CLAIM_IDS_TOLD;
        body.extend_from_slice(&origin.to_le_bytes());
    }
    PlannedRequest {
        group,
        operation,
        body: body.into(),
    }
}
