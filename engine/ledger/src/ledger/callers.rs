//! Decides which requests must name their caller, and which requests a caller may send.
//!
//! Once a group has rules, a write that names no caller does nothing. Such a write was admitted before
//! the leader knew of the rules, and the leader tells the client to send it again.

use machine::caller::{Caller, NAMED};
use machine::state_machine::Refusal;
use rules::version::Version;

use crate::instruction::{Read, Request, Write, operation};
use crate::ledger::Ledger;
use crate::operations::Operation;
use crate::records::directory::Step;
use crate::tables::active_rules::Permit;

/// The operations that neither show nor change any ledger's rows on behalf of a client.
const IMPERSONAL: [u8; 15] = [
    operation::PULSE,
    operation::CLOSE_TIME,
    operation::MARK_MOMENT,
    operation::RAISE_LIMITS,
    operation::MARK_PARTNER_PAYMENTS,
    operation::GET_MARKS,
    operation::GET_ERASURES,
    operation::GET_LIMITS,
    operation::GET_RULES,
    operation::GET_RESIDENCY,
    operation::GET_DIRECTORY,
    operation::PROPOSE_REASSIGNMENT,
    operation::REASSIGN,
    operation::SET_UNIQUE_IDS,
    operation::GET_UNIQUE_IDS,
];

/// Returns whether a caller may send a read. A read that cannot filter its results by ledger needs the right to read
/// all ledgers.
pub(super) fn may_read(permit: &Permit, read: &Read<'_>) -> bool {
    match read {
        Read::LookupAccounts(_)
        | Read::LookupTransfers(_)
        | Read::LookupLocalTransfers(_)
        | Read::LookupDetails(_)
        | Read::GetOpenHolds(_)
        | Read::GetAccountTransfers(_)
        | Read::GetAccountBalances(_)
        | Read::QueryAccounts(_)
        | Read::QueryTransfers(_)
        | Read::FindTransfers(_)
        | Read::FindUsedIds(_)
        | Read::CheckAccountIds(_)
        | Read::CheckTransferIds(_)
        | Read::ExamineTransfers(_)
        | Read::ExamineAccounts(_)
        | Read::ExamineCreditLimits(_)
        | Read::GetUniqueIds(())
        | Read::GetChangeEvents(_)
        | Read::GetChanges(_)
        | Read::GetBalancesAt(_)
        | Read::GetAccountSums(_)
        | Read::GetCreditLimits(_)
        | Read::GetCut(_)
        | Read::GetTrialBalance(_)
        | Read::GetMarked(_)
        | Read::GetTotals(_)
        | Read::GetMarks(())
        | Read::GetErasures(_)
        | Read::GetLimits(())
        | Read::GetResidency(())
        | Read::GetDirectory(())
        | Read::GetRules(_) => true,
        Read::Audit(())
        | Read::GetLostRows(())
        | Read::GetOpenTransactions(_)
        | Read::GetTransactionStates(_)
        | Read::GetReserved(_)
        | Read::GetPartnerPayments(())
        | Read::GetPostedPayments(_)
        | Read::LookupPayments(_)
        | Read::LookupPaymentTransfers(_)
        | Read::TracePayment(_)
        | Read::GetTrail(_)
        | Read::GetRefusals(_) => permit.shows_all(),
    }
}

impl Ledger {
    /// Sets the number of the ledger's cluster. Until it is set, the leader admits a version of the
    /// rules that names any cluster. Applying an entry never depends on the number, because a
    /// backup may be restored into another cluster.
    pub const fn belong_to(&mut self, cluster: u64) {
        self.cluster = Some(cluster);
    }

    pub(super) fn must_name(&self, operation: u8) -> bool {
        match operation {
            NAMED => true,
            operation::PUT_RULES | operation::ADOPT_RULES => self.books.features.rules,
            _ if !self.books.rules.exists() => false,
            _ => Operation::find(operation).is_some() && !IMPERSONAL.contains(&operation),
        }
    }

    /// Refuses a read that the caller may not send. Also refuses a new version of the rules that is not meant for this
    /// group.
    pub(super) fn screen(
        &self,
        caller: Option<Caller>,
        request: &Request<'_>,
    ) -> Result<(), Refusal> {
        match request {
            Request::Read(read) if !may_read(&self.books.rules.permit(caller), read) => {
                Err(Refusal::UnknownOperation)
            }
            // Group 0 decides between competing versions of the rules, so the other groups accept a
            // version only from group 0.
            Request::Write(Write::PutRules(encoded)) => {
                let is_ours =
                    |one: Version| self.cluster.is_none_or(|own| own == one.policy().cluster);
                let is_valid = self.group == 0 && Version::decode(encoded).is_some_and(is_ours);
                is_valid.then_some(()).ok_or(Refusal::MalformedBody)
            }
            Request::Write(Write::ProposeReassignment((step, _))) if *step != Step::Propose => {
                Err(Refusal::MalformedBody)
            }
            Request::Write(
                Write::ProposeReassignment((step, next)) | Write::Reassign((step, next)),
            ) if !self.is_for_this_group(*step, next) => Err(Refusal::MalformedBody),
            Request::Write(Write::AdoptRules(_)) if self.group == 0 => Err(Refusal::MalformedBody),
            Request::Write(Write::SetUniqueIds(_)) if self.group != 0 => {
                Err(Refusal::MalformedBody)
            }
            _ => Ok(()),
        }
    }
}
