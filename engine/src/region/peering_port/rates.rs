//! Keeps each region to the map's rate: whatever it sends may become a row on the disk, for ever.
//!
//! - Reservations and resolutions count separately, so that a region at its limit can still end its payments.
//! - A request is taken whole, and a larger one is followed by a longer pause.

use std::collections::BTreeMap;

use ledger::instruction::operation;
use ledger::transaction::Resolve;
use ledger::transfer::Transfer;
use raft::ids::Time;

/// Also the time for which an unused rate is saved up.
const SECOND: u64 = 1_000_000_000;

/// By region and operation: the time until which its rate is used up.
#[derive(Debug, Default)]
pub(super) struct Rates(BTreeMap<(usize, u8), Time>);

impl Rates {
    /// Whether a region may send a body of this many bytes now; if so, it is counted.
    pub(super) fn admits(&mut self, key: (usize, u8), bytes: usize, rate: u64, now: Time) -> bool {
        let rows = match key.1 {
            operation::RESERVE => bytes / size_of::<Transfer>(),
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
}
