//! The flags of a membership change, and the target configuration that results from them.
//!
//! Applying a change is idempotent, so an interrupted command can be repeated.

use clap::{Args, ValueEnum};
use engine::NodeId;
use engine::addresses::place::{Place, PlaceError};
use engine::members::{Progress, Sizes, Target, TargetError};
use raft::pool::{self, Pool};
use raft::quorum::VOTERS_MAX;

use crate::verbs::format::parse_node;

/// The flags that describe a membership change.
#[derive(Clone, Debug, Default, PartialEq, Args)]
#[command(next_help_heading = "Changes")]
pub(super) struct Change {
    /// Add nodes, or change the addresses of members
    #[arg(long, value_name = "NEW", value_delimiter = ',', value_parser = parse_newcomer)]
    add: Vec<Newcomer>,

    /// Remove nodes permanently; their ids cannot be used again
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    remove: Vec<u32>,

    /// Add a new node, and remove the old one once the new one has caught up
    #[arg(long, value_name = "NODE=NEW", value_delimiter = ',', value_parser = parse_replacement)]
    replace: Vec<(u32, Newcomer)>,

    /// Keep each group on this many nodes, at different sites, and spread the groups evenly [default:
    /// as before; at first, every node has every group]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=15))]
    pub(super) copies: Option<u8>,
    /// Drain leadership from these nodes, as before maintenance; they remain voters
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    rest: Vec<u32>,

    /// Let drained nodes lead again
    #[arg(long, value_name = "NODE", value_delimiter = ',')]
    resume: Vec<u32>,

    /// Commit quorum: the number of durable copies that commit an entry [default: the smallest that
    /// is safe with --election]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(2..=15))]
    commit: Option<u8>,

    /// Election quorum: the number of votes that elect a leader [default: the smallest that is safe
    /// with --commit]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(2..=15))]
    election: Option<u8>,

