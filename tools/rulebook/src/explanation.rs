//! Explains why an event was refused: by which rule or missing right, under which version of the rules,
//! and with which figures.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::collections::btree_map::Entry;

use engine::changes::Source;
use engine::{CreateAccountStatus, CreateTransferStatus, GroupId};
use ledger::instruction::operation::GET_REFUSALS;
use ledger::status::{AmendmentStatus, PutStatus};
use rules::facts::Facts;
use rules::judge::Cause;
use rules::policy::{Policy, Rule};
use rules::trail::{Event, Record, Refusal, Subject};
use serde::Serialize;

use crate::stored::{self, ReadError, Recorded};
use crate::words::{self, grouped, joined, moment};

const SEARCHED_RECORDS_MAX: u64 = 10_000;

/// The explanation of one refusal. Numbers of more than 32 bits are decimal strings, as in the HTTP API.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Explanation {
    /// The id of the refused event.
    pub id: String,
    /// The kind of the event, such as `transfer` or `outgoing transfer`.
    pub event: &'static str,
    /// The client that sent the event.
    pub client: String,
    /// The time of the refusal, in nanoseconds since the Unix epoch.
    pub timestamp: String,
    /// The status that the client got.
    pub status: &'static str,
    /// The event's ledger.
    pub ledger: u32,
    /// The account that the event would have debited or changed, or the payer of an outgoing transfer.
    pub debit_account_id: String,
    /// The account that the event would have credited, or 0.
    pub credit_account_id: String,
    /// The amount that the event would have moved.
    pub amount: String,
    /// The version of the rules under which the event was checked.
    pub version: String,
    /// The approvers of that version of the rules.
    pub approved_by: Vec<String>,
    /// The name of the rule that refused the event, or `None` if the client lacked a right.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// A description of the rule, as it was defined when the event was refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule_text: Option<String>,
    /// The requirement that the event did not meet, with its figures.
    pub cause: String,
    /// The figures of the total (a limited running sum), if the event would have exceeded one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total: Option<Figures>,
    #[serde(skip)]
    time: u64,
}

/// The figures of a total (a limited running sum per customer) that a transfer would have exceeded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Figures {
    /// The owner or the account.
    pub customer: String,
    /// The customer's sum in the period, without the refused transfer.
    pub used: String,
    /// The value that the transfer would have added to the sum.
    pub asked: String,
    /// The limit.
    pub most: String,
    /// The start of the period, in nanoseconds since the Unix epoch.
    pub since: String,
}

impl Explanation {
    fn ground(&self) -> String {
        let ground = self
            .rule
            .as_ref()
            .map_or("the rights".to_owned(), |rule| format!("rule {rule:?}"));
        format!("{ground} of version {}", self.version)
    }

    pub(crate) fn summary(&self) -> String {
        format!(
            "{} {} of {} was refused by {}: {}",
            self.event,
            self.id,
            self.client,
            self.ground(),
            self.cause
        )
    }

    /// Returns the explanation as lines of text.
    #[must_use]
    pub fn text(&self) -> String {
        let Self {
            event,
            id,
            client,
            status,
            cause,
            ..
        } = self;
        let rule = self
            .rule_text
            .as_ref()
            .map_or_else(String::new, |text| format!("  {text}\n"));
        let approval = match &self.approved_by[..] {
            [] => "whose record is lost".to_owned(),
            names => format!("approved by {}", joined(names, "and")),
        };
        format!(
            "{event} {id} of {client} was refused at {} and answered {status}\n  {}, {approval}\n  {cause}\n{rule}",
            moment(self.time),
            self.ground(),
        )
    }
}

/// Says which requirement a transfer did not meet at this time. `rule` is `None` if a right was
/// missing.
pub(crate) fn cause(cause: Cause, rule: Option<&Rule>, facts: &Facts, time: u64) -> String {
    match (cause, rule.and_then(|rule| rule.total)) {
        (Cause::Total { used }, Some(total)) => format!(
            "{} {} had used {} of {} since {}, and asked for {}",
            words::customer(total.sum.per),
            total.sum.customer(facts),
            grouped(used),
            grouped(total.most),
            moment(total.sum.calendar.summed_since(time)),
            grouped(total.sum.of.of(facts)),
        ),
        (Cause::NotFilled(field), _) => format!("its {} was zero", field.name()),
        (Cause::NotEmpty(field), _) => format!("its {} was not zero", field.name()),
        (Cause::Raised(field), _) => format!(
            "its {} was higher than that of the pending transfer, which the total has counted",
            field.name()
        ),
        (Cause::HeldAbroad, _) => "it must wait for its release, and its chain would have paid another region at once; send it alone, and link its post with the payment to that region".to_owned(),
        (Cause::NoRight(right, 0), _) => format!("the client may not {} all ledgers", words::action(right)),
        (Cause::NotPending, _) => "it was not pending".to_owned(),
        (Cause::NotReleaser, _) => "this client may not release the pending transfer".to_owned(),
        (Cause::NoRight(right, ledger), _) => format!(
            "the client may not {} ledger {ledger}",
            words::action(right)
        ),
        _ => format!(
            "it would have moved {} from account {} to account {} in ledger {}",
            grouped(facts.amount),
            facts.debit.id,
            facts.credit.id,
            facts.ledger
        ),
    }
}

