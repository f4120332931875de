//! Reads accounts and transfers from CSV and JSON, as people and spreadsheets save them.
//!
//! - The whole file is checked before anything is booked, and a single *fault* (an error in its content) causes the
//!   whole file to be refused. The file is read in parts, in as many passes as needed, so it need not fit into memory.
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
pub mod repeats;
pub mod spreadsheet;
mod text;
pub mod units;

use std::io::Read;

use crate::events::{Builder, Events, Options, Parts, Remarks};
use crate::fault::Fault;
use crate::fields::Event;
use crate::repeats::IdHashes;
use crate::text::{PIECE_BYTES, Text};

fn read_parts<T: Event>(
    input: &mut dyn Read,
    options: &Options,
    each: Parts<'_, T>,
) -> Result<Remarks, Vec<Fault>> {
    read_pieces(input, PIECE_BYTES, options, each)
}

fn read_pieces<T: Event>(
    input: &mut dyn Read,
    piece_bytes: usize,
    options: &Options,
    each: Parts<'_, T>,
) -> Result<Remarks, Vec<Fault>> {
    let mut text = Text::open(input, options, piece_bytes).map_err(|fault| vec![fault])?;
    // The first two characters that are not white space decide the format.
    let shows_format = |text: &str| {
        text.chars()
            .filter(|one| !one.is_whitespace())
            .nth(1)
            .is_some()
    };
    text.extend_until(shows_format)
        .map_err(|fault| vec![fault])?;
    let mut builder = Builder::new(options, each);
    let start = text.rest().trim_start();
    let read = match start.strip_prefix('[').map(str::trim_start) {
        Some(rest) if rest.starts_with(['{', ']']) => json::read_array(text, &mut builder),
        _ if start.starts_with('{') => json::read_lines(text, &mut builder),
        _ => delimited::read(text, &mut builder),
    };
    builder.finish(read.err())
}

/// Reads a whole file, decoding it in pieces of this size. It joins the parts, and checks that no id is repeated.
fn read_whole<T: Event>(
    mut bytes: &[u8],
    piece_bytes: usize,
    options: &Options,
) -> Result<Events<T>, Vec<Fault>> {
    let mut events = Events::<T>::default();
    let remarks = read_pieces(&mut bytes, piece_bytes, options, &mut |part| {
        events.append(part);
        true
    })?;
    events.remarks = remarks;
    if !T::IS_LIST {
        let mut hashes = IdHashes::default();
        events.all.iter().for_each(|event| hashes.add(event.id()));
        let mut suspects = hashes.suspects();
        for (event, line) in events.all.iter().zip(&events.lines) {
            suspects
                .check(event.id(), *line)
                .map_err(|fault| vec![fault])?;
        }
    }
    Ok(events)
}
