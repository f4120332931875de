//! The tables that the ledger's subcommands print as text, as JSON or as CSV.
//!
//! The CSV is escaped so that a spreadsheet treats no cell as a formula, and rounds no number.

use std::fmt::{self, Display, Write};

use serde::ser::{Serialize, SerializeMap, Serializer};
use tables::fields::flag_names;
use tables::numbers::SPREADSHEET_DIGITS;
use tables::spreadsheet;

use crate::answer::{SCHEMA_VERSION, to_json};
use crate::choices::Format;
use crate::names;

/// One value of a table.
#[derive(Clone, Debug)]
pub(crate) enum Cell {
    Empty,
    Number(u128),
    /// The first number minus the second. JSON shows it as a string, because it may need 129 bits.
    Difference(u128, u128),
    Word(&'static str),
    /// The name of each bit, and the bits that are set.
    Flags(&'static [&'static str], u16),
    /// A time as the module `instants` displays it.
    Time(String),
    /// A text that a user has written, or that quotes one.
    Text(String),
    /// An amount with a decimal point.
    Decimal(String),
}

impl Cell {
    pub(crate) fn of(number: impl Into<u128>) -> Self {
        Self::Number(number.into())
    }

    /// Returns the number, or an empty cell for 0.
    pub(crate) fn unless_zero(number: u128) -> Self {
        if number == 0 {
            Self::Empty
        } else {
            Self::Number(number)
        }
    }

    const fn is_number(&self) -> bool {
        matches!(
            self,
            Self::Number(_) | Self::Difference(..) | Self::Decimal(_)
        )
    }

    /// Formats the cell for CSV. The cell gets a leading apostrophe if a spreadsheet would round its number, or could
    /// mistake its text for a formula or another kind of value.
    fn to_csv(&self) -> String {
        let text = self.to_string();
        if matches!(self, Self::Text(_)) && !text.is_empty() {
            return format!("\"{}\"", spreadsheet::marked(&text).replace('"', "\"\""));
        }
        match self.is_number() && text.trim_start_matches('-').len() > SPREADSHEET_DIGITS {
            true => format!("'{text}"),
            false => text,
        }
    }
}

impl Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => Ok(()),
            Self::Number(number) => write!(f, "{number}"),
            Self::Difference(one, other) if one < other => write!(f, "-{}", other - one),
            Self::Difference(one, other) => write!(f, "{}", one - other),
            Self::Word(word) => f.write_str(word),
            Self::Flags(all, bits) => {
                f.write_str(&Vec::from_iter(flag_names(all, *bits)).join(" "))
            }
            Self::Time(text) | Self::Text(text) | Self::Decimal(text) => f.write_str(text),
        }
    }
}

impl Serialize for Cell {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Empty => serializer.serialize_none(),
            Self::Number(number) => serializer.serialize_u128(*number),
            Self::Flags(all, bits) => serializer.collect_seq(flag_names(all, *bits)),
            _ => serializer.collect_str(self),
        }
    }
}

/// Rows of cells under named columns. In JSON it is a list of objects.
#[derive(Debug)]
pub(crate) struct Table {
    columns: Vec<&'static str>,
    /// The number of leading columns that the text format shows. JSON and CSV show all columns.
    shown: usize,
    cells: Vec<Cell>,
}

