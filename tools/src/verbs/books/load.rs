//! `quorate account load` and `quorate transfer load` book the rows of a file, in its order.

mod balances;
mod checks;
mod rejections;
mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

use clap::Args;
use foundation::text::Encoding;
use indicatif::{ProgressBar, ProgressStyle};
use rulebook::words;
use tables::events::{Events, Options, chains};
use tables::fault::Fault;
use tables::fields::Event;

use self::balances::Refusal;
use self::rejections::Rejection;
use self::stored::Pendings;
use super::booking::{self, Booked, Outcome};
use super::{Amounts, Connection};
use crate::answer::{Answer, Exit};
use crate::catalogue::usage;
use crate::choices::Format;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::table::{self, Cell, Table};

/// The size limit of a file, which is read into memory. It holds about twenty million transfers.
const FILE_BYTES_MAX: u64 = 2 << 30;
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
    let Checked {
        events,
        ledger,
        refusals,
    } = read_and_check::<T>(arguments)?;
    let mut report = LoadReport {
        ledgers: BTreeMap::new(),
        refused: Table::new(&["line", "id", "status"]),
        statuses: BTreeSet::new(),
    };
    for event in &events.all {
        let totals = report.ledgers.entry(event.ledger()).or_default();
        totals.rows += 1;
        if let Some(amount) = event.stated_amount() {
            totals.amount = Some(amount.saturating_add(totals.amount.unwrap_or(0)));
        }
    }
    match ledger.as_ref().filter(|_| !arguments.dry_run) {
        Some(ledger) => send(ledger, &events, &mut report)?,
        None => report.foresee(&events, &refusals),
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

/// A file that may be sent.
struct Checked<'a, T> {
    events: Events<T>,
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

/// Reads the file, and fails if the ledger is certain to refuse a row, or if the rows are in the wrong order.
fn read_and_check<T: Booked>(arguments: &Arguments) -> Result<Checked<'_, T>, Failure> {
    let mut options = arguments.amounts.options(&arguments.connection)?;
    (options.ledger, options.code) = (arguments.ledger, arguments.code);
    (options.is_exact, options.encoding) = (arguments.exact, arguments.text.encoding);
    options.ignored.clone_from(&arguments.ignore);
    let (bytes, name) = (bytes_of(&arguments.file)?, name_of(&arguments.file));
    let (has_decimals, mut ledger) = (!arguments.amounts.decimals.is_empty(), None);
    if has_decimals {
        ledger = connect(arguments)?;
        let definitions = ledger.as_ref().map(super::details::definitions);
        options.definitions = definitions.transpose()?.unwrap_or_default();
    }
    // A transfer that posts a hold may omit its ledger, so the scale of its amount is not known yet. This first pass
    // accepts the largest scale, and the file is parsed again once those ledgers have been looked up.
    let mut lenient = options.clone();
    if arguments
        .amounts
        .decimals
        .contains(&super::Decimals::Defined)
    {
        lenient.decimals_by_ledger.extend(
            options
                .decimals_by_ledger
                .values()
                .max()
                .map(|scale| (0, *scale)),
        );
    }
    let mut events = parse::<T>(&bytes, &lenient, &name)?;
    rejections::refuse(&checks::in_file(&events.all), &events, &name)?;
    if !has_decimals {
        ledger = connect(arguments)?;
    }
    let pendings = Pendings::of(&events.all, ledger.as_ref())?;
    if has_decimals {
        // A post may leave out its ledger, on which the unit of its amount depends.
        let posts = events.all.iter().filter(|event| event.ledger() == 0);
        options.ledgers_by_id = posts
            .filter_map(|post| Some((post.id(), pendings.find(post)?.ledger.get())))
            .collect();
    }
    if has_decimals && events.all.iter().any(|event| event.ledger() == 0) {
        events = parse(&bytes, &options, &name)?;
    }
    drop(bytes);
    let (mut found, refusals) = match &ledger {
        Some(ledger) => checks::in_cluster(&events.all, &pendings, ledger, arguments.dry_run)?,
        None => Default::default(),
    };
    let early = |one: &Refusal| Some((one.row, Rejection::CoveredLater(one.covered_later?)));
    found.extend(
        refusals
            .iter()
            .filter_map(early)
            .filter(|_| !arguments.exact),
    );
    rejections::refuse(&found, &events, &name)?;
    warn_of_doubts(&events, &name);
    Ok(Checked {
        events,
        ledger,
        refusals,
    })
}

