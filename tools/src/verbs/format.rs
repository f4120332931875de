//! `quorate format` prepares the data folder of a node, for a new cluster or to join a running one.

use std::path::PathBuf;

use clap::Args;
use engine::addresses::Addresses;
use engine::addresses::place::Place;
use engine::config::size::ByteSize;
use engine::config::{Layout, Limits, NodeAddress};
use engine::folder::FormatOptions;
use engine::restore::Origin;
use engine::{log, members};
use serde::Serialize;
use wal::limits::SEGMENT_BYTES;

use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::{cluster, usage};
use crate::choices::Output;
use crate::failure::Failure;
use crate::membership_change::Survey;
use crate::nodes::Nodes;
use crate::quantity::{parse_cluster, parse_size};
use crate::refusal;

const EXAMPLES: &str = "\
Examples:
  quorate format --data-dir /var/lib/quorate --cluster 7 --node 1 --nodes 1=10.0.0.1:4000,2=10.0.0.2:4000,3=10.0.0.3:4000
  quorate format --data-dir ./alone --cluster 1 --node 1 --nodes 1=127.0.0.1:4000 --cores 2 --groups 4
  quorate format --data-dir /var/lib/quorate --cluster 7 --join 10.0.0.1:4000 --address 10.0.0.4:4000

Run the command once for each node, with the same flags except --node and --data-dir. Core 0 of a \
node listens on the given port, and core k on that port + k. Host names are resolved at every \
start. A missing folder is created, and a folder that is not empty is refused, so the command \
never deletes data. An interrupted command can be repeated.";

/// Flags of `quorate format`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The node's data folder
    #[arg(long, value_name = "DIR", env = "QUORATE_DATA_DIR")]
    pub(crate) data_dir: PathBuf,

    /// Number of the cluster; nodes and clients of different clusters refuse each other [with --join:
    /// the cluster at those addresses]
    #[arg(long, value_name = "ID", required_unless_present = "join", value_parser = parse_cluster)]
    pub(crate) cluster: Option<u64>,

    /// Id of the node that will use this folder [with --join: the id of the member that the cluster
    /// awaits at --address, or else the next free id]
    #[arg(long, value_name = "ID", required_unless_present = "join")]
    pub(crate) node: Option<u32>,

    /// All nodes of the cluster; ids start at 1 and are never reused
    #[arg(long, value_name = "ID=HOST:PORT", value_delimiter = ',', required_unless_present = "join", value_parser = parse_node)]
    pub(crate) nodes: Vec<Node>,

    /// Number of cores with which every node begins; each is a pinned thread with its own log.
    /// `quorate start --cores` changes it for one node
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) cores: u16,

    /// Number of Raft groups, which are spread over the cores. Except in a region, `quorate cluster split` adds more later
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1 << 20))]
    pub(crate) groups: u64,

    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), help_heading = "Limits", help = format!(
        "Maximum number of accounts in a group; `quorate cluster limits` raises it later. The default \
         grows automatically to what fits into a quarter of the memory [default: {}]",
        Limits::default().accounts_max
    ))]
    pub(crate) accounts_max: Option<u64>,

    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), help_heading = "Limits", help = format!(
        "Maximum number of transfers in a group, which take disk space and not memory. The default \
         grows automatically, so that only the disk limits it [default: {}]",
        Limits::default().transfers_max
    ))]
    pub(crate) transfers_max: Option<u64>,

    #[arg(long, value_name = "SIZE", value_parser = parse_size, help_heading = "Limits", help = format!(
        "Size of one log segment; with --join the cluster's size is the default [default: {}]",
        ByteSize(SEGMENT_BYTES)
    ))]
    pub(crate) segment: Option<u64>,

    /// Disk space to preallocate for the log of each core; a log has at least two segments anyway
    #[arg(long, value_name = "SIZE", default_value_t = 0, value_parser = parse_size, help_heading = "Limits")]
    pub(crate) preallocate: u64,

    /// Copy the layout from these nodes of a running cluster; `quorate cluster members --add` then makes
    /// this node a member
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', requires = "address", conflicts_with_all = ["nodes", "cores", "groups", "accounts_max", "transfers_max"], help_heading = "Joining")]
    pub(crate) join: Vec<Place>,

    /// Address at which the other nodes will reach this node
    #[arg(
        long,
        value_name = "HOST:PORT",
        requires = "join",
        conflicts_with = "nodes",
        help_heading = "Joining"
    )]
    pub(crate) address: Option<Place>,

    /// Connect over TLS with the certificate in this folder, which belongs to this node or an
    /// operator
    #[arg(
        long,
        value_name = "DIR",
        env = "QUORATE_TLS",
        help_heading = "Joining"
    )]
    pub(crate) tls: Option<PathBuf>,
}

