//! `quorate account load` and `quorate transfer load` book the rows of a file, in its order.
//!
//! The file is read in several passes, and only one part of it is in memory:
//!
//! 1. The first pass checks the file on its own.
//! 2. If the file has posts or voids, a second pass finds their pending transfers. That pass also compares the ids
//!    that may be repeated.
//! 3. The next pass checks the file against the cluster, and simulates it on the present balances. If the balances
//!    would not cover a row, the pass is repeated with a search for ids that failed earlier, because rows with such
//!    ids move no money.
//! 4. The last pass sends the rows.

mod balances;
mod checks;
mod input;
mod rejections;
mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use clap::Args;
use foundation::text::Encoding;
use indicatif::{ProgressBar, ProgressStyle};
use rulebook::words;
use tables::events::{Events, Options, Remarks};
use tables::fault::Fault;
use tables::fields::Event;
use tables::repeats::IdHashes;

use self::balances::Refusal;
use self::checks::{InCluster, InFile};
use self::input::Input;
use self::rejections::{Rejection, Rejections};
use self::stored::Pendings;
use super::booking::{self, Booked, Outcome};
use super::{Amounts, Connection};
use crate::answer::{Answer, Exit};
use crate::catalogue::usage;
use crate::choices::Format;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::table::{self, Cell, Table};

/// The number of ignored lines that a warning names.
const IGNORED_NAMED_MAX: usize = 10;

/// Flags of both `load` commands.
#[derive(Clone, Debug, Args)]
pub(super) struct Arguments {
    /// File with CSV, JSON lines or a JSON array, or - for standard input
    #[arg(value_name = "FILE")]
    file: PathBuf,

    /// Only check the file and print its totals; if a cluster is named, also check the file against it
    #[arg(long)]
    dry_run: bool,

    /// Ledger of the rows that name none
    #[arg(long, value_name = "LEDGER")]
    ledger: Option<u32>,

    /// Code of the rows that name none
    #[arg(long, value_name = "N")]
    code: Option<u16>,

    /// Columns to leave out, separated by commas; any other unknown column is refused
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    ignore: Vec<String>,

    /// Accept values that look as if a spreadsheet had rounded them, or as if they had another unit, and
    /// rows that seem to be in the wrong order
    #[arg(long)]
    exact: bool,

    #[command(flatten)]
    text: Text,

    #[command(flatten)]
    amounts: Amounts,

    #[command(flatten)]
    connection: Connection,
}

/// The flag of every command that reads a table.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Text {
    /// Encoding of the file, such as windows-1252, shift_jis or utf-16le [default: UTF-8, or what the
    /// file's byte order mark says]
    #[arg(long, value_name = "NAME", value_parser = parse_encoding)]
    pub(crate) encoding: Option<&'static Encoding>,
}

fn parse_encoding(label: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(label.as_bytes()).ok_or(
        "expected a label of the WHATWG Encoding Standard, such as windows-1252, iso-8859-2, gbk or shift_jis",
    )
}

/// The control totals of one ledger's rows.
#[derive(Default)]
struct Totals {
    rows: u64,
    /// The saturating sum of the amounts that the rows state, or `None` if no row states one.
    amount: Option<u128>,
    created: u64,
    existed: u64,
    refused: u64,
}

/// The totals by ledger, and the events that the ledger has refused.
struct LoadReport {
    ledgers: BTreeMap<u32, Totals>,
    refused: Table,
    statuses: BTreeSet<&'static str>,
}

