//! A *trial* finds out which past transfers a policy would have refused. It uses the same rule evaluator as the nodes.
//!
//! - A stored transfer does not name its client. Rights, conditions on clients and the clients under
//!   `released_by` are therefore not tried.
//! - A refusal would have changed later balances, but the trial ignores that: it takes later transfers as they really
//!   happened.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use engine::Caller;
use engine::changes::Source;
use ledger::change::ChangeEvent;
use rules::facts::{Facts, Field};
use rules::judge::{Cause, Judge, Memo, Objection};
use rules::policy::{Policy, Total};
use serde::Serialize;

use crate::explanation;
use crate::lineage::Lineage;
use crate::past::{self, Happening, TransferStep};
use crate::stored::ReadError;

/// A caller that no file of rules can name.
const UNKNOWN: Caller = Caller::new("unknown").expect("it is a name");

/// A transfer that the policy would have refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Refused {
    /// The id of the transfer.
    pub id: u128,
    /// The time of the transfer, in nanoseconds since the Unix epoch.
    pub time_ns: u64,
    /// The name of the rule.
    pub rule: String,
    /// The requirement that the transfer does not meet, with its figures.
    pub cause: String,
}

/// The part of a customer's present sum that the nodes have not counted in a rule's total (its running
/// sum).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Used {
    /// The id under which to add the amount to the total. Every trial returns the same id until the id has been used,
    /// so the amount cannot be added twice.
    pub id: u128,
    /// The name of the rule.
    pub rule: String,
    /// The owner or the account.
    pub customer: u128,
    /// One of the customer's accounts, and its ledger.
    pub account: (u128, u32),
    /// The sum, which includes the transfers that the policy would have refused.
    pub value: u128,
}

/// The result of a trial.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Trial {
    /// The number of transfers and posts that were tried.
    pub tried: u64,
    /// For each rule, the number of transfers that it would have refused.
    pub refusals: Vec<u64>,
    /// The first of the refused transfers.
    pub refused: Vec<Refused>,
    /// The sums at the end of the trial.
    pub used: Vec<Used>,
    /// The indexes of the rules whose sums are not known, because they depend on who has sent a transfer.
    pub unknown: BTreeSet<usize>,
}

/// The key of a sum: the index of the rule, the customer and the number of the period.
type Key = (usize, u128, u32);

/// Two figures for one customer: the sum as it would have been under the tried policy, and the part of the actual sum
/// that the nodes have not counted.
#[derive(Clone, Copy, Default)]
struct Sums {
    allowed: u128,
    real: u128,
    account: (u128, u32),
}

/// The trial of a policy on a sequence of transfers.
pub struct Trying {
    judge: Judge,
    lineage: Lineage,
    memo: Memo,
    sums: BTreeMap<Key, Sums>,
    /// The open pending transfers that count in a total or were refused.
    pendings: BTreeMap<u128, Pending>,
    unknown: BTreeSet<usize>,
}

struct Pending {
    facts: Facts,
    /// The keys of the sums that include this transfer. The flag is true if the nodes have not counted the transfer in
    /// that sum.
    keys: Vec<(Key, bool)>,
    was_allowed: bool,
}

impl Trying {
    /// Begins the trial of transfers that are about to be imported.
    #[must_use]
    pub fn new(policy: &Policy) -> Self {
        let mut marks = Vec::new();
        policy.add_marks(&mut marks);
        Self::after(Lineage::default(), policy, &marks)
    }

    fn after(lineage: Lineage, policy: &Policy, marks: &[String]) -> Self {
        Self {
            judge: Judge::new(policy.clone(), marks),
            lineage,
            memo: Memo::default(),
            sums: BTreeMap::new(),
            pendings: BTreeMap::new(),
            unknown: BTreeSet::new(),
        }
    }

    /// Returns the refusal that a change would get if it were imported at the time `now`, with accounts
    /// that have no marks.
    pub fn import(&mut self, change: &ChangeEvent, now: u64) -> Option<Refused> {
        let one = Happening {
            time: now,
            ..Happening::of(change, 0, |_, _| 0)?
        };
        let objection = self.take(&one, true)?;
        Some(self.refused(&one, objection))
    }

    fn refused(&self, one: &Happening, objection: Objection) -> Refused {
        let rule = &self.judge.policy().rules[objection.rule];
        Refused {
            id: one.facts.id,
            time_ns: one.time,
            rule: rule.name.clone(),
            cause: explanation::cause(objection.cause, Some(rule), &one.facts, one.time),
        }
    }

    /// Returns the periods that make up the sum with this key. Only a rolling total has more than one.
    fn summed(&self, key: Key) -> impl Iterator<Item = &Sums> {
        let (rule, customer, period) = key;
        let first = (period + 1).saturating_sub(self.total(rule).sum.calendar.periods_summed());
        let range = self
            .sums
            .range((rule, customer, first)..=(rule, customer, period));
        range.map(|(_, sums)| sums)
    }

    fn total(&self, rule: usize) -> Total {
        self.judge.policy().rules[rule]
            .total
            .expect("only such a rule has sums")
    }

    fn key(&self, rule: usize, one: &Happening) -> Key {
        let sum = self.total(rule).sum;
        (
            rule,
            sum.customer(&one.facts),
            sum.calendar.period(one.time).number,
        )
    }

