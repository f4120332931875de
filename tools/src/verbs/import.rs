//! `quorate import`: takes a running TigerBeetle cluster over, with accounts, history and timestamps, and compares every balance.
//!
//! ```text
//!  read the history ──> take over what is decided ──> is the source quiet? ──> the rest ──> compare all accounts
//! ```
//!
//! - Where an earlier run stopped is read from the new cluster itself: there is no file to keep.
//! - One request is under way at a time: what an interrupted run left half done is among the newest that the cluster holds.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use engine::addresses::place::Place;
use engine::clock::SystemClock;
use engine::gateway::route::group_of;

use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::arguments::Output;
use crate::catalogue::cluster;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::moment::display_instant as told;
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;
use crate::tigerbeetle::{Source, SourceError};

mod accounts;
mod history;
mod open;
mod proof;
mod report;
mod stand;
mod transfers;

use history::History;
use report::Report;
use stand::Stand;
use transfers::Replay;

const EXAMPLES: &str = "\
Examples:
  quorate import --from 10.0.0.1:3000,10.0.0.2:3000,10.0.0.3:3000 --from-cluster 0 --cluster 7 --addresses 10.0.1.1:4000 --dry-run
  quorate import --from 127.0.0.1:3000 --from-cluster 0 --cluster 7 --addresses 127.0.0.1:4000

Begin with an empty cluster. --ahead takes over most of the history while TigerBeetle is in use. Then stop all programs that write to it,
run the command without --ahead, and let them go on with the new cluster. A run that was interrupted goes on where it stopped.";

/// Most accounts or transfers in a request.
const BATCH: usize = 8_189;
/// How often a source that is written to is caught up with before that is taken for a mistake.
const ROUNDS: u32 = 5;
/// How often it is said how far the work is.
const SAY: Duration = Duration::from_secs(5);
/// Accounts that are named where they differ.
const DIFFERING_MAX: usize = 10;

/// Flags of `quorate import`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Where TigerBeetle's replicas listen: all of them, in the order in which they know one another
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    pub(crate) from: Vec<Place>,

    /// Number of TigerBeetle's cluster
    #[arg(long, value_name = "ID")]
    pub(crate) from_cluster: u128,

    #[command(flatten)]
    pub(crate) nodes: Nodes,

    /// Take over what is decided while TigerBeetle is in use, and compare nothing yet; may be repeated
    #[arg(long)]
    pub(crate) ahead: bool,

    /// Only say what would be taken over, and what becomes of it
    #[arg(long, conflicts_with = "ahead")]
    pub(crate) dry_run: bool,

    /// How long to wait for an answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    pub(crate) timeout: Duration,
}

/// Both clusters.
struct Import<'a> {
    source: Source,
    target: Ledger<'a>,
    from: &'a [Place],
    /// When it was said last how far the work is.
    said_at: Option<u64>,
    total: u64,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let target = Ledger::connect(&arguments.nodes, arguments.timeout)?;
    let source = Source::connect(arguments.from_cluster, &arguments.from, arguments.timeout);
    let mut import = Import {
        source: source.map_err(|error| silent(&arguments.from, &error))?,
        target,
        from: &arguments.from,
        said_at: None,
        total: 0,
    };
    let stands = (
        stand::of_accounts(&mut import)?,
        stand::of_transfers(&mut import)?,
    );
    let mut history = History::default();
    import.read(&mut history)?;
    let mut report = Report {
        schema_version: SCHEMA_VERSION,
        notes: report::notes(&history, import.target.groups, arguments.ahead),
        ..Report::default()
    };
    // The answer of a run that does nothing has them.
    for note in report.notes.iter().filter(|_| !arguments.dry_run) {
        log::info!(target: "quorate", "{note}");
    }
    if !arguments.ahead {
        open::refuse_closed(&mut import, &history)?;
    }
    if !arguments.dry_run {
        take_over(
            &mut import,
            &mut history,
            stands,
            arguments.ahead,
            &mut report,
        )?;
    }
    report.transfers = history.transfers;
    report.expired = history.expired;
    report.open = history.open.len();
    report.until = told(report.until_ns);
    Ok(Answer::done(match output {
        Output::Text => report::render(&report, arguments),
        Output::Json => to_json(&report),
    }))
}

