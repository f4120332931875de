//! Parses a TOML settings file into keys and values, with each value written as for a flag.
//!
//! - The name of a table is a prefix: `keys` in `[cold]` becomes `cold_keys`. The keys `address`
//!   and `level` stand for the table's name alone, so `address` in `[cold]` becomes `cold`.
//! - A table with numbers as keys is a list: `{ 1 = "a:4000" }` means `["1=a:4000"]`.

use std::io;
use std::path::Path;

use node::config::text;
use toml::de::{DeTable, DeValue};

const BYTES_MAX: u64 = 1 << 20;
/// The maximum size of a settings file without its comment lines. Parsing the remaining lines takes up
/// to a thousand times their size in memory.
const SETTINGS_BYTES_MAX: usize = 64 << 10;
/// The maximum length of a key, including the names of its enclosing TOML tables. Every entry of a table repeats those
/// names.
const KEY_BYTES_MAX: usize = 100;

/// One setting in the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The name of the setting, with `_` between its words.
    pub key: String,
    /// The value as text. The items of a list are joined by commas.
    pub value: String,
    /// True if the value was written as a list.
    pub is_list: bool,
    /// The number of the line in the file, counted from 1.
    pub line: usize,
}

/// Reads a text file of at most 1 MiB in UTF-8 or UTF-16, and normalizes its line endings.
///
/// # Errors
/// Returns the errors of [`text::read`].
pub fn read_text(path: &Path) -> io::Result<String> {
    text::read(path, BYTES_MAX)
}

/// Parses the text and returns its settings in the order of their lines.
///
/// # Errors
/// Returns the number of the invalid line and a description of the mistake.
pub fn parse(text: &str) -> Result<Vec<Entry>, (usize, String)> {
    let mut bytes = 0;
    for (line, number) in text.split('\n').zip(1..) {
        if !line.trim_start().starts_with('#') {
            bytes += line.len();
        }
        if bytes > SETTINGS_BYTES_MAX {
            let cause = "the settings are longer than 64 KiB, without the lines of comments";
            return Err((number, cause.to_owned()));
        }
    }
    let ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
    let line_of = |offset: usize| ends.partition_point(|end| *end < offset) + 1;
    let table = DeTable::parse(text).map_err(|error| {
        let line = line_of(error.span().unwrap_or_default().start);
        let hidden = text
            .lines()
            .nth(line - 1)
            .and_then(text::invisible_character);
        (line, hidden.unwrap_or_else(|| error.message().to_owned()))
    })?;
    let mut entries = Vec::new();
    collect(table.get_ref(), "", &line_of, &mut entries)?;
    entries.sort_by_key(|entry| entry.line);
    Ok(entries)
}

fn collect(
    table: &DeTable<'_>,
    prefix: &str,
    line_of: &dyn Fn(usize) -> usize,
    entries: &mut Vec<Entry>,
) -> Result<(), (usize, String)> {
    for (name, value) in table {
        let (line, name) = (line_of(name.span().start), name.get_ref().replace('-', "_"));
        let key = match (prefix, name.as_str()) {
            ("", _) => name,
            (_, "address" | "level") => prefix.to_owned(),
            _ => format!("{prefix}_{name}"),
        };
        if key.len() > KEY_BYTES_MAX {
            return Err((
                line,
                format!("the key is longer than {KEY_BYTES_MAX} bytes"),
            ));
        }
        let items: Option<Vec<String>> = match value.get_ref() {
            DeValue::Table(inner)
                if inner.is_empty()
                    || inner
                        .keys()
                        .any(|key| key.get_ref().parse::<u32>().is_err()) =>
            {
                collect(inner, &key, line_of, entries)?;
                continue;
            }
            DeValue::Table(inner) => inner
                .iter()
                .map(|(id, item)| Some(format!("{}={}", id.get_ref(), plain(item.get_ref())?)))
                .collect(),
            DeValue::Array(items) => items.iter().map(|item| plain(item.get_ref())).collect(),
            single => plain(single).map(|text| vec![text]),
        };
        let items = items.ok_or_else(|| {
            (
                line,
                format!("{key} must be text, a number, true, false, or a list of these"),
            )
        })?;
        let is_list = value.get_ref().is_array() || value.get_ref().is_table();
        entries.push(Entry {
            key,
            value: items.join(","),
            is_list,
            line,
        });
    }
    Ok(())
}

fn plain(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.trim().to_owned()),
        DeValue::Integer(number) => i128::from_str_radix(number.as_str(), number.radix())
            .ok()
            .map(|number| number.to_string()),
        DeValue::Float(number) => Some(number.as_str().to_owned()),
        DeValue::Boolean(is_on) => Some(is_on.to_string()),
        DeValue::Datetime(_) | DeValue::Array(_) | DeValue::Table(_) => None,
    }
}
