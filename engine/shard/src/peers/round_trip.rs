//! Measures round-trip times from the timestamps that heartbeats echo, and derives the election
//! timeout from them.
//!
//! - Only the shortest round trip of each measuring window counts, so a burst of load or a stalled
//!   link does not delay the next election.
//! - The election timeout is never below the configured one.

use machine::ids::Time;
use net::envelope::Heartbeat;

const WINDOW_NS: u64 = 2_000_000_000;
/// The length of the election timeout, measured in round trips.
const ROUND_TRIPS: u64 = 10;
/// The maximum factor by which the election timeout may exceed the configured one.
const GROWTH_MAX: u64 = 8;

/// The round-trip measurement for one peer.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RoundTrip {
    /// The start of the current measuring window, and the shortest round trip in it.
    window: Option<(Time, u64)>,
    shortest: Option<u64>,
}

impl RoundTrip {
    pub(crate) fn hear(&mut self, heartbeat: &Heartbeat, now: Time) {
        let back_at = heartbeat.echo.saturating_add(heartbeat.echo_delay);
        // Ignore an echo that implies a negative round trip, but tolerate an error of 1% in
        // `echo_delay`. The peer's clock measured that delay, and its drift can exceed a short round
        // trip.
        if heartbeat.echo == 0 || back_at - heartbeat.echo_delay / 100 > now.0 {
            return;
        }
        let trip = now.0.saturating_sub(back_at);
        let (since, least) = self.window.get_or_insert((now, trip));
        *least = trip.min(*least);
        if now.since(*since) >= WINDOW_NS {
            self.shortest = Some(*least);
            self.window = None;
        }
    }

    /// Returns the shortest round trip of the last complete measuring window, in nanoseconds.
    pub(crate) const fn shortest(&self) -> Option<u64> {
        self.shortest
    }
}

/// Returns the election timeout for a node with these round-trip times to its peers. The farthest
/// peer that is needed for a majority decides, so a single distant node lengthens only its own
/// timeout.
pub(crate) fn election_timeout(configured: u64, trips: impl Iterator<Item = u64>) -> u64 {
    let mut trips = Vec::from_iter(trips);
    trips.sort_unstable();
    let trip = trips[..trips.len().div_ceil(2)]
        .last()
        .copied()
        .unwrap_or(0);
    let wanted = trip
        .saturating_mul(ROUND_TRIPS)
        .min(GROWTH_MAX * configured);
    // Round up to quarters of the configured timeout, so that the result does not change with every
    // measurement.
    configured
        + wanted
            .saturating_sub(configured)
            .next_multiple_of(configured.div_ceil(4).max(1))
}

#[test]
fn timeouts_grow_with_the_way_to_a_majority_and_never_shrink() {
    let of = |trips: &[u64]| election_timeout(1_000, trips.iter().copied());
    assert_eq!([of(&[]), of(&[1, 2]), of(&[1, 900])], [1_000; 3]);
    assert_eq!(of(&[300, 140]), 1_500);
    assert_eq!(of(&[1, 200, 300, 400]), 2_000);
    assert_eq!(of(&[u64::MAX]), 8_000);
}