fn take_over(
    import: &mut Import,
    history: &mut History,
    (mut accounts, transfers): (Stand, Stand),
    is_ahead: bool,
    report: &mut Report,
) -> Result<(), Failure> {
    let mut replay = Replay::from(transfers.next, transfers.known);
    for round in 0.. {
        // Accounts of all transfers that were read are there by now.
        accounts::take_over(import, &mut accounts.next, accounts.known)?;
        replay.run(import, history.horizon(), &BTreeMap::new())?;
        (report.until_ns, report.unlinked) = (history.horizon(), replay.unlinked);
        if is_ahead {
            return replay.late.first().map_or(Ok(()), |late| {
                let id = late.transfer_id.get();
                let cause =
                    format!("an earlier run, without --ahead, left transfer {id} for its end");
                let fix = vec!["run the command without --ahead".to_owned()];
                let failure = Failure::new(&cluster::IMPORT_STOPPED, cause, import.places());
                Err(failure.with_fix(fix))
            });
        }
        if import.read(history)? == 0 {
            break;
        }
        if round == ROUNDS {
            let cause = "it was written to whenever all of it was taken over";
            return Err(Failure::new(
                &cluster::SOURCE_IN_USE,
                cause,
                import.places(),
            ));
        }
    }
    let open = history.open.clone();
    replay.run(import, history.next, &open)?;
    if !open.is_empty() && import.read(history)? > 0 {
        let cause = "it was written to after pending transfers with a timeout were left out to be made anew";
        return Err(
            Failure::new(&cluster::SOURCE_IN_USE, cause, import.places()).with_fix(vec![
                "stop all programs that write to TigerBeetle".to_owned(),
                "then begin again, with an empty cluster".to_owned(),
            ]),
        );
    }
    let late = replay.late.iter().chain(open.values()).copied().collect();
    open::make_anew(import, late)?;
    accounts::take_over(import, &mut accounts.next, accounts.known)?;
    let found = proof::compare(import)?;
    (report.until_ns, report.unlinked) = (history.next, replay.unlinked);
    report.accounts = found.accounts;
    report.complete = found.differing.is_empty();
    if report.complete {
        return Ok(());
    }
    let count = found.differing.len();
    let mut causes = found.differing;
    causes.truncate(DIFFERING_MAX);
    causes.push(format!("{count} of {} accounts differ", found.accounts));
    let place = import.target.places();
    Err(Failure::new(
        &cluster::IMPORT_DIFFERS,
        causes.join("\n"),
        place,
    ))
}

impl Import<'_> {
    /// The group of the new cluster that a ledger lies in.
    fn group_of(&self, ledger: u32) -> u64 {
        group_of(ledger, self.target.groups)
    }

    /// Where TigerBeetle listens, for people.
    fn places(&self) -> String {
        places(self.from)
    }

    fn silent(&self, error: &SourceError) -> Failure {
        silent(self.from, error)
    }

    /// Reads the history on to its end; how much was written since the last time.
    fn read(&mut self, history: &mut History) -> Result<u64, Failure> {
        let said_at = &mut self.said_at;
        let read = history.read(&mut self.source, |count| {
            say(said_at, || {
                format!("{count} transfers of the history are read")
            });
        });
        self.total = history.transfers + history.expired;
        read.map_err(|error| silent(self.from, &error))
    }

    fn progress(&mut self, done: u64) {
        let total = self.total;
        say(&mut self.said_at, || {
            format!("{done} of at most {total} transfers are taken over")
        });
    }
}

fn say(said_at: &mut Option<u64>, what: impl FnOnce() -> String) {
    let now = SystemClock.now().0;
    if said_at.is_none_or(|at| now - at >= SAY.as_nanos() as u64) {
        *said_at = Some(now);
        log::info!(target: "quorate", "{}", what());
    }
}

fn places(places: &[Place]) -> String {
    let places: Vec<String> = places.iter().map(ToString::to_string).collect();
    format!("--from {}", places.join(","))
}

fn silent(from: &[Place], error: &SourceError) -> Failure {
    let fix = [
        "give all replicas of the cluster, in the order in which they know one another",
        "check --from-cluster: replicas close connections that mean another cluster",
    ];
    let fix = fix.map(str::to_owned).to_vec();
    Failure::new(&cluster::NOBODY_ANSWERS, error.to_string(), places(from)).with_fix(fix)
}

/// What helps where an event is refused.
fn hint(status: &str) -> &'static str {
    match status {
        "imported_event_timestamp_must_not_advance" => {
            "; the clocks of the new cluster are behind TigerBeetle's"
        }
        "imported_event_timestamp_must_not_regress" => "; the new cluster holds something newer",
        "accounts_full" | "transfers_full" | "pendings_full" => {
            "; format the new cluster with a higher limit"
        }
        "pending_transfer_not_found" => {
            "; it was left open when an earlier run passed it, and TigerBeetle was written to since: begin again with an empty cluster"
        }
        _ => "",
    }
}