/// Returns the name of the refused event's kind, and the name of its status.
fn names(refusal: &Refusal) -> (&'static str, Option<&'static str>) {
    let of_transfer =
        CreateTransferStatus::from_number(refusal.status).map(CreateTransferStatus::name);
    let of_change = AmendmentStatus::from_number(refusal.status).map(AmendmentStatus::name);
    let of_details = PutStatus::from_number(refusal.status).map(PutStatus::name);
    match refusal.subject {
        Subject::Transfer => ("transfer", of_transfer),
        Subject::Resolution => ("post or void", of_transfer),
        Subject::Outgoing => ("outgoing transfer", of_transfer),
        Subject::Account => (
            "account",
            CreateAccountStatus::from_number(refusal.status).map(CreateAccountStatus::name),
        ),
        Subject::Attachment => ("attachment of account", of_details),
        Subject::Definition => ("definition of ledger", of_details),
        Subject::Closing => ("closing of ledger", of_details),
        Subject::Reopening => ("reopening of ledger", of_details),
        Subject::CreditLimit => ("credit limit", of_change),
        Subject::Mark => ("mark", of_change),
        Subject::Unmark => ("removal of a mark", of_change),
        Subject::MarkOwner => ("mark of an owner", of_change),
        Subject::UnmarkOwner => ("removal of an owner's mark", of_change),
        _ => ("count", of_change),
    }
}

/// A cache of the versions of the rules that explanations have needed so far.
#[derive(Default)]
pub(crate) struct Versions(BTreeMap<u64, (Policy, Vec<String>)>);

impl Versions {
    /// Reads the policy and the approvers of the version of the rules that an audit record names. If the record of that
    /// version is lost, the policy may still be in memory, but the approvers are unknown.
    fn read(
        source: &mut impl Source,
        record: &Recorded,
    ) -> Result<(Policy, Vec<String>), ReadError> {
        match stored::version(source, record.group, record.version) {
            Ok((_, Some(one))) => Ok((one.version.policy().clone(), one.approved_by)),
            Ok((_, None)) => Err(ReadError::Malformed(record.group)),
            Err(lost @ ReadError::Lost(_)) => {
                let policy = stored::policies(source)?.remove(&record.version);
                Ok((policy.ok_or(lost)?, Vec::new()))
            }
            Err(error) => Err(error),
        }
    }

    pub(crate) fn explain(
        &mut self,
        source: &mut impl Source,
        record: &Recorded,
    ) -> Result<Explanation, ReadError> {
        let malformed = || ReadError::Malformed(record.group);
        let Event::Refusal(refusal) = &record.entry.event else {
            return Err(malformed());
        };
        let (policy, approved_by) = match self.0.entry(record.version) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(slot) => slot.insert(Self::read(source, record)?),
        };
        let rule = refusal
            .rule
            .map(|at| policy.rules.get(usize::from(at)).ok_or_else(malformed));
        let (rule, facts, (event, status)) = (rule.transpose()?, &refusal.facts, names(refusal));
        let total = match (refusal.cause, rule.and_then(|rule| rule.total)) {
            (Cause::Total { used }, Some(total)) => Some(Figures {
                customer: total.sum.customer(facts).to_string(),
                used: used.to_string(),
                asked: total.sum.of.of(facts).to_string(),
                most: total.most.to_string(),
                since: total.sum.calendar.summed_since(record.time).to_string(),
            }),
            _ => None,
        };
        Ok(Explanation {
            id: facts.id.to_string(),
            event,
            client: record.entry.caller.clone(),
            timestamp: record.time.to_string(),
            status: status.ok_or_else(malformed)?,
            ledger: facts.ledger,
            debit_account_id: facts.debit.id.to_string(),
            credit_account_id: facts.credit.id.to_string(),
            amount: facts.amount.to_string(),
            version: record.version.to_string(),
            approved_by: approved_by.clone(),
            rule: rule.map(|rule| rule.name.clone()),
            rule_text: rule.map(words::rule),
            cause: cause(refusal.cause, rule, facts, record.time),
            total,
            time: record.time,
        })
    }
}

/// Explains why a rule or a missing right has refused the events with this id, in a cluster with this many
/// groups. If one event was refused repeatedly, as the creation of an account can be, only its first
/// refusal is explained.
///
/// A refusal that did not use up the transfer's id is not indexed by that id. So if the lookup finds nothing, the
/// newest 10,000 audit records of each group are scanned.
///
/// # Errors
/// Fails if a group does not answer, or if nothing is found and a group has lost old rows.
pub fn why(source: &mut impl Source, groups: u64, id: u128) -> Result<Vec<Explanation>, ReadError> {
    let (mut versions, mut found) = (Versions::default(), Vec::new());
    // Skip duplicates, because after a split both groups have the earlier records.
    let (groups, mut seen) = (stored::directory(source, groups)?.groups(), BTreeSet::new());
    for group in 0..groups {
        let reply = source.query(GroupId(group), GET_REFUSALS, &id.to_le_bytes())?;
        let mut rest = &reply[..];
        while let Some(record) = Record::take(&mut rest) {
            if seen.insert(record.hash()) {
                found.push(versions.explain(source, &Recorded::of(group, &record)?)?);
            }
        }
    }
    for group in 0..if found.is_empty() { groups } else { 0 } {
        let mut newest = None;
        stored::is_cut(stored::newest_records(
            source,
            group,
            SEARCHED_RECORDS_MAX,
            |record| {
                if matches!(&record.entry.event, Event::Refusal(one) if one.facts.id == id) {
                    newest.get_or_insert(record);
                }
            },
        ))?;
        if let Some(record) = newest.filter(|record| seen.insert(record.hash)) {
            found.push(versions.explain(source, &record)?);
        }
    }
    for group in 0..if found.is_empty() { groups } else { 0 } {
        if stored::last_loss(source, group)?.is_some() {
            return Err(ReadError::Lost(group));
        }
    }
    Ok(found)
}
