//! `quorate status`: shows whether a cluster is healthy, and which nodes lead.

pub(crate) mod bank;
pub(super) mod roll_call;
mod watch;

use std::net::SocketAddr;
use std::time::Duration;

use admin::cluster::{self, Answered, Cluster, Obstacle, Page};
use clap::Args;
use engine::client::discovery;
use net::client::{ClientConnection, ClientError};
use net::inspect::{InspectHead, Topic};

use self::roll_call::{MemberPoll, NodeAnswer};
use crate::answer::{Answer, to_json};
use crate::choices::Output;
use crate::failure::Failure;
use crate::nodes::{Contact, Nodes, QueryError, unanswered};
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate status --config node.toml
  quorate status --addresses 10.0.0.1:4000 --tls tls/operator-admin
  quorate status --cluster 7 --addresses 10.0.0.1:4000,10.0.0.2:4000,10.0.0.3:4000
  quorate status --cluster 1 --addresses 127.0.0.1:4000 --timeout 500ms --output json
  quorate status --cluster 1 --addresses 127.0.0.1:4000 --watch
  quorate status --addresses 127.0.0.1:4000 --bank

The first line says whether the cluster is healthy, degraded or unavailable, and how many more \
nodes may fail. Any problems follow, each with its duration and remedy. The exit code is 0 if the \
cluster is healthy, 3 if it is not or no node answers, and 1 if the nodes belong to another cluster.";

/// The maximum number of status pages that are requested from one core.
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

    /// Repeat at this interval, and also show load and round-trip times. JSON output has one
    /// document per line [without a value: 2s]
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "2s", value_parser = parse_positive_duration)]
    watch: Option<Duration>,

    /// Wait until the cluster is in this state and every node has caught up. `replicated` is healthy
    /// apart from the object store, the backup, missing keys and other regions. `same-map` needs --bank,
    /// and waits until all nodes of all regions have the same map
    #[arg(long, value_name = "STATE", value_parser = ["healthy", "replicated", "same-map"], requires_if("same-map", "bank"))]
    until: Option<String>,

    /// Show all regions of the map, as a node of this cluster sees them
    #[arg(long)]
    bank: bool,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    match arguments.watch.is_some() || arguments.until.is_some() {
        true => watch::run(arguments, output),
        false => Ok(look(arguments, &mut MemberPoll::default(), output)?.0),
    }
}

/// Queries all nodes once. Returns the report, and what stands in the way of the state that `--until` names.
fn look(
    arguments: &Arguments,
    call: &mut MemberPoll,
    output: Output,
) -> Result<(Answer, Vec<Obstacle>), Failure> {
    if arguments.bank {
        return bank::look(arguments, output);
    }
    let cluster = judge(&arguments.nodes, arguments.timeout, call)?;
    let text = match output {
        Output::Text => cluster::render(&cluster, arguments.watch.is_some()),
        Output::Json => to_json(&cluster),
    };
    let until = arguments.until.as_deref();
    let is_reached = match until {
        None => cluster.is_healthy(),
        Some("healthy") => cluster.is_healthy() && cluster.is_ready(),
        Some(_) => cluster.is_replicated() && cluster.is_ready(),
    };
    let obstacles = cluster.obstacles(until == Some("replicated"));
    Ok((Answer::looked(text, is_reached), obstacles))
}

/// Queries all nodes of a cluster once, and returns its health.
pub(crate) fn health(nodes: &Nodes, timeout: Duration) -> Result<Cluster, Failure> {
    judge(nodes, timeout, &mut MemberPoll::default())
}

fn judge(nodes: &Nodes, timeout: Duration, call: &mut MemberPoll) -> Result<Cluster, Failure> {
    let contact = nodes.contact()?;
    let answers = call.take(&contact.addresses, |host| {
        let answer = Nodes::query_at(host, |address| query_node(contact, address, timeout));
        answer.map(|(_, present)| present)
    });
    if answers.iter().all(|(_, answer)| answer.is_err()) {
        let silent = answers
            .into_iter()
            .filter_map(|(host, answer)| Some((host, answer.err()?)));
        return Err(unanswered(silent));
    }
    let described =
        |silence: QueryError| cluster::Silence::new(silence.to_string(), silence.other_cluster());
    let answers: Vec<Answered> = (answers.into_iter())
        .map(|(host, answer)| {
            (
                host.to_string(),
                answer.map(|one| one.status).map_err(described),
            )
        })
        .collect();
    Ok(cluster::judge(&answers))
}

/// Fetches all status pages of all cores of a node. A silent core other than core 0 is reported as
/// stuck.
fn query_node(
    contact: &Contact,
    address: SocketAddr,
    timeout: Duration,
) -> Result<NodeAnswer<Vec<Page>>, QueryError> {
    let mut first = contact.connect(address, timeout)?;
    let mut pages: Vec<Page> = Vec::new();
    query_core(&mut first, timeout, &mut pages)?;
    let members = discovery::members(&mut first, timeout)?;
    for core in 1..pages.first().map_or(0, Page::cores) {
        let mut at = address;
        at.set_port(address.port().saturating_add(core));
        let connection = contact.connect(at, timeout).map_err(QueryError::from);
        let is_closed = matches!(connection, Err(QueryError::Connection(ClientError::Io(_))));
        let queried =
            connection.and_then(|mut connection| query_core(&mut connection, timeout, &mut pages));
        if let (Err(silence), Some(page)) = (queried, pages.first_mut()) {
            let mut trouble = admin::summary::core_stuck(format!(
                "core {core} does not answer at {at}: {silence}"
            ));
            if is_closed {
                let (port, otherwise) = (at.port(), trouble.what_to_do);
                trouble.what_to_do =
                    format!("open port {port} in the firewall. If it is open, {otherwise}");
            }
            page.add_trouble(trouble);
        }
    }
    Ok(NodeAnswer {
        node: first.welcome().node,
        members,
        status: pages,
    })
}

fn query_core(
    connection: &mut ClientConnection,
    timeout: Duration,
    pages: &mut Vec<Page>,
) -> Result<(), QueryError> {
    let mut from = 0;
    for id in 0..PAGES_MAX as u64 {
        connection.ask(&InspectHead {
            id,
            topic: Topic::Status,
            argument: from,
        })?;
        let frame = connection.receive(timeout)?;
        let page = Page::parse(&frame.bulk).ok_or(QueryError::Report)?;
        let next = page.next();
        pages.push(page);
        match next {
            Some(group) => from = group,
            None => return Ok(()),
        }
    }
    Ok(())
}
