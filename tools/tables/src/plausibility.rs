//! Finds the values that the ledger would accept, although they are almost certainly in another unit.

use std::ops::Range;

use ledger::transfer::{Transfer, TransferFlags};

use crate::fault::Fault;

/// The lowest timestamp that is accepted as nanoseconds, which lies in 1973. Today's time in any
/// coarser unit is below it.
pub const TIMESTAMP_MIN: u64 = 100_000_000_000_000_000;

/// Timeouts in this range are probably Unix times, from 2001 to 2096, and not durations.
const POINTS_IN_TIME: Range<u32> = 1_000_000_000..4_000_000_000;

/// Returns an error for a timestamp that is too small to be in nanoseconds. 0 stands for no time.
#[must_use]
pub fn of_timestamp(timestamp: u64) -> Option<Fault> {
    (1..TIMESTAMP_MIN).contains(&timestamp).then(|| {
        let cause = format!("{timestamp} is a time before 1974, because timestamps count nanoseconds");
        let fix = "give nanoseconds since 1970, which have 19 digits; multiply seconds by 10^9, and milliseconds by 10^6";
        Fault::new(cause, fix).in_column("timestamp")
    })
}

/// Returns the fault of a transfer's amount or timeout.
#[must_use]
pub fn of_transfer(transfer: &Transfer) -> Option<Fault> {
    let is_capped = (transfer.flags()).has(TransferFlags::BALANCING | TransferFlags::RESOLVING);
    if transfer.amount == u128::MAX && !is_capped {
        let cause = "max would move 2^128 - 1 units, because no flag limits it";
        let fix = "give the amount, or add the flag balancing_debit or balancing_credit";
        return Some(Fault::new(cause, fix).in_column("amount"));
    }
    let timeout = transfer.timeout.get();
    POINTS_IN_TIME.contains(&timeout).then(|| {
        let cause =
            format!("{timeout} seconds are more than 30 years, and look like a point in time");
        Fault::new(cause, "give the seconds from now, or 0 for never").in_column("timeout")
    })
}
