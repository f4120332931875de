//! `quorate status`: shows whether a cluster is healthy, and which nodes lead.

mod maps;
mod troubles;
mod watch;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::SocketAddr;
use std::time::Duration;

use admin::summary::{Summary, Trouble as Told};
use admin::words::printable;
use clap::Args;
use net::inspect::{InspectHead, Topic};
use serde::{Deserialize, Serialize};

use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::arguments::Output;
use crate::failure::Failure;
use crate::nodes::{Nodes, Silence};
use crate::quantity::parse_positive_duration;
use crate::verbs::status::troubles::Trouble;

const EXAMPLES: &str = "\
Examples:
  quorate status --cluster 7 --addresses 10.0.0.1:4000 --tls tls/operator-admin
  quorate status --cluster 7 --addresses 10.0.0.1:4000,10.0.0.2:4000,10.0.0.3:4000
  quorate status --cluster 1 --addresses 127.0.0.1:4000 --timeout 500ms --output json
  quorate status --cluster 1 --addresses 127.0.0.1:4000 --watch

The first line says how many more nodes may fail. Problems follow, with their duration and what to do.
Exit code 0: healthy; 3: degraded, or nobody answers; 1: the nodes belong to another cluster.";

/// Most pages of groups that are requested from one core.
const PAGES_MAX: usize = 1024;

/// Flags of `quorate status`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) nodes: Nodes,

    /// How long to wait for a node's answer
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_positive_duration)]
    pub(crate) timeout: Duration,

    /// Ask again at this interval, and show load and round trips too; as JSON one document a line [without a value: 2s]
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "2s", value_parser = parse_positive_duration)]
    watch: Option<Duration>,

    /// Wait until the cluster is in this state and every node has caught up
    #[arg(long, value_name = "STATE", value_parser = ["healthy"])]
    until: Option<String>,
}

/// The status of one core.
#[derive(Debug, Deserialize)]
struct Page {
    node: u32,
    cores: u16,
    groups_total: u64,
    /// The node's clock as it answered.
    #[serde(default)]
    wall_ns: u64,
    running_ns: Option<u64>,
    storage: String,
    peers: Vec<Peer>,
    /// The core's own list of problems; missing in older versions.
    #[serde(default)]
    troubles: Vec<Told>,
    #[serde(default)]
    troubles_total: u64,
    groups: Vec<Replica>,
    next: Option<u64>,
    /// What runs beside the core.
    beside: Option<serde_json::Value>,
    /// What the node did with its object store; the same from all of its cores.
    store: Option<serde_json::Map<String, serde_json::Value>>,
    #[serde(default)]
    sealed: Sealed,
    /// Taken out of `beside`.
    #[serde(skip)]
    summary: Option<Summary>,
}

/// Another node, as a core sees it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Peer {
    node: u32,
    connected: bool,
    disconnected_ns: Option<u64>,
}

/// Sealed segments: of a core, or of a node.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
struct Sealed {
    files: u64,
    bytes: u64,
    /// Of files with entries that the groups' logs do not call stored.
    local_only_bytes: u64,
    /// Entries that the groups' logs call stored.
    stored_entries: u64,
}

#[derive(Clone, Debug, Deserialize)]
struct Replica {
    group: u64,
    role: String,
    /// The leader, as far as the core knows; 0 for none.
    #[serde(default)]
    leader: u32,
    term: u64,
    commit: u64,
    /// The nodes that vote, and how many of them elections and commits need; older versions mean a majority of all.
    voters: Option<Vec<u32>>,
    needs: Option<u32>,
    leaderless_ns: Option<u64>,
    /// What it lost and has not got back.
    damage: Option<String>,
    #[serde(default)]
    unconfirmed: bool,
}

impl Replica {
    /// Whether it counts in quorums.
    fn is_whole(&self) -> bool {
        !self.unconfirmed && self.damage.as_ref().is_none_or(|lost| lost == "none")
    }
}

