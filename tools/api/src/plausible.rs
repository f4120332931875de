//! Refuses the values that the ledger would accept, but that the caller cannot have intended: a time in
//! the wrong unit, a filter that the ledger would ignore, or one that can select nothing.

use ledger::limits::TIMESTAMP_MAX;
use ledger::transfer::Transfer;
use tables::fault::Fault;
use tables::plausibility;
use zerocopy::FromBytes;

use crate::problem::{IMPLAUSIBLE, Problem};
use crate::records::{BEFORE, NEW_TRANSFER, Record};

/// Timestamps below this are accepted, because some imported histories use a row counter as their
/// timestamp. Any date or time of this century is larger, whatever its unit.
const COUNTED_MAX: u64 = 10_000_000;
const SECOND: u128 = 1_000_000_000;

pub(crate) fn explained(fault: &Fault) -> String {
    format!("{}; {}", fault.cause, fault.fix)
}

fn of_timestamp(value: u128) -> Option<Fault> {
    plausibility::of_timestamp(value as u64).filter(|_| value >= COUNTED_MAX.into())
}

/// Checks a parameter of a filter that the request has given.
pub(crate) fn check_parameter(name: &str, value: u128) -> Result<(), Problem> {
    let cause = match (name, value) {
        ("ledger" | "code" | "user_data_128" | "user_data_64" | "user_data_32" | "amount_max", 0) => {
            Some("the ledger takes 0 for no condition, and would select every row; leave the parameter out if that is meant".to_owned())
        }
        ("timestamp" | "timestamp_min" | "timestamp_max" | BEFORE | "value_date", _) if value > TIMESTAMP_MAX.into() => {
            Some(format!("{value} is beyond the last timestamp, which is {TIMESTAMP_MAX}; leave the parameter out"))
        }
        ("timestamp" | "timestamp_min", _) => of_timestamp(value).as_ref().map(explained),
        ("timestamp_max" | BEFORE | "value_date", _) => plausibility::of_timestamp(value as u64).as_ref().map(explained),
        ("interval", 1..SECOND) => {
            Some(format!("{value} nanoseconds are less than a second; a day is {}", 86_400 * SECOND))
        }
        _ => None,
    };
    cause.map_or(Ok(()), |cause| {
        Err(IMPLAUSIBLE.because(format!("{name}: {cause}")))
    })
}

/// Checks that a whole filter can select something.
pub(crate) fn check_filter(of: &Record, filter: &[u8]) -> Result<(), Problem> {
    let value = |name: &str| of.value(name, filter);
    // Allow some slack. A client that pages without cursors starts just after its last row, and that start may be one
    // past the end of its range.
    let is_empty = |min, max, slack| {
        value(min)
            .zip(value(max))
            .is_some_and(|(min, max)| max != 0 && min.saturating_sub(slack) > max)
    };
    let cause = match value("account_id") {
        Some(0 | u128::MAX) => "no account can have this id; use one from 1 to 2^128 - 2",
        _ if is_empty("timestamp_min", "timestamp_max", 1) => {
            "timestamp_min is later than timestamp_max; swap them, and check their units"
        }
        _ if is_empty("amount_min", "amount_max", 0) => "amount_min is above amount_max; swap them",
        _ if [value("debits"), value("credits")] == [Some(0); 2] => {
            "debits and credits are both false; leave one of them out"
        }
        _ => return Ok(()),
    };
    Err(IMPLAUSIBLE.because(cause))
}

/// Checks the elements of a body.
pub(crate) fn check_list(of: &Record, records: &[u8]) -> Result<(), Problem> {
    let (time, has_transfers) = (of.field("timestamp"), of.name == NEW_TRANSFER.name);
    for (index, record) in records.chunks_exact(of.bytes).enumerate() {
        let transfer = Transfer::ref_from_bytes(record)
            .ok()
            .filter(|_| has_transfers);
        let fault = transfer.and_then(plausibility::of_transfer);
        if let Some(fault) = fault.or_else(|| of_timestamp(time?.get(record))) {
            let field = fault.column.unwrap_or_default();
            return Err(IMPLAUSIBLE.because(format!("/{index}/{field}: {}", explained(&fault))));
        }
    }
    Ok(())
}
