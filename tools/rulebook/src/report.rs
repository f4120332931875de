//! Lists the transfers and sums of one day that must be reported under rules with the key `report`.
//!
//! Only money that has moved counts: single-phase transfers, posts, and outgoing transfers that were posted. Each
//! transfer is judged by the version of the rules that was in force at its time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use engine::changes::Source;
use rules::calendar::Every;
use rules::judge::Judge;
use rules::policy::{Policy, Report, Rule, Total};
use serde::Serialize;

use crate::past::{self, Happening, TransferStep};
use crate::stored::{self, ReadError};
use crate::words;

/// The day for which a report is made.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Day {
    /// The time range in which individual transfers are listed.
    pub times: Range<u64>,
    /// Noon in UTC on the day's date. Each rule reports the sum of the period that contains local
    /// noon of this date, in the rule's own time zone.
    pub noon: u64,
}

impl Day {
    /// Describes a day.
    #[must_use]
    pub const fn new(times: Range<u64>, noon: u64) -> Self {
        Self { times, noon }
    }

    /// Returns the time from which on transfers no longer change a policy's report for the day.
    #[must_use]
    pub fn end(&self, policy: &Policy) -> u64 {
        let ends = policy.rules.iter().map(|rule| match &rule.report {
            Some(Report::Above(total)) => self.summed(total).end,
            _ => 0,
        });
        ends.fold(self.times.end, u64::max)
    }

    /// Returns the time range of the transfers that can count towards the day's sums.
    fn summed(&self, total: &Total) -> Range<u64> {
        let calendar = &total.sum.calendar;
        if let Some(length) = rolling_length(total) {
            return self.times.start.saturating_sub(length)..self.times.end;
        }
        let offset = i64::from(calendar.offset_at(self.noon)) * SECOND as i64;
        let period = calendar.period(self.noon.saturating_add_signed(-offset));
        period.start..period.end
    }
}

const SECOND: u64 = 1_000_000_000;

fn rolling_length(total: &Total) -> Option<u64> {
    let calendar = &total.sum.calendar;
    (calendar.every == Every::Rolling).then(|| u64::from(calendar.seconds) * SECOND)
}

/// Returns the sum that a rule reports, if it has one.
fn reported_total(rule: &Rule) -> Option<&Total> {
    match &rule.report {
        Some(Report::Above(total)) => Some(total),
        _ => None,
    }
}

/// Returns the rules that report sums in `policy`, and that have no rule of the same name in `other`.
pub(crate) fn only_in<'a>(policy: &'a Policy, other: &Policy) -> Vec<&'a Rule> {
    let is_alone = |rule: &&Rule| other.rules.iter().all(|one| one.name != rule.name);
    let summing = (policy.rules.iter()).filter(|rule| reported_total(rule).is_some());
    summing.filter(is_alone).collect()
}

/// Returns the rules that report sums and were merely renamed, as pairs of the old and the new rule. Both rules of a
/// pair sum the same transfers in the same way, although their thresholds may differ.
pub(crate) fn renamed<'a>(old: &'a Policy, new: &'a Policy) -> Vec<(&'a Rule, &'a Rule)> {
    let meaning = |rule: &'a Rule| {
        let sum = reported_total(rule).map(|total| total.sum);
        (rule.is_outgoing, &rule.when, &rule.unless, sum)
    };
    let mut gone = only_in(old, new);
    let pair = |rule| {
        let at = gone.iter().position(|old| meaning(old) == meaning(rule))?;
        Some((gone.remove(at), rule))
    };
    only_in(new, old).into_iter().filter_map(pair).collect()
}

/// One customer's sum under one rule.
struct Sum {
    /// The report item, which holds the sum of all the customer's transfers.
    item: Item,
    /// The time of the latest transfer. The item's account, ledger and rule name come from that transfer.
    latest: u64,
    /// The lowest threshold that was in force for any transfer in the sum.
    threshold: u128,
    /// For a rolling sum, the longest window that was in force, and each transfer's time and value.
    rolling: Option<(u64, Vec<(u64, u128)>)>,
}

