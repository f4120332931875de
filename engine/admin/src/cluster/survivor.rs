//! Finds groups that are halted because too many replicas lost data, and recommends the node from
//! which each should continue with `--accept-loss`.

use std::collections::BTreeMap;

use super::{Page, ReplicaStatus};

/// The maximum number of groups that the suggested command lists. For more groups, the command says `all`.
const LISTED_MAX: usize = 16;

/// Returns a description and a remedy for each node that has the most up-to-date log of at least
/// one halted group.
pub(super) fn advice<'a>(
    pages: impl Iterator<Item = &'a Page>,
    members: u32,
) -> Vec<(String, String)> {
    let mut groups: BTreeMap<u64, BTreeMap<u32, &ReplicaStatus>> = BTreeMap::new();
    for page in pages {
        for replica in &page.groups {
            let replicas = groups.entry(replica.group).or_default();
            replicas.insert(page.node, replica);
        }
    }
    let is_anybody_missing = groups.values().any(|replicas| {
        let copies = replicas.values().find_map(|replica| replica.copies);
        replicas.len() < copies.map_or(members as usize, usize::from)
    });
    let has_entries = (groups.values().flat_map(BTreeMap::values)).any(|replica| replica.last > 0);
    let mut survivors: BTreeMap<u32, Vec<&ReplicaStatus>> = BTreeMap::new();
    for (node, replica) in groups.values().filter_map(|all| survivor(all, members)) {
        survivors.entry(node).or_default().push(replica);
    }
    let describe = |(node, replicas): (u32, Vec<&ReplicaStatus>)| {
        let (group, last) = (replicas[0].group, replicas[0].last);
        let mut text = format!(
            "group {group} has too few complete replicas to go on; node {node} has the most of it, entries up to {last}"
        );
        if replicas.len() > 1 {
            text += &format!(", and likewise of {} more", replicas.len() - 1);
        }
        let listed: Vec<String> = replicas.iter().map(|one| one.group.to_string()).collect();
        let listed = match listed.len() {
            ..=LISTED_MAX => listed.join(","),
            _ => "all".to_owned(),
        };
        let first = match is_anybody_missing {
            true => "start the missing nodes, which may have more. If they are lost",
            false => "if the nodes have not repaired each other within a minute",
        };
        // If the group continued from empty logs, the ledger would be empty.
        let fix = match has_entries {
            true => format!(
                "{first}, stop node {node} and continue from it: `quorate start --accept-loss {listed}` with its usual flags"
            ),
            false => format!("{first}, restore the backup: `quorate backup restore --help`"),
        };
        (text, fix)
    };
    survivors.into_iter().map(describe).collect()
}

/// Returns the replica with the most up-to-date log, if a quorum of voters answers but too many of them
/// have lost data for the group to go on.
fn survivor<'a>(
    replicas: &BTreeMap<u32, &'a ReplicaStatus>,
    members: u32,
) -> Option<(u32, &'a ReplicaStatus)> {
    let all = replicas.iter().rev();
    let (node, best) = all.max_by_key(|(_, one)| (one.last_term.unwrap_or(one.term), one.last))?;
    let is_voter = |node: &u32| best.voters.as_ref().is_none_or(|all| all.contains(node));
    let voters = || replicas.iter().filter(|(node, _)| is_voter(node));
    // A replica that lost log entries counts towards the quorum if there is a leader, because the leader alone can
    // repair it. A replica that lost the record of its votes does not count, because that repair needs a quorum.
    let is_led = voters().any(|(_, one)| one.role == "leader");
    let counts = |one: &ReplicaStatus| match one.damage.as_deref() {
        Some("votes") => false,
        Some("entries") => is_led,
        _ => true,
    };
    let needs = best.needs.unwrap_or(members / 2 + 1) as usize;
    let is_halted = voters().filter(|(_, one)| counts(one)).count() < needs;
    (is_halted && voters().count() >= needs).then_some((*node, *best))
}

#[test]
fn the_node_with_the_most_is_named_once_damage_halts_the_group() {
    let advice = |replicas: &[(&str, u64, u64)]| {
        let page = |(node, &(damage, term, last)): (u32, &(&str, u64, u64))| {
            let mut page = super::tests::page(node, "follower", "ok");
            let replica = &mut page.groups[0];
            replica.damage = Some(damage.to_owned());
            (replica.last_term, replica.last) = (Some(term), last);
            page
        };
        let pages: Vec<Page> = (1..).zip(replicas).map(page).collect();
        advice(pages.iter(), 3).pop()
    };
    let (text, fix) =
        advice(&[("votes", 0, 0), ("votes", 1, 900), ("none", 2, 103)]).expect("halted");
    assert!(
        text.ends_with("node 3 has the most of it, entries up to 103"),
        "{text}"
    );
    assert!(
        fix.contains("stop node 3 and continue from it: `quorate start --accept-loss 0`"),
        "{fix}"
    );
    let (_, fix) = advice(&[("votes", 0, 0), ("votes", 0, 0)]).expect("halted");
    assert!(fix.starts_with("start the missing nodes"), "{fix}");
    assert!(
        fix.contains("restore the backup") && !fix.contains("--accept-loss"),
        "{fix}"
    );
    assert_eq!(
        advice(&[("votes", 0, 0), ("none", 2, 9), ("none", 2, 9)]),
        None
    );
    assert_eq!(
        advice(&[("votes", 0, 0)]),
        None,
        "one node of three is no quorum"
    );
}
