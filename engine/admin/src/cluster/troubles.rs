//! Collects the troubles (lasting health problems) of a cluster for `quorate status`.
//!
//! The nodes report some troubles themselves. Others appear only when their answers are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use node::monitor::Trouble;
use node::telemetry::application::ApplicationStatus;
use serde::{Deserialize, Serialize};

use super::{Answered, Obstacle, Page, PeerStatus, survivor};
use crate::kinds::{self, Finder, finder};
use crate::reading::word_for_application;
use crate::words::lasting;

/// The number of troubles of one kind that are listed for a node. Further ones are only counted.
const EACH_MAX: usize = 3;
/// The number of committed entries that a replica may lack before it is reported as behind.
const BEHIND_MAX: u64 = 256;

const SHARE_STORE: &str = "give all nodes the same --cold, and check that a folder is the same share on all machines; \
    keep both stores until the cluster is healthy";

/// A trouble, with the node that has it and its duration.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Finding {
    #[serde(flatten)]
    pub(super) trouble: Trouble,
    /// The affected node, or `None` for a trouble of the whole cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u32>,
    /// The number of seconds that the trouble had lasted when the node answered.
    #[serde(skip_serializing_if = "Option::is_none")]
    seconds: Option<u64>,
}

impl Finding {
    const fn new(node: Option<u32>, trouble: Trouble) -> Self {
        Self {
            trouble,
            node,
            seconds: None,
        }
    }

    fn failure(node: Option<u32>, kind: &str, text: String, fix: &str) -> Self {
        Self::new(node, Trouble::failure(kind, text, fix))
    }

    pub(super) fn to_obstacle(&self) -> Obstacle {
        Obstacle {
            key: format!("{} {}", self.trouble.what, self.node.unwrap_or(0)),
            text: self.to_string(),
        }
    }

    /// Sets the duration to the longest of `durations`, which are nanoseconds that cores reported.
    fn lasting<'a>(mut self, durations: impl IntoIterator<Item = (&'a Page, Option<u64>)>) -> Self {
        let durations = durations.into_iter();
        let known = durations.filter_map(|(page, nanos)| Some((nanos?, page.wall_ns)));
        let longest = known.max();
        self.trouble.since_ns = longest.map(|(nanos, wall)| wall.saturating_sub(nanos));
        self.seconds = longest.map(|(nanos, _)| nanos / 1_000_000_000);
        self
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(node) = self.node {
            write!(f, "node {node}: ")?;
        }
        f.write_str(&self.trouble.text)?;
        match self.seconds {
            None => Ok(()),
            Some(seconds) => write!(f, ", for {}", lasting(seconds)),
        }
    }
}

/// Returns all troubles of the cluster, with failures before warnings.
pub(super) fn find(
    answers: &[Answered],
    commits: &BTreeMap<u64, u64>,
    without_leader: &[u64],
    members: u32,
) -> Vec<Finding> {
    let mut found = Vec::new();
    let answered = answers.iter().filter(|(_, answer)| answer.is_ok());
    let pages = || answers.iter().flat_map(|(_, answer)| answer).flatten();
    let mut silent = Vec::new();
    for (address, answer) in answers {
        let Err(silence) = answer else { continue };
        if let Some(theirs) = silence.other_cluster {
            let text = format!("{address} belongs to another cluster, {theirs}");
            let fix = "name this cluster's own nodes with --addresses";
            found.push(Finding::failure(None, kinds::OTHER_CLUSTER, text, fix));
        } else {
            silent.push(address.as_str());
        }
    }
    if !silent.is_empty() {
        let text = format!("no answer from {}", silent.join(", "));
        let fix = "check on that machine that the node runs, and that no firewall blocks it";
        let peers = pages().flat_map(|page| page.peers.iter().map(move |peer| (page, peer)));
        let gone = peers.filter(|(_, peer)| pages().all(|page| page.node != peer.node));
        let gone = gone.map(|(page, peer)| (page, peer.disconnected_ns));
        found.push(Finding::failure(None, kinds::NO_ANSWER, text, fix).lasting(gone));
    }
    if (answers.len() as u32) < members && answered.count() == answers.len() {
        let text = format!("{} of {members} nodes were asked", answers.len());
        let fix = "name the others with --addresses: a node names them only once it has started and joined its peers";
        found.push(Finding::failure(None, kinds::NOT_ASKED, text, fix));
    }
    if let Some(first) = without_leader.first() {
        let text = match without_leader.len() {
            1 => format!("group {first} has no leader"),
            more => format!("{more} groups have no leader, group {first} is the first"),
        };
        let fix = without_leader_fix(answers, *first, members);
        let leaderless = pages().filter_map(|page| {
            let replica = page.groups.iter().find(|replica| replica.group == *first)?;
            Some((page, replica.leaderless_ns))
        });
        found.push(Finding::failure(None, kinds::NO_LEADER, text, fix).lasting(leaderless));
    }
    let lost = survivor::advice(pages(), members).into_iter();
    found.extend(lost.map(|(text, fix)| Finding::failure(None, kinds::QUORUM_LOST, text, &fix)));
    let of_backup = super::backup(answers).and_then(|backup| backup.trouble);
    found.extend(of_backup.map(|trouble| Finding::new(None, trouble)));
    found.extend(of_maps(answers));
    found.extend(of_sites(answers));
    found.extend(of_stores(answers).or_else(|| of_copied_store(answers)));
    // All nodes report the same troubles about other regions, so the first report of each kind is enough.
    for trouble in pages().flat_map(beside) {
        if kinds::concerns_other_regions(&trouble.what)
            && found.iter().all(|one| one.trouble.what != trouble.what)
        {
            found.push(Finding::new(None, trouble));
        }
    }
    for (_, answer) in answers {
        let Ok(pages) = answer else { continue };
        found.extend(of_connections(answers, pages));
        found.extend(of_lag(commits, pages).or_else(|| of_doubt(pages)));
        found.extend(of_node(pages));
    }
    in_order(found, answers)
}

