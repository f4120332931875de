//! Reads the rows of a CSV file, after finding its header and its separator.

use std::io::Read;

use csv::{Reader, ReaderBuilder, StringRecord};

use crate::events::Builder;
use crate::fault::Fault;
use crate::fields::{self, Event};
use crate::numbers;
use crate::text::Text;

const SEPARATORS: [u8; 4] = *b",;\t|";
/// The header must be within this many lines from the start of the file. Titles and notes may precede it.
const HEADER_LINES_MAX: usize = 100;

fn reader<R: Read>(text: R, separator: u8) -> Reader<R> {
    let mut builder = ReaderBuilder::new();
    builder
        .delimiter(separator)
        .has_headers(false)
        .flexible(true);
    builder.from_reader(text)
}

/// Guesses the separator of a header line. Among the separators that yield an id column, it picks the one that yields
/// the most known field names.
fn separator_of<T: Event>(line: &str) -> Option<u8> {
    let named = |separator: u8| {
        let cells = reader(line.as_bytes(), separator)
            .into_records()
            .next()?
            .ok()?;
        let known = Vec::from_iter(cells.iter().filter_map(fields::find::<T>));
        known
            .contains(&0)
            .then_some((known.len(), cells.len(), separator))
    };
    Some(SEPARATORS.into_iter().filter_map(named).max()?.2)
}

/// Returns whether a column has no name, or the placeholder that pandas gives to an unnamed index
/// column when it reads a file back.
fn is_nameless(name: &str) -> bool {
    ["", "Unnamed: 0"].contains(&name.trim())
}

/// Returns the field of each column, or `None` if the column has no name or is left out.
fn columns<T: Event>(
    header: &StringRecord,
    builder: &Builder<'_, T>,
) -> Result<Vec<Option<usize>>, Fault> {
    let mut columns = Vec::new();
    for name in header {
        let field = if is_nameless(name) {
            None
        } else {
            builder.column(name)?
        };
        if field.is_some() && columns.contains(&field) {
            return Err(Fault::of_value(
                name,
                "names a field for the second time",
                "remove one of the two columns",
            ));
        }
        columns.push(field);
    }
    Ok(columns)
}

/// Checks that a row's cells line up with the header's columns. `raw` is the row as the file has
/// it.
fn check_shape(row: &StringRecord, raw: &str, header: &StringRecord) -> Result<(), Fault> {
    if raw.trim_end().contains('\n') && raw.matches('"').count() % 2 == 1 {
        return Err(Fault::new(
            "a quote is opened and never closed",
            "close it, or remove it",
        ));
    }
    if row.len() != header.len() {
        let cause = format!(
            "the header has {} cells, and this row has {}",
            header.len(),
            row.len()
        );
        let fix = "give every row all cells, put quotes around a value that contains the separator, and remove notes";
        return Err(Fault::new(cause, fix));
    }
    // pandas and R number the rows in a first column without a name.
    let has_index = numbers::plain(row[0].trim()).is_some();
    let is_stray = |(name, cell): &(&str, &str)| is_nameless(name) && !cell.trim().is_empty();
    match header.iter().zip(row).skip(has_index.into()).find(is_stray) {
        Some((_, cell)) => Err(Fault::of_value(
            cell,
            "stands in a column without a name",
            "name the column, or remove it",
        )),
        None => Ok(()),
    }
}

/// Returns the index of the first of these lines that looks like a row, and not like a title or a note.
fn find_row<T: Event>(lines: &str, separator: u8, columns: &[Option<usize>]) -> Option<usize> {
    let is_number = |cell: &str| numbers::plain(numbers::bare(cell)).is_some();
    let is_numeric = |field: &&usize| !T::FIELDS[**field].is_detail();
    let numbers_min = columns.iter().flatten().filter(is_numeric).count().min(3);
    lines.lines().position(|line| {
        let cells = reader(line.as_bytes(), separator).into_records().next();
        let cells = cells.and_then(Result::ok).unwrap_or_default();
        let cells = Vec::from_iter(&cells);
        let mut named = (columns.iter().zip(&cells)).filter(|(field, _)| field.is_some());
        match T::IS_LIST {
            true => cells.iter().any(|cell| is_number(cell)),
            false => {
                cells.len() == columns.len()
                    && named.clone().filter(|(_, cell)| is_number(cell)).count() >= numbers_min
                    && named.any(|(field, cell)| *field == Some(0) && is_number(cell))
            }
        }
    })
}

