//! Derives the health of a cluster from the status pages of its nodes, for `quorate status`.

mod maps;
mod survivor;
mod text;
mod troubles;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use node::monitor::Places;
use node::monitor::Trouble;
use node::monitor::load::CoreLoad;
use node::monitor::status_document::{PeerStatus, ReplicaStatus, SealedTotals, StatusDocument};
use node::telemetry::application::ApplicationStatus;
use serde::{Deserialize, Serialize};

pub use self::text::render;
use self::troubles::Finding;
use crate::backup::Backup;
use crate::kinds;
use crate::load::{self, ClusterLoad};
use crate::summary::Summary;

/// The reason why a node's state is not known.
#[derive(Clone, Debug, Default)]
pub struct Silence {
    text: String,
    other_cluster: Option<u64>,
}

impl Silence {
    /// Creates a value from a description of the failure. If the node answered that it belongs to a different cluster,
    /// `other_cluster` is that cluster's id.
    #[must_use]
    pub const fn new(text: String, other_cluster: Option<u64>) -> Self {
        Self {
            text,
            other_cluster,
        }
    }
}

/// One page of a core's status. A core with many groups sends several pages.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub struct Page {
    document: Document,
    /// The node's health summary, which `parse` extracts from the status field `beside`.
    #[serde(skip)]
    summary: Option<Summary>,
    /// The load of the node's cores, which comes with the summary.
    #[serde(skip)]
    load: Vec<CoreLoad>,
}

type Document = StatusDocument<Trouble, serde_json::Map<String, serde_json::Value>>;

impl Deref for Page {
    type Target = Document;

    fn deref(&self) -> &Document {
        &self.document
    }
}

impl Page {
    /// Parses a core's answer to a status request.
    #[must_use]
    pub fn parse(json: &[u8]) -> Option<Self> {
        let mut page: Self = serde_json::from_slice(json).ok()?;
        if let Some(serde_json::Value::Object(beside)) = &mut page.document.beside {
            let summary = beside.remove("summary");
            page.load = summary.as_ref().map(load::of_summary).unwrap_or_default();
            page.summary = summary.and_then(|summary| Summary::deserialize(summary).ok());
            if beside.is_empty() {
                page.document.beside = None;
            }
        }
        Some(page)
    }

    /// Returns the number of the node's cores.
    #[must_use]
    pub const fn cores(&self) -> u16 {
        self.document.cores
    }

    /// Returns the group with which the core's next page begins.
    #[must_use]
    pub const fn next(&self) -> Option<u64> {
        self.document.next
    }

    /// Adds a trouble (a lasting health problem) that the caller has detected, such as another core that does not
    /// answer.
    pub fn add_trouble(&mut self, trouble: Trouble) {
        self.document.troubles.push(trouble);
    }
}

/// The health of a cluster in one word.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Verdict {
    Healthy,
    /// Every group can write, but something has failed.
    Degraded,
    /// At least one group cannot write.
    Unavailable,
    /// Too few nodes have answered for a verdict, and the silent nodes may still be running.
    #[default]
    Unknown,
}

/// The health of a cluster, which is also the JSON document of `quorate status`.
#[derive(Debug, Default, Serialize)]
pub struct Cluster {
    schema_version: u32,
    healthy: bool,
    #[serde(skip)]
    replicated: bool,
    verdict: Verdict,
    /// The number of further nodes that may fail before a group stops, or `None` if a group has
    /// already stopped.
    failures_tolerated: Option<u32>,
    /// The name of the application, unless that is the built-in ledger.
    #[serde(skip_serializing_if = "Option::is_none")]
    application: Option<String>,
    nodes: Vec<Node>,
    groups: u64,
    groups_without_leader: Vec<u64>,
    leaders: BTreeMap<u32, u64>,
    /// The age of the backup, or `None` if no node that answers has an object store.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<Backup>,
    /// All troubles, with failures before warnings.
    troubles: Vec<Finding>,
    load: ClusterLoad,
}

impl Cluster {
    /// Returns the load of the nodes, cores, groups and ledgers.
    #[must_use]
    pub const fn load(&self) -> &ClusterLoad {
        &self.load
    }

