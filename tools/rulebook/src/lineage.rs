//! Finds out what the nodes have already counted in the totals of a policy.
//!
//! A total (a rule's running sum per customer) inherits its sums from earlier versions of the rules. It therefore
//! includes the transfers that those versions matched, and the amounts that an officer added manually while they were
//! in force.

use std::collections::BTreeMap;

use engine::changes::Source;
use rules::judge::Judge;
use rules::limits::MARKS_MAX;
use rules::policy::{Policy, Rule};
use rules::trail::{Event, Hash, Subject};
use zerocopy::FromBytes;

use crate::past::Happening;
use crate::stored::{self, Accepted, ReadError};

/// A version of the rules that a group has accepted.
struct Edition {
    judge: Judge,
    hash: Hash,
    /// The number of each rule's table of sums. Versions that share sums have the same number.
    tables: Vec<usize>,
}

/// An amount that an officer has manually added to a total (a rule's running sum per customer).
struct Count {
    value: u128,
    time: u64,
    /// The numbers of the version in force and of the newest version at the time of the addition.
    current: [u64; 2],
}

/// The versions of the rules that one group has accepted, and their relation to the policy that is
/// being tried on past transfers.
#[derive(Default)]
pub(crate) struct Lineage {
    editions: BTreeMap<u64, Edition>,
    /// The numbers of the version in force and of the newest version.
    current: [u64; 2],
    tables_made: usize,
    /// For each rule of the tried policy, the number of the table of sums that the rule has or would get.
    tables: Vec<usize>,
    /// The manual additions to totals, by their ids.
    counts: BTreeMap<u128, Count>,
}

impl Lineage {
    /// Reads a group's audit trail. It adds to `marks` every account label that the group's versions of the rules name.
    pub(crate) fn read(
        source: &mut impl Source,
        group: u64,
        policy: &Policy,
        marks: &mut Vec<String>,
    ) -> Result<Self, ReadError> {
        let (mut lineage, mut records) = (Self::default(), Vec::new());
        stored::trail(source, group, |record| match &record.entry.event {
            Event::Version { .. } | Event::Switch { .. } => records.push(record),
            Event::Change(change) if change.subject == Subject::Count => records.push(record),
            _ => {}
        })?;
        for record in records.into_iter().rev() {
            if let Event::Change(change) = &record.entry.event {
                let (value, time, current) = (change.value, record.time, lineage.current);
                lineage.counts.insert(
                    change.id,
                    Count {
                        value,
                        time,
                        current,
                    },
                );
                continue;
            }
            let Some(Accepted { version, .. }) = Accepted::of(record.entry.event) else {
                lineage.current[0] = record.version;
                continue;
            };
            let (tables, mut all) = (lineage.tables_for(version.policy()), marks.clone());
            version.policy().add_marks(&mut all);
            // Skip a version that would raise the number of marks (account labels) above the limit. The
            // cluster would then not accept the tried policy at all.
            if all.len() <= MARKS_MAX {
                *marks = all;
                let (judge, hash) = (Judge::new(version.policy().clone(), marks), version.hash());
                lineage.editions.insert(
                    record.version,
                    Edition {
                        judge,
                        hash,
                        tables,
                    },
                );
            }
            lineage.current[1] = record.version;
        }
        lineage.tables = match lineage.editions.get(&policy.version) {
            Some(own) if own.judge.policy() == policy => own.tables.clone(),
            _ => lineage.tables_for(policy),
        };
        Ok(lineage)
    }

    /// Assigns a table of sums to each rule of the next version, in the same way as a group does.
    fn tables_for(&mut self, policy: &Policy) -> Vec<usize> {
        let current = self
            .current
            .iter()
            .filter_map(|number| self.editions.get(number));
        let earlier = current.flat_map(|one| one.judge.policy().rules.iter().zip(&one.tables));
        let table = |rule: &Rule| {
            self.tables_made += 1;
            let kept = earlier.clone().find(|(old, _)| rule.continues(old));
            kept.map_or(self.tables_made, |(_, table)| *table)
        };
        policy.rules.iter().map(table).collect()
    }

    /// Finds the rule in `edition` that shares its sums with this rule of the tried policy, and returns its index.
    fn same_rule(&self, edition: &Edition, rule: usize) -> Option<usize> {
        let own = self.tables.get(rule)?;
        edition.tables.iter().position(|table| table == own)
    }

    /// Returns whether the nodes have counted a transfer in the total of the rule `own`, whose
    /// index is `rule`. Returns `None` if that depends on the client, which a stored transfer does
    /// not name.
    pub(crate) fn has_counted(
        &self,
        rule: usize,
        own: &Rule,
        transfer: &Happening,
    ) -> Option<bool> {
        let names_clients = |rule: &Rule| rule.conditions().any(|all| !all.clients.is_empty());
        let edition = self.editions.get(&transfer.version);
        let Some((edition, same)) = edition.and_then(|one| Some((one, self.same_rule(one, rule)?)))
        else {
            return (!names_clients(own)).then_some(false);
        };
        let earlier = &edition.judge.policy().rules[same];
        let is_unchanged =
            earlier.is_outgoing == own.is_outgoing && earlier.conditions().eq(own.conditions());
        match is_unchanged {
            true => Some(true),
            false if names_clients(own) || names_clients(earlier) => None,
            false => Some(edition.judge.matches(same, None, &transfer.facts)),
        }
    }

    /// Returns an unused id for the next manual addition to a customer's total under this rule, and
    /// the sum of the earlier additions since the time `since`.
    pub(crate) fn listed(
        &self,
        rule: usize,
        name: &str,
        customer: u128,
        since: u64,
    ) -> (u128, u128) {
        let numbered = (0_u64..).map(|number| count_id(&number.to_le_bytes(), customer, name));
        let earlier = numbered
            .clone()
            .take_while(|id| self.counts.contains_key(id));
        // While the cluster's format level is 5, these ids are derived from the version's hash, and not from a counter.
        let of_versions = (self.editions.values()).map(|one| count_id(&one.hash, customer, name));
        let is_in_sum = |count: &&Count| {
            let mut editions = count
                .current
                .iter()
                .filter_map(|number| self.editions.get(number));
            count.time >= since && editions.any(|one| self.same_rule(one, rule).is_some())
        };
        let counts = earlier
            .chain(of_versions)
            .filter_map(|id| self.counts.get(&id));
        let sum = counts
            .filter(is_in_sum)
            .fold(0, |sum: u128, count| sum.saturating_add(count.value));
        let next = numbered.clone().find(|id| !self.counts.contains_key(id));
        (next.expect("the numbers do not end"), sum)
    }
}

/// Returns the id of a manual addition to a customer's total under a rule.
fn count_id(list: &[u8], customer: u128, rule: &str) -> u128 {
    let named = [list, &customer.to_le_bytes(), rule.as_bytes()].concat();
    let hash = cold::name::ContentHash::of(&named);
    let (id, _) = u128::read_from_prefix(&hash.0).expect("a hash has 32 bytes");
    id >> 1 | 1
}
