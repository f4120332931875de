//! Limits each remote region to the rate that the map of regions sets, because every event that a
//! region sends may become a permanent row on disk.
//!
//! - Reservations and resolutions are limited separately, so that a region at its limit can still
//!   finish its payments.
//! - A query for the states of transactions creates no rows. Queries have a separate limit, and each
//!   counts as one event.
//! - A request is admitted or refused as a unit. A request is *large* if it uses more than one second's allowance. The
//!   pause that follows a large request delays only further large ones, so that large requests cannot starve single
//!   payments.

use std::collections::BTreeMap;

use foundation::token_bucket::TokenBucket;
use ledger::instruction::operation;
use ledger::transaction::Resolve;
use ledger::transfer::Transfer;
use machine::ids::Time;

/// One second in nanoseconds. The limit allows a burst of one second's worth of events.
const SECOND: u64 = 1_000_000_000;

/// The rate limiter. For each region and operation, it has two token buckets: one for all requests, and one for the
/// requests that are not large.
#[derive(Debug, Default)]
pub(super) struct Rates(BTreeMap<(u64, u8), [TokenBucket; 2]>);

impl Rates {
    /// Returns whether a region may send a body of this many bytes now, and counts the body if so.
    pub(super) fn admits(&mut self, key: (u64, u8), bytes: usize, rate: u64, now: Time) -> bool {
        let rows = match key.1 {
            operation::RESERVE => bytes / size_of::<Transfer>(),
            operation::GET_TRANSACTION_STATES => 1,
            _ => bytes / size_of::<Resolve>(),
        };
        let full = [TokenBucket::of_time(SECOND); 2];
        let [all, small] = self.0.entry(key).or_insert(full);
        let cost = rows as u64 * SECOND / rate;
        let is_large = cost > SECOND;
        let is_free = if is_large { &mut *all } else { &mut *small }.available(now.0) >= 0;
        if is_free {
            all.spend(cost, now.0);
            small.spend(if is_large { 0 } else { cost }, now.0);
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

#[test]
fn a_large_request_delays_only_other_large_ones() {
    let (mut rates, key) = (Rates::default(), (1, operation::RESERVE));
    let mut admits = |rows: usize, second| rates.admits(key, rows * 128, 20, Time(second * SECOND));
    assert!(admits(400, 0));
    assert!((0..10).all(|second| admits(10, second) && !admits(400, second)));
    // The large request causes a pause of 20 s. The small ones add 5 s, and the burst saves 1 s.
    assert!(!admits(400, 23) && admits(400, 24));
}