    /// Returns whether all nodes answer, every group can write, and nothing has failed.
    #[must_use]
    pub const fn is_healthy(&self) -> bool {
        self.healthy
    }

    /// Returns whether the cluster is healthy if four kinds of problems are ignored: those with the object store, the
    /// backup, missing keys and other regions.
    #[must_use]
    pub const fn is_replicated(&self) -> bool {
        self.replicated
    }

    /// Returns whether every node that reports its readiness is ready.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let mut summaries = self.nodes.iter().flat_map(|node| &node.summary);
        summaries.all(|summary| summary.ready)
    }

    /// Returns what keeps the cluster from being healthy and ready, or from being replicated and ready. The list is
    /// empty once the cluster is in that state.
    #[must_use]
    pub fn obstacles(&self, is_replication_enough: bool) -> Vec<Obstacle> {
        let failures = self.troubles.iter().filter(|found| {
            let is_ignored =
                is_replication_enough && kinds::spares_replication(&found.trouble.what);
            found.trouble.is_failure && !is_ignored
        });
        let mut all = Vec::from_iter(failures.map(Finding::to_obstacle));
        if all.is_empty() && !self.replicated {
            all.push(Obstacle::of("not every replica can write yet"));
        }
        if all.is_empty() {
            // The summary of a node that has just started does not have the node's number yet.
            let is_unready = |node: &&Node| node.summary.as_ref().is_some_and(|it| !it.ready);
            for Node { address, .. } in self.nodes.iter().filter(is_unready) {
                all.push(Obstacle::of(&format!("the node at {address} is not ready")));
            }
        }
        all
    }
}

/// A reason why a cluster is not in the state that a command waits for.
#[derive(Debug)]
pub struct Obstacle {
    /// Identifies the reason. It stays the same while only the counts and times in the text change.
    pub key: String,
    /// The reason in words.
    pub text: String,
}

impl Obstacle {
    /// Returns an obstacle whose text has no counts or times that keep changing.
    #[must_use]
    pub fn of(text: &str) -> Self {
        Self {
            key: text.to_owned(),
            text: text.to_owned(),
        }
    }
}

#[derive(Debug, Serialize)]
struct Node {
    address: String,
    node: Option<u32>,
    storage: Option<String>,
    /// The reason why the node did not answer, if it did not.
    trouble: Option<String>,
    /// The number of committed entries that the node's replicas lack, summed over all groups.
    behind: u64,
    /// The counters of the node's services outside the cores, such as the gateway.
    #[serde(skip_serializing_if = "Option::is_none")]
    beside: Option<serde_json::Value>,
    /// The node's counters for the object store since its start, or `None` if it has no store.
    #[serde(skip_serializing_if = "Option::is_none")]
    store: Option<serde_json::Map<String, serde_json::Value>>,
    /// The totals of the node's sealed log segments, summed over its cores.
    sealed: SealedTotals,
    /// Says where the past transfers of the node's groups are stored.
    history: Places,
    /// The node's location, load and round-trip times.
    #[serde(skip_serializing_if = "Option::is_none")]
    summary: Option<Summary>,
}

impl Node {
    fn application(&self) -> Option<ApplicationStatus> {
        ApplicationStatus::of(self.beside.as_ref()?)
    }
}

/// A node's address as the user gave it, with the node's status pages or the reason for its
/// silence.
pub type Answered = (String, Result<Vec<Page>, Silence>);