/// Sorts failures before warnings, and adapts their wording to the program that the nodes run: the ledger or an
/// application.
fn in_order(mut found: Vec<Finding>, answers: &[Answered]) -> Vec<Finding> {
    let pages = answers.iter().flat_map(|(_, answer)| answer).flatten();
    let mut statuses = pages.filter_map(|page| page.beside.as_ref());
    if statuses.any(|status| ApplicationStatus::of(status).is_some()) {
        (found.iter_mut()).for_each(|one| word_for_application(&mut one.trouble));
    }
    found.sort_by_key(|found| !found.trouble.is_failure);
    found
}

fn without_leader_fix(answers: &[Answered], group: u64, members: u32) -> &'static str {
    let nodes = || answers.iter().flat_map(|(_, answer)| answer);
    let running = nodes().filter(|pages| pages.iter().all(|page| page.storage != "starting"));
    let replicas = || nodes().flatten().flat_map(|page| &page.groups);
    if replicas().all(|replica| replica.copies.is_none()) {
        "start the missing nodes: a group needs most of its replicas, undamaged, to elect a leader"
    } else if running.count() as u32 >= members && replicas().all(|one| one.group != group) {
        "no node has a copy of it. Unless you can bring back a disk that has one, stop the clients and restore the backup, which gets no new transfers of any group meanwhile"
    } else {
        "start the group's nodes, which `quorate cluster members` lists: it needs most of its replicas, undamaged, to elect a leader"
    }
}

/// Reports a node whose map of regions differs from the first node's. A payment might then reach
/// its region through one node and not through the other.
fn of_maps(answers: &[Answered]) -> Option<Finding> {
    let pages = answers
        .iter()
        .filter_map(|(_, answer)| answer.as_ref().ok()?.first());
    let nodes = pages.map(|page| (page.node, page.beside.as_ref().unwrap_or_default()));
    let (node, text) = super::maps::difference(nodes)?;
    let fix = "copy the same file to all nodes, which take it within seconds; `map_not_taken` says why one does not";
    let trouble = Trouble::warning(kinds::MAP_DIFFERS, text, fix);
    Some(Finding::new(Some(node), trouble))
}