/// The cluster in one document.
#[derive(Debug, Default, Serialize)]
struct Cluster {
    schema_version: u32,
    healthy: bool,
    /// Further nodes that may fail before some group stops; absent when one has stopped already.
    failures_tolerated: Option<u32>,
    nodes: Vec<Node>,
    groups: u64,
    groups_without_leader: Vec<u64>,
    leaders: BTreeMap<u32, u64>,
    /// What is wrong, the worst first.
    troubles: Vec<Trouble>,
}

#[derive(Debug, Serialize)]
struct Node {
    address: String,
    node: Option<u32>,
    storage: Option<String>,
    /// Why it does not answer.
    trouble: Option<String>,
    /// Entries that its replicas lack of what is known committed, summed.
    behind: u64,
    /// Counters of what runs beside its cores.
    #[serde(skip_serializing_if = "Option::is_none")]
    beside: Option<serde_json::Value>,
    /// What it did with its object store since it started, by name; absent without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    store: Option<serde_json::Map<String, serde_json::Value>>,
    /// Its sealed segments, all cores together.
    sealed: Sealed,
    /// Its location, load and round trips; absent in older versions.
    #[serde(skip_serializing_if = "Option::is_none")]
    summary: Option<Summary>,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    arguments.nodes.open_certificates()?;
    match arguments.watch.is_some() || arguments.until.is_some() {
        true => watch::run(arguments, output),
        false => look(arguments, output),
    }
}

/// Asks all nodes once.
fn look(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let mut answers = Vec::new();
    for place in &arguments.nodes.addresses {
        let answer = Nodes::ask_at(place, |address| ask_node(arguments, address));
        answers.push((place.to_string(), answer.map(|(_, pages)| pages)));
    }
    if answers.iter().all(|(_, answer)| answer.is_err()) {
        let silent = answers.iter().filter_map(|(address, answer)| {
            let silence = answer.as_ref().err()?;
            Some((address.as_str(), silence))
        });
        return Err(arguments.nodes.unanswered(silent));
    }
    let cluster = judge(&answers);
    let text = match output {
        Output::Text => render(&cluster, arguments.watch.is_some()),
        Output::Json => to_json(&cluster),
    };
    let are_ready = cluster
        .nodes
        .iter()
        .flat_map(|node| &node.summary)
        .all(|summary| summary.ready);
    Ok(Answer::looked(
        text,
        cluster.healthy && (are_ready || arguments.until.is_none()),
    ))
}

/// Every core of a node, every page of its groups.
fn ask_node(arguments: &Arguments, address: SocketAddr) -> Result<Vec<Page>, Silence> {
    let mut pages: Vec<Page> = Vec::new();
    let mut core = 0;
    loop {
        let mut at = address;
        at.set_port(address.port().saturating_add(core));
        match (ask_core(arguments, at, &mut pages), pages.first_mut()) {
            (Ok(()), _) => {}
            (Err(silence), Some(page)) if core > 0 => {
                page.troubles.push(Told::core_stuck(format!(
                    "core {core} does not answer at {at}: {silence}"
                )));
            }
            (Err(silence), _) => return Err(silence),
        }
        core += 1;
        if pages.first().is_none_or(|page| core >= page.cores) {
            return Ok(pages);
        }
    }
}

fn ask_core(
    arguments: &Arguments,
    address: SocketAddr,
    pages: &mut Vec<Page>,
) -> Result<(), Silence> {
    let mut connection = arguments.nodes.connect(address, arguments.timeout)?;
    let mut from = 0;
    for id in 0..PAGES_MAX as u64 {
        connection.ask(&InspectHead {
            id,
            topic: Topic::Status,
            argument: from,
        })?;
        let frame = connection.receive(arguments.timeout)?;
        let mut page: Page = serde_json::from_slice(&frame.bulk).map_err(|_| Silence::Report)?;
        if let Some(serde_json::Value::Object(beside)) = &mut page.beside {
            page.summary = beside
                .remove("summary")
                .and_then(|summary| Summary::deserialize(summary).ok());
            if beside.is_empty() {
                page.beside = None;
            }
        }
        let next = page.next;
        pages.push(page);
        match next {
            Some(group) => from = group,
            None => return Ok(()),
        }
    }
    Ok(())
}

/// An address as it was given, and what came from there.
type Answered = (String, Result<Vec<Page>, Silence>);