/// A node's id and address, as given on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) id: u32,
    pub(crate) address: Place,
}

pub(crate) fn parse_node(text: &str) -> Result<Node, String> {
    let expected = "expected ID=HOST:PORT with an id from 1, like 1=10.0.0.1:4000";
    let (id, address) = text.split_once('=').ok_or(expected)?;
    let id = id.trim().parse().ok().filter(|&id| id > 0);
    let address: Result<Place, _> = address.parse();
    Ok(Node {
        id: id.ok_or(expected)?,
        address: address.map_err(|error| error.to_string())?,
    })
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let node = match &arguments.address {
        Some(address) => join(arguments, address)?,
        None => found(arguments, arguments.node.unwrap_or(0))?,
    };
    let data_dir = arguments.data_dir.display().to_string();
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let advice = advice(arguments.cores, arguments.groups, processors);
    // A joining node takes its cores and groups from the cluster, so it gets no advice.
    let advice = advice.filter(|_| arguments.address.is_none());
    if let Some(advice) = &advice {
        ::log::warn!("{advice}");
    }
    Ok(Answer::done(match output {
        Output::Text => format!("node {node} is formatted in {data_dir}\n"),
        Output::Json => to_json(&Formatted {
            schema_version: SCHEMA_VERSION,
            node,
            data_dir,
            advice,
        }),
    }))
}

/// Returns advice if a node with these cores and groups would leave most of the processors idle. A busy
/// core needs about two processors, because its gateway, its history files and its uploads have threads
/// of their own.
fn advice(cores: u16, groups: u64, processors: usize) -> Option<String> {
    let (busy, fitting) = (groups.min(cores.into()), (processors as u64 / 2).min(256));
    (2 * busy < fitting).then(|| {
        format!(
            "--cores {cores} --groups {groups} will keep only about {} of this machine's {processors} processors busy; \
             for more throughput, format empty folders with  --cores {fitting} --groups {}  and spread the accounts over that many ledgers",
            2 * busy,
            groups.max(fitting)
        )
    })
}

/// Formats a node that will join a running cluster, and returns the node's id.
fn join(arguments: &Arguments, address: &Place) -> Result<u32, Failure> {
    let nodes = Nodes::new(
        arguments.cluster,
        arguments.join.clone(),
        arguments.tls.clone(),
    );
    let survey = Survey::take(&nodes)?;
    let newest = &survey.newest;
    let used = newest
        .nodes
        .nodes
        .iter()
        .map(|node| node.id)
        .chain(newest.removed.iter().copied());
    let free = used.max().unwrap_or(0).saturating_add(1);
    let awaited = awaited_at(newest, address);
    let node = arguments.node.or(awaited).unwrap_or(free);
    if let Some(other) = awaited.filter(|other| *other != node) {
        ::log::warn!(
            "the cluster awaits node {other} at {address}, and will not take node {node} for it"
        );
    }
    let is_running = survey.answers.contains_key(&node);
    if is_running || newest.removed.contains(&node) {
        let cause = format!(
            "node {node} {}",
            if is_running {
                "is running"
            } else {
                "was removed"
            }
        );
        let failure = Failure::new(&cluster::ORDER_REFUSED, cause, format!("--node {node}"));
        return Err(failure.with_fix(vec![format!("take a new number:  --node {free}")]));
    }
    let location = arguments.data_dir.display().to_string();
    let layout = Layout::parse(&newest.founding)
        .map_err(|error| refusal::of_engine(&error.into(), &nodes.addresses_text()))?;
    members::format_joining(
        &arguments.data_dir,
        options(arguments, layout, node),
        address,
        &newest.nodes,
        Origin::noted_in(&newest.founding),
    )
    .map_err(|error| refusal::of_engine(&error, &location))?;
    if survey.copies().is_some() {
        members::mark_as_in_pool(&arguments.data_dir).map_err(|error| {
            let failure = Failure::new(&cluster::ORDER_REFUSED, error.to_string(), location);
            failure.with_fix(vec![
                "empty the data folder, and format it again".to_owned(),
            ])
        })?;
    }
    Ok(node)
}