/// Returns whether two stray quotes may have merged two rows into this record.
///
/// Such a record can still have the right number of cells. In that case the quotes enclose a line break, one row's
/// worth of separators, and an id. `raw` is the record's text in the file.
fn hides_rows(row: &StringRecord, raw: &str, separator: u8) -> bool {
    let (separator, is_broken) = (char::from(separator), |cell: &&str| cell.contains('\n'));
    let mut pieces = row
        .iter()
        .filter(is_broken)
        .flat_map(|cell| cell.split([separator, '\n']));
    pieces.any(|piece| numbers::whole(piece.trim_matches('"')).is_ok())
        && raw.matches(separator).count() >= 2 * (row.len() - 1)
}

/// Notes the lines above the header as titles, unless one of them looks like a row.
fn take_titles<T: Event>(
    above: &str,
    separator: u8,
    columns: &[Option<usize>],
    builder: &mut Builder<'_, T>,
) -> Result<(), Fault> {
    if let Some(at) = find_row::<T>(above, separator, columns) {
        let fault = Fault::new(
            "this row stands above the header",
            "move it below the header, or remove it",
        );
        return Err(fault.at(at + 1));
    }
    let has_text = |line: &&str| line.contains(char::is_alphanumeric) && !line.starts_with("sep=");
    let titles = (1..).zip(above.lines()).filter(|(_, line)| has_text(line));
    titles.for_each(|(line, _)| builder.ignore(line, "a title"));
    Ok(())
}

/// The records of a file, from its header on.
struct Records<'a> {
    reader: Reader<Text<'a>>,
    /// The offset and the line at which the last record ends. The CSV reader's own line count omits empty lines.
    end: u64,
    line: usize,
}

impl Records<'_> {
    /// Reads the next record, and returns its line and its text.
    fn next_into(&mut self, record: &mut StringRecord) -> Result<Option<(usize, &str)>, Fault> {
        if !self.reader.read_record(record).unwrap_or(false) {
            return self.reader.get_mut().fault.take().map_or(Ok(None), Err);
        }
        let start = std::mem::replace(&mut self.end, self.reader.position().byte());
        let text = self.reader.get_mut().take_text((self.end - start) as usize);
        let raw = text.trim_start_matches('\n');
        let first = self.line + (text.len() - raw.len());
        self.line = first + raw.matches('\n').count();
        Ok(Some((first, raw)))
    }
}

/// Passes all rows to the builder. An error ends the reading.
pub(crate) fn read<T: Event>(
    mut text: Text<'_>,
    builder: &mut Builder<'_, T>,
) -> Result<(), Fault> {
    text.extend_until(|text| text.matches('\n').nth(HEADER_LINES_MAX).is_some())?;
    let (mut start, mut line) = (0, 1);
    let mut first_lines = text.rest().split_inclusive('\n').take(HEADER_LINES_MAX);
    let separator = first_lines.find_map(|one| {
        separator_of::<T>(one).or_else(|| {
            (start, line) = (start + one.len(), line + 1);
            None
        })
    });
    let separator = separator.ok_or_else(|| {
        let fix = format!(
            "begin with a line that names the columns, from {}",
            fields::listed::<T>()
        );
        Fault::new("the file has no header with a column id", fix)
    })?;
    let above = text.take_text(start).to_owned();
    let mut records = Records {
        reader: reader(text, separator),
        end: 0,
        line,
    };
    let (mut header, mut row) = (StringRecord::new(), StringRecord::new());
    let (header_line, _) = records
        .next_into(&mut header)?
        .expect("the header has been read before");
    let columns = columns(&header, builder).map_err(|fault| fault.at(header_line))?;
    take_titles(&above, separator, &columns, builder)?;
    let is_amount =
        |field: &Option<usize>| field.is_some_and(|at| T::FIELDS[at].name() == "amount");
    if let Some(at) = columns.iter().position(is_amount) {
        builder.amounts.name_column(&header[at]);
    }
    while !builder.has_given_up()
        && let Some((line, raw)) = records.next_into(&mut row)?
    {
        // A file that was concatenated from several files repeats the header.
        if row.iter().all(|cell| cell.trim().is_empty()) || row == header {
            continue;
        }
        let cells = || {
            let cells = columns.iter().zip(&row);
            cells.filter_map(|(field, cell)| Some(((*field)?, cell)))
        };
        let has_details =
            cells().any(|(at, cell)| T::FIELDS[at].is_detail() && cell.contains('\n'));
        match check_shape(&row, raw, &header) {
            Ok(()) if hides_rows(&row, raw, separator) => {
                let cause =
                    "a quote is closed only on a later line, and hides the rows up to there";
                let fix = match has_details {
                    true => "close it, put the description on one line, or load the rows as JSON",
                    false => "close it, or remove it",
                };
                builder.refuse(Fault::new(cause, fix).at(line));
            }
            Ok(()) if builder.take_total(line, cells()) => {}
            Ok(()) => builder.row(line, cells()),
            Err(fault) => builder.refuse(fault.at(line)),
        }
    }
    Ok(())
}
