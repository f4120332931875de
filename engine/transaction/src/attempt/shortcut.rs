//! The steps of an attempt on the [shortcut](crate::routes), where the payee's region sends its
//! vote straight to the deciding group.
//!
//! The shortcut is tried for one round. If the deciding group has no outcome after that, the attempt continues on the
//! long path, where the coordinator passes on the payee's answer. Another coordinator of the same request may be using
//! the long path anyway.

use ledger::transaction::CONCEALED;

use crate::attempt::{CommitAttempt, CommitStep, SubRequest};
use crate::mutants::{Mutant, is_planted};
use crate::votes;

impl CommitAttempt {
    /// Returns the only remote group that has events of the chain, if there is exactly one.
    pub(crate) fn payee(&self) -> Option<u64> {
        let mut remote =
            (self.parts.iter()).filter(|part| part.is_remote && !part.positions.is_empty());
        let first = remote.next()?;
        remote.next().is_none().then_some(first.group)
    }

    pub(crate) const fn leave_shortcut(&mut self) {
        self.takes_shortcut = false;
    }

    /// Returns the step that follows when all local groups have reserved.
    pub(super) fn first_remote_step(&mut self) -> CommitStep {
        self.takes_shortcut &= !self.is_redirected;
        match self.takes_shortcut && !is_planted(Mutant::ShortcutUndelegated) {
            true => CommitStep::Delegate,
            false => CommitStep::ReserveRemote,
        }
    }

    /// Returns the next step after the home group was asked to hand the decision to the decision
    /// cluster. Returns `None` to repeat that request.
    pub(super) fn after_delegating(&mut self) -> Option<CommitStep> {
        self.parts[self.home_part].answer?;
        if !self.parts[self.home_part].is_reserved() {
            return self
                .outcome_at(self.home_part)
                .or(Some(CommitStep::HomeGroup));
        }
        self.adopt_recorded_decider();
        self.takes_shortcut &= !self.is_redirected && self.abort_reason.is_none();
        Some(CommitStep::ReserveRemote)
    }

    /// Returns the reserve request for the decider. Nobody waits for its answer, so that the decision
    /// can follow the reservation into the decider's log without a pause.
    pub(crate) fn opening(&self) -> Option<SubRequest> {
        let is_due = self.takes_shortcut && self.step == CommitStep::ReserveRemote;
        is_due.then(|| self.reserve(self.decider, 0, false))
    }

    /// Returns the request that lets the decider decide as soon as the payee has voted.
    pub(super) fn decision_by_vote(&self) -> Option<SubRequest> {
        let resolve = votes::awaiting(self.number, self.intents.fingerprint, self.payee()?);
        Some(self.resolving(self.decider, &resolve))
    }

    /// Returns the step that applies the decision, if the payee's direct vote has led to one.
    pub(super) fn after_vote(&mut self) -> Option<CommitStep> {
        if !std::mem::take(&mut self.takes_shortcut) {
            return None;
        }
        let step = self.outcome_at(self.decider)?;
        // This attempt has not waited for the transaction that holds its ids, so the next attempt needs no pause.
        self.parts.iter_mut().for_each(|part| part.is_held = false);
        Some(step)
    }

    /// Returns whether a remote deciding group has voided the attempt without being told the cause.
    pub(super) fn is_voided_by_vote(&self) -> bool {
        let decider = &self.parts[self.decider];
        let is_concealed = decider
            .answer
            .is_some_and(|answer| answer.status == CONCEALED);
        decider.is_remote && is_concealed
    }
}