fn is_standard_input(file: &Path) -> bool {
    file.as_os_str() == "-"
}

fn name_of(file: &Path) -> String {
    match is_standard_input(file) {
        true => "standard input".to_owned(),
        false => file.display().to_string(),
    }
}

/// Reads the rows of a file, or of standard input if its name is `-`.
pub(crate) fn read_file<T: Event>(file: &Path, options: &Options) -> Result<Events<T>, Failure> {
    let name = name_of(file);
    parse(&bytes_of(file)?, options, &name).inspect(|events| warn_of_doubts(events, &name))
}

fn bytes_of(file: &Path) -> Result<Vec<u8>, Failure> {
    let path = Some(file).filter(|file| !is_standard_input(file));
    wal::whole_file::read_input(path, FILE_BYTES_MAX).map_err(|error| {
        let fix = "check the path and its permissions, and split a file of more than 2 GiB";
        Failure::new(&usage::FILE_REFUSED, error.to_string(), name_of(file))
            .with_fix(vec![fix.to_owned()])
    })
}

fn parse<T: Event>(bytes: &[u8], options: &Options, name: &str) -> Result<Events<T>, Failure> {
    T::read(bytes, options).map_err(|faults| refusal(&faults, name))
}

/// Warns of the lines that were ignored, and of amounts that may be in the wrong unit.
fn warn_of_doubts<T>(events: &Events<T>, name: &str) {
    let (named, others) = events
        .ignored
        .split_at(events.ignored.len().min(IGNORED_NAMED_MAX));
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
    events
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
    events: &Events<T>,
    report: &mut LoadReport,
) -> Result<(), Failure> {
    let style =
        ProgressStyle::with_template("{bar:40} {human_pos} of {human_len} rows, {eta} left");
    let bar =
        ProgressBar::new(events.all.len() as u64).with_style(style.expect("a valid template"));
    for batch in events.batches() {
        let details = Vec::from_iter(
            batch
                .clone()
                .map(|at| events.details.get(&at).cloned().unwrap_or_default()),
        );
        let (rows, lines) = (&events.all[batch.clone()], &events.lines[batch]);
        let outcomes = booking::send(ledger, rows, &details).map_err(|failure| {
            bar.finish_and_clear();
            let first = lines[0];
            failure.leaving_open(&format!(
                "the load has reached line {first}; run the same command again"
            ))
        })?;
        for (chain, outcome) in outcomes {
            report.count(rows, lines, chain, outcome);
        }
        bar.inc(rows.len() as u64);
    }
    bar.finish_and_clear();
    Ok(())
}

impl LoadReport {
    /// Counts the outcome of a chain among these rows, which begin on these lines.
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
            self.refused.push([
                Cell::of(lines[at] as u64),
                Cell::of(rows[at].id()),
                Cell::Word(status),
            ]);
            self.statuses.insert(status);
        }
    }

    /// Counts the refusals that a dry run expects.
    fn foresee<T: Booked>(&mut self, events: &Events<T>, refusals: &[Refusal]) {
        let mut refusals = refusals.iter().peekable();
        for chain in chains(&events.all) {
            if let Some(one) = refusals.next_if(|one| chain.contains(&one.row)) {
                let outcome = Outcome::Refused(one.row, one.status.name());
                self.count(&events.all, &events.lines, chain, outcome);
            }
        }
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