pub(super) fn run<T: Booked>(arguments: &Arguments, format: Format) -> Result<Answer, Failure> {
    let mut input = Input::open(&arguments.file)?;
    let checked = check::<T>(arguments, &mut input)?;
    let (ledger, mut report) = (
        checked.ledger,
        LoadReport {
            ledgers: checked.totals,
            refused: Table::new(&["line", "id", "status"]),
            statuses: BTreeSet::new(),
        },
    );
    match ledger.as_ref().filter(|_| !arguments.dry_run) {
        Some(ledger) => send::<T>(ledger, &mut input, &checked.options, &mut report)?,
        None => checked.refusals.iter().for_each(|one| report.foresee(one)),
    }
    let (totals, refused) = (report.totals(arguments.dry_run), &report.refused);
    let text = match format {
        Format::Json => table::document(&[("ledgers", &totals), ("refused", refused)]),
        Format::Csv if arguments.dry_run => totals.to_csv(),
        Format::Csv => refused.to_csv(),
        Format::Text if ledger.is_none() => {
            totals.to_text()
                + "\nThe file is valid. Nothing was sent. Give --addresses to check it against a cluster too.\n"
        }
        Format::Text if arguments.dry_run && report.statuses.is_empty() => {
            totals.to_text() + "\nThe file is valid. Nothing was sent.\n"
        }
        Format::Text if report.statuses.is_empty() => totals.to_text(),
        Format::Text => {
            let explained = report
                .statuses
                .iter()
                .map(|name| booking::explained::<T>(name));
            let end = match arguments.dry_run {
                true => {
                    "\nWith the present balances, the rows above would be refused. Nothing was sent.\n"
                }
                false => "",
            };
            let explained = String::from_iter(explained);
            format!(
                "{}{explained}\n{}{end}",
                refused.to_text(),
                totals.to_text()
            )
        }
    };
    let exit = if report.statuses.is_empty() {
        Exit::Done
    } else {
        Exit::Failed
    };
    Ok(Answer { text, exit })
}

/// A file that has passed all checks, and may be sent.
struct Checked<'a> {
    /// The options with which its rows are to be read.
    options: Options,
    totals: BTreeMap<u32, Totals>,
    /// The connection to the cluster, which only a dry run may lack.
    ledger: Option<Ledger<'a>>,
    refusals: Vec<Refusal>,
}

fn connect(arguments: &Arguments) -> Result<Option<Ledger<'_>>, Failure> {
    match arguments.connection.open() {
        Err(failure) if arguments.dry_run && failure.is(&usage::NO_CLUSTER_NAMED) => Ok(None),
        opened => opened.map(Some),
    }
}

/// Fails if the file has a fault, if the ledger is certain to refuse a row, or if the rows are in the wrong order.
fn check<'a, T: Booked>(
    arguments: &'a Arguments,
    input: &mut Input,
) -> Result<Checked<'a>, Failure> {
    let mut options = arguments.amounts.options(&arguments.connection)?;
    (options.ledger, options.code) = (arguments.ledger, arguments.code);
    (options.is_exact, options.encoding) = (arguments.exact, arguments.text.encoding);
    options.ignored.clone_from(&arguments.ignore);
    let (has_decimals, mut ledger) = (!arguments.amounts.decimals.is_empty(), None);
    if has_decimals {
        ledger = connect(arguments)?;
        let definitions = ledger.as_ref().map(super::details::definitions);
        options.definitions = definitions.transpose()?.unwrap_or_default();
    }
    // A transfer that posts a hold may omit its ledger, so its number of decimal places is not known yet. The first
    // passes accept the maximum number, until those ledgers have been looked up.
    let mut lenient = options.clone();
    if (arguments.amounts.decimals).contains(&super::Decimals::Defined) {
        let largest = options.decimals_by_ledger.values().max();
        (lenient.decimals_by_ledger).extend(largest.map(|scale| (0, *scale)));
    }
    let mut pendings = check_alone::<T>(input, &lenient, has_decimals)?;
    if !has_decimals {
        ledger = connect(arguments)?;
    }
    if let Some(ledger) = &ledger {
        pendings.look_up(ledger)?;
    }
    options.ledgers_by_id = pendings.take_ledgers_of_posts();
    let mut judge =
        |finds_spent_ids| judge::<T>(input, &options, &pendings, ledger.as_ref(), finds_spent_ids);
    let mut judged = judge(arguments.dry_run)?;
    if !judged.refusals.is_empty() && !arguments.dry_run && !arguments.exact {
        judged = judge(true)?;
    }
    let mut early = Rejections::default();
    for one in judged.refusals.iter().filter(|_| !arguments.exact) {
        early.extend(
            one.covered_later
                .map(|id| (one.line, Rejection::CoveredLater(id))),
        );
    }
    early.refuse::<T>(&input.name)?;
    warn_of_doubts(&judged.remarks, &input.name);
    Ok(Checked {
        options,
        totals: judged.totals,
        ledger,
        refusals: judged.refusals,
    })
}

