//! Builds events from the cells of a file's rows, and runs the checks that involve several rows.

use std::collections::BTreeMap;
use std::ops::Range;

use foundation::text::Encoding;
use ledger::details::{Details, LedgerDefinition};
use ledger::pieces::PIECE_BYTES;

use crate::attachment::Attachment;
use crate::fault::{Fault, quoted};
use crate::fields::{self, Event, Field, is_same_name};
use crate::notation;
use crate::numbers::{self, Notation, SPREADSHEET_DIGITS};
use crate::spreadsheet;
use crate::units::AmountReader;

/// The largest number of events in one request, and therefore in one chain.
pub const BATCH_MAX: usize = 8_000;
/// A part of a file ends at the first chain boundary at which it has at least this many events.
const PART_ROWS: usize = 4 * BATCH_MAX;
/// The number of faults after which the rest of a file is not read.
const FAULTS_MAX: usize = 10;
/// The labels that identify a row of totals even if it also sums other columns, as pandas does.
const TOTAL_WORDS: [&str; 4] = ["total", "sum", "somme", "gesamt"];

/// An internal prefix that marks a cell whose text must be taken exactly as it is. No file contains this prefix.
pub(crate) const VERBATIM: char = '\0';

/// The options that tell the reader how to interpret a file.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {
    /// The encoding of a file without a byte order mark, if it is not UTF-8.
    pub encoding: Option<&'static Encoding>,
    /// The way in which the amounts are written.
    pub notation: Notation,
    /// The decimal places of the ledgers that differ from `notation`.
    pub decimals_by_ledger: BTreeMap<u32, u8>,
    /// The ledgers that the cluster has defined.
    pub definitions: BTreeMap<u32, LedgerDefinition>,
    /// The ledger of each row that may omit its ledger, such as a post, by the row's id. It is used only to find the
    /// unit of the row's amount.
    pub ledgers_by_id: BTreeMap<u128, u32>,
    /// The ledger of the rows that need one and have none.
    pub ledger: Option<u32>,
    /// The code of the rows that need one and have none.
    pub code: Option<u16>,
    /// The names of the columns to leave out.
    pub ignored: Vec<String>,
    /// True if values are to be accepted as they are, even if they look rounded or seem to be in another unit.
    pub is_exact: bool,
}

/// The events of a file, or of a part of it, in the file's order.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Events<T> {
    /// The accounts or transfers.
    pub all: Vec<T>,
    /// The line on which each event begins.
    pub lines: Vec<usize>,
    /// The details of the events that have any, by their positions.
    pub details: BTreeMap<usize, Details>,
    /// The remarks on the whole file. They are empty if these events are only a part of a file.
    pub remarks: Remarks,
}

/// A function that takes the next part of a file, and returns whether the reading is to go on.
pub type Parts<'a, T> = &'a mut dyn FnMut(Events<T>) -> bool;

/// Remarks that the user should see although the file is valid.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Remarks {
    /// The lines that have text but are neither a header nor part of an event, each with a label such as title or
    /// total.
    pub ignored: Vec<(usize, &'static str)>,
    /// A warning that the amounts may be in the wrong unit.
    pub warning: Option<String>,
}

/// Returns the ranges of the chains. An event that is not linked is a chain of its own.
pub fn chains<T: Event>(events: &[T]) -> impl Iterator<Item = Range<usize>> {
    let chains = events.split_inclusive(|event| !event.has("linked"));
    chains.scan(0, |end, chain| {
        *end += chain.len();
        Some(*end - chain.len()..*end)
    })
}

impl<T: Event> Events<T> {
    pub(crate) fn append(&mut self, part: Self) {
        let first = self.all.len();
        (self.details).extend(part.details.into_iter().map(|(at, one)| (first + at, one)));
        self.all.extend(part.all);
        self.lines.extend(part.lines);
    }

