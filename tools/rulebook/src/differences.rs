//! Compares two versions of the rules, and warns of what a new one may do unintentionally.

use std::collections::BTreeMap;

use engine::Caller;
use rules::policy::{Policy, Rule};
use rules::rights::Right;
use serde::Serialize;

use crate::words::statements;

/// One part of the rules that a version adds, changes or removes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Difference {
    /// The part, such as `rule "frozen accounts"` or `client/cards`.
    pub part: String,
    /// The description of the part in the earlier version, or `None` if the part is new.
    pub before: Option<String>,
    /// The description of the part in the new version, or `None` if the part is removed.
    pub after: Option<String>,
}

/// Returns the differences between the current version of the rules, if there is one, and a new version.
#[must_use]
pub fn between(old: Option<&Policy>, new: &Policy) -> Vec<Difference> {
    let (mut before, mut found) = (BTreeMap::from_iter(statements(old)), Vec::new());
    for (part, after) in statements(Some(new)) {
        let before = before.remove(&part);
        if before.as_ref() != Some(&after) {
            found.push(Difference {
                part,
                before,
                after: Some(after),
            });
        }
    }
    found.extend(before.into_iter().map(|(part, before)| Difference {
        part,
        before: Some(before),
        after: None,
    }));
    let order = |one: &Policy, other: &Policy| {
        let kept = one
            .rules
            .iter()
            .filter(|rule| other.rules.iter().any(|same| same.name == rule.name));
        format!(
            "The first that refuses is recorded, in the order {:?}.",
            Vec::from_iter(kept.map(|rule| &rule.name))
        )
    };
    if let Some(old) = old.filter(|old| order(old, new) != order(new, old)) {
        let (before, after) = (Some(order(old, new)), Some(order(new, old)));
        found.push(Difference {
            part: "order of the rules".to_owned(),
            before,
            after,
        });
    }
    found
}

/// Returns sentences about the consequences of a version that its author may have overlooked. `has_tls`
/// says whether the cluster has certificates, if that is known.
#[must_use]
pub fn warnings(old: Option<&Policy>, new: &Policy, has_tls: Option<bool>) -> Vec<String> {
    let none = Policy::default();
    let mut warnings = of_totals(old.unwrap_or(&none), new);
    warnings.extend(of_reports(old.unwrap_or(&none), new));
    warnings.extend(of_marks(old, new));
    warnings.extend(of_holds(old.unwrap_or(&none), new));
    let sites = new.residency.sites.iter().flatten();
    warnings.extend(sites.filter_map(|site| of_list_in_a_name("site", &site.name)));
    let listed = |name: &str| {
        new.clients
            .as_ref()
            .is_none_or(|all| all.iter().any(|one| one.client == name))
    };
    if has_tls == Some(false) && !listed(Caller::LOCAL.as_str()) {
        warnings.push("The cluster has no certificates, so every client without a token is `local`, which may do nothing under this version.".to_owned());
    }
    for rule in &new.rules {
        let named = rule
            .conditions()
            .flat_map(|all| &all.clients)
            .chain(&rule.released_by);
        let unknown = named.filter(|name| *name != Caller::PEERING.as_str() && !listed(name));
        warnings.extend(
            unknown.map(|name| format!("Rule {:?} names {name}, which has no rights.", rule.name)),
        );
        let clients = new.clients.iter().flatten();
        let unable = clients.filter(|one| {
            rule.released_by.contains(&one.client) && one.ledgers(Right::Pay).is_empty()
        });
        warnings.extend(unable.map(|one| {
            format!(
                "{} cannot release what rule {:?} holds, because it may not pay.",
                one.client, rule.name
            )
        }));
    }
    warnings
}

