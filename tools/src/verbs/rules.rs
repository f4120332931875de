//! `quorate rules` prepares, approves and installs a region's file of compliance rules, and shows what
//! the rules have done.

mod amend;
mod approve;
mod check;
mod customers;
mod inquire;
mod put;
mod trial;

use std::path::Path;
use std::time::Duration;

use clap::{Args, Subcommand};
use engine::{Client, ClientError};
use ledger::customers::Name;
use net::request::Status;
use rulebook::file::{File, FileError};
use rulebook::stored::ReadError;
use rules::limits::TEXT_BYTES_MAX;

use crate::answer::Answer;
use crate::catalogue::{cluster, usage};
use crate::choices::Format;
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate rules check in.toml --addresses 127.0.0.1:4000
  quorate rules sign in.toml --key risk.key
  quorate rules put in.toml --addresses 127.0.0.1:4000
  quorate rules why 90210 --addresses 127.0.0.1:4000

`quorate examples rules` shows the whole procedure. With TLS, `put` needs an operator's certificate, \
`mark`, `unmark` and `count` a client's, `try`, `report`, `log` and `why` an auditor's, \
and `marked` and `totals` either of those two.";

/// Flags of `quorate rules`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Say in words what a file changes
    Check(check::Arguments),
    /// Say what a file would have refused in the past
    Try(trial::Arguments),
    /// Make an approver's key, or print the public half of an existing one
    Key(approve::KeyArguments),
    /// Add an approver's signature to the file that ends in .sig
    Sign(approve::SignArguments),
    /// Give a signed file to the cluster, and wait until every group has it
    Put(put::Arguments),
    /// Print a file that the cluster has
    Show(inquire::ShowArguments),
    /// Give accounts or owners a mark, such as frozen
    Mark(amend::MarkArguments),
    /// Remove a mark from accounts or owners
    Unmark(amend::Customers),
    /// List the accounts and the owners that have a mark
    Marked(customers::MarkedArguments),
    /// Show how much of each total a customer has used, and has left
    Totals(customers::TotalsArguments),
    /// Add to a rule's totals what customers have used earlier or elsewhere
    Count(amend::CountArguments),
    /// List what must be reported for a day
    Report(inquire::ReportArguments),
    /// Verify the audit trail, and print its newest records
    Log(inquire::LogArguments),
    /// Explain why a rule or a missing right has refused an event
    Why(inquire::WhyArguments),
}

pub(crate) fn run(arguments: &Arguments, format: Format) -> Result<Answer, Failure> {
    match arguments.action {
        // These commands are not repeated after a group split, because they may have consumed their
        // standard input.
        Action::Mark(_) | Action::Unmark(_) | Action::Count(_) => run_once(arguments, format),
        _ => crate::client::despite_splits(|| run_once(arguments, format)),
    }
}

fn run_once(arguments: &Arguments, format: Format) -> Result<Answer, Failure> {
    let output = format.of_errors();
    match &arguments.action {
        Action::Try(arguments) => trial::run(arguments, format),
        Action::Report(arguments) => inquire::report(arguments, format),
        Action::Log(arguments) => inquire::log(arguments, format),
        Action::Marked(arguments) => customers::marked(arguments, format),
        Action::Totals(arguments) => customers::totals(arguments, format),
        _ if format == Format::Csv => Err(super::prints_no_csv()),
        Action::Check(arguments) => check::run(arguments, output),
        Action::Key(arguments) => approve::key(arguments, output),
        Action::Sign(arguments) => approve::sign(arguments, output),
        Action::Put(arguments) => put::run(arguments, output),
        Action::Show(arguments) => inquire::show(arguments, output),
        Action::Mark(arguments) => amend::mark(arguments, output),
        Action::Unmark(arguments) => amend::unmark(arguments, output),
        Action::Count(arguments) => amend::count(arguments, output),
        Action::Why(arguments) => inquire::why(arguments, output),
    }
}

/// The flags that name the cluster.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Cluster")]
struct Connection {
    #[command(flatten)]
    nodes: Nodes,

    /// How long to wait for an answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    timeout: Duration,
}

impl Connection {
    /// Returns a client of the cluster, and the number of its groups.
    fn open(&self) -> Result<(Client, u64), Failure> {
        let mut client = self.nodes.client(self.timeout)?;
        let groups = self.nodes.directory(&mut client)?.groups();
        Ok((client, groups))
    }

    fn failure(&self, error: impl Into<ReadError>) -> Failure {
        let location = self.nodes.addresses_text();
        match error.into() {
            ReadError::Client(ClientError::Refused(Status::UnknownOperation)) => {
                let cause = "the cluster is below the level that this needs, or its rules do not let this client read all ledgers";
                Failure::new(&cluster::RULES_UNREADABLE, cause, location)
            }
            ReadError::Client(error) => crate::client::unanswered(&error, location),
            error @ ReadError::Malformed(_) => {
                Failure::new(&cluster::RULES_UNREADABLE, error.to_string(), location)
            }
            error @ ReadError::Lost(_) => {
                let fix = "consult the exports, the reports and the signed files that you have kept; `quorate rules log` without a checkpoint shows the records that remain";
                Failure::new(&cluster::NOT_RECORDED, error.to_string(), location)
                    .with_fix(vec![fix.to_owned()])
            }
            error => Failure::new(&cluster::TRAIL_TAMPERED, error.to_string(), location),
        }
    }
}

/// Reads a file of rules, without its signatures.
pub(super) fn read_file(path: &Path) -> Result<File, Failure> {
    // Read beyond the size limit, so that the parser can give its own error for a file that is too
    // large.
    let bytes = wal::whole_file::read(path, 16 * TEXT_BYTES_MAX as u64).map_err(|error| {
        let failure = Failure::new(
            &usage::RULES_FILE,
            error.to_string(),
            path.display().to_string(),
        );
        failure.with_fix(vec!["check the path and its permissions".to_owned()])
    })?;
    File::parse(&bytes).map_err(|error| mistake(path, error))
}

/// Reads the name of a rule, or of a mark (a label such as `frozen`), from the command line.
fn parse_name(text: &str) -> Result<Name, &'static str> {
    let name = Name::new(text.trim()).filter(|_| rules::flaws::is_name(text.trim()));
    name.ok_or("expected a name from the file of rules, which has at most 64 bytes")
}

fn mistake(path: &Path, error: FileError) -> Failure {
    Failure::new(
        &usage::RULES_FILE,
        error.cause,
        format!("{}, line {}", path.display(), error.line),
    )
}