    /// Processes the next transfer. A transfer from before the trial's time range always counts as
    /// allowed.
    fn take(&mut self, one: &Happening, has_begun: bool) -> Option<Objection> {
        let facts = &one.facts;
        let pending_id = match one.step {
            TransferStep::Made => return self.make(one, has_begun),
            TransferStep::Posted(id) | TransferStep::Ended(id) => id,
        };
        let (is_posted, pending) = (
            one.step == TransferStep::Posted(pending_id),
            self.pendings.remove(&pending_id),
        );
        for ((key, is_uncounted), pending) in pending
            .iter()
            .flat_map(|one| one.keys.iter().map(move |key| (key, one)))
        {
            let back = match self.total(key.0).sum.of {
                of if !is_posted => of.of(&pending.facts),
                Field::Amount => pending.facts.amount.saturating_sub(facts.amount),
                _ => 0,
            };
            let sums = self.sums.entry(*key).or_default();
            sums.real = sums
                .real
                .saturating_sub(if *is_uncounted { back } else { 0 });
            sums.allowed = sums
                .allowed
                .saturating_sub(if pending.was_allowed { back } else { 0 });
        }
        let is_tried = is_posted && pending.is_none_or(|pending| pending.was_allowed);
        let objection = self.judge.post(&mut self.memo, &UNKNOWN, facts).err();
        objection.filter(|objection| is_tried && objection.cause == Cause::Refused)
    }

    fn make(&mut self, one: &Happening, has_begun: bool) -> Option<Objection> {
        let (facts, mut memo) = (&one.facts, self.memo);
        let used = |rule| {
            let periods = self.summed(self.key(rule, one));
            periods.fold(0, |sum: u128, sums| sum.saturating_add(sums.allowed))
        };
        let objection = self
            .judge
            .transfer(&mut memo, &UNKNOWN, facts, used)
            .err()
            .filter(|_| has_begun);
        self.memo = memo;
        let rules = &self.judge.policy().rules;
        let (mut keys, was_allowed) = (Vec::new(), objection.is_none());
        for (at, rule) in rules
            .iter()
            .enumerate()
            .filter(|(_, rule)| rule.total.is_some())
        {
            let is_counted = self.lineage.has_counted(at, rule, one);
            if is_counted.is_none() && self.judge.matches(at, None, facts) {
                self.unknown.insert(at);
            }
            if self.judge.matches(at, Some(&UNKNOWN), facts) {
                keys.push((self.key(at, one), is_counted == Some(false)));
            }
        }
        for (key, is_uncounted) in &keys {
            let sum = self.total(key.0).sum;
            let (value, account) = (sum.of.of(facts), sum.per.party(facts));
            let sums = self.sums.entry(*key).or_default();
            sums.account = (account.id, account.ledger);
            sums.real = sums
                .real
                .saturating_add(if *is_uncounted { value } else { 0 });
            sums.allowed = sums
                .allowed
                .saturating_add(if was_allowed { value } else { 0 });
        }
        if facts.is_pending && (objection.is_some() || !keys.is_empty()) {
            self.pendings.insert(
                facts.id,
                Pending {
                    facts: *facts,
                    keys,
                    was_allowed,
                },
            );
        }
        objection
    }

    /// Returns the part of each customer's running sums at this time that the nodes have not counted.
    fn used(&self, time: u64) -> impl Iterator<Item = Used> {
        let customers = BTreeSet::from_iter(self.sums.keys().map(|key| (key.0, key.1)));
        customers.into_iter().filter_map(move |(rule, customer)| {
            let (calendar, policy) = (self.total(rule).sum.calendar, self.judge.policy());
            let periods = || self.summed((rule, customer, calendar.period(time).number));
            let real = periods().fold(0, |sum: u128, sums| sum.saturating_add(sums.real));
            let name = &policy.rules[rule].name;
            let (id, listed) =
                (self.lineage).listed(rule, name, customer, calendar.summed_since(time));
            Some(Used {
                id,
                rule: name.clone(),
                customer,
                account: periods().last()?.account,
                value: real.checked_sub(listed).filter(|value| *value > 0)?,
            })
        })
    }
}

/// Tries a policy on the transfers within these times, in a cluster with this many groups, and lists at
/// most `most` refusals. Totals are summed from the start of the period in which the trial begins.
///
/// # Errors
/// Fails if a group cannot be read.
pub fn run(
    source: &mut impl Source,
    groups: u64,
    policy: &Policy,
    times: Range<u64>,
    most: usize,
) -> Result<Trial, ReadError> {
    let totals = policy.rules.iter().filter_map(|rule| rule.total);
    let start = totals
        .map(|total| total.sum.calendar.summed_since(times.start))
        .min();
    let mut trial = Trial {
        refusals: vec![0; policy.rules.len()],
        ..Trial::default()
    };
    for group in 0..crate::stored::directory(source, groups)?.groups() {
        let (mut marks, before) = (Vec::new(), trial.refused.len());
        policy.add_marks(&mut marks);
        let lineage = start.map(|_| Lineage::read(source, group, policy, &mut marks));
        let mut trying = Trying::after(lineage.transpose()?.unwrap_or_default(), policy, &marks);
        past::replay(
            source,
            group,
            start.unwrap_or(times.start)..times.end,
            &marks,
            !marks.is_empty(),
            |one| {
                let has_begun = one.time >= times.start;
                trial.tried += u64::from(has_begun && !matches!(one.step, TransferStep::Ended(_)));
                if let Some(objection) = trying.take(one, has_begun).filter(|_| has_begun) {
                    trial.refusals[objection.rule] += 1;
                    if trial.refused.len() - before < most {
                        trial.refused.push(trying.refused(one, objection));
                    }
                }
            },
        )?;
        trial.refused.sort_by_key(|one| one.time_ns);
        trial.refused.truncate(most);
        trial.used.extend(trying.used(times.end));
        trial.unknown.extend(trying.unknown);
    }
    Ok(trial)
}