/// Reports a site whose outage would leave a group without a quorum, if the cluster spans several
/// sites.
fn of_sites(answers: &[Answered]) -> Option<Finding> {
    let pages = || answers.iter().flat_map(|(_, answer)| answer).flatten();
    let mut sites: BTreeMap<&str, BTreeSet<u32>> = BTreeMap::new();
    for page in pages() {
        let named = page
            .summary
            .iter()
            .filter(|summary| !summary.location.is_empty());
        named.for_each(|summary| {
            _ = sites
                .entry(&summary.location)
                .or_default()
                .insert(page.node)
        });
    }
    let replicas = pages()
        .filter(|_| sites.len() > 1)
        .flat_map(|page| &page.groups);
    let text = replicas
        .filter(|replica| replica.role == "leader")
        .find_map(|leader| {
            let voters = leader.voters.as_ref()?;
            let needs = leader
                .needs
                .map_or(voters.len() / 2 + 1, |needs| needs as usize);
            let left = |nodes: &BTreeSet<u32>| {
                voters.iter().filter(|voter| !nodes.contains(voter)).count()
            };
            let (site, nodes) = sites.iter().find(|(_, nodes)| left(nodes) < needs)?;
            Some(format!(
                "without the site {site}, group {} has {} voters and needs {needs}",
                leader.group,
                left(nodes)
            ))
        })?;
    let fix = "spread the voters over at least three sites, so that none has half of them";
    Some(Finding::new(
        None,
        Trouble::warning(kinds::SITE_HAS_QUORUM, text, fix),
    ))
}

/// Reports a node that uses a different object store than another node. The backup would be split
/// between the stores whenever the leaders change.
fn of_stores(answers: &[Answered]) -> Option<Finding> {
    let pages = answers
        .iter()
        .filter_map(|(_, answer)| answer.as_ref().ok()?.first());
    let mut stores = pages
        .filter(|page| page.storage != "starting")
        .filter_map(|page| match &page.store {
            Some(store) => Some((
                page.node,
                format!("the object store \"{}\"", store.get("identity")?.as_str()?),
            )),
            None => Some((page.node, "no object store".to_owned())),
        });
    let (first, usual) = stores.next()?;
    let (node, other) = stores.find(|(_, other)| *other != usual)?;
    let text = format!("it has {other}, but node {first} has {usual}");
    Some(Finding::failure(
        Some(node),
        kinds::STORES_DIFFER,
        text,
        SHARE_STORE,
    ))
}

/// Reports a node that uses only a copy of the leader's object store. The copy has the same identity as the original,
/// but does not get the new restore points.
fn of_copied_store(answers: &[Answered]) -> Option<Finding> {
    let mut pages = answers.iter().flat_map(|(_, answer)| answer).flatten();
    let page = pages.find(|page| {
        (page.beside.as_ref()).is_some_and(|it| it["backup"]["lacks_moment"] == true)
    })?;
    let text =
        "its object store lacks the newest restore points, so it is a copy of the leader's store"
            .to_owned();
    Some(Finding::failure(
        Some(page.node),
        kinds::STORES_DIFFER,
        text,
        SHARE_STORE,
    ))
}

/// Reports a node that is not connected to a peer although both answer, as with a firewall between
/// them.
fn of_connections(answers: &[Answered], pages: &[Page]) -> Option<Finding> {
    let answers = answers
        .iter()
        .filter_map(|(_, answer)| answer.as_ref().ok());
    // While a node starts, its connections are not complete yet.
    let runs = |page: &&Page| page.storage != "starting";
    let origin_of = |node| {
        let mut pages = answers.clone().flatten().filter(|page| page.node == node);
        pages.find_map(|page| page.beside.as_ref()?["restored_from"].as_str())
    };
    let there: Vec<u32> = answers
        .clone()
        .flatten()
        .filter(runs)
        .map(|page| page.node)
        .collect();
    let node = pages.first().filter(runs)?.node;
    let (page, apart) = pages.iter().find_map(|page| {
        let is_apart = |peer: &&PeerStatus| !peer.connected && there.contains(&peer.node);
        Some((page, page.peers.iter().find(is_apart)?))
    })?;
    let other = apart.node;
    let (text, fix) = match (origin_of(node), origin_of(other)) {
        (Some(own), Some(theirs)) if own != theirs => (
            format!(
                "refuses node {other}, because that was restored from {theirs}, and this one from {own}"
            ),
            "choose one of the times, and restore the other nodes to it in empty folders",
        ),
        _ => (
            format!("is not connected to node {other}, and both answer"),
            "look for refused connections in both nodes' logs, as of nodes that were formatted with different layouts, and for a firewall between them",
        ),
    };
    let found = Finding::failure(Some(node), kinds::NOT_CONNECTED, text, fix);
    Some(found.lasting([(page, apart.disconnected_ns)]))
}