/// Combines the answers of the nodes into one verdict.
#[must_use]
pub fn judge(answers: &[Answered]) -> Cluster {
    let pages = || {
        answers
            .iter()
            .filter_map(|(_, answer)| answer.as_ref().ok())
            .flatten()
    };
    let total = pages().map(|page| page.groups_total).max().unwrap_or(0);
    // Skip the cores without groups, which do not learn who the members are.
    let members = pages()
        .filter(|page| u64::from(page.core) < page.groups_total || page.storage == "starting")
        .map(|page| page.peers.len() as u32 + 1)
        .max()
        .unwrap_or(0);
    let commit = highest_commits(pages());
    let leader = newest_leaders(pages());
    let unseen = unseen(answers);
    let elsewhere = led_elsewhere(answers, &unseen, total);
    let without: Vec<u64> = (0..total)
        .filter(|group| !leader.contains_key(group) && !elsewhere.contains(group))
        .collect();
    let (is_complete, spare) = redundancy(pages(), total, members);
    let tolerated = spare.filter(|_| without.is_empty());
    let nodes: Vec<Node> = answers
        .iter()
        .map(|(address, answer)| describe(address, answer, &commit))
        .collect();
    let whole = nodes
        .iter()
        .all(|node| node.trouble.is_none() && node.storage.as_deref() != Some("full"));
    let troubles = troubles::find(answers, &commit, &without, members);
    let failures = || troubles.iter().filter(|found| found.trouble.is_failure);
    let works = failures().all(|found| kinds::spares_replication(&found.trouble.what));
    let replicated = whole && works && tolerated.is_some() && is_complete;
    let healthy = replicated && failures().next().is_none();
    let verdict = match tolerated {
        _ if healthy => Verdict::Healthy,
        _ if troubles
            .iter()
            .any(|found| kinds::halts(&found.trouble.what)) =>
        {
            Verdict::Unavailable
        }
        Some(_) => Verdict::Degraded,
        None if unseen.is_empty() => Verdict::Unavailable,
        None => Verdict::Unknown,
    };
    Cluster {
        schema_version: 1,
        healthy,
        replicated,
        verdict,
        failures_tolerated: tolerated,
        application: nodes.iter().find_map(|node| Some(node.application()?.name)),
        nodes,
        groups: total,
        groups_without_leader: without,
        leaders: groups_led(&leader),
        backup: backup(answers),
        troubles,
        load: cluster_load(answers),
    }
}

/// Returns the number of groups that each node leads.
fn groups_led(newest_leaders: &BTreeMap<u64, (u64, u32)>) -> BTreeMap<u32, u64> {
    let mut led = BTreeMap::new();
    for (_, node) in newest_leaders.values() {
        *led.entry(*node).or_default() += 1;
    }
    led
}

fn cluster_load(answers: &[Answered]) -> ClusterLoad {
    let nodes = answers.iter().flat_map(|(_, answer)| answer);
    ClusterLoad::of(nodes.filter_map(|pages| {
        pages
            .iter()
            .find_map(|page| Some((page.summary.as_ref()?, &page.load[..])))
    }))
}

fn backup(answers: &[Answered]) -> Option<Backup> {
    let pages = answers.iter().flat_map(|(_, answer)| answer).flatten();
    Backup::best(pages.filter_map(|page| Backup::of(page.beside.as_ref()?)))
}

/// Returns the highest commit index that any replica of each group knows.
fn highest_commits<'a>(pages: impl Iterator<Item = &'a Page>) -> BTreeMap<u64, u64> {
    let mut commits: BTreeMap<u64, u64> = BTreeMap::new();
    for replica in pages.flat_map(|page| &page.groups) {
        let known = commits.entry(replica.group).or_default();
        *known = replica.commit.max(*known);
    }
    commits
}

/// Returns the term and the node of each group's newest leader.
fn newest_leaders<'a>(pages: impl Iterator<Item = &'a Page>) -> BTreeMap<u64, (u64, u32)> {
    let mut leaders: BTreeMap<u64, (u64, u32)> = BTreeMap::new();
    for page in pages {
        for replica in page
            .groups
            .iter()
            .filter(|replica| replica.role == "leader")
        {
            if (leaders.get(&replica.group)).is_none_or(|(term, _)| *term < replica.term) {
                leaders.insert(replica.group, (replica.term, page.node));
            }
        }
    }
    leaders
}

