//! Says what a policy would have refused in the past, with the judge that nodes use.
//!
//! - A stored transfer does not name its client. Rights, conditions on clients and the clients under
//!   `released_by` are therefore not tried.
//! - A refusal would have changed later balances. Later transfers are tried as they have happened.

use std::collections::BTreeMap;
use std::ops::Range;

use engine::Caller;
use engine::changes::Source;
use rules::facts::{Facts, Field};
use rules::judge::{Cause, Judge, Memo, Objection};
use rules::policy::{Policy, Total};
use serde::Serialize;

use crate::explanation;
use crate::past::{self, Happening, Step};
use crate::stored::ReadError;

/// A caller that no file can name.
const UNKNOWN: Caller = Caller::new("unknown").expect("it is a name");

/// A transfer that the policy would have refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Refused {
    /// The id of the transfer.
    pub id: u128,
    /// Its time, in nanoseconds since the Unix epoch.
    pub time_ns: u64,
    /// The name of the rule.
    pub rule: String,
    /// The demand that it fails, with its figures.
    pub cause: String,
}

/// A customer's sum in a total's present period, from the transfers before the policy came into force.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Used {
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
    /// The number of those that each rule would have refused, in the order of the rules.
    pub refusals: Vec<u64>,
    /// The first of the refused transfers.
    pub refused: Vec<Refused>,
    /// The sums at the end of the trial.
    pub used: Vec<Used>,
}

/// A sum: the index of the rule, the customer and the number of the period.
type Key = (usize, u128, u32);

/// A customer's sum as it would have been, and the part of the real one that the nodes have not counted.
#[derive(Clone, Copy, Default)]
struct Sums {
    allowed: u128,
    real: u128,
    account: (u128, u32),
}

/// The state of the trial of one group.
struct Trying<'a> {
    judge: &'a Judge,
    totals: &'a [(usize, Total)],
    memo: Memo,
    sums: BTreeMap<Key, Sums>,
    /// The open pending transfers that count in a total or were refused.
    pendings: BTreeMap<u128, Pending>,
}

struct Pending {
    facts: Facts,
    /// The sums in which it counts.
    keys: Vec<Key>,
    was_allowed: bool,
    /// True if it was made before the policy came into force.
    is_earlier: bool,
}

impl Trying<'_> {
    fn total(&self, rule: usize) -> Total {
        self.judge.policy().rules[rule]
            .total
            .expect("only such a rule has sums")
    }

    fn key(&self, rule: usize, one: &Happening) -> Key {
        let sum = self.total(rule).sum;
        (
            rule,
            sum.per.key(&one.facts.debit),
            sum.calendar.period(one.time).number,
        )
    }

    /// Takes the next transfer. Before the trial has begun, every transfer counts as allowed.
    fn take(&mut self, one: &Happening, has_begun: bool) -> Option<Objection> {
        let facts = &one.facts;
        let pending_id = match one.step {
            Step::Made => return self.make(one, has_begun),
            Step::Posted(id) | Step::Ended(id) => id,
        };
        let (is_posted, pending) = (
            one.step == Step::Posted(pending_id),
            self.pendings.remove(&pending_id),
        );
        for (key, pending) in pending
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
                .saturating_sub(if pending.is_earlier { back } else { 0 });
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
            self.sums
                .get(&self.key(rule, one))
                .map_or(0, |sums| sums.allowed)
        };
        let objection = self
            .judge
            .transfer(&mut memo, &UNKNOWN, facts, used)
            .err()
            .filter(|_| has_begun);
        self.memo = memo;
        let matching = self
            .totals
            .iter()
            .filter(|(rule, _)| self.judge.matches(*rule, Some(&UNKNOWN), facts));
        let keys = Vec::from_iter(matching.map(|(rule, _)| self.key(*rule, one)));
        let (was_allowed, is_earlier) = (
            objection.is_none(),
            one.version < self.judge.policy().version,
        );
        for key in &keys {
            let value = self.total(key.0).sum.of.of(facts);
            let sums = self.sums.entry(*key).or_default();
            sums.account = (facts.debit.id, facts.debit.ledger);
            sums.real = sums.real.saturating_add(if is_earlier { value } else { 0 });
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
                    is_earlier,
                },
            );
        }
        objection
    }

    /// Returns what the customers have really used in the periods that contain this time.
    fn used(&self, time: u64) -> impl Iterator<Item = Used> {
        let is_present = move |(rule, _, period): Key| {
            self.total(rule).sum.calendar.period(time).number == period
        };
        let present =
            (self.sums.iter()).filter(move |(key, sums)| sums.real > 0 && is_present(**key));
        present.map(|(key, sums)| Used {
            rule: self.judge.policy().rules[key.0].name.clone(),
            customer: key.1,
            account: sums.account,
            value: sums.real,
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
    let mut marks = Vec::new();
    policy.add_marks(&mut marks);
    let judge = Judge::new(policy.clone(), &marks);
    let totals = Vec::from_iter(
        policy
            .rules
            .iter()
            .enumerate()
            .filter_map(|(at, rule)| Some((at, rule.total?))),
    );
    let start = totals
        .iter()
        .map(|(_, total)| total.sum.calendar.period(times.start).start)
        .min();
    let mut trial = Trial {
        refusals: vec![0; policy.rules.len()],
        ..Trial::default()
    };
    for group in 0..groups {
        let (sums, pendings, before) = (BTreeMap::new(), BTreeMap::new(), trial.refused.len());
        let mut trying = Trying {
            judge: &judge,
            totals: &totals,
            memo: Memo::default(),
            sums,
            pendings,
        };
        past::replay(
            source,
            group,
            start.unwrap_or(times.start)..times.end,
            &marks,
            |one| {
                let has_begun = one.time >= times.start;
                trial.tried += u64::from(has_begun && !matches!(one.step, Step::Ended(_)));
                if let Some(objection) = trying.take(one, has_begun).filter(|_| has_begun) {
                    trial.refusals[objection.rule] += 1;
                    let rule = &policy.rules[objection.rule];
                    if trial.refused.len() - before < most {
                        let cause =
                            explanation::cause(objection.cause, Some(rule), &one.facts, one.time);
                        trial.refused.push(Refused {
                            id: one.facts.id,
                            time_ns: one.time,
                            rule: rule.name.clone(),
                            cause,
                        });
                    }
                }
            },
        )?;
        trial.refused.sort_by_key(|one| one.time_ns);
        trial.refused.truncate(most);
        trial.used.extend(trying.used(times.end));
    }
    Ok(trial)
}
