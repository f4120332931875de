//! Compares two versions of the rules, and warns of what a new one may do unintentionally.

use std::collections::BTreeMap;

use engine::Caller;
use rules::policy::{Policy, Rule};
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

/// Returns what differs between the newest version, if there is one, and the next.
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
    let summing = |rule: &Rule| Some((rule.name.clone(), rule.total?.sum));
    let kept = Vec::from_iter(old.iter().flat_map(|old| &old.rules).filter_map(summing));
    let fresh = new
        .rules
        .iter()
        .filter_map(summing)
        .filter(|total| !kept.contains(total));
    let mut warnings = Vec::from_iter(fresh.map(|(name, _)| {
        format!("The total of rule {name:?} begins at zero. `quorate rules try --counts` writes what customers have used so far.")
    }));
    let listed = |name: &str| {
        new.clients
            .as_ref()
            .is_none_or(|all| all.iter().any(|one| one.client == name))
    };
    if has_tls == Some(false) && !listed(Caller::LOCAL.as_str()) {
        warnings.push("The cluster has no certificates, so every client is `local`, which may do nothing under this version.".to_owned());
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
    }
    warnings
}