/// Returns two values: whether all replicas of all groups are writable, and the fewest writable voters that any group
/// has beyond its quorum. The second value is `None` if a group lacks a quorum.
fn redundancy<'a>(
    pages: impl Iterator<Item = &'a Page>,
    groups: u64,
    members: u32,
) -> (bool, Option<u32>) {
    let mut writing: BTreeMap<u64, BTreeMap<u32, &ReplicaStatus>> = BTreeMap::new();
    for page in pages.filter(|page| page.storage == "ok" || page.storage == "busy") {
        for replica in page.groups.iter().filter(|replica| replica.is_whole()) {
            writing
                .entry(replica.group)
                .or_default()
                .insert(page.node, replica);
        }
    }
    let newest = |group| {
        let replicas = writing.get(&group)?;
        Some((
            replicas,
            replicas
                .values()
                .max_by_key(|replica| (replica.term, replica.commit))?,
        ))
    };
    let spare = |group| {
        let (replicas, newest) = newest(group)?;
        let voters = replicas.keys().filter(|node| {
            newest
                .voters
                .as_ref()
                .is_none_or(|voters| voters.contains(node))
        });
        (voters.count() as u32).checked_sub(newest.needs.unwrap_or(members / 2 + 1))
    };
    let is_complete = |group| {
        newest(group).is_some_and(|(replicas, newest)| {
            replicas.len() as u32 >= newest.copies.map_or(members, u32::from)
        })
    };
    (
        (0..groups).all(is_complete),
        (0..groups).map(spare).min().flatten(),
    )
}

/// Returns the nodes that have not answered but may be running: their peers reach them, or they
/// were not queried at all.
fn unseen(answers: &[Answered]) -> BTreeSet<u32> {
    let pages = || answers.iter().flat_map(|(_, answer)| answer).flatten();
    let is_none_silent = answers.iter().all(|(_, answer)| answer.is_ok());
    let peers = pages().flat_map(|page| &page.peers);
    let running = peers.filter(|peer| is_none_silent || peer.connected && peer.alive);
    let seen: BTreeSet<u32> = pages().map(|page| page.node).collect();
    running
        .map(|peer| peer.node)
        .filter(|node| !seen.contains(node))
        .collect()
}

/// Returns the groups that may be led by a node that has not answered. Either the group's followers name such a node as
/// their leader, or no answer mentions the group.
fn led_elsewhere(answers: &[Answered], unseen: &BTreeSet<u32>, groups: u64) -> BTreeSet<u64> {
    if unseen.is_empty() {
        return BTreeSet::new();
    }
    let pages = answers.iter().flat_map(|(_, answer)| answer).flatten();
    let mut is_led = BTreeMap::<u64, bool>::new();
    for replica in pages.flat_map(|page| &page.groups) {
        *is_led.entry(replica.group).or_default() |= unseen.contains(&replica.leader);
    }
    (0..groups)
        .filter(|group| is_led.get(group) != Some(&false))
        .collect()
}

fn describe(
    address: &str,
    answer: &Result<Vec<Page>, Silence>,
    commit: &BTreeMap<u64, u64>,
) -> Node {
    let address = address.to_owned();
    match answer {
        Err(error) => Node {
            address,
            node: None,
            storage: None,
            trouble: Some(error.text.clone()),
            behind: 0,
            beside: None,
            store: None,
            summary: None,
            sealed: SealedTotals::default(),
            history: Places::default(),
        },
        Ok(pages) => {
            let replicas = pages.iter().flat_map(|page| &page.groups);
            let lack = |replica: &ReplicaStatus| {
                commit
                    .get(&replica.group)
                    .copied()
                    .unwrap_or(0)
                    .saturating_sub(replica.commit)
            };
            let worst = pages
                .iter()
                .map(|page| page.storage.as_str())
                .find(|storage| *storage != "ok");
            Node {
                address,
                node: pages.first().map(|page| page.node),
                storage: Some(worst.unwrap_or("ok").to_owned()),
                trouble: None,
                behind: replicas.map(lack).sum(),
                beside: pages.iter().find_map(|page| page.beside.clone()),
                store: pages.iter().find_map(|page| page.store.clone()),
                sealed: all_sealed(pages),
                history: first_pages(pages)
                    .map(|page| page.history)
                    .fold(Places::default(), Places::plus),
                summary: pages.iter().find_map(|page| {
                    Some(Summary {
                        stages: Vec::new(),
                        ..page.summary.clone()?
                    })
                }),
            }
        }
    }
}

/// Returns the first page of each of a node's cores, because a core repeats its totals on every page.
fn first_pages(pages: &[Page]) -> impl Iterator<Item = &Page> {
    pages
        .split_inclusive(|page| page.next.is_none())
        .map(|of_core| &of_core[0])
}

fn all_sealed(pages: &[Page]) -> SealedTotals {
    let mut sum = SealedTotals::default();
    for page in first_pages(pages) {
        sum.files += page.sealed.files;
        sum.bytes += page.sealed.bytes;
        sum.local_only_bytes += page.sealed.local_only_bytes;
        sum.stored_entries += page.sealed.stored_entries;
    }
    sum
}

