//! Turns the dates and times of a query into the bounds of a period, with the same parser as the command-line tool.

use tables::instants::{self, Bound, TimeZone, TypedTime};

use crate::problem::{IMPLAUSIBLE, Problem, quoted};
use crate::records::BEFORE;

const EARLIEST: &str = "timestamp_min";
const LATEST: &str = "timestamp_max";

/// The times in one query, by parameter name. They are resolved only once the query's time zone is known.
#[derive(Default)]
pub(crate) struct Times {
    typed: Vec<(&'static str, TypedTime)>,
    zone: Option<TimeZone>,
}

/// Parses a bound of a period. `origin` is the bound's location in the request, for error messages.
pub(crate) fn parse(text: &str, origin: &str) -> Result<TypedTime, Problem> {
    let refuse = |cause: &str| {
        let text = quoted(text);
        IMPLAUSIBLE.because(format!(
            "{origin}: {text} {cause}; write 2026-06, 2026-06-30 or 2026-06-30T14:05:00Z, and in a query %2B for a plus sign"
        ))
    };
    // A plus sign that is not escaped arrives as a space, and `2026-06-30+02:00` would become two o'clock.
    if text.contains(' ') && instants::parse_bound(&text.replace(' ', "+")).is_ok() {
        return Err(refuse("has a space that may stand for a plus sign"));
    }
    instants::parse_bound(text).map_err(|_| refuse("is no month, date or time"))
}

/// Parses a date or a time from a body, and returns the last nanosecond that it covers.
pub(crate) fn end_of(text: &str, origin: &str) -> Result<u64, Problem> {
    resolve(&parse(text, origin)?, Bound::To, &TimeZone::UTC, origin)
}

/// Returns a bound in the form that the ledger's filters take, in which 0 means no bound.
fn resolve(typed: &TypedTime, bound: Bound, zone: &TimeZone, origin: &str) -> Result<u64, Problem> {
    // The API accepts no times relative to now, so the current time is not needed.
    match typed.bound(bound, zone, 0) {
        Ok(Some(0)) if bound != Bound::Since => Err(IMPLAUSIBLE.because(format!(
            "{origin}: the ledger has nothing before 1970; leave it out if there is no end"
        ))),
        Ok(time) => Ok(time.unwrap_or(0)),
        Err(cause) => Err(IMPLAUSIBLE.because(format!(
            "{origin}: {cause}; give the time with the offset that you mean"
        ))),
    }
}

impl Times {
    pub(crate) fn set_zone(&mut self, text: &str) -> Result<(), Problem> {
        // The local time zone is not allowed, because it would make the answer depend on the node.
        let zone = instants::parse_zone(text)
            .ok()
            .filter(|_| text.trim() != "local");
        self.zone = Some(zone.ok_or_else(|| {
            let fix = "give a name such as Europe/Berlin, or an offset with %2B for its plus sign";
            IMPLAUSIBLE.because(format!("time_zone is {}; {fix}", quoted(text)))
        })?);
        Ok(())
    }

    pub(crate) fn push(&mut self, name: &'static str, typed: TypedTime) -> Result<(), Problem> {
        self.typed.push((name, typed));
        match self.find(LATEST).and(self.find(BEFORE)) {
            Some(_) => Err(IMPLAUSIBLE.because(format!("give either {LATEST} or {BEFORE}"))),
            None => Ok(()),
        }
    }

    fn find(&self, name: &str) -> Option<&(&'static str, TypedTime)> {
        self.typed.iter().find(|(given, _)| *given == name)
    }

    /// Returns the value of a field that holds a time. An exclusive end becomes the value of `timestamp_max`.
    pub(crate) fn of(&self, field: &str, by_value_date: bool) -> Result<u64, Problem> {
        let found = match field {
            BEFORE => None,
            LATEST => self.find(LATEST).or(self.find(BEFORE)),
            _ => self.find(field),
        };
        let Some((name, typed)) = found else {
            return Ok(0);
        };
        let bound = match *name {
            EARLIEST => Bound::Since,
            BEFORE => Bound::Before,
            _ => Bound::To,
        };
        let zone = self.zone.clone().unwrap_or(TimeZone::UTC);
        match by_value_date {
            true => resolve(&typed.as_value_date(&zone, 0), bound, &zone, name),
            false => resolve(typed, bound, &zone, name),
        }
    }
}