    /// Splits the events into requests of whole chains, never mixing imported events with others.
    #[must_use]
    pub fn batches(&self) -> Vec<Range<usize>> {
        let mut batches: Vec<Range<usize>> = Vec::new();
        let imports = |range: &Range<usize>| self.all[range.start].has("imported");
        let mut size = 0;
        for chain in chains(&self.all) {
            size += self.size_of(&chain);
            match batches.last_mut() {
                Some(last) if size <= BATCH_MAX && imports(last) == imports(&chain) => {
                    last.end = chain.end;
                }
                _ => {
                    size = self.size_of(&chain);
                    batches.push(chain);
                }
            }
        }
        batches
    }

    /// Returns an upper bound on how much these events count against a request's limit on events. The pieces in which
    /// their details are sent count as events too.
    fn size_of(&self, events: &Range<usize>) -> usize {
        let pieces = self
            .details
            .range(events.clone())
            .map(|(_, one)| 1 + one.attachment.len().div_ceil(PIECE_BYTES));
        events.len() + pieces.sum::<usize>()
    }
}

/// The evidence on whether a spreadsheet has rounded the long numbers of a column.
#[derive(Clone)]
enum Rounding {
    NoLongNumber,
    /// All long numbers so far look rounded. The value is the error for the first of them.
    Likely(Fault),
    Disproved,
}

/// Collects the events and the faults of a file.
pub(crate) struct Builder<'a, T> {
    options: &'a Options,
    /// The part that is being filled. The next field is the function that receives each finished part.
    events: Events<T>,
    each: Parts<'a, T>,
    /// True once the function that receives the parts has asked to stop reading.
    is_stopped: bool,
    /// The ledger of the last event.
    last_ledger: Option<u32>,
    remarks: Remarks,
    faults: Vec<Fault>,
    /// For each field, the evidence on whether its column was rounded.
    roundings: Vec<Rounding>,
    pub(crate) amounts: AmountReader<'a>,
    /// The sum of all amounts so far, and the value of that sum at the last row of totals.
    sums: (u128, u128),
}

impl<'a, T: Event> Builder<'a, T> {
    pub(crate) fn new(options: &'a Options, each: Parts<'a, T>) -> Self {
        Self {
            options,
            events: Events::default(),
            each,
            is_stopped: false,
            last_ledger: None,
            remarks: Remarks::default(),
            faults: Vec::new(),
            roundings: vec![Rounding::NoLongNumber; T::FIELDS.len()],
            amounts: AmountReader::new(options),
            sums: (0, 0),
        }
    }

    /// Returns the index of a column's field, or `None` if the user leaves the column out. An unknown
    /// column is a fault, because a misspelt `flags` would turn reservations into payments.
    pub(crate) fn column(&self, name: &str) -> Result<Option<usize>, Fault> {
        if (self.options.ignored.iter()).any(|ignored| is_same_name(ignored, name)) {
            return Ok(None);
        }
        fields::find::<T>(name).map(Some).ok_or_else(|| {
            // Replace punctuation, because the advice may be pasted into a shell. The name still matches the column,
            // because names are compared without punctuation.
            let safe = name
                .trim()
                .replace(|letter: char| !letter.is_alphanumeric(), "_");
            let (quoted, known) = (quoted(&safe), fields::listed::<T>());
            let fix =
                format!("leave it out with  --ignore {quoted},  or rename it to one of {known}");
            Fault::of_value(name, "is not a known column", fix)
        })
    }

    pub(crate) const fn has_given_up(&self) -> bool {
        self.faults.len() >= FAULTS_MAX || self.is_stopped
    }

    pub(crate) fn refuse(&mut self, fault: Fault) {
        self.faults.push(fault);
    }

    /// Notes a line that is ignored as `what`.
    pub(crate) fn ignore(&mut self, line: usize, what: &'static str) {
        self.remarks.ignored.push((line, what));
    }