#[cfg(test)]
mod tests {
    use super::*;

    impl std::ops::DerefMut for Page {
        fn deref_mut(&mut self) -> &mut Document {
            &mut self.document
        }
    }

    pub(super) fn page(node: u32, role: &str, storage: &str) -> Page {
        let document = Document {
            node,
            cores: 1,
            groups_total: 1,
            storage: storage.to_owned(),
            wall_ns: 1_700_000_000_000_000_000,
            running_ns: Some(90_000_000_000),
            peers: (1..=3)
                .filter(|peer| *peer != node)
                .map(|node| PeerStatus {
                    node,
                    connected: true,
                    ..PeerStatus::default()
                })
                .collect(),
            groups: vec![ReplicaStatus {
                role: role.to_owned(),
                term: 2,
                last: 10,
                last_term: Some(2),
                commit: 10 - u64::from(node),
                ..ReplicaStatus::default()
            }],
            ..Document::default()
        };
        Page {
            document,
            summary: None,
            load: Vec::new(),
        }
    }

    fn cluster(roles: [Option<(&str, &str)>; 3]) -> Cluster {
        let answers: Vec<_> = (1..)
            .zip(roles)
            .map(|(node, role)| {
                let address = format!("127.0.0.1:{}", 4000 + node);
                let answer = role.map(|(role, storage)| vec![page(node, role, storage)]);
                (address, answer.ok_or(Silence::default()))
            })
            .collect();
        judge(&answers)
    }

    #[test]
    fn three_of_three_tolerate_one_failure() {
        let all = cluster([
            Some(("leader", "ok")),
            Some(("follower", "ok")),
            Some(("follower", "ok")),
        ]);
        assert_eq!(
            (all.healthy, all.failures_tolerated, all.nodes[2].behind),
            (true, Some(1), 2)
        );
        assert!(render(&all, false).starts_with("healthy: 1 more node(s) may fail\n"));
    }

    #[test]
    fn a_node_that_is_far_behind_without_a_leader_is_not_healthy() {
        let mut pages = [(1, "leader"), (2, "follower"), (3, "follower")]
            .map(|(node, role)| page(node, role, "ok"));
        (pages[0].groups[0].commit, pages[1].groups[0].leader) = (30_007, 1);
        let all = judge(&pages.map(|page| (String::new(), Ok(vec![page]))));
        let troubles: Vec<String> = all.troubles.iter().map(ToString::to_string).collect();
        assert_eq!(troubles, ["node 3: is 30000 entries behind"]);
        let obstacles = all.obstacles(false);
        assert_eq!(obstacles[0].text, troubles[0]);
        assert!(!obstacles[0].key.contains("30000"), "{obstacles:?}");
        assert!(!all.healthy);
    }

    #[test]
    fn two_of_three_are_degraded_and_tolerate_none() {
        let two = cluster([Some(("leader", "ok")), Some(("follower", "ok")), None]);
        assert_eq!((two.healthy, two.failures_tolerated), (false, Some(0)));
        assert_eq!(two.verdict, Verdict::Degraded);
        assert!(!two.is_replicated());
    }

    #[test]
    fn a_node_with_a_store_says_what_lies_where_and_what_went_wrong() {
        let mut first = page(1, "leader", "ok");
        first.next = Some(7);
        first.sealed = SealedTotals {
            files: 3,
            bytes: 900,
            local_only_bytes: 300,
            stored_entries: 40,
        };
        let store = serde_json::json!({
            "uploaded_bytes": 600, "repeated": 2, "cache_hits": 5, "guessed_wasted_bytes": 9,
            "last_error": "the store cannot be reached", "last_error_at": 1_700_000_000_u64,
        });
        first.store = store.as_object().cloned();
        // The second page of the same core follows, and then a page of another core.
        let mut again = page(1, "leader", "ok");
        again.sealed = first.sealed;
        let mut other = page(1, "follower", "ok");
        other.sealed.files = 4;
        let address = "127.0.0.1:4000".to_owned();
        let output = render(&judge(&[(address, Ok(vec![first, again, other]))]), false);
        for expected in [
            "archived log: 7 sealed segments here with 900 bytes, 300 of them only here; 40 entries stored",
            "store: 600 bytes stored, 0 downloaded; 0 requests, 2 repeated, 0 jobs failed",
            "cache 5 hits, 0 misses; 0 bytes prefetched, 9 of them unused",
            "last error, at second 1700000000: the store cannot be reached",
        ] {
            assert!(output.contains(expected), "{expected}: {output}");
        }
    }

