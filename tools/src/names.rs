//! The names, such as `@alice`, that the command line has given for ids. Text for people shows them in place of
//! their ids, which are hashes of 39 digits. JSON and CSV always have the numbers.
//!
//! A process has one command line, so it has one table of names.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tables::{notation, numbers};

static GIVEN: Mutex<BTreeMap<u128, String>> = Mutex::new(BTreeMap::new());

fn given() -> MutexGuard<'static, BTreeMap<u128, String>> {
    GIVEN.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Parses a number, a UUID or a name, and remembers a name.
pub(crate) fn parse(text: &str) -> Option<u128> {
    let id = numbers::plain(text)?;
    if notation::name_in(text).is_some() {
        given().insert(id, text.to_owned());
    }
    Some(id)
}

/// Returns the name that was given for this id, with its `@`, and safe for a terminal.
pub(crate) fn of(id: u128) -> Option<String> {
    given().get(&id).map(|name| admin::words::printable(name))
}

/// Returns an id for people: its name if one was given, or else its number.
pub(crate) fn display_id(id: u128) -> String {
    of(id).unwrap_or_else(|| id.to_string())
}