    /// Checks a row of totals, and returns false for any other row. A row of totals has a label
    /// such as "total", or nothing but an amount and an optional label. Its amount must be the sum
    /// of all rows above, or of those since the last total.
    pub(crate) fn take_total<'c>(
        &mut self,
        line: usize,
        cells: impl Iterator<Item = (usize, &'c str)>,
    ) -> bool {
        let (mut amount, mut label, mut others) = (None, None, 0);
        for (at, cell) in cells.filter(|(_, cell)| !numbers::is_missing(cell)) {
            let is_text =
                || cell.trim().starts_with(char::is_alphabetic) && numbers::whole(cell).is_err();
            match T::FIELDS[at].name() {
                "amount" => amount = Some(cell),
                _ if T::FIELDS[at].is_detail()
                    && !TOTAL_WORDS.contains(&&*cell.trim().to_lowercase()) => {}
                _ if label.is_none() && is_text() => label = Some(cell),
                "id" => return false,
                _ => others += 1,
            }
        }
        let is_called_so = |label: &str| {
            TOTAL_WORDS
                .iter()
                .any(|word| label.to_lowercase().contains(word))
        };
        let is_total = others == 0 || label.is_some_and(is_called_so);
        let (Some(cell), Some(ledger), true) = (amount, self.last_ledger, is_total) else {
            return false;
        };
        let (all, before) = self.sums;
        match self.amounts.read(ledger, cell) {
            Ok(total) if [all, all - before].contains(&total) => self.ignore(line, "a total"),
            // The total cannot be checked, because the running sum lacks the refused rows.
            _ if !self.faults.is_empty() => {}
            Ok(total) => {
                let cause = format!(
                    "this row has no id, and its amount {total} is not the total of the rows above, which is {all}"
                );
                self.refuse(
                    Fault::new(cause, "check that no row is missing, or remove this one").at(line),
                );
            }
            Err(fault) => self.refuse(fault.in_column("amount").at(line)),
        }
        self.sums.1 = all;
        true
    }

