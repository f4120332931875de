//! `quorate debug histograms` follows a running cluster, and writes its latencies as HdrHistogram's interval log.
//!
//! The cores count from their start, so an interval is the difference between two readings of a core. If a node does
//! not answer, its values appear in the first interval in which it answers again.

use std::collections::BTreeMap;
use std::io::LineWriter;
use std::path::PathBuf;
use std::time::Duration;

use admin::words::{count, printable};
use clap::Args;
use engine::clock::SystemClock;
use engine::monitor::histograms::{Histograms, tagged, write_log};
use net::inspect::Topic;
use serde_json::json;

use super::cores::{Answers, Core};
use super::names::OperationNames;
use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::choices::Output;
use crate::failure::Failure;
use crate::nodes::{Nodes, QueryError};
use crate::out_file::OutFile;
use crate::polling;
use crate::quantity::parse_positive_duration;
use crate::verbs::status::roll_call::MemberPoll;

const EXAMPLES: &str = "\
Examples:
  quorate debug histograms --config node.toml
  quorate debug histograms --addresses 10.0.0.1:4000 --tls tls/operator-admin --duration 10m --out night.hlog

The file gets a line for each interval and tag, such as persist, persist/node=2, persist/group=3 or \
persist/operation=create_transfers. Values are nanoseconds. HdrHistogram's tools and libraries read \
it, also while it grows. Without --duration, end the command with Ctrl-C. The exit code is 3 if a node \
has missed an interval.";

/// The most pages of histograms that are requested from one core.
const PAGES_MAX: usize = 256;

/// Flags of `quorate debug histograms`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct Arguments {
    #[command(flatten)]
    nodes: Nodes,

    /// The length of an interval
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_positive_duration)]
    interval: Duration,

    /// How long to follow the cluster [default: until Ctrl-C]
    #[arg(long, value_name = "TIME", value_parser = parse_positive_duration)]
    duration: Option<Duration>,

    /// The file to write
    #[arg(long, value_name = "FILE", default_value = "quorate.hlog")]
    out: PathBuf,

    /// How long to wait for a node's answer
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = parse_positive_duration)]
    timeout: Duration,
}

/// The incarnation of a core's process, and the core's histograms since its start.
type Reading = (u64, Histograms);

fn read(core: &mut Core) -> Result<Reading, QueryError> {
    let incarnation = core.connection.welcome().incarnation;
    let mut page = |argument| {
        Histograms::parse(&core.inspect(Topic::Histograms, argument)?).ok_or(QueryError::Report)
    };
    let (mut all, mut argument) = (page(0)?, 1);
    for _ in 0..PAGES_MAX {
        let labelled = page(argument)?;
        // A node below format level 7 has no labelled histograms, and answers every request with the histograms of its
        // stages.
        if !labelled.iter().any(|(tag, _)| tag.contains('/')) {
            break;
        }
        argument += labelled.iter().count() as u64;
        all.merge(&labelled);
    }
    Ok((incarnation, all))
}

/// The last reading of each core, by node and core.
#[derive(Default)]
struct Readings(BTreeMap<(u32, usize), Reading>);

impl Readings {
    /// Takes new readings, and returns the values that were recorded since the last ones. A core's first reading
    /// yields no values.
    fn advance(&mut self, nodes: Vec<(u32, Vec<Reading>)>) -> Histograms {
        let mut all = Histograms::default();
        for (node, cores) in nodes {
            let mut of_node = Histograms::default();
            for (core, reading) in cores.into_iter().enumerate() {
                if let Some((incarnation, before)) = self.0.get(&(node, core)) {
                    let since = reading
                        .1
                        .since(before)
                        .filter(|_| *incarnation == reading.0);
                    of_node.merge(since.as_ref().unwrap_or(&reading.1));
                }
                self.0.insert((node, core), reading);
            }
            all.merge(&of_node);
            for (stage, histogram) in of_node.iter().filter(|(tag, _)| !tag.contains('/')) {
                all.add(&format!("{stage}/node={node}"), histogram);
            }
        }
        all
    }
}

pub(super) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let (contact, out) = (
        arguments.nodes.contact()?,
        OutFile::new(&arguments.out, "--out")?,
    );
    let (mut poll, mut readings) = (MemberPoll::default(), Readings::default());
    let mut take = || Answers::take(contact, &mut poll, arguments.timeout, read);
    let names = OperationNames::fetch(&arguments.nodes, arguments.timeout);
    let first = take().some()?;
    let (started, started_wall) = (SystemClock.now(), SystemClock.wall());
    let mut silent = BTreeMap::from_iter(
        (first.silent.iter()).map(|(host, why)| (host.to_string(), why.to_string())),
    );
    readings.advance(first.nodes);
    let elapsed = || Duration::from_nanos(SystemClock.now().since(started));
    let end = arguments.duration.unwrap_or(Duration::MAX);
    let (mut began, mut intervals) = (Duration::ZERO, 0);
    let lines = std::iter::from_fn(|| {
        (began < end).then_some(())?;
        // Intervals end at multiples of their length, unless a reading has taken longer than one interval.
        let due = began.as_nanos() / arguments.interval.as_nanos() + 1;
        let due = Duration::from_nanos_u128(due * arguments.interval.as_nanos());
        polling::pause(due.min(end).saturating_sub(elapsed()));
        let answers = take();
        let missing = answers.silent.iter();
        silent.extend(missing.map(|(host, why)| (host.to_string(), why.to_string())));
        let from = std::mem::replace(&mut began, elapsed());
        intervals += 1;
        let all = tagged(&readings.advance(answers.nodes), |number| {
            names.name_of(number)
        });
        Some(all.into_intervals(from.as_nanos() as u64, began.as_nanos() as u64))
    });
    out.stream(|file| write_log(&mut LineWriter::new(file), started_wall, lines.flatten()))?;
    let file = arguments.out.display().to_string();
    let mut text = format!(
        "wrote {} with {}\n",
        printable(&file),
        count(intervals, "interval")
    );
    for (host, why) in &silent {
        text += &format!(
            "  ! {}\n",
            printable(&format!("{host} has missed an interval: {why}"))
        );
    }
    let report = json!({ "schema_version": SCHEMA_VERSION, "file": file, "intervals": intervals, "silent": silent });
    Ok(Answer::looked(
        formatted(output, &report, |_| text),
        silent.is_empty(),
    ))
}

#[test]
fn an_interval_has_each_value_once_across_a_silence_and_a_restart() {
    let reading = |incarnation: u64, values: u64| {
        let mut histogram = engine::monitor::histograms::Histogram::new(2).expect("valid");
        histogram.record_n(500, values).expect("it resizes");
        let mut all = Histograms::default();
        all.add("persist", &histogram);
        vec![(2, vec![(incarnation, all)])]
    };
    let mut readings = Readings::default();
    let all = [
        reading(7, 10),
        reading(7, 13),
        vec![],
        reading(7, 20),
        reading(8, 25),
    ];
    let counts = all.map(|nodes| {
        let interval = readings.advance(nodes);
        assert!(interval.get("persist") == interval.get("persist/node=2"));
        interval.get("persist").map_or(0, |values| values.len())
    });
    assert_eq!(counts, [0, 3, 0, 7, 25]);
}