/// Checks the file without the cluster, and returns the pending transfers that the file both creates and posts or
/// voids. With `has_decimals`, the unit of a post's amount depends on the post's ledger.
fn check_alone<T: Booked>(
    input: &mut Input,
    options: &Options,
    has_decimals: bool,
) -> Result<Pendings, Failure> {
    let (mut in_file, mut hashes, mut pendings) =
        (InFile::new(), IdHashes::default(), Pendings::default());
    input.each_part::<T>(options, |part| {
        in_file.take(part);
        pendings.note_posts(&part.all, has_decimals);
        part.all.iter().for_each(|event| hashes.add(event.id()));
        Ok(())
    })?;
    let (mut suspects, name) = (hashes.suspects(), input.name.clone());
    if !suspects.is_empty() || pendings.has_posts() {
        input.each_part::<T>(options, |part| {
            pendings.note_named(&part.all);
            let mut rows = part.all.iter().zip(&part.lines);
            let checked = rows.try_for_each(|(event, line)| suspects.check(event.id(), *line));
            checked.map_err(|fault| refusal(&[fault], &name))
        })?;
    }
    in_file.rejections().refuse::<T>(&name)?;
    Ok(pendings)
}

/// The result of a pass over the file with the final options.
struct Judged {
    totals: BTreeMap<u32, Totals>,
    /// The rows that the present balances would not cover.
    refusals: Vec<Refusal>,
    remarks: Remarks,
}

/// Computes the file's totals, and checks it against the cluster if there is one.
fn judge<T: Booked>(
    input: &mut Input,
    options: &Options,
    pendings: &Pendings,
    ledger: Option<&Ledger>,
    finds_spent_ids: bool,
) -> Result<Judged, Failure> {
    let mut all = BTreeMap::<u32, Totals>::new();
    let mut in_cluster = ledger.map(|ledger| InCluster::new(ledger, pendings, finds_spent_ids));
    let remarks = input.each_part::<T>(options, |part| {
        for event in &part.all {
            let totals = all.entry(event.ledger()).or_default();
            totals.rows += 1;
            if let Some(amount) = event.stated_amount() {
                totals.amount = Some(amount.saturating_add(totals.amount.unwrap_or(0)));
            }
        }
        in_cluster
            .as_mut()
            .map_or(Ok(()), |checks| checks.take(part))
    })?;
    let refusals = in_cluster.map(|checks| checks.finish::<T>(&input.name));
    Ok(Judged {
        totals: all,
        refusals: refusals.transpose()?.unwrap_or_default(),
        remarks,
    })
}

/// Reads all rows of a file into memory, or those of standard input if its name is `-`.
pub(crate) fn read_file<T: Event>(file: &Path, options: &Options) -> Result<Events<T>, Failure> {
    let mut input = Input::open(file)?;
    let events =
        T::read(&input.bytes()?, options).map_err(|faults| refusal(&faults, &input.name))?;
    warn_of_doubts(&events.remarks, &input.name);
    Ok(events)
}

/// Warns of the lines that were ignored, and of amounts that may be in the wrong unit.
fn warn_of_doubts(remarks: &Remarks, name: &str) {
    let (named, others) = remarks
        .ignored
        .split_at(remarks.ignored.len().min(IGNORED_NAMED_MAX));
    if !named.is_empty() {
        let named = named
            .iter()
            .map(|(line, what)| format!("line {line} as {what}"));
        let others = (!others.is_empty()).then(|| format!("{} more", others.len()));
        log::warn!(
            "{name}: ignored {}",
            words::joined(named.chain(others), "and")
        );
    }
    remarks
        .warning
        .iter()
        .for_each(|warning| log::warn!("{warning}"));
}

