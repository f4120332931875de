//! Turns the times on the command line of `quorate account balance` into timestamps, and chooses the time
//! zone in which periods are cut and times are shown.

use jiff::tz::TimeZone;

use super::Arguments;
use crate::catalogue::usage;
use crate::failure::Failure;
use crate::instants::{Bound, TimeSpan, TypedTime, display_local, display_zone};

/// The times that a command queries. Both ends of a range are included.
pub(super) struct Times {
    pub(super) zone: TimeZone,
    /// The time of the balances, or `None` for the current ones.
    pub(super) at: Option<u64>,
    pub(super) first: Option<u64>,
    pub(super) last: Option<u64>,
}

impl Times {
    /// Rejects a time in the future, and a range that ends before it begins.
    pub(super) fn of(arguments: &Arguments, now: u64) -> Result<Self, Failure> {
        let usual = arguments.time_zone.clone().unwrap_or(TimeZone::UTC);
        let at = (arguments.at.as_ref()).map(|at| span_of("--at", at, &usual, now));
        let at = at.transpose()?;
        let typed = [&arguments.since, &arguments.to, &arguments.before].map(Option::clone);
        let (first, last) = period_of(&typed, &usual, now)?;
        let ends = [first.or(last), last.or(first)].map(|end| end.unwrap_or(now).min(now));
        let zone = zone(arguments, &usual, ends)?;
        let shown = |instant| display_local(instant, &zone);
        for (flag, first) in [("--at", at.map(|at| at.first)), ("--since", first)] {
            if let Some(first) = first.filter(|first| *first > now) {
                let (then, now) = (shown(first), shown(now));
                let cause = format!("{then} is in the future: this machine's clock says {now}");
                return Err(Failure::new(&usage::VALUES_CONTRADICT, cause, flag)
                    .with_fix(vec![format!("give {flag} a time in the past")]));
            }
        }
        // For a day or month that has not ended yet, show the current balances.
        let at = at.map(|at| at.last).filter(|last| *last < now);
        Ok(Self {
            zone,
            at,
            first,
            last,
        })
    }
}

/// Returns the interval that a flag's value covers. `usual` is the zone of a time that names none.
pub(crate) fn span_of(
    flag: &str,
    typed: &TypedTime,
    usual: &TimeZone,
    now: u64,
) -> Result<TimeSpan, Failure> {
    typed
        .resolve(usual, now)
        .map_err(|cause| unclear(cause, flag))
}

fn unclear(cause: String, flag: &str) -> Failure {
    let fix = "give the time with the offset that you mean, as in 2026-10-25T02:30+02:00";
    Failure::new(&usage::COMMAND_LINE, cause, flag).with_fix(vec![fix.to_owned()])
}

/// Returns the first and the last nanosecond of the period that the values of `--since`, `--to` and `--before`
/// describe. Rejects a period that ends before it begins.
pub(crate) fn period_of(
    typed: &[Option<TypedTime>; 3],
    usual: &TimeZone,
    now: u64,
) -> Result<(Option<u64>, Option<u64>), Failure> {
    let resolve = |flag: &str, typed: &Option<TypedTime>, bound| match typed {
        Some(typed) => (typed.bound(bound, usual, now)).map_err(|cause| unclear(cause, flag)),
        None => Ok(None),
    };
    let [since, to, before] = typed;
    let first = resolve("--since", since, Bound::Since)?;
    let (last, flags) = match before {
        Some(_) => (
            resolve("--before", before, Bound::Before)?,
            "--since and --before",
        ),
        None => (resolve("--to", to, Bound::To)?, "--since and --to"),
    };
    if let Some((first, last)) = first.zip(last).filter(|(first, last)| first > last) {
        let zone = since.as_ref().and_then(|since| since.zone(usual));
        let [first, last] = [first, last].map(|time| display_local(time, zone.unwrap_or(usual)));
        let cause = format!("the period begins at {first} and ends before that, at {last}");
        return Err(Failure::new(&usage::VALUES_CONTRADICT, cause, flags));
    }
    Ok((first, last))
}

/// Returns the zone of `--time-zone`, or else the zone of the times on the command line. If those times have two zones
/// that would give different periods, the user has to choose one.
fn zone(arguments: &Arguments, usual: &TimeZone, ends: [u64; 2]) -> Result<TimeZone, Failure> {
    if arguments.time_zone.is_some() {
        return Ok(usual.clone());
    }
    let typed = [
        &arguments.at,
        &arguments.since,
        &arguments.to,
        &arguments.before,
    ];
    let mut zones = typed
        .into_iter()
        .flatten()
        .filter_map(|typed| typed.zone(usual));
    let one = zones.next().unwrap_or(usual);
    if let Some((other, every)) = zones.next().zip(arguments.every)
        && !every.agrees(one, other, ends)
    {
        let (one, other) = (display_zone(one), display_zone(other));
        let cause = format!("the range begins in {one} and ends in {other}, whose periods differ");
        let fix = "name the zone of the periods, as in  --time-zone Europe/Berlin".to_owned();
        return Err(Failure::new(&usage::VALUES_CONTRADICT, cause, "--every").with_fix(vec![fix]));
    }
    Ok(one.clone())
}