    /// Adds the event of a row, whose cells come with the indexes of their fields.
    pub(crate) fn row<'c>(&mut self, line: usize, cells: impl Iterator<Item = (usize, &'c str)>) {
        let mut texts = Vec::new();
        let own = cells.filter(|(at, cell)| {
            let field = &T::FIELDS[*at];
            texts.extend(
                (field.is_detail() || *at == 0 && cell.contains('@'))
                    .then_some((field.name(), *cell)),
            );
            !field.is_detail()
        });
        let event = self.event(line, own);
        match event.and_then(|event| Ok((event, details(&texts)?))) {
            Ok((event, details)) => {
                self.events.details.extend(
                    (details != Details::default()).then_some((self.events.all.len(), details)),
                );
                self.events.all.push(event);
                self.events.lines.push(line);
                self.last_ledger = Some(event.ledger());
                let rows = self.events.all.len();
                // A chain that is already too long for a request ends the part too.
                if rows >= PART_ROWS && (!event.has("linked") || rows > 2 * PART_ROWS) {
                    self.end_part();
                }
            }
            Err(fault) => self.refuse(fault.at(line)),
        }
    }

    /// Passes the events on, unless the file has a fault.
    fn end_part(&mut self) {
        let part = std::mem::take(&mut self.events);
        if self.faults.is_empty() && !T::IS_LIST {
            self.faults.extend(broken_chain(&part));
        }
        if self.faults.is_empty() && !part.all.is_empty() {
            self.is_stopped = !(self.each)(part);
        }
    }

    fn event<'c>(
        &mut self,
        line: usize,
        cells: impl Iterator<Item = (usize, &'c str)>,
    ) -> Result<T, Fault> {
        let (mut event, mut given, mut amount) = (T::default(), 0_u32, None);
        for (at, cell) in cells.filter(|(_, cell)| !numbers::is_missing(cell)) {
            let field = &T::FIELDS[at];
            self.note_rounding(at, line, cell);
            given |= 1 << at;
            let value = match field.name() {
                // Parse the amount last. Its unit depends on the ledger, which may be in a later
                // column.
                "amount" => {
                    amount = Some((field, cell));
                    continue;
                }
                "flags" => fields::flags::<T>(cell).map(u128::from),
                "timestamp" => timestamp(cell),
                _ if T::IS_LIST => numbers::plain(numbers::bare(cell)).ok_or_else(|| {
                    let fix = "write one id in each row, without marks between thousands";
                    Fault::of_value(cell.trim(), "is not one id", fix)
                }),
                _ => numbers::whole(cell),
            };
            let stored = value.and_then(|value| store(&mut event, field, value));
            stored.map_err(|fault| fault.in_column(field.name()))?;
        }
        for (at, field) in T::FIELDS.iter().enumerate() {
            if given >> at & 1 == 0 {
                let filled = self.fill(&mut event, field);
                filled.map_err(|fault| fault.in_column(field.name()))?;
            }
        }
        if [0, u128::MAX].contains(&event.id()) {
            let cause = format!("{} cannot be an id", event.id());
            return Err(Fault::new(cause, "use an id from 1 to 2^128 - 2").in_column("id"));
        }
        if let Some((field, cell)) = amount {
            let ledger = Some(event.ledger()).filter(|ledger| *ledger != 0);
            let ledger = ledger.or_else(|| self.options.ledgers_by_id.get(&event.id()).copied());
            let value = self
                .amounts
                .read(ledger.or(self.options.ledger).unwrap_or(0), cell);
            let value = value.map_err(|fault| fault.in_column(field.name()))?;
            self.sums.0 = self.sums.0.saturating_add(value);
            store(&mut event, field, value)?;
        }
        match event.implausibility().filter(|_| !self.options.is_exact) {
            Some(mut fault) => {
                fault.fix += "; or give --exact if it is right";
                Err(fault)
            }
            None => Ok(event),
        }
    }

    /// Gives a field its default, or fails if it needs a value.
    fn fill(&self, event: &mut T, field: &Field) -> Result<(), Fault> {
        let name = field.name();
        let (default, fix) = match name {
            "id" if T::IS_LIST => (None, "fill it in, or remove the row"),
            "id" => (
                None,
                "give every row an id, so that a second load books nothing twice",
            ),
            _ if !event.required().contains(&name) => {
                if name == "amount" {
                    event.without_amount();
                }
                return Ok(());
            }
            "ledger" => (
                self.options.ledger.map(u128::from),
                "fill it in, or give --ledger",
            ),
            "code" => (
                self.options.code.map(u128::from),
                "fill it in, or give --code",
            ),
            _ => (None, "fill it in"),
        };
        store(
            event,
            field,
            default.ok_or_else(|| Fault::new("the value is missing", fix))?,
        )
    }

    /// One long number with all its digits proves that a column has not been rounded.
    fn note_rounding(&mut self, at: usize, line: usize, cell: &str) {
        // A time in whole seconds or milliseconds ends in zeros without having been rounded.
        if T::FIELDS[at].name() == "timestamp" && cell.trim().ends_with("000000") {
            return;
        }
        let rounding = &mut self.roundings[at];
        match (numbers::looks_rounded(cell), &rounding) {
            (Some(false), _) => *rounding = Rounding::Disproved,
            (Some(true), Rounding::NoLongNumber) if !self.options.is_exact => {
                let cause = format!(
                    "has only zeros after digit {SPREADSHEET_DIGITS}, like every long number in its column, so a spreadsheet has probably rounded it"
                );
                let fix =
                    "take the values from their source again, or give --exact if they are right";
                let fault = Fault::of_value(cell.trim(), &cause, fix).at(line);
                *rounding = Rounding::Likely(fault.in_column(T::FIELDS[at].name()));
            }
            _ => {}
        }
    }

    /// Passes the last part on, or returns all faults. `last` is the fault that ended the reading, if one did.
    pub(crate) fn finish(mut self, last: Option<Fault>) -> Result<Remarks, Vec<Fault>> {
        if self.is_stopped {
            return Ok(self.remarks);
        } else if self.has_given_up() {
            self.faults.push(Fault::new(
                "the rest of the file was not checked",
                "run the command again to see further faults",
            ));
        }
        self.faults.extend(last);
        // The check for rounding normally waits for all rows. Its result is reported early if another fault recommends
        // `--exact`, which turns this check off. Nobody should do that without having seen the result.
        if self.faults.is_empty()
            || self
                .faults
                .iter()
                .any(|fault| fault.fix.contains("--exact"))
        {
            self.faults
                .extend(
                    std::mem::take(&mut self.roundings)
                        .into_iter()
                        .filter_map(|rounding| match rounding {
                            Rounding::Likely(fault) => Some(fault),
                            Rounding::NoLongNumber | Rounding::Disproved => None,
                        }),
                );
        }
        match self.amounts.finish() {
            Ok(warning) => self.remarks.warning = warning,
            Err(fault) => self.faults.push(fault),
        }
        self.end_part();
        match self.faults.is_empty() {
            true => Ok(self.remarks),
            false => Err(self.faults),
        }
    }
}