    #[test]
    fn a_node_without_a_vote_replaces_no_voter() {
        let mut pages = [1, 2, 3].map(|node| page(node, "follower", "ok"));
        (pages[0].groups[0].voters, pages[0].groups[0].needs) = (Some(vec![1, 2]), Some(2));
        assert_eq!(redundancy(pages.iter(), 1, 3), (true, Some(0)));
    }

    #[test]
    fn a_replica_that_lost_data_or_cannot_prove_that_it_did_not_counts_as_a_failure() {
        for (damage, unconfirmed) in [("entries", false), ("votes", false), ("none", true)] {
            let mut pages = [(1, "leader"), (2, "follower"), (3, "follower")]
                .map(|(node, role)| page(node, role, "ok"));
            let last = &mut pages[2].groups[0];
            (last.damage, last.unconfirmed) = (Some(damage.to_owned()), unconfirmed);
            let output = judge(&pages.map(|page| (String::new(), Ok(vec![page]))));
            assert_eq!(
                (output.healthy, output.failures_tolerated),
                (false, Some(0))
            );
            assert_eq!(
                output.troubles.len(),
                usize::from(unconfirmed),
                "cores tell damage"
            );
        }
    }

    #[test]
    fn a_full_disk_counts_as_a_failure() {
        let full = cluster([
            Some(("leader", "ok")),
            Some(("follower", "ok")),
            Some(("follower", "full")),
        ]);
        assert_eq!((full.healthy, full.failures_tolerated), (false, Some(0)));
    }

    #[test]
    fn a_group_that_is_led_by_a_node_that_was_not_asked_has_a_leader() {
        let mut queried = page(1, "follower", "ok");
        queried.groups[0].leader = 2;
        let output = judge(&[("a:1".to_owned(), Ok(vec![queried]))]);
        assert_eq!(output.groups_without_leader, [] as [u64; 0]);
        assert_eq!((output.healthy, output.verdict), (false, Verdict::Unknown));
    }

    #[test]
    fn nodes_that_only_their_peers_reach_are_no_outage() {
        let verdict = |are_reachable| {
            let mut first = page(1, "follower", "ok");
            first.groups[0].leader = 2;
            first
                .peers
                .iter_mut()
                .for_each(|peer| peer.alive = are_reachable);
            let answers = [
                Ok(vec![first]),
                Err(Silence::default()),
                Err(Silence::default()),
            ];
            let output = render(
                &judge(&answers.map(|answer| (String::new(), answer))),
                false,
            );
            output.lines().next().expect("a verdict").to_owned()
        };
        assert_eq!(
            verdict(true),
            "unknown: too few nodes answer this command, but the others may be running"
        );
        assert_eq!(verdict(false), "unavailable: some groups cannot write");
    }

    #[test]
    fn stalled_writes_make_a_cluster_unavailable_although_it_has_a_quorum() {
        let mut pages = [(1, "leader"), (2, "follower"), (3, "follower")]
            .map(|(node, role)| page(node, role, "ok"));
        pages[0].add_trouble(Trouble::failure(kinds::WRITES_STALL, String::new(), ""));
        let output = judge(&pages.map(|page| (String::new(), Ok(vec![page]))));
        assert!(render(&output, false).starts_with("unavailable: some groups cannot write\n"));
        assert_eq!(serde_json::json!(output)["verdict"], "unavailable");
    }

    #[test]
    fn without_a_leader_nothing_is_tolerated() {
        let headless = cluster([
            Some(("follower", "ok")),
            Some(("follower", "ok")),
            Some(("candidate", "ok")),
        ]);
        assert_eq!(
            (headless.healthy, headless.failures_tolerated),
            (false, None)
        );
        assert_eq!(headless.groups_without_leader, [0]);
    }
}
