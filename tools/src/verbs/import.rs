//! `quorate import` copies a running TigerBeetle cluster with its accounts, history and timestamps,
//! and compares every balance.
//!
//! ```text
//! read the history ─> copy what is final ─> wait for a quiet source ─> copy the rest ─> compare
//! ```
//!
//! - An interrupted import resumes from what it finds in the new cluster, so it needs no state
//!   file.
//! - Only one request is in flight at a time. Anything that an interrupted run left incomplete is
//!   therefore among the newest rows of the new cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use engine::addresses::place::Place;
use engine::clock::SystemClock;
use ledger::directory::Directory;

use net::tigerbeetle::client::{Client, ClientError, Options};

use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::cluster;
use crate::choices::Output;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::instants::display_instant;
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;

mod accounts;
mod history;
mod open;
mod proof;
mod report;
mod resume_point;
mod rules;
mod transfers;

use self::rules::{LIFT_RULES, RulesTrial};
use history::History;
use report::ImportReport;
use resume_point::ResumePoint;
use transfers::Replay;

const EXAMPLES: &str = "\
Examples:
  quorate import --source 10.0.0.1:3000,10.0.0.2:3000,10.0.0.3:3000 --from-cluster 0 --cluster 7 --addresses 10.0.1.1:4000 --dry-run
  quorate import --source 127.0.0.1:3000 --from-cluster 0 --cluster 7 --addresses 127.0.0.1:4000

Start with an empty cluster. Use --ahead to copy most of the history while TigerBeetle is still \
in use. Then stop all applications that write to it, run the command without --ahead, and point \
the applications at the new cluster. An interrupted import resumes where it stopped.";

/// The maximum number of accounts or transfers in one request.
const BATCH: usize = 8_189;
/// The number of times that the import catches up with new writes to the source before it fails.
const ROUNDS: u32 = 5;
/// The interval between log lines about the progress.
const SAY: Duration = Duration::from_secs(5);
/// The maximum number of differing accounts that the error lists.
const DIFFERING_MAX: usize = 10;

/// Flags of `quorate import`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Addresses of all TigerBeetle replicas, in the order of their own --addresses
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    pub(crate) source: Vec<Place>,

    /// Id of the TigerBeetle cluster
    #[arg(long, value_name = "ID")]
    pub(crate) from_cluster: u128,

    #[command(flatten)]
    pub(crate) nodes: Nodes,

    /// Copy the history while TigerBeetle still takes writes, and skip the final comparison. Can be
    /// run repeatedly
    #[arg(long)]
    pub(crate) ahead: bool,

    /// Only report what would be copied, and how it would differ from the original
    #[arg(long, conflicts_with = "ahead")]
    pub(crate) dry_run: bool,

    /// How long to wait for an answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    pub(crate) timeout: Duration,
}

/// The connections to the source and the target cluster, and the progress of the import.
struct Import<'a> {
    source: Client,
    target: Ledger<'a>,
    directory: Directory,
    from: &'a [Place],
    /// The time of the last log line about the progress.
    logged_at: Option<u64>,
    total: u64,
    rules: RulesTrial,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let target = Ledger::connect(&arguments.nodes, arguments.timeout)?;
    let client = u128::from(SystemClock.wall()) << 32 | u128::from(std::process::id());
    let mut options = Options::new(arguments.from_cluster, client, || SystemClock.now().0);
    options.timeout = arguments.timeout;
    let source = Client::connect(&arguments.source, options);
    let mut import = Import {
        source: source.map_err(|error| silent(&arguments.source, &error))?,
        directory: target.directory()?.clone(),
        target,
        from: &arguments.source,
        logged_at: None,
        total: 0,
        rules: RulesTrial::default(),
    };
    if accounts::page(&mut import, 0)?.is_empty() {
        let cause = format!("cluster {} has no account", arguments.from_cluster);
        return Err(Failure::new(
            &cluster::SOURCE_EMPTY,
            cause,
            import.addresses_text(),
        ));
    }
    let accounts = resume_point::of_accounts(&mut import)?;
    let transfers = resume_point::of_transfers(&mut import)?;
    import.rules = RulesTrial::begin(arguments, transfers.known)?;
    let mut history = History::default();
    import.read(&mut history)?;
    let mut report = ImportReport {
        schema_version: SCHEMA_VERSION,
        notes: report::notes(&history, import.directory.groups(), arguments.ahead),
        ..ImportReport::default()
    };
    if let Some(refusal) = import.rules.first_refusal().filter(|_| arguments.dry_run) {
        (report.notes).push(format!("warning: {refusal}. To import them, {LIFT_RULES}"));
    }
    // A dry run prints the notes in its report instead.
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
            accounts,
            transfers,
            arguments.ahead,
            &mut report,
        )?;
    }
    report.transfers = history.transfers;
    report.expired = history.expired;
    report.open = history.open.len();
    report.until = display_instant(report.until_ns);
    Ok(Answer::done(match output {
        Output::Text => report::render(&report, arguments),
        Output::Json => to_json(&report),
    }))
}