impl Table {
    pub(crate) fn new(columns: &'static [&'static str]) -> Self {
        Self {
            columns: columns.to_vec(),
            shown: columns.len(),
            cells: Vec::new(),
        }
    }

    /// Limits the text format to the first `shown` columns, so that the table fits a terminal.
    pub(crate) const fn showing(mut self, shown: usize) -> Self {
        self.shown = shown;
        self
    }

    pub(crate) fn push<const N: usize>(&mut self, row: [Cell; N]) {
        assert_eq!(N, self.columns.len(), "a row has a cell for each column");
        self.cells.extend(row);
    }

    /// Inserts columns after the last column that the text format shows. `rows` must have an element for each row.
    pub(crate) fn add_columns<const N: usize>(
        &mut self,
        names: [&'static str; N],
        rows: impl IntoIterator<Item = [Cell; N]>,
    ) {
        let widened = self
            .rows()
            .zip(rows)
            .flat_map(|(row, new)| [&row[..self.shown], &new, &row[self.shown..]].concat());
        self.cells = widened.collect();
        self.columns.splice(self.shown..self.shown, names);
        self.shown += N;
    }

    /// Writes the numbers in these columns as decimals. `scale_of` gets the row's ledger, if the table has that column.
    pub(crate) fn use_decimals<E>(
        &mut self,
        names: &[&str],
        scale_of: impl Fn(Option<u32>) -> Result<u8, E>,
    ) -> Result<(), E> {
        for row in self.cells.chunks_mut(self.columns.len()) {
            let ledger = self.columns.iter().position(|name| *name == "ledger");
            let scale = scale_of(ledger.and_then(|at| row[at].to_string().parse().ok()))?;
            for (_, cell) in self
                .columns
                .iter()
                .zip(row)
                .filter(|(name, cell)| names.contains(name) && cell.is_number())
            {
                *cell = Cell::Decimal(tables::notation::to_decimal(&cell.to_string(), scale));
            }
        }
        Ok(())
    }

    pub(crate) fn len(&self) -> usize {
        self.rows().len()
    }

    fn rows(&self) -> std::slice::Chunks<'_, Cell> {
        self.cells.chunks(self.columns.len())
    }

    /// Formats the table. In JSON, it is the member `name` of the document.
    pub(crate) fn format(&self, format: Format, name: &'static str) -> String {
        match format {
            Format::Text => self.to_text(),
            Format::Json => document(&[(name, self)]),
            Format::Csv => self.to_csv(),
        }
    }

    /// Formats the table as text. Columns of numbers are aligned right, and the others left. An id shows the name
    /// that the command line has given for it.
    pub(crate) fn to_text(&self) -> String {
        // Each cell is formatted once, into `cells`. `sizes` has each cell's end offset in `cells`, and its display
        // width.
        let (mut cells, mut sizes) = (String::new(), Vec::new());
        let mut layouts = vec![(0_usize, false); self.shown];
        let header = Vec::from_iter(
            self.columns
                .iter()
                .map(|name| Cell::Text(name.replace('_', " "))),
        );
        for row in [&header[..]].into_iter().chain(self.rows()) {
            for (cell, (width, is_number)) in row.iter().zip(&mut layouts) {
                let start = cells.len();
                match cell {
                    Cell::Empty => {}
                    Cell::Word(word) => cells.push_str(word),
                    Cell::Text(text) => cells.push_str(&admin::words::printable(text)),
                    Cell::Number(id) if let Some(name) = names::of(*id) => cells.push_str(&name),
                    other => _ = write!(cells, "{other}"),
                }
                let own = match cells[start..].is_ascii() {
                    true => cells.len() - start,
                    false => cells[start..].chars().count(),
                };
                (*width, *is_number) = (own.max(*width), *is_number || cell.is_number());
                sizes.push((cells.len(), own));
            }
        }
        let widest = layouts.iter().map(|(width, _)| *width).max();
        let (spaces, mut start) = (" ".repeat(widest.unwrap_or(0)), 0);
        let mut text = String::new();
        for row in sizes.chunks(self.shown) {
            for (&(end, own), &(width, is_number)) in row.iter().zip(&layouts) {
                let (cell, padding) = (&cells[start..end], &spaces[..width - own]);
                text.push_str(if is_number { padding } else { cell });
                text.push_str(if is_number { cell } else { padding });
                text.push_str("  ");
                start = end;
            }
            text.truncate(text.trim_ascii_end().len());
            text.push('\n');
        }
        text
    }

    pub(crate) fn to_csv(&self) -> String {
        let lines = self
            .rows()
            .map(|row| Vec::from_iter(row.iter().map(Cell::to_csv)).join(","));
        let lines = [self.columns.join(",")].into_iter().chain(lines);
        lines.map(|line| line + "\n").collect()
    }
}

/// A row with the names of its columns.
struct Row<'a>(&'a [&'static str], &'a [Cell]);

impl Serialize for Row<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().zip(self.1))
    }
}

impl Serialize for Table {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.rows().map(|row| Row(&self.columns, row)))
    }
}

/// Returns a JSON document with these tables as its members.
pub(crate) fn document(tables: &[(&'static str, &Table)]) -> String {
    struct Document<'a>(&'a [(&'static str, &'a Table)]);

    impl Serialize for Document<'_> {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            let mut map = serializer.serialize_map(None)?;
            map.serialize_entry("schema_version", &SCHEMA_VERSION)?;
            (self.0.iter()).try_for_each(|(name, table)| map.serialize_entry(name, table))?;
            map.end()
        }
    }

    to_json(&Document(tables))
}

/// Aligns rows of texts in columns, and makes the texts safe for a terminal.
pub(crate) fn columns<const N: usize>(rows: &[[String; N]]) -> String {
    let rows = Vec::from_iter(
        rows.iter()
            .map(|row| row.each_ref().map(|cell| admin::words::printable(cell))),
    );
    let width = |column: usize| {
        rows.iter()
            .map(|row| row[column].chars().count())
            .max()
            .unwrap_or(0)
    };
    let widths: [usize; N] = std::array::from_fn(width);
    let line = |row: &[String; N]| {
        let cells = row
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:<width$}"));
        Vec::from_iter(cells).join("  ").trim_end().to_owned() + "\n"
    };
    rows.iter().map(line).collect()
}