    /// Derive both quorums from the number of nodes. With auto and at least four nodes, a commit
    /// needs one node less than a majority once all nodes have kept up for a minute
    #[arg(long, value_enum, conflicts_with_all = ["commit", "election"])]
    quorums: Option<Quorums>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Quorums {
    Majority,
    Auto,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Newcomer {
    /// A node that the cluster already knows, given by its id alone.
    Known(u32),
    At(Option<u32>, Place),
}

fn parse_newcomer(text: &str) -> Result<Newcomer, String> {
    if text.contains('=') {
        return parse_node(text).map(|node| Newcomer::At(Some(node.id), node.address));
    }
    if let Ok(id) = text.trim().parse() {
        return Ok(Newcomer::Known(id));
    }
    let host = text
        .parse()
        .map_err(|error: PlaceError| error.to_string())?;
    Ok(Newcomer::At(None, host))
}

fn parse_replacement(text: &str) -> Result<(u32, Newcomer), String> {
    let expected = "expected the old node's number and the new one's address, like 3=10.0.0.6:4000";
    let (old, new) = text.split_once('=').ok_or(expected)?;
    Ok((
        old.trim().parse().map_err(|_| expected)?,
        parse_newcomer(new)?,
    ))
}

/// A function that returns the id of the node at an address, or the reason why no node answers there.
type NodeAt<'a> = &'a dyn Fn(&Place) -> Result<u32, String>;

impl Change {
    /// Applies this change to the target configuration, and returns the result or the reason why the change is invalid.
    /// The configuration's serial number stays unchanged.
    pub(super) fn applied(
        &self,
        present: &Target,
        copies: Option<u8>,
        cluster: &Progress,
        node_at: NodeAt<'_>,
    ) -> Result<Target, String> {
        let mut target = present.clone();
        let added = self.add.iter().map(|new| (None, new));
        let (mut coming, mut leaving) = (Vec::new(), self.remove.clone());
        leaving.extend(self.replace.iter().map(|(old, _)| *old));
        let replacing = (self.replace.iter()).map(|(old, new)| (Some(NodeId(*old)), new));
        for (old, new) in replacing.chain(added) {
            let new = new.enter(&mut target, cluster, node_at)?;
            if coming.contains(&new) {
                return Err(format!(
                    "two new nodes have the id {new}; format one of them again, with `--node` and a free number"
                ));
            }
            coming.push(new);
            if leaving.contains(&new.0) {
                return Err(format!(
                    "node {new} cannot be both added and removed; a new disk under the same number needs only `quorate start --lost-disk`"
                ));
            }
            if !target.voters.contains(&new) {
                let rank = target.voters.iter().position(|voter| Some(*voter) == old);
                target
                    .voters
                    .insert(rank.unwrap_or(target.voters.len()), new);
            }
        }
        if let Some(node) = leaving
            .iter()
            .find(|node| !is_listed(cluster, **node) && !cluster.removed.contains(node))
        {
            return Err(format!("node {node} is not a member"));
        }
        target.voters.retain(|node| !leaving.contains(&node.0));
        if let Some(node) = self
            .rest
            .iter()
            .chain(&self.resume)
            .find(|node| !target.voters.contains(&NodeId(**node)))
        {
            return Err(format!("node {node} is not a member, or is being removed"));
        }
        let rests = |node: &NodeId| {
            self.rest.contains(&node.0)
                || present.resting.contains(node) && !self.resume.contains(&node.0)
        };
        target.resting = target.voters.iter().copied().filter(rests).collect();
        let voters = copies.map_or(target.voters.len(), usize::from);
        target.sizes = self.sizes(voters).unwrap_or(present.sizes);
        if target != *present {
            let is_needed =
                |node: &NodeId| target.voters.contains(node) || is_listed(cluster, node.0);
            target.addresses.retain(|(node, _)| is_needed(node));
        }
        check(&target, copies).map(|()| target)
    }

    /// Returns true if the change sets the number of copies or adds, removes or replaces a node.
    /// The command must then choose again which nodes store each group.
    pub(super) fn moves_groups(&self) -> bool {
        self.copies.is_some()
            || !(self.add.is_empty() && self.remove.is_empty() && self.replace.is_empty())
    }

    fn sizes(&self, voters: usize) -> Option<Sizes> {
        let voters = u8::try_from(voters).unwrap_or(u8::MAX);
        let beside = |other: u8| voters.saturating_sub(other) + 1;
        let (election, commit) = match (self.quorums, self.election, self.commit) {
            (Some(Quorums::Majority), ..) => return Some(Sizes::Majority),
            (Some(Quorums::Auto), ..) => return Some(Sizes::Auto),
            (None, None, None) => return None,
            (None, Some(election), commit) => (election, commit.unwrap_or(beside(election).max(2))),
            (None, None, Some(commit)) => (beside(commit).max(voters / 2 + 1), commit),
        };
        Some(Sizes::Fixed { election, commit })
    }
}

impl Newcomer {
    /// Determines the id of the joining node, and records its address in the target.
    fn enter(
        &self,
        target: &mut Target,
        cluster: &Progress,
        node_at: NodeAt<'_>,
    ) -> Result<NodeId, String> {
        let (id, host) = match self {
            Self::Known(id) if is_listed(cluster, *id) || cluster.removed.contains(id) => {
                (*id, None)
            }
            Self::Known(id) => {
                return Err(format!(
                    "the address of node {id} is not known: write {id}=HOST:PORT in place of {id}"
                ));
            }
            Self::At(id, host) => {
                let text = host.to_string();
                let ordered = target
                    .addresses
                    .iter()
                    .find(|(node, known)| *known == text && target.voters.contains(node));
                match (*id, node_at(host), ordered) {
                    (Some(id), Ok(there), _) if id != there => {
                        return Err(format!("node {there} listens at {host}, not node {id}"));
                    }
                    (Some(id), ..) | (None, Ok(id), _) | (None, _, Some(&(NodeId(id), _))) => {
                        (id, Some(text))
                    }
                    (None, Err(why), None) => {
                        return Err(format!(
                            "no node answers at {host}: {why}; start it, or write ID={host}"
                        ));
                    }
                }
            }
        };
        let node = NodeId(id);
        if cluster.removed.contains(&id) {
            return Err(TargetError::Retired(node).to_string());
        }
        if let Some(host) = host.filter(|host| target.address_of(node) != Some(host)) {
            target.addresses.retain(|(known, _)| *known != node);
            target.addresses.push((node, host));
        }
        Ok(node)
    }
}

fn is_listed(cluster: &Progress, node: u32) -> bool {
    cluster.nodes.nodes.iter().any(|known| known.id == node)
}

/// Checks the cluster's target configuration, and explains why it is invalid.
fn check(target: &Target, copies: Option<u8>) -> Result<(), String> {
    let nodes = target.voters.len();
    let voters = copies.map_or(nodes, usize::from);
    let in_pool = |copies| {
        Pool {
            cluster: target.clone(),
            copies,
        }
        .check()
    };
    match (copies.map_or_else(|| target.check(), in_pool), target.sizes) {
        (Ok(()), _) => Ok(()),
        _ if !(1..=pool::NODES_MAX).contains(&nodes) || voters > VOTERS_MAX => Err(format!(
            "{nodes} nodes would be left; a cluster has 1 to {VOTERS_MAX}, or with --copies up to {}",
            pool::NODES_MAX
        )),
        _ if nodes < voters => Err(format!(
            "{voters} copies of each group need {voters} nodes, and the cluster would have {nodes}; add nodes, or give --copies {nodes}"
        )),
        (Err(TargetError::Quorum(error)), Sizes::Fixed { election, commit }) => Err(format!(
            "--election {election} and --commit {commit} do not fit {voters} nodes: {error}; give others, or --quorums majority"
        )),
        (Err(error), _) => Err(error.to_string()),
    }
}
