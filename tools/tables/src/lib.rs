//! Reads accounts and transfers from CSV and JSON, as people and spreadsheets save them.
//!
//! - A file is read whole before anything is booked. One *fault* (an error in its content) refuses all
//!   of it.
//! - Nothing is guessed. A value with two readings, or one that a spreadsheet may have rounded, is a
//!   fault that names its line, its column and the fix.
//! - No line vanishes. Each is part of a row, a header, empty, listed as ignored, or a fault.
//! - Every row needs an id of its own, so that a second load books nothing twice.

pub mod attachment;
pub mod changes;
mod delimited;
pub mod events;
pub mod fault;
pub mod fields;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
pub mod instants;
mod json;
pub mod notation;
pub mod numbers;
pub mod plausibility;
pub mod spreadsheet;
pub mod units;

use std::borrow::Cow;

use crate::events::{Builder, Events, Options};
use crate::fault::Fault;
use crate::fields::Event;

fn read<T: Event>(bytes: &[u8], options: &Options) -> Result<Events<T>, Vec<Fault>> {
    let text = decode(bytes, options).map_err(|fault| vec![fault])?;
    let mut builder = Builder::new(options);
    let start = text.trim_start();
    let read = match start.strip_prefix('[').map(str::trim_start) {
        Some(rest) if rest.starts_with(['{', ']']) => json::read_array(&text, &mut builder),
        _ if start.starts_with('{') => json::read_lines(&text, &mut builder),
        _ => delimited::read(&text, &mut builder),
    };
    builder.finish(read.err())
}

fn decode<'a>(bytes: &'a [u8], options: &Options) -> Result<Cow<'a, str>, Fault> {
    const FIX: &str = "save it as CSV UTF-8, or name its encoding, as in  --encoding windows-1252  or  --encoding utf-16le";
    match bytes {
        [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => {
            let cause = "the file is a workbook or a zip archive";
            return Err(Fault::new(cause, "save the sheet as CSV"));
        }
        [0x1f, 0x8b, ..] => return Err(Fault::new("the file is compressed", "run gunzip on it")),
        _ => {}
    }
    let text =
        foundation::text::decode_as(bytes, options.encoding.unwrap_or(foundation::text::UTF_8));
    let text = text.map_err(|error| {
        let cause = format!("the text is not in {}", error.encoding.name());
        Fault::new(cause, FIX).at(error.line)
    })?;
    match text.contains('\0') {
        true => Err(Fault::new(
            "the file has zero bytes, so it is not text in this encoding",
            FIX,
        )),
        false => Ok(text),
    }
}
