//! Lists what the rules with `report` say must be reported for one day.
//!
//! Only money that has moved counts: single-phase transfers, posts, and outgoing transfers that were
//! posted. Each is judged by the version that was in force at its time.

use std::collections::BTreeMap;
use std::ops::Range;

use engine::changes::Source;
use rules::calendar::Period;
use rules::judge::Judge;
use rules::policy::{Report, Total};
use serde::Serialize;

use crate::past::{self, Happening, Step};
use crate::stored::{self, ReadError};
use crate::words;

/// The day for which a report is made.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Day {
    /// The times of the single transfers that are listed.
    pub times: Range<u64>,
    /// Noon in UTC on the day's date. A sum is that of the period which has noon of this date in its
    /// rule's own offset from UTC.
    pub noon: u64,
}

impl Day {
    /// Describes a day.
    #[must_use]
    pub const fn new(times: Range<u64>, noon: u64) -> Self {
        Self { times, noon }
    }

    fn period(&self, total: &Total) -> Period {
        let calendar = total.sum.calendar;
        calendar.period(
            self.noon
                .saturating_add_signed(i64::from(calendar.offset_seconds) * -1_000_000_000),
        )
    }
}

/// A transfer or a sum that must be reported.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Item {
    /// The name of the rule.
    pub rule: String,
    /// `transfer`, `owner` or `account`.
    pub kind: &'static str,
    /// The id of the transfer, the owner or the account.
    pub id: u128,
    /// The debit account of the transfer, or of the last one in the sum.
    pub account: u128,
    /// The ledger of that transfer.
    pub ledger: u32,
    /// The amount of the transfer, or the sum.
    pub value: u128,
    /// The number of transfers in the sum.
    pub transfers: u64,
    /// The time of the transfer, or the start of the sum's period, in nanoseconds since the Unix epoch.
    pub time_ns: u64,
}

/// Returns a judge for each version, and the names of the marks in all of them.
fn judges(source: &mut impl Source) -> Result<(BTreeMap<u64, Judge>, Vec<String>), ReadError> {
    let (mut judges, mut marks, mut next) = (BTreeMap::new(), Vec::new(), 1);
    while let (_, Some(accepted)) = stored::version(source, 0, next)? {
        let policy = accepted.version.policy().clone();
        policy.add_marks(&mut marks);
        next = policy.version.max(next) + 1;
        if policy.rules.iter().any(|rule| rule.report.is_some()) {
            judges.insert(policy.version, Judge::new(policy, &marks));
        }
    }
    Ok((judges, marks))
}

/// Returns what must be reported for a day in a cluster with this many groups, ordered by rule and time.
///
/// # Errors
/// Fails if a group cannot be read.
pub fn run(source: &mut impl Source, groups: u64, day: &Day) -> Result<Vec<Item>, ReadError> {
    let (judges, marks) = judges(source)?;
    let mut times = day.times.clone();
    for rule in judges.values().flat_map(|judge| &judge.policy().rules) {
        if let Some(Report::Above(total)) = &rule.report {
            times = times.start.min(day.period(total).start)..times.end.max(day.period(total).end);
        }
    }
    // Each sum is kept with the lowest threshold that one of its transfers has met.
    let (mut items, mut sums) = (Vec::new(), BTreeMap::<_, (Item, u128)>::new());
    let mut take = |one: &Happening| {
        let has_moved = !one.facts.is_pending && !matches!(one.step, Step::Ended(_));
        let Some(judge) = judges.get(&one.version).filter(|_| has_moved) else {
            return;
        };
        let (rules, facts) = (judge.policy().rules.iter().enumerate(), &one.facts);
        for (_, rule) in
            rules.filter(|(at, rule)| rule.report.is_some() && judge.matches(*at, None, facts))
        {
            let item = |kind, id, value, time_ns| Item {
                rule: rule.name.clone(),
                kind,
                id,
                account: facts.debit.id,
                ledger: facts.ledger,
                value,
                transfers: 1,
                time_ns,
            };
            match &rule.report {
                Some(Report::Above(total)) if day.period(total).contains(one.time) => {
                    let (kind, key) = (
                        words::customer(total.sum.per),
                        total.sum.per.key(&facts.debit),
                    );
                    let mut next = (
                        item(kind, key, total.sum.of.of(facts), day.period(total).start),
                        total.most,
                    );
                    if let Some((sum, most)) = sums.get(&(&rule.name, kind, key)) {
                        (next.0.value, next.0.transfers) =
                            (sum.value.saturating_add(next.0.value), sum.transfers + 1);
                        next.1 = total.most.min(*most);
                    }
                    sums.insert((&rule.name, kind, key), next);
                }
                Some(Report::Each) if day.times.contains(&one.time) => {
                    items.push(item("transfer", facts.id, facts.amount, one.time))
                }
                _ => {}
            }
        }
    };
    for group in (0..groups).filter(|_| !judges.is_empty()) {
        past::replay(source, group, times.clone(), &marks, &mut take)?;
    }
    items.extend(
        sums.into_values()
            .filter(|(sum, most)| sum.value > *most)
            .map(|(sum, _)| sum),
    );
    items.sort_by(|one, other| (&one.rule, one.time_ns).cmp(&(&other.rule, other.time_ns)));
    Ok(items)
}
