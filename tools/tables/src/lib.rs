//! Reads accounts and transfers from CSV and JSON, as people and spreadsheets save them.
//!
//! - A file is read whole before anything is booked. One *fault* (an error in its content) refuses all
//!   of it.
//! - Nothing is guessed. A value with two readings, or one that a spreadsheet may have rounded, is a
//!   fault that names its line, its column and the fix.
//! - No line vanishes. Each is part of a row, a header, empty, listed as ignored, or a fault.
//! - Every row needs an id of its own, so that a second load books nothing twice.

#[doc(hidden)]
pub mod attachment;
pub mod changes;
mod delimited;
pub mod events;
pub mod fault;
pub mod fields;
pub mod fuzz;
mod json;
#[doc(hidden)]
pub mod notation;
pub mod numbers;
#[doc(hidden)]
pub mod plausibility;
#[doc(hidden)]
pub mod units;

use crate::events::{Builder, Events, Options};
use crate::fault::Fault;
use crate::fields::Event;

/// The characters that Windows-1252 has for the bytes from 0x80 to 0x9F.
const WINDOWS_1252: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";

/// Reads the events of a file, which is JSON lines, a JSON array of objects, or CSV.
///
/// # Errors
/// Returns the first few faults.
pub fn read<T: Event>(bytes: &[u8], options: &Options) -> Result<Events<T>, Vec<Fault>> {
    let text = decode(bytes).map_err(|fault| vec![fault])?;
    let mut builder = Builder::new(options);
    builder.is_encoding_guessed = str::from_utf8(bytes).is_err() && !bytes.contains(&0);
    let start = text.trim_start();
    let read = match start.strip_prefix('[').map(str::trim_start) {
        Some(rest) if rest.starts_with(['{', ']']) => json::read_array(&text, &mut builder),
        _ if start.starts_with('{') => json::read_lines(&text, &mut builder),
        _ => delimited::read(&text, &mut builder),
    };
    builder.finish(read.err())
}

/// Decodes UTF-8, UTF-16 or a code page of Windows, and converts line ends to `\n`.
fn decode(bytes: &[u8]) -> Result<String, Fault> {
    let with_bom = |bom: [u8; 2]| transaction::syntax::decode(&[&bom, bytes].concat());
    let text = match bytes {
        [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => {
            let cause = "the file is a workbook or a zip archive";
            return Err(Fault::new(cause, "save the sheet as CSV"));
        }
        [0x1f, 0x8b, ..] => return Err(Fault::new("the file is compressed", "run gunzip on it")),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => transaction::syntax::decode(bytes),
        [1..=255, 0, ..] => with_bom([0xff, 0xfe]),
        [0, 1..=255, ..] => with_bom([0xfe, 0xff]),
        // Fall back to Windows-1252, which differs from Unicode only in one range.
        _ => transaction::syntax::decode(bytes).or_else(|_| {
            let letter = |byte: &u8| match byte {
                0x80..0xa0 => WINDOWS_1252
                    .chars()
                    .nth(usize::from(byte - 0x80))
                    .unwrap_or_default(),
                _ => char::from(*byte),
            };
            let rest = bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes);
            transaction::syntax::decode(String::from_iter(rest.iter().map(letter)).as_bytes())
        }),
    };
    let text = text.ok().filter(|text| !text.contains('\0'));
    text.ok_or_else(|| Fault::new("the file is not text", "save it as CSV in UTF-8"))
}
