//! Chooses a decision cluster and a message path for the payments to each of the other regions.
//!
//! ```text
//! long path:  payer -> payee -> payer -> decider -> payer
//! shortcut:   payer -> payee -> decider -> payer
//! ```
//!
//! On the *shortcut* the payee sends its [vote](crate::votes) straight to the decider. The payer's
//! region must then hand the decision over before the decider has answered, so the payment cannot fail
//! over to another decider.

use std::collections::BTreeMap;

/// A route must save at least this much time to replace a simpler route, or a route whose decider the region prefers.
/// Noise in the measurements therefore changes no route.
const GAIN_NS: u64 = 10_000_000;

/// The route of the payments to each region, by the lower 32 bits of its cluster's number.
pub type Routes = BTreeMap<u32, Route>;

/// The way in which the payments to one region are decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Route {
    /// The address of the deciding group.
    pub decider: u64,
    /// True if the payee sends its vote straight to the decider.
    pub is_shortcut: bool,
}

/// The measured latencies of another cluster, as seen from the payer's region, in nanoseconds.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Visit {
    /// The round trip to its peering port.
    pub round_trip_ns: u64,
    /// The time that the cluster takes for a commit.
    pub commit_ns: u64,
}

impl Visit {
    /// Creates a value from the two measured times.
    #[must_use]
    pub const fn new(round_trip_ns: u64, commit_ns: u64) -> Self {
        Self {
            round_trip_ns,
            commit_ns,
        }
    }

    const fn total_ns(self) -> u64 {
        self.round_trip_ns.saturating_add(self.commit_ns)
    }
}

impl Route {
    /// Creates a route through this deciding group.
    #[must_use]
    pub const fn new(decider: u64, is_shortcut: bool) -> Self {
        Self {
            decider,
            is_shortcut,
        }
    }

    /// Returns the fastest route to a payee. `deciders` lists the decision clusters in the region's order of
    /// preference. Each comes with its address and with its round-trip time to the payee.
    pub fn fastest(
        payee: Visit,
        deciders: impl Iterator<Item = (u64, Visit, u64)>,
    ) -> Option<Self> {
        let routes = deciders.flat_map(|(address, decider, between_ns)| {
            let reserving_ns = payee.total_ns().max(decider.total_ns());
            let trips = [payee.round_trip_ns, between_ns, decider.round_trip_ns];
            let legs = trips.map(|trip| trip / 2).into_iter();
            let short_ns = legs.chain([payee.commit_ns, decider.commit_ns]);
            [
                (
                    Self::new(address, false),
                    reserving_ns.saturating_add(decider.total_ns()),
                ),
                (
                    Self::new(address, true),
                    short_ns.fold(0, u64::saturating_add),
                ),
            ]
        });
        let better = |best: (Self, u64), next: (Self, u64)| match best.1.saturating_sub(next.1) {
            GAIN_NS.. => next,
            _ => best,
        };
        routes.reduce(better).map(|(route, _)| route)
    }
}

#[test]
fn only_a_clear_gain_takes_the_shortcut_or_a_later_decider() {
    let visit = |trip: u64, commit: u64| Visit::new(trip * 1_000_000, commit * 1_000_000);
    let fastest = |payee, deciders: &[(u64, u64, u64)]| {
        let all = (1..).zip(deciders);
        let all = all.map(|(address, one)| (address, visit(one.0, one.1), one.2 * 1_000_000));
        Route::fastest(visit(payee, 0), all).map(|route| (route.decider, route.is_shortcut))
    };
    assert_eq!(fastest(1, &[(1, 1, 1), (0, 0, 0)]), Some((1, false)));
    assert_eq!(fastest(300, &[(100, 50, 250)]), Some((1, true)));
    assert_eq!(fastest(300, &[(100, 50, 400)]), Some((1, false)));
    assert_eq!(
        fastest(300, &[(100, 50, 400), (150, 50, 150)]),
        Some((2, true))
    );
    assert_eq!(fastest(300, &[]), None);
}