/// Parses nanoseconds since 1970, or a date and a time with their offset.
fn timestamp(cell: &str) -> Result<u128, Fault> {
    let text = numbers::bare(cell);
    if !text.contains([':', '-', '/']) {
        return numbers::whole(cell);
    }
    let time = text.parse::<jiff::Timestamp>().ok();
    time.and_then(|time| time.as_nanosecond().try_into().ok())
        .ok_or_else(|| {
            let fix = "write it as in 2026-06-30T14:05:00+02:00, or as nanoseconds since 1970";
            Fault::of_value(text, "is no time from 1970 on with an offset", fix)
        })
}

fn store<T: Event>(event: &mut T, field: &Field, value: u128) -> Result<(), Fault> {
    let most = u128::MAX >> (128 - 8 * field.bytes);
    if value > most {
        let fix = format!("use a number up to {most}");
        return Err(Fault::new(format!("{value} is too large"), fix));
    }
    let bytes = &mut event.as_mut_bytes()[field.offset..][..field.bytes];
    bytes.copy_from_slice(&value.to_le_bytes()[..field.bytes]);
    Ok(())
}

fn broken_chain<T: Event>(events: &Events<T>) -> Option<Fault> {
    let fault = |at: usize, cause: String, fix| {
        Some(
            Fault::new(cause, fix)
                .at(events.lines[at])
                .in_column("flags"),
        )
    };
    if let Some(chain) = chains(&events.all).find(|chain| events.size_of(chain) > BATCH_MAX) {
        let (rows, size) = (chain.len(), events.size_of(&chain));
        let mut cause = format!("a chain of {rows} rows begins here, and the limit is {BATCH_MAX}");
        if size > rows {
            cause += &format!(
                "; with the names in its ids and its other details, it counts as {size} rows"
            );
        }
        return fault(chain.start, cause, "link fewer rows");
    }
    events.all.last().filter(|last| last.has("linked"))?;
    let (cause, fix) = (
        "the last row is linked to a next one",
        "check that the file is complete; a chain's last row is not linked",
    );
    fault(events.all.len() - 1, cause.to_owned(), fix)
}

/// Builds an event's details from its cells, each with the name of its field.
fn details(cells: &[(&'static str, &str)]) -> Result<Details, Fault> {
    let (mut details, mut attachment) = (Details::default(), Attachment::default());
    for &(field, cell) in cells {
        let text = || match cell.strip_prefix(VERBATIM) {
            Some(text) => text.to_owned(),
            None => spreadsheet::unmarked(cell),
        };
        match field {
            _ if numbers::is_missing(cell) => {}
            "description" => attachment.description = Some(text()),
            "metadata" => {
                let json = Attachment::parse_metadata(text().trim_start_matches('\''));
                attachment.metadata = Some(json.map_err(|fault| fault.in_column(field))?)
            }
            "value_date" => {
                details.value_date =
                    notation::of_iso(numbers::bare(cell), false).ok_or_else(|| {
                        Fault::of_value(
                            numbers::bare(cell),
                            "is no date in ISO 8601, or is not between 1970 and 2262",
                            "write it as in 2026-06-30 or 2026-06-30T14:05:00+02:00",
                        )
                        .in_column(field)
                    })?
            }
            _ => attachment.name = notation::name_in(numbers::bare(cell)).map(str::to_owned),
        }
    }
    details.attachment = attachment.encode()?;
    Ok(details)
}
