//! Limits each remote region to the rate in the map, because every event that it sends may become a
//! permanent row on disk.
//!
//! - Reservations and resolutions are limited separately, so that a region at its limit can still
//!   finish its payments.
//! - A query of states creates no rows. Queries have a limit of their own, and each counts as one.
//! - A request is admitted or refused as a unit. A larger request causes a longer pause after it.

use std::collections::BTreeMap;

use ledger::instruction::operation;
use ledger::transaction::Resolve;
use ledger::transfer::Transfer;
use raft::ids::Time;

/// One second in nanoseconds. The limit allows a burst of one second's worth of events.
const SECOND: u64 = 1_000_000_000;

/// The rate limiter. For each region and operation, it stores the time until which the allowance is
/// used up.
#[derive(Debug, Default)]
pub(super) struct Rates(BTreeMap<(u64, u8), Time>);

impl Rates {
    /// Returns whether a region may send a body of this many bytes now, and counts the body if so.
    pub(super) fn admits(&mut self, key: (u64, u8), bytes: usize, rate: u64, now: Time) -> bool {
        let rows = match key.1 {
            operation::RESERVE => bytes / size_of::<Transfer>(),
            operation::GET_TRANSACTION_STATES => 1,
            _ => bytes / size_of::<Resolve>(),
        };
        let used_until = self.0.entry(key).or_default();
        let is_free = *used_until <= now.plus(SECOND);
        if is_free {
            *used_until = (*used_until).max(now).plus(rows as u64 * SECOND / rate);
        }
        is_free
    }
}

#[test]
fn a_region_gets_its_rate_and_takes_none_from_others() {
    let (mut rates, flood) = (Rates::default(), (1, operation::RESERVE));
    let milliseconds = (0..10_000).map(|at| Time(at * 1_000_000));
    let taken = milliseconds.filter(|now| rates.admits(flood, 1_280, 100, *now));
    assert_eq!(
        taken.count(),
        110,
        "ten transfers each, and one second's worth ahead"
    );
    for other in [(2, operation::RESERVE), (1, operation::RESOLVE)] {
        assert!(rates.admits(other, 1_280, 100, Time(10 * SECOND)));
    }
    let query = (1, operation::GET_TRANSACTION_STATES);
    assert!((0..100).all(|_| rates.admits(query, 48_000, 100, Time(10 * SECOND))));
}