fn refusal(faults: &[Fault], file: &str) -> Failure {
    let cause = |fault: &Fault| match (fault.line, fault.column) {
        (Some(line), Some(column)) => format!("line {line}, column {column}: {}", fault.cause),
        (Some(line), None) => format!("line {line}: {}", fault.cause),
        (None, _) => fault.cause.clone(),
    };
    file_refused(
        faults.iter().map(|fault| (cause(fault), fault.fix.clone())),
        file,
    )
}

/// Returns the error for a file with these causes, each with its fix.
fn file_refused(faults: impl Iterator<Item = (String, String)>, file: &str) -> Failure {
    let (mut causes, mut fixes) = (Vec::new(), Vec::new());
    for (cause, fix) in faults {
        causes.push(cause);
        if !fixes.contains(&fix) {
            fixes.push(fix);
        }
    }
    Failure::new(&usage::FILE_REFUSED, causes.join("\n"), file).with_fix(fixes)
}

/// Sends one request at a time, because a row may depend on any earlier one.
fn send<T: Booked>(
    ledger: &Ledger,
    input: &mut Input,
    options: &Options,
    report: &mut LoadReport,
) -> Result<(), Failure> {
    let style =
        ProgressStyle::with_template("{bar:40} {human_pos} of {human_len} rows, {eta} left");
    let count = report.ledgers.values().map(|totals| totals.rows).sum();
    let bar = ProgressBar::new(count).with_style(style.expect("a valid template"));
    let mut reached = None;
    let sent = input.each_part::<T>(options, |part| {
        for batch in part.batches() {
            let details = batch
                .clone()
                .map(|at| part.details.get(&at).cloned().unwrap_or_default());
            let (rows, lines) = (&part.all[batch.clone()], &part.lines[batch]);
            reached = Some(lines[0]);
            for (chain, outcome) in booking::send(ledger, rows, &Vec::from_iter(details))? {
                report.count(rows, lines, chain, outcome);
            }
            bar.inc(rows.len() as u64);
        }
        Ok(())
    });
    bar.finish_and_clear();
    sent.map(drop).map_err(|failure| match reached {
        None => failure,
        Some(line) if failure.is(&usage::FILE_REFUSED) => failure.with_fix(vec![format!(
            "the rows up to the request that begins at line {line} were sent; run the same command again, which books nothing twice"
        )]),
        Some(line) => failure.leaving_open(&format!(
            "the load has reached line {line}; run the same command again"
        )),
    })
}

impl LoadReport {
    /// Adds a chain's outcome to the report. `chain` is a range in `rows`, and `lines` has each row's line number.
    fn count<T: Booked>(
        &mut self,
        rows: &[T],
        lines: &[usize],
        chain: Range<usize>,
        outcome: Outcome,
    ) {
        for event in &rows[chain] {
            let totals = self.ledgers.entry(event.ledger()).or_default();
            match outcome {
                Outcome::Created => totals.created += 1,
                Outcome::Exists => totals.existed += 1,
                Outcome::Refused(..) => totals.refused += 1,
            }
        }
        if let Outcome::Refused(at, status) = outcome {
            self.list(lines[at], rows[at].id(), status);
        }
    }

    /// Counts a refusal that a dry run expects.
    fn foresee(&mut self, refusal: &Refusal) {
        for ledger in &refusal.ledgers {
            self.ledgers.entry(*ledger).or_default().refused += 1;
        }
        self.list(refusal.line, refusal.id, refusal.status.name());
    }

    fn list(&mut self, line: usize, id: u128, status: &'static str) {
        (self.refused).push([Cell::of(line as u64), Cell::of(id), Cell::Word(status)]);
        self.statuses.insert(status);
    }

    fn totals(&self, is_dry: bool) -> Table {
        let table = Table::new(&["ledger", "rows", "amount", "created", "existed", "refused"]);
        let mut table = table.showing(if is_dry { 3 } else { 6 });
        for (ledger, totals) in &self.ledgers {
            table.push([
                Cell::unless_zero((*ledger).into()),
                Cell::of(totals.rows),
                totals.amount.map_or(Cell::Empty, Cell::Number),
                Cell::of(totals.created),
                Cell::of(totals.existed),
                Cell::of(totals.refused),
            ]);
        }
        table
    }
}