/// What the nodes' answers mean together.
fn judge(answers: &[Answered]) -> Cluster {
    let pages = || {
        answers
            .iter()
            .filter_map(|(_, answer)| answer.as_ref().ok())
            .flatten()
    };
    let total = pages().map(|page| page.groups_total).max().unwrap_or(0);
    // A core without groups does not learn who the members are.
    let members = pages()
        .filter(|page| !page.groups.is_empty() || page.storage == "starting")
        .map(|page| page.peers.len() as u32 + 1)
        .max()
        .unwrap_or(0);
    let mut commit: BTreeMap<u64, u64> = BTreeMap::new();
    let mut leader: BTreeMap<u64, (u64, u32)> = BTreeMap::new();
    for page in pages() {
        for replica in &page.groups {
            let known = commit.entry(replica.group).or_default();
            *known = replica.commit.max(*known);
            let newest = leader
                .get(&replica.group)
                .is_none_or(|(term, _)| *term < replica.term);
            if replica.role == "leader" && newest {
                leader.insert(replica.group, (replica.term, page.node));
            }
        }
    }
    let elsewhere = led_elsewhere(answers);
    let without: Vec<u64> = (0..total)
        .filter(|group| !leader.contains_key(group) && !elsewhere.contains(group))
        .collect();
    let (fewest, spare) = redundancy(pages(), total, members);
    let tolerated = spare.filter(|_| without.is_empty());
    let mut leaders = BTreeMap::new();
    for (_, node) in leader.values() {
        *leaders.entry(*node).or_default() += 1;
    }
    let nodes: Vec<Node> = answers
        .iter()
        .map(|(address, answer)| describe(address, answer, &commit))
        .collect();
    let whole = nodes
        .iter()
        .all(|node| node.trouble.is_none() && node.storage.as_deref() != Some("full"));
    let troubles = troubles::find(answers, &commit, &without, members);
    let works = !troubles.iter().any(|trouble| trouble.is_failure);
    Cluster {
        schema_version: SCHEMA_VERSION,
        healthy: whole && works && tolerated.is_some() && fewest >= members,
        failures_tolerated: tolerated,
        nodes,
        groups: total,
        groups_without_leader: without,
        leaders,
        troubles,
    }
}

/// Of the weakest group: the replicas that can write, and the voters among them beyond a quorum.
fn redundancy<'a>(
    pages: impl Iterator<Item = &'a Page>,
    groups: u64,
    members: u32,
) -> (u32, Option<u32>) {
    let mut writing: BTreeMap<u64, BTreeMap<u32, &Replica>> = BTreeMap::new();
    for page in pages.filter(|page| page.storage == "ok" || page.storage == "busy") {
        for replica in page.groups.iter().filter(|replica| replica.is_whole()) {
            writing
                .entry(replica.group)
                .or_default()
                .insert(page.node, replica);
        }
    }
    let spare = |group| {
        let replicas = writing.get(&group)?;
        let newest = replicas
            .values()
            .max_by_key(|replica| (replica.term, replica.commit))?;
        let voters = replicas.keys().filter(|node| {
            newest
                .voters
                .as_ref()
                .is_none_or(|voters| voters.contains(node))
        });
        (voters.count() as u32).checked_sub(newest.needs.unwrap_or(members / 2 + 1))
    };
    let fewest = (0..groups)
        .map(|group| writing.get(&group).map_or(0, BTreeMap::len))
        .min();
    (
        fewest.unwrap_or(0) as u32,
        (0..groups).map(spare).min().flatten(),
    )
}