impl Sum {
    fn add(&mut self, name: &str, total: &Total, one: &Happening) {
        let (item, value) = (&mut self.item, total.sum.of.of(&one.facts));
        (item.value, item.transfers) = (item.value.saturating_add(value), item.transfers + 1);
        if one.time >= self.latest {
            self.latest = one.time;
            name.clone_into(&mut item.rule);
            (item.account, item.ledger) = (total.sum.per.party(&one.facts).id, one.facts.ledger);
        }
        self.threshold = self.threshold.min(total.most);
        if let Some((length, transfers)) = &mut self.rolling {
            *length = rolling_length(total).unwrap_or_default().max(*length);
            transfers.push((one.time, value));
        }
    }

    /// Returns the sum if it is above its threshold. A rolling sum is computed exactly for each window that ends with
    /// one of the day's transfers, and the highest result counts.
    fn reported(mut self, day: &Day) -> Option<Item> {
        if let Some((length, mut transfers)) = self.rolling {
            transfers.sort_unstable();
            let (mut first, mut sum, item) = (0, 0_u128, &mut self.item);
            item.value = 0;
            for (last, (time, value)) in transfers.iter().enumerate() {
                sum = sum.saturating_add(*value);
                while transfers[first].0 + length <= *time {
                    (sum, first) = (sum.saturating_sub(transfers[first].1), first + 1);
                }
                if day.times.contains(time) && sum > item.value {
                    (item.value, item.transfers) = (sum, (last + 1 - first) as u64);
                    item.time_ns = transfers[first].0;
                }
            }
        }
        (self.item.value > self.threshold).then_some(self.item)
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
    /// The debit account of the transfer, or the customer's account in the last transfer of the sum.
    pub account: u128,
    /// The ledger of the transfer, or of the last transfer in the sum.
    pub ledger: u32,
    /// The amount of the transfer, or the sum.
    pub value: u128,
    /// The number of transfers in the sum.
    pub transfers: u64,
    /// The time of the transfer, the start of the sum's period, or the time of the first transfer in a
    /// rolling sum. It is in nanoseconds since the Unix epoch.
    pub time_ns: u64,
}

/// The rule evaluators of the versions that report anything.
struct Judges {
    by_version: BTreeMap<u64, Judge>,
    /// The names of the marks in all versions.
    marks: Vec<String>,
    /// The versions that report nothing. The set includes 0, which stands for the time before there were rules.
    silent: BTreeSet<u64>,
    /// For each rule of each version, a number that identifies the rule across versions, even if it is renamed.
    identities: BTreeMap<u64, Vec<usize>>,
}

/// Numbers the rules of all versions so that a rule has the same number in every version. See [`Judges::identities`].
fn identities(policies: &BTreeMap<u64, Policy>) -> BTreeMap<u64, Vec<usize>> {
    let (mut all, mut by_name, mut count) = (BTreeMap::new(), BTreeMap::<&str, usize>::new(), 0);
    let mut previous = None;
    for (version, policy) in policies {
        for (old, new) in previous.map_or_else(Vec::new, |old| renamed(old, policy)) {
            let number = by_name.remove(&*old.name);
            by_name.extend(number.map(|number| (&*new.name, number)));
        }
        let mut numbers = Vec::new();
        for rule in &policy.rules {
            count += 1;
            numbers.push(*by_name.entry(&rule.name).or_insert(count));
        }
        all.insert(*version, numbers);
        previous = Some(policy);
    }
    all
}

impl Judges {
    fn read(source: &mut impl Source) -> Result<Self, ReadError> {
        let (mut by_version, mut marks, mut silent) =
            (BTreeMap::new(), Vec::new(), BTreeSet::from([0]));
        let policies = stored::policies(source)?;
        let identities = identities(&policies);
        for (version, policy) in policies {
            policy.add_marks(&mut marks);
            if policy.rules.iter().any(|rule| rule.report.is_some()) {
                by_version.insert(version, Judge::new(policy, &marks));
            } else {
                silent.insert(version);
            }
        }
        Ok(Self {
            by_version,
            marks,
            silent,
            identities,
        })
    }