fn take_over(
    import: &mut Import,
    history: &mut History,
    mut accounts: ResumePoint,
    transfers: ResumePoint,
    is_ahead: bool,
    report: &mut ImportReport,
) -> Result<(), Failure> {
    let mut replay = Replay::from(transfers.next, transfers.known);
    for round in 0.. {
        import.rules.check(&import.target)?;
        // Copy the accounts first, so that every transfer that was read so far finds its accounts in
        // the new cluster.
        accounts::take_over(import, &mut accounts.next, accounts.known)?;
        replay.run(import, history.horizon(), &BTreeMap::new())?;
        (report.until_ns, report.unlinked) = (history.horizon(), replay.unlinked);
        if is_ahead {
            return replay.late.first().map_or(Ok(()), |late| {
                let id = late.transfer_id.get();
                let cause =
                    format!("an earlier run, without --ahead, left transfer {id} to be recreated at the end of the import");
                let fix = vec!["run the command without --ahead".to_owned()];
                let failure = Failure::new(&cluster::IMPORT_STOPPED, cause, import.addresses_text());
                Err(failure.with_fix(fix))
            });
        }
        if import.read(history)? == 0 {
            break;
        }
        if round == ROUNDS {
            let cause = "new transfers appeared each time that the import had caught up";
            return Err(Failure::new(
                &cluster::SOURCE_IN_USE,
                cause,
                import.addresses_text(),
            ));
        }
    }
    let open = history.open.clone();
    replay.run(import, history.next, &open)?;
    if !open.is_empty() && import.read(history)? > 0 {
        let cause = "new transfers appeared after the import had skipped the open pending transfers in order to recreate them";
        return Err(
            Failure::new(&cluster::SOURCE_IN_USE, cause, import.addresses_text()).with_fix(vec![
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
    let location = import.target.addresses_text();
    Err(Failure::new(
        &cluster::IMPORT_DIFFERS,
        causes.join("\n"),
        location,
    ))
}

impl Import<'_> {
    /// Returns the group of the new cluster that holds a ledger.
    fn group_of(&self, ledger: u32) -> u64 {
        self.directory.group_of(ledger)
    }

    /// Returns the addresses of the TigerBeetle replicas as text for error messages.
    fn addresses_text(&self) -> String {
        addresses_text(self.from)
    }

    fn silent(&self, error: &ClientError) -> Failure {
        silent(self.from, error)
    }

    /// Reads the source's history to its end, and returns the number of new transfers.
    fn read(&mut self, history: &mut History) -> Result<u64, Failure> {
        let logged_at = &mut self.logged_at;
        let read = history.read(&mut self.source, |changes, count| {
            self.rules.take(changes);
            log_progress(logged_at, || {
                format!("read {count} transfers of the history")
            });
        });
        self.total = history.transfers + history.expired;
        read.map_err(|error| silent(self.from, &error))
    }

    fn progress(&mut self, done: u64) {
        let total = self.total;
        log_progress(&mut self.logged_at, || {
            format!("imported {done} of at most {total} transfers")
        });
    }
}

fn log_progress(logged_at: &mut Option<u64>, what: impl FnOnce() -> String) {
    let now = SystemClock.now().0;
    if logged_at.is_none_or(|at| now - at >= SAY.as_nanos() as u64) {
        *logged_at = Some(now);
        log::info!(target: "quorate", "{}", what());
    }
}

fn addresses_text(addresses_text: &[Place]) -> String {
    let addresses_text: Vec<String> = addresses_text.iter().map(ToString::to_string).collect();
    format!("--source {}", addresses_text.join(","))
}

fn silent(from: &[Place], error: &ClientError) -> Failure {
    let fix = [
        "give all replicas of the cluster, in the order of their own --addresses",
        "check --from-cluster: replicas close connections that name another cluster",
    ];
    let fix = fix.map(str::to_owned).to_vec();
    Failure::new(
        &cluster::NOBODY_ANSWERS,
        error.to_string(),
        addresses_text(from),
    )
    .with_fix(fix)
}

/// Returns the advice that an operator gets when the ledger refuses an imported event.
fn hint(status: &str) -> &'static str {
    match status {
        "imported_event_timestamp_must_not_advance" => {
            "; the clocks of the new cluster are behind TigerBeetle's"
        }
        "imported_event_timestamp_must_not_regress" => "; the new cluster holds something newer",
        "accounts_full" | "transfers_full" | "pendings_full" => {
            "; format the new cluster with a higher limit"
        }
        "exceeds_credits"
        | "exceeds_debits"
        | "debit_account_not_found"
        | "credit_account_not_found"
        | "debit_account_already_closed"
        | "credit_account_already_closed" => {
            "; if `quorate rules why` names a rule or a right, put a version that allows the transfer, and run the import again"
        }
        "ledger_must_not_be_zero" => {
            "; give this client the right `open` in that ledger, and run the import again"
        }
        "pending_transfer_not_found" => {
            "; it was left open when an earlier run passed it, and TigerBeetle was written to since: begin again with an empty cluster"
        }
        _ => "",
    }
}
