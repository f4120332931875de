//! Gives changes of credit limits the statuses that depend on other groups.
//!
//! ```text
//! claim (the parts' groups) --> check (all) --> examine (all) --> give up claims --> the parts
//!                                 ^   |
//!                                 revoke claims
//! ```
//!
//! - A change whose id another group has used stays in its part, so that every attempt has parts of the same size. It
//!   gets the id 0 there, which makes it fail, and its result is then corrected.
//! - If an open intent has one of its ids, a part gives up its claim, and is handed back to the client.

use bytes::Bytes;
use ledger::credit_limit::CreditLimit;
use ledger::id_check::REVOKE_CLAIMS;
use ledger::instruction::operation::EXAMINE_CREDIT_LIMITS;
use ledger::limits::EVENTS_MAX;
use ledger::status::CreditLimitStatus as S;
use transaction::id_check::{self, Conflict, Findings};
use zerocopy::IntoBytes;

use crate::service::coordinator::id_checks::{IdCheck, Round};
use crate::service::coordinator::plan::{self, PlannedRequest};
use crate::service::gateway::route::Correction;

/// The number of times that a request waits for a claim in a lower group, and the nanoseconds of its first wait.
const WAITS_MAX: u32 = 4;
const WAIT_NS: u64 = 2_000_000;

impl IdCheck {
    /// Returns the nanoseconds for which the current round's sub-requests wait.
    pub(in crate::service::coordinator) const fn pause_ns(&self) -> u64 {
        match self.round {
            Round::Check if self.waits > 0 => WAIT_NS << (self.waits - 1),
            _ => 0,
        }
    }

    /// Returns the round after the check. A claim may belong to a client that has gone, so it is revoked. The request in
    /// the higher group waits briefly first, because two racing requests could otherwise revoke each other again and again.
    pub(super) fn limits_checked(
        &mut self,
        answers: &[Bytes],
        groups: u64,
    ) -> (Round, Vec<PlannedRequest>) {
        let asked = self.questions(groups).into_iter().zip(answers);
        let claimed = asked.filter(|(_, answer)| id_check::is_claimed(answer));
        let revocations = Vec::from_iter(claimed.map(|(question, _)| PlannedRequest {
            operation: REVOKE_CLAIMS,
            ..question
        }));
        if let Some(lowest) = revocations.first() {
            let is_higher = self.writes.iter().any(|own| own.group > lowest.group);
            if is_higher && self.waits < WAITS_MAX {
                self.waits += 1;
                return (Round::Check, self.questions(groups));
            }
            return (Round::Revoke, revocations);
        }
        let examine = |events: &[CreditLimit]| {
            let body = Bytes::copy_from_slice(events.as_bytes());
            plan::of_all(groups, EXAMINE_CREDIT_LIMITS, &body)
        };
        let chunks = self.spread.credit_limits().chunks(EVENTS_MAX);
        (Round::ExamineLimits, chunks.flat_map(examine).collect())
    }

    /// Prepares the parts and the corrections of their results. Returns the groups that must give up their claims.
    pub(super) fn limits_examined(&mut self, answers: &[Bytes], groups: u64) -> Vec<u64> {
        let (groups, mut conflicting) = (groups as usize, Vec::new());
        for (part, write) in self.writes.iter_mut().enumerate() {
            let (mut body, mut has_rival) = (write.body.to_vec(), false);
            for (nth, event) in self.spread.events_in(part).into_iter().enumerate() {
                let answers = &answers[event / EVENTS_MAX * groups..][..groups];
                let findings = Findings::of(answers, event % EVENTS_MAX);
                let (replaced, status, existing) = match findings.about_id(write.group) {
                    Some(Conflict::Fails { status, existing }) => {
                        body[nth * size_of::<CreditLimit>()..][..size_of::<u128>()].fill(0);
                        (S::IdMustNotBeZero, status, existing)
                    }
                    Some(_) => {
                        has_rival = true;
                        continue;
                    }
                    None if findings.has_account_elsewhere(write.group) => {
                        let status = S::MustHaveTheSameLedgerAsAccount.number();
                        (S::AccountNotFound, status, 0)
                    }
                    None => continue,
                };
                self.spread.corrections.push(Correction {
                    event,
                    replaced: replaced.number(),
                    status,
                    existing,
                });
            }
            write.body = body.into();
            conflicting.extend(has_rival.then_some(write.group));
        }
        conflicting
    }
}