/// Returns the node that `quorate cluster members` has added at this address and that has not joined yet. A dead voter
/// at the address does not count, because its replacement takes a new id.
fn awaited_at(cluster: &members::Progress, host: &Place) -> Option<u32> {
    let addresses = host.resolve().unwrap_or_default();
    let is_there = |node: &&members::Node| {
        node.place.parse::<Place>().is_ok_and(|ordered| {
            let mut found = ordered.resolve().unwrap_or_default().into_iter();
            ordered == *host || found.any(|address| addresses.contains(&address))
        })
    };
    let wanted = cluster.nodes.nodes.iter().take(cluster.nodes.wanted);
    let mut awaited = wanted.filter(|node| !cluster.voters.contains(&node.id));
    awaited.find(is_there).map(|node| node.id)
}

fn options(arguments: &Arguments, mut layout: Layout, node: u32) -> FormatOptions {
    layout.segment_bytes = arguments.segment.unwrap_or(layout.segment_bytes);
    FormatOptions {
        layout,
        node,
        prewrite_bytes: arguments.preallocate,
    }
}

/// Formats a node of a new cluster, and returns the node's id.
fn found(arguments: &Arguments, node: u32) -> Result<u32, Failure> {
    if !arguments.nodes.iter().any(|listed| listed.id == node) {
        let cause = format!("node {node} is not among --nodes");
        return Err(Failure::new(
            &usage::VALUES_CONTRADICT,
            cause,
            "--node and --nodes",
        ));
    }
    let nodes = arguments.nodes.iter().enumerate();
    let nodes = nodes.map(|(rank, node)| NodeAddress {
        id: node.id,
        address: Addresses::layout_address(&node.address, rank),
    });
    let mut layout = Layout::new(
        arguments.cluster.unwrap_or(0),
        nodes.collect(),
        arguments.cores,
        arguments.groups,
    );
    let limits = &mut layout.limits;
    limits.accounts_max = arguments.accounts_max.unwrap_or(limits.accounts_max);
    limits.transfers_max = arguments.transfers_max.unwrap_or(limits.transfers_max);
    let options = options(arguments, layout, node);
    let location = arguments.data_dir.display().to_string();
    let is_name = |node: &&Node| node.address.fixed().is_none();
    let named = arguments.nodes.iter().filter(is_name);
    let names = named.fold(Addresses::default(), |names, node| {
        names.with_node(node.id, node.address.clone())
    });
    log::format_at(&arguments.data_dir, &options, &names)
        .map_err(|error| refusal::of_engine(&error, &location))?;
    Ok(node)
}

#[derive(Serialize)]
struct Formatted {
    schema_version: u32,
    node: u32,
    data_dir: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<String>,
}

#[test]
fn advice_comes_only_if_most_processors_would_be_idle() {
    for (cores, groups, processors) in [(1, 1, 2), (1, 1, 4), (8, 8, 32), (16, 1_000, 32)] {
        assert_eq!(advice(cores, groups, processors), None);
    }
    for (cores, groups, processors, wanted) in [
        (1, 1, 32, "--cores 16 --groups 16 "),
        (16, 2, 32, "--cores 16 --groups 16 "),
        (1, 64, 8, "--cores 4 --groups 64 "),
    ] {
        let advice = advice(cores, groups, processors).expect("most would be idle");
        assert!(advice.contains(wanted), "{advice}");
    }
}

#[test]
fn nodes_are_read_as_people_type_them() {
    assert_eq!(
        parse_node("2=10.0.0.2:4000").map(|node| (node.id, node.address.port())),
        Ok((2, 4_000))
    );
    assert!(parse_node(" 3 = db3.example:4000 ").is_ok());
    assert!(parse_node("3=[::1]:4000").is_ok());
    for wrong in [
        "",
        "10.0.0.2:4000",
        "0=10.0.0.2:4000",
        "1=localhost",
        "1=10.0.0.2",
        "x=10.0.0.2:4000",
    ] {
        assert!(parse_node(wrong).is_err(), "{wrong}");
    }
}