/// Warns of totals (running sums per customer) that will start at zero, that will lose their sums, or that keep sums
/// which were counted under different conditions.
fn of_totals(old: &Policy, new: &Policy) -> Vec<String> {
    let has_total = |rule: &&Rule| rule.total.is_some();
    let begun = new.rules.iter().filter(has_total).filter_map(|rule| {
        let (name, matching) = (&rule.name, |one: &Rule| (one.is_outgoing, one.when.clone(), one.unless.clone()));
        match old.rules.iter().find(|earlier| rule.continues(earlier)) {
            None => Some(format!("The total of rule {name:?} begins at zero. `quorate rules try --counts` writes what customers have used so far.")),
            Some(earlier) if !earlier.customer_ledgers().overlaps(&rule.customer_ledgers()) => Some(format!("The total of rule {name:?} has other ledgers than before. Unless they are in the same group as the earlier ones, it begins at zero. `quorate cluster assign` shows the groups.")),
            Some(earlier) if matching(earlier) != matching(rule) => Some(format!("The total of rule {name:?} keeps the sums that were made under its earlier conditions. `quorate rules try --counts` writes what they lack.")),
            Some(_) => None,
        }
    });
    let is_dropped = |earlier: &&Rule| !new.rules.iter().any(|rule| rule.continues(earlier));
    let dropped = old
        .rules
        .iter()
        .filter(has_total)
        .filter(is_dropped)
        .map(|rule| {
            format!(
                "What customers have used of the present total of rule {:?} is forgotten.",
                rule.name
            )
        });
    begun.chain(dropped).collect()
}

/// Warns of reporting rules whose sums will start at zero, although the author may have meant them to continue earlier
/// rules.
fn of_reports(old: &Policy, new: &Policy) -> Vec<String> {
    let renamed = crate::report::renamed(old, new);
    let has_dropped = crate::report::only_in(old, new).len() > renamed.len();
    let is_begun =
        |rule: &&Rule| has_dropped && renamed.iter().all(|(_, new)| new.name != rule.name);
    let begun = crate::report::only_in(new, old)
        .into_iter()
        .filter(is_begun);
    begun.map(|rule| {
        format!("The sums that rule {:?} reports begin at zero. If it replaces a rule, rename that in one version, and change it in the next.", rule.name)
    }).collect()
}

/// Warns of the marks (labels such as `frozen`) that cease to have an effect, and of those that no
/// account can have yet.
fn of_marks(old: Option<&Policy>, new: &Policy) -> Vec<String> {
    let [before, after] = [old, Some(new)].map(|policy| {
        let mut marks = Vec::new();
        policy.inspect(|policy| policy.add_marks(&mut marks));
        marks
    });
    let ended = before.iter().filter(|mark| !after.contains(mark)).map(|mark| {
        format!("No rule names the mark {mark:?} any more, so it ceases to have any effect on the accounts and owners that have it. `quorate rules marked` lists them.")
    });
    let refuses = |policy: &Policy, mark: &String| {
        let mut all = policy
            .rules
            .iter()
            .filter(|rule| rule.can_refuse())
            .map(|rule| &rule.when);
        all.any(|when| when.debit_marks.contains(mark) || when.credit_marks.contains(mark))
    };
    let disarmed = (after
        .iter()
        .filter(|mark| old.is_some_and(|old| refuses(old, mark)) && !refuses(new, mark)))
    .map(|mark| format!("No rule refuses anything because of the mark {mark:?} any more."));
    let alike = after.iter().filter(|mark| !before.contains(mark)).filter_map(|mark| {
        let is_alike = |other: &&String| {
            *other != mark && strsim::damerau_levenshtein(&other.to_lowercase(), &mark.to_lowercase()) <= 1
        };
        let other = before.iter().chain(&after).find(is_alike)?;
        Some(format!("{mark:?} and {other:?} are different marks, and whoever has one does not have the other."))
    });
    let lists = after
        .iter()
        .filter_map(|mark| of_list_in_a_name("mark", mark));
    ended.chain(disarmed).chain(alike).chain(lists).collect()
}

fn of_list_in_a_name(kind: &str, name: &str) -> Option<String> {
    let parts = Vec::from_iter(name.split([',', ';']).map(str::trim));
    (parts.len() > 1)
        .then(|| format!("{name:?} is the name of one {kind}. For several, write {parts:?}."))
}

/// Warns if transfers that a rule holds for review could be completed without a release under the new version.
fn of_holds(old: &Policy, new: &Policy) -> impl Iterator<Item = String> {
    let holds = |rule: &&Rule| !rule.released_by.is_empty();
    let is_ended = move |earlier: &&Rule| {
        let is_same = |rule: &Rule| (&rule.when, &rule.unless) == (&earlier.when, &earlier.unless);
        !new.rules.iter().filter(holds).any(is_same)
    };
    old.rules.iter().filter(holds).filter(is_ended).map(|rule| {
        format!("A transfer that rule {:?} holds now can be posted without a release, unless a rule of this version holds it too.", rule.name)
    })
}