/// Reports a node that lacks many committed entries. The nodes answer at different times, so a lag
/// counts only while the node itself reports that it is not ready or knows no leader.
fn of_lag(commits: &BTreeMap<u64, u64>, pages: &[Page]) -> Option<Finding> {
    let is_ready = pages
        .iter()
        .flat_map(|page| &page.summary)
        .all(|summary| summary.ready);
    let replicas = pages.iter().flat_map(|page| &page.groups);
    let lags = replicas
        .filter(|replica| !is_ready || replica.leader == 0)
        .filter_map(|replica| commits.get(&replica.group)?.checked_sub(replica.commit));
    let text = format!(
        "is {} entries behind",
        lags.max().filter(|lag| *lag > BEHIND_MAX)?
    );
    let fix =
        "stop no other node until it has caught up; if the number does not fall, read its log";
    let durations = pages.iter().flat_map(|page| {
        let starting = page.running_ns.filter(|_| !is_ready);
        (page.groups.iter()).map(move |replica| (page, replica.leaderless_ns.or(starting)))
    });
    let found = Finding::failure(Some(pages.first()?.node), kinds::NODE_BEHIND, text, fix);
    Some(found.lasting(durations))
}

/// Reports a node that does not vote yet, because its disk is new, was restored or lost power.
fn of_doubt(pages: &[Page]) -> Option<Finding> {
    let is_in_doubt = |page: &&Page| page.groups.iter().any(|replica| replica.unconfirmed);
    let page = pages.iter().find(is_in_doubt)?;
    let text = "does not vote before its peers have confirmed that its log is complete";
    let fix = "start all nodes, and stop none of them until this message disappears";
    let found = Finding::failure(Some(page.node), kinds::NODE_BEHIND, text.to_owned(), fix);
    Some(found.lasting([(page, page.running_ns)]))
}

/// Returns the troubles of the node's network, certificates, disk and load, which core 0 reports.
fn beside(page: &Page) -> Vec<Trouble> {
    let troubles = page
        .beside
        .as_ref()
        .and_then(|reported| reported.get("troubles"));
    let troubles = troubles.map(Vec::deserialize);
    // A newer version may use another format. The JSON output still contains it under `beside`.
    let mut found: Vec<Trouble> = troubles.and_then(Result::ok).unwrap_or_default();
    // Ignore stuck cores in the summary, which may be a second old. This command has just checked
    // directly which cores answer.
    let is_news = |reported: &&Trouble| {
        finder(&reported.what) == Finder::Watch && reported.what != kinds::CORE_STUCK
    };
    found.extend(
        page.summary
            .iter()
            .flat_map(|summary| &summary.troubles)
            .filter(is_news)
            .cloned(),
    );
    found
}