    fn reporting_rules(&self) -> impl Iterator<Item = &Rule> {
        let rules = self
            .by_version
            .values()
            .flat_map(|judge| &judge.policy().rules);
        rules.filter(|rule| rule.report.is_some())
    }

    /// Returns the times of the transfers that can count towards a day's report.
    fn times_of(&self, day: &Day) -> Range<u64> {
        let mut times = day.times.clone();
        for rule in self.reporting_rules() {
            if let Some(Report::Above(total)) = &rule.report {
                let summed = day.summed(total);
                times = times.start.min(summed.start)..times.end.max(summed.end);
            }
        }
        times
    }

    /// Calls `each` for every transfer that can count towards a day's report, together with the evaluator of the rules
    /// that were in force for that transfer.
    fn replay(
        &self,
        source: &mut impl Source,
        group: u64,
        day: &Day,
        mut each: impl FnMut(&Judge, &Happening),
    ) -> Result<(), ReadError> {
        let needs_marks = (self.reporting_rules().flat_map(Rule::conditions))
            .any(|all| !all.debit_marks.is_empty() || !all.credit_marks.is_empty());
        let mut lacks_version = false;
        past::replay(
            source,
            group,
            self.times_of(day),
            &self.marks,
            needs_marks,
            |one| match self.by_version.get(&one.version) {
                Some(judge) => each(judge, one),
                None => lacks_version |= !self.silent.contains(&one.version),
            },
        )?;
        match lacks_version {
            true => Err(ReadError::Lost(group)),
            false => Ok(()),
        }
    }
}

/// Returns what must be reported for a day in a cluster with this many groups, ordered by rule and time.
///
/// # Errors
/// Fails if a group cannot be read.
pub fn run(source: &mut impl Source, groups: u64, day: &Day) -> Result<Vec<Item>, ReadError> {
    let judges = Judges::read(source)?;
    let (mut items, mut sums) = (Vec::new(), BTreeMap::<_, Sum>::new());
    let mut take = |judge: &Judge, one: &Happening| {
        if one.facts.is_pending || matches!(one.step, TransferStep::Ended(_)) {
            return;
        }
        let (rules, facts) = (judge.policy().rules.iter().enumerate(), &one.facts);
        for (at, rule) in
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
                Some(Report::Above(total)) if day.summed(total).contains(&one.time) => {
                    let (kind, key) = (words::customer(total.sum.per), total.sum.customer(facts));
                    let length = rolling_length(total);
                    let sum = sums
                        .entry((
                            judges.identities[&one.version][at],
                            (total.sum.per as u8, total.sum.of.name(), length.is_some()),
                            key,
                        ))
                        .or_insert_with(|| Sum {
                            item: Item {
                                transfers: 0,
                                ..item(kind, key, 0, day.summed(total).start)
                            },
                            threshold: total.most,
                            latest: 0,
                            rolling: length.map(|length| (length, Vec::new())),
                        });
                    sum.add(&rule.name, total, one);
                }
                Some(Report::Each) if day.times.contains(&one.time) => {
                    items.push(item("transfer", facts.id, facts.amount, one.time))
                }
                _ => {}
            }
        }
    };
    // Versions have consecutive numbers, so if there is no gap, no version is lost.
    let is_silent = judges.by_version.is_empty()
        && judges
            .silent
            .iter()
            .copied()
            .eq(0..judges.silent.len() as u64);
    for group in (0..stored::directory(source, groups)?.groups()).filter(|_| !is_silent) {
        judges.replay(source, group, day, &mut take)?;
    }
    items.extend(sums.into_values().filter_map(|sum| sum.reported(day)));
    items.sort_by(|one, other| (&one.rule, one.time_ns).cmp(&(&other.rule, other.time_ns)));
    Ok(items)
}
