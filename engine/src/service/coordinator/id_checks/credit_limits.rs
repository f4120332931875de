//! Checks changes of credit limits against the other groups, and determines the statuses that result from conflicts.
//!
//! ```text
//! claim (the parts' groups) --> check (all) --> examine (all) --> give up claims --> the parts
//!                                 ^   |
//!                                 revoke claims
//! ```
//!
//! - If another group has used a change's id, the change still stays in its group's part, so that every attempt has
//!   parts of the same size. Its id is set to 0 to make it fail, and the coordinator then substitutes the right status.
//! - If an open transaction holds one of a part's ids, the part gives up its claim, and is returned to the client
//!   unexecuted.
//! - A coordinator that knows of only one group claims and checks too, and so learns of the cluster's first split. The
//!   group cannot refuse unclaimed changes as it refuses unclaimed transfers, because clients of release 0.1.3 make no
//!   claims and would repeat such a change for ever.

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

/// The maximum number of times that a request waits for a claim in a lower-numbered group. `WAIT_NS` is the length of
/// the first wait.
const WAITS_MAX: u32 = 4;
const WAIT_NS: u64 = 2_000_000;

impl IdCheck {
    /// Returns the delay in nanoseconds before the current round's sub-requests are sent.
    pub(in crate::service::coordinator) const fn pause_ns(&self) -> u64 {
        match self.round {
            Round::Check if self.waits > 0 => WAIT_NS << (self.waits - 1),
            _ => 0,
        }
    }

    /// Returns the round that follows the check.
    ///
    /// A conflicting claim is revoked, because its client may have gone. Of two racing requests, the one in the
    /// higher-numbered group first waits briefly. They could otherwise revoke each other's claims for ever.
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