/// Returns the troubles that a node reports, without duplicates. If many groups have the same kind of trouble, the
/// result lists `EACH_MAX` of those troubles and counts the rest.
fn of_node(pages: &[Page]) -> Vec<Finding> {
    let mut found: Vec<Finding> = Vec::new();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    let beside: Vec<Vec<Trouble>> = pages.iter().map(beside).collect();
    for (page, beside) in pages.iter().zip(&beside) {
        for reported in page.troubles.iter().chain(beside) {
            let is_known = |one: &Finding| {
                one.trouble.group == reported.group && one.trouble.what == reported.what
            };
            if found.iter().any(is_known) || kinds::concerns_other_regions(&reported.what) {
                continue;
            }
            let count = counts.entry(&reported.what).or_default();
            *count += 1;
            if *count > EACH_MAX {
                continue;
            }
            found.push(Finding {
                trouble: reported.clone(),
                node: Some(page.node),
                seconds: (reported.since_ns)
                    .map(|since| page.wall_ns.saturating_sub(since) / 1_000_000_000),
            });
        }
    }
    // A core repeats its total number of troubles on every page, so only its first page counts.
    let first = |nth: usize| nth == 0 || pages[nth - 1].next.is_none();
    let firsts = pages.iter().enumerate().filter(|(nth, _)| first(*nth));
    let mut unlisted: u64 = firsts
        .map(|(_, page)| {
            page.troubles_total
                .saturating_sub(page.troubles.len() as u64)
        })
        .sum();
    for (what, count) in counts {
        let Some(more) = count.checked_sub(EACH_MAX) else {
            continue;
        };
        // Troubles that did not fit on a page are counted as this kind, because the groups of a
        // core usually fail for the same reason.
        let more = more as u64 + std::mem::take(&mut unlisted);
        let mut troubles = found.iter_mut().map(|one| &mut one.trouble);
        let last = troubles.rfind(|one| one.what == what);
        if let Some(last) = last.filter(|_| more > 0) {
            last.text.push_str(&format!("; and {more} more like this"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::super::tests::page;
    use super::*;

    fn example_trouble(what: &str, group: Option<u64>) -> Trouble {
        Trouble {
            what: what.to_owned(),
            is_failure: true,
            group,
            since_ns: Some(1_699_999_400_000_000_000),
            text: format!("{what} is wrong"),
            what_to_do: "mend it".to_owned(),
        }
    }

    #[test]
    fn what_a_core_says_is_told_with_its_node_and_since_when() {
        let mut first = page(1, "leader", "ok");
        first.troubles = vec![example_trouble("store_fails", None)];
        let mut second = page(1, "leader", "ok");
        second.troubles = vec![example_trouble("store_fails", None)];
        let answers = [("a:1".to_owned(), Ok(vec![first, second]))];
        let found = find(&answers, &BTreeMap::new(), &[], 1);
        let texts: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(texts, ["node 1: store_fails is wrong, for 10 min"]);
        assert_eq!(found[0].trouble.what_to_do, "mend it");
    }

    #[test]
    fn nodes_with_different_maps_of_regions_are_told() {
        let with = |node, map: Option<&str>| {
            let mut page = page(node, "leader", "ok");
            page.beside = map.map(|map| serde_json::json!({ "map": map }));
            (format!("{node}:1"), Ok(vec![page]))
        };
        let maps = |answers: &[Answered]| of_maps(answers).map(|trouble| trouble.to_string());
        assert_eq!(maps(&[with(1, Some("a")), with(2, Some("a"))]), None);
        assert_eq!(maps(&[with(1, None), with(2, None)]), None);
        let reported = maps(&[with(1, Some("a")), with(2, None)]).expect("they differ");
        assert!(
            reported.starts_with("node 2: its map of regions is none"),
            "{reported}"
        );
    }

    #[test]
    fn a_site_whose_loss_would_take_the_quorum_is_told() {
        let warning = |sites: &[&str]| {
            let answer = |(node, site): (u32, &&str)| {
                let mut page = page(node, if node == 1 { "leader" } else { "follower" }, "ok");
                page.groups[0].voters = Some((1..=sites.len() as u32).collect());
                page.summary = Some(crate::summary::Summary {
                    location: (*site).to_owned(),
                    ..Default::default()
                });
                (format!("{node}:1"), Ok(vec![page]))
            };
            of_sites(&Vec::from_iter((1..).zip(sites).map(answer))).map(|found| found.to_string())
        };
        assert_eq!(warning(&["a", "a", "b", "b", "c"]), None);
        assert_eq!(warning(&["a", "a", "a"]), None);
        assert_eq!(
            warning(&["a", "b", "b", "b", "c"]).as_deref(),
            Some("without the site b, group 0 has 2 voters and needs 3")
        );
    }

    #[test]
    fn many_groups_with_one_trouble_are_some_lines_and_a_number() {
        let mut page = page(1, "leader", "ok");
        page.troubles = (0..9)
            .map(|group| example_trouble("table_full", Some(group)))
            .collect();
        page.troubles_total = 9;
        let found = of_node(&[page]);
        assert_eq!(found.len(), EACH_MAX);
        assert!(found[2].trouble.text.ends_with("; and 6 more like this"));
    }

    #[test]
    fn nodes_that_answer_and_do_not_find_each_other_are_told() {
        let (mut first, second) = (page(1, "leader", "ok"), page(2, "follower", "ok"));
        first.peers[0].connected = false;
        let answers = [
            ("a:1".to_owned(), Ok(vec![first])),
            ("b:1".to_owned(), Ok(vec![second])),
        ];
        let found = find(&answers, &BTreeMap::new(), &[], 2);
        assert_eq!(
            found.first().map(ToString::to_string).as_deref(),
            Some("node 1: is not connected to node 2, and both answer")
        );
    }

    #[test]
    fn silent_nodes_and_groups_without_a_leader_are_told_with_their_duration() {
        let mut first = page(1, "follower", "ok");
        first.peers[0].disconnected_ns = Some(600_000_000_000);
        first.groups[0].leaderless_ns = Some(7_000_000_000);
        let answers = [
            ("a:1".to_owned(), Ok(vec![first])),
            ("b:1".to_owned(), Err(super::super::Silence::default())),
        ];
        let found = find(&answers, &BTreeMap::new(), &[0], 2);
        let texts: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(
            texts,
            [
                "no answer from b:1, for 10 min",
                "group 0 has no leader, for 7 s"
            ]
        );
    }
}