/// Groups that are led by a node that was not queried, according to the others. Unknown if a queried node did not answer.
fn led_elsewhere(answers: &[Answered]) -> BTreeSet<u64> {
    if answers.iter().any(|(_, answer)| answer.is_err()) {
        return BTreeSet::new();
    }
    let pages = || answers.iter().flat_map(|(_, answer)| answer).flatten();
    let asked: BTreeSet<u32> = pages().map(|page| page.node).collect();
    let replicas = pages().flat_map(|page| &page.groups);
    replicas
        .filter(|replica| replica.leader != 0 && !asked.contains(&replica.leader))
        .map(|replica| replica.group)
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
            trouble: Some(error.to_string()),
            behind: 0,
            beside: None,
            store: None,
            summary: None,
            sealed: Sealed::default(),
        },
        Ok(pages) => {
            let replicas = pages.iter().flat_map(|page| &page.groups);
            let lack = |replica: &Replica| {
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

/// A core repeats these on each page of its groups: the first page counts.
fn all_sealed(pages: &[Page]) -> Sealed {
    let mut sum = Sealed::default();
    for (nth, page) in pages.iter().enumerate() {
        let is_first = nth == 0 || pages[nth - 1].next.is_none();
        if is_first {
            sum.files += page.sealed.files;
            sum.bytes += page.sealed.bytes;
            sum.local_only_bytes += page.sealed.local_only_bytes;
            sum.stored_entries += page.sealed.stored_entries;
        }
    }
    sum
}

/// The lines of a node's history: what lies where, and how its object store does.
fn history_lines(node: &Node) -> Vec<String> {
    let mut lines = Vec::new();
    let sealed = node.sealed;
    if sealed.files > 0 || sealed.stored_entries > 0 {
        lines.push(format!(
            "history: {} sealed segments here with {} bytes, {} of them only here; {} entries stored",
            sealed.files, sealed.bytes, sealed.local_only_bytes, sealed.stored_entries
        ));
    }
    if let Some(store) = &node.store {
        let count = |name: &str| {
            store
                .get(name)
                .and_then(serde_json::Value::as_u64)
                .unwrap_or(0)
        };
        lines.push(format!(
            "store: {} bytes stored, {} downloaded; {} requests, {} repeated, {} jobs failed",
            count("uploaded_bytes"),
            count("downloaded_bytes"),
            count("requests"),
            count("repeated"),
            count("failed")
        ));
        lines.push(format!(
            "store: cache {} hits, {} misses; {} bytes prefetched, {} of them unused",
            count("cache_hits"),
            count("cache_misses"),
            count("guessed_bytes"),
            count("guessed_wasted_bytes")
        ));
        if let Some(error) = store.get("last_error").and_then(serde_json::Value::as_str) {
            lines.push(format!(
                "store: last error, at second {}: {error}",
                count("last_error_at")
            ));
        }
    }
    lines
}

fn render(cluster: &Cluster, has_load: bool) -> String {
    let mut out = String::new();
    let safety = match (cluster.failures_tolerated, cluster.nodes.len()) {
        (Some(0), 1) if cluster.healthy => {
            "a single node: no other takes over if it fails".to_owned()
        }
        (Some(0), _) if cluster.healthy => {
            "no node may fail; that needs a cluster of three or more".to_owned()
        }
        (Some(count), _) => format!("{count} more node(s) may fail"),
        (None, _) => "some groups cannot write".to_owned(),
    };
    let verdict = if cluster.healthy {
        "healthy"
    } else {
        "degraded"
    };
    let mut line = |text: String| {
        writeln!(out, "{}", printable(&text)).expect("memory takes every line");
    };
    line(format!("{verdict}: {safety}"));
    for trouble in &cluster.troubles {
        line(format!("{:10}{trouble}", ""));
        line(format!("{:10}  do: {}", "", trouble.what_to_do));
    }
    line(format!(
        "groups    {}, {} without a leader",
        cluster.groups,
        cluster.groups_without_leader.len()
    ));
    for node in &cluster.nodes {
        let name = node.node.map_or("?".to_owned(), |id| id.to_string());
        let led = node
            .node
            .and_then(|id| cluster.leaders.get(&id))
            .copied()
            .unwrap_or(0);
        line(match &node.trouble {
            Some(trouble) => format!("node {name:<4} {:<22} {trouble}", node.address),
            None => format!(
                "node {name:<4} {:<22} leads {led}, {} entries behind, storage {}",
                node.address,
                node.behind,
                node.storage.as_deref().unwrap_or("?")
            ),
        });
        let load = node
            .summary
            .iter()
            .filter(|_| has_load)
            .flat_map(watch::lines);
        for told in load.chain(history_lines(node)) {
            line(format!("{:10}{told}", ""));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn page(node: u32, role: &str, storage: &str) -> Page {
        Page {
            node,
            cores: 1,
            groups_total: 1,
            storage: storage.to_owned(),
            wall_ns: 1_700_000_000_000_000_000,
            running_ns: Some(90_000_000_000),
            peers: (1..=3)
                .filter(|peer| *peer != node)
                .map(|node| Peer {
                    node,
                    connected: true,
                    disconnected_ns: None,
                })
                .collect(),
            troubles: Vec::new(),
            troubles_total: 0,
            groups: vec![Replica {
                group: 0,
                role: role.to_owned(),
                leader: 0,
                term: 2,
                commit: 10 - u64::from(node),
                voters: None,
                needs: None,
                leaderless_ns: None,
                damage: None,
                unconfirmed: false,
            }],
            next: None,
            beside: None,
            store: None,
            summary: None,
            sealed: Sealed::default(),
        }
    }

    fn cluster(roles: [Option<(&str, &str)>; 3]) -> Cluster {
        let answers: Vec<_> = (1..)
            .zip(roles)
            .map(|(node, role)| {
                let address = format!("127.0.0.1:{}", 4000 + node);
                let answer = role.map(|(role, storage)| vec![page(node, role, storage)]);
                (address, answer.ok_or(Silence::Report))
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
        assert!(!all.healthy);
    }

    #[test]
    fn two_of_three_are_degraded_and_tolerate_none() {
        let two = cluster([Some(("leader", "ok")), Some(("follower", "ok")), None]);
        assert_eq!((two.healthy, two.failures_tolerated), (false, Some(0)));
    }

    #[test]
    fn a_node_with_a_store_says_what_lies_where_and_what_went_wrong() {
        let mut first = page(1, "leader", "ok");
        first.next = Some(7);
        first.sealed = Sealed {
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
        // The next page of the same core, and another core.
        let mut again = page(1, "leader", "ok");
        again.sealed = first.sealed;
        let mut other = page(1, "follower", "ok");
        other.sealed.files = 4;
        let address = "127.0.0.1:4000".to_owned();
        let told = render(&judge(&[(address, Ok(vec![first, again, other]))]), false);
        for said in [
            "history: 7 sealed segments here with 900 bytes, 300 of them only here; 40 entries stored",
            "store: 600 bytes stored, 0 downloaded; 0 requests, 2 repeated, 0 jobs failed",
            "cache 5 hits, 0 misses; 0 bytes prefetched, 9 of them unused",
            "last error, at second 1700000000: the store cannot be reached",
        ] {
            assert!(told.contains(said), "{said}: {told}");
        }
    }

    #[test]
    fn a_node_without_a_vote_replaces_no_voter() {
        let mut pages = [1, 2, 3].map(|node| page(node, "follower", "ok"));
        (pages[0].groups[0].voters, pages[0].groups[0].needs) = (Some(vec![1, 2]), Some(2));
        assert_eq!(redundancy(pages.iter(), 1, 3), (3, Some(0)));
    }

    #[test]
    fn a_replica_that_lost_data_or_cannot_prove_that_it_did_not_counts_as_a_failure() {
        for (damage, unconfirmed) in [("entries", false), ("votes", false), ("none", true)] {
            let mut pages = [(1, "leader"), (2, "follower"), (3, "follower")]
                .map(|(node, role)| page(node, role, "ok"));
            let last = &mut pages[2].groups[0];
            (last.damage, last.unconfirmed) = (Some(damage.to_owned()), unconfirmed);
            let told = judge(&pages.map(|page| (String::new(), Ok(vec![page]))));
            assert_eq!((told.healthy, told.failures_tolerated), (false, Some(0)));
            assert_eq!(
                told.troubles.len(),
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
        let mut asked = page(1, "follower", "ok");
        asked.groups[0].leader = 2;
        let told = judge(&[("a:1".to_owned(), Ok(vec![asked]))]);
        assert_eq!(told.groups_without_leader, [] as [u64; 0]);
        assert!(!told.healthy, "nothing is known of two of three");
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
