//! `quorate status`: shows whether a cluster is healthy, and which nodes lead.

mod watch;

use std::net::SocketAddr;
use std::time::Duration;

use admin::cluster::{self, Answered, Page};
use admin::summary::Trouble;
use clap::Args;
use net::inspect::{InspectHead, Topic};

use crate::answer::{Answer, to_json};
use crate::choices::Output;
use crate::failure::Failure;
use crate::nodes::{Nodes, Silence};
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate status --cluster 7 --addresses 10.0.0.1:4000 --tls tls/operator-admin
  quorate status --cluster 7 --addresses 10.0.0.1:4000,10.0.0.2:4000,10.0.0.3:4000
  quorate status --cluster 1 --addresses 127.0.0.1:4000 --timeout 500ms --output json
  quorate status --cluster 1 --addresses 127.0.0.1:4000 --watch

The first line says how many more nodes may fail. Any problems follow, each with its duration and \
remedy. The exit code is 0 if the cluster is healthy, 3 if it is degraded or no node answers, and \
1 if the nodes belong to another cluster.";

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

    /// Wait until the cluster is in this state and every node has caught up
    #[arg(long, value_name = "STATE", value_parser = ["healthy"])]
    until: Option<String>,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    arguments.nodes.open_certificates()?;
    match arguments.watch.is_some() || arguments.until.is_some() {
        true => watch::run(arguments, output),
        false => look(arguments, output),
    }
}

/// Queries all nodes once, and returns the report.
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
    let described =
        |silence: Silence| cluster::Silence::new(silence.to_string(), silence.other_cluster());
    let answers: Vec<Answered> = (answers.into_iter())
        .map(|(address, answer)| (address, answer.map_err(described)))
        .collect();
    let cluster = cluster::judge(&answers);
    let text = match output {
        Output::Text => cluster::render(&cluster, arguments.watch.is_some()),
        Output::Json => to_json(&cluster),
    };
    let is_reached = cluster.is_healthy() && (cluster.is_ready() || arguments.until.is_none());
    Ok(Answer::looked(text, is_reached))
}

/// Fetches all status pages of all cores of a node. A silent core other than core 0 is reported as
/// stuck.
fn ask_node(arguments: &Arguments, address: SocketAddr) -> Result<Vec<Page>, Silence> {
    let mut pages: Vec<Page> = Vec::new();
    let mut core = 0;
    loop {
        let mut at = address;
        at.set_port(address.port().saturating_add(core));
        match (ask_core(arguments, at, &mut pages), pages.first_mut()) {
            (Ok(()), _) => {}
            (Err(silence), Some(page)) if core > 0 => {
                page.add_trouble(Trouble::core_stuck(format!(
                    "core {core} does not answer at {at}: {silence}"
                )));
            }
            (Err(silence), _) => return Err(silence),
        }
        core += 1;
        if pages.first().is_none_or(|page| core >= page.cores()) {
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
        let page = Page::parse(&frame.bulk).ok_or(Silence::Report)?;
        let next = page.next();
        pages.push(page);
        match next {
            Some(group) => from = group,
            None => return Ok(()),
        }
    }
    Ok(())
}
