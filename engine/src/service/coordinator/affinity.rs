//! Client affinity: decides whether a follower's gateway serves a request or leaves it to the
//! leader's gateway.
//!
//! A TigerBeetle client sends each request to the address that it believes to be the leader's, and
//! to one other. A follower's gateway normally ignores its copy. But if the client lists only this
//! gateway, or lists the gateways in a different order than the layout, the leader's gateway may
//! get nothing. The client would then wait for its retry timer, half a second or more, on every
//! request.
//!
//! - Evidence that a client depends on this gateway: the client repeated a request or did not know the leader, or its
//!   write was first executed through this gateway.
//! - Evidence against: another gateway executed its write first, or its request numbers have gaps
//!   here.
//! - Serving a request at both gateways is harmless, because it is executed only once.

use machine::ids::Time;
use rustc_hash::FxHashMap;

use crate::service::gateway::limits;

/// The affinity score of a client that is known to depend on this gateway.
///
/// Each sign that another gateway serves the client subtracts 1. At 0, the client's requests are left to the leader's
/// gateway.
const SURE: u8 = 8;
/// The initial affinity score of a client that did not know the leader.
const PERHAPS: u8 = 2;

#[derive(Clone, Copy, Debug)]
struct Way {
    /// The number of the newest request seen here. `since` is the time of its first arrival.
    number: u32,
    since: Time,
    /// The affinity score. While it is above 0, this gateway serves the client's requests.
    alone: u8,
}

/// The affinity of each client to this gateway.
#[derive(Debug, Default)]
pub(super) struct Affinities {
    of: FxHashMap<u128, Way>,
}

impl Affinities {
    /// Records a request from a client that knows the leader, and returns whether this gateway
    /// should serve it.
    pub(super) fn comes_alone(&mut self, client: u128, number: u32, now: Time) -> bool {
        let way = self.way(client, number, now);
        if way.number == number {
            if now.since(way.since) >= limits::SECOND_TIME_NS {
                way.alone = SURE;
            }
            return way.alone > 0;
        }
        if number > way.number.saturating_add(1) {
            way.alone = way.alone.saturating_sub(1);
        }
        (way.number, way.since) = (number, now);
        way.alone > 0
    }

    /// Records that this gateway serves a request from a client that did not know the leader.
    pub(super) fn was_lost(&mut self, client: u128, number: u32, now: Time) {
        let way = self.way(client, number, now);
        (way.number, way.since) = (number, now);
        way.alone = way.alone.max(PERHAPS);
    }

    /// Records the outcome of a write that was served here. `is_first` is false if it had already
    /// been executed through another gateway.
    pub(super) fn carried_out(&mut self, client: u128, is_first: bool) {
        if let Some(way) = self.of.get_mut(&client) {
            way.alone = if is_first {
                SURE
            } else {
                way.alone.saturating_sub(1)
            };
        }
    }

    /// Returns whether the client seems to use only this gateway.
    pub(super) fn is_alone(&self, client: u128) -> bool {
        self.of.get(&client).is_some_and(|way| way.alone > 0)
    }

    fn way(&mut self, client: u128, number: u32, now: Time) -> &mut Way {
        if self.of.len() >= limits::KNOWN_MAX && !self.of.contains_key(&client) {
            self.of.clear();
        }
        self.of.entry(client).or_insert(Way {
            number,
            since: now,
            alone: 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: u64 = 1_000_000;

    #[test]
    fn who_had_to_ask_twice_is_served_at_once_from_then_on() {
        let mut affinities = Affinities::default();
        let at = Time(1).plus(limits::SECOND_TIME_NS);
        assert!(!affinities.comes_alone(7, 1, Time(1)));
        assert!(!affinities.comes_alone(7, 1, Time(2)), "a copy under way");
        assert!(affinities.comes_alone(7, 1, at));
        for number in 2..1000 {
            assert!(affinities.comes_alone(7, number, at));
            affinities.carried_out(7, true);
        }
        assert!(!affinities.comes_alone(8, 1, at), "another client");
    }

    #[test]
    fn who_did_not_know_the_leader_never_has_to_ask_twice() {
        let mut affinities = Affinities::default();
        affinities.was_lost(7, 0, Time(1));
        for number in 1..100 {
            // A read does not reveal which gateway served it first, so the affinity stays.
            assert!(affinities.comes_alone(7, number, Time(1).plus(MILLISECOND)));
        }
    }

    #[test]
    fn who_is_served_by_the_leader_is_soon_left_to_it() {
        let mut affinities = Affinities::default();
        affinities.was_lost(7, 0, Time(1));
        let writes = (1..100).take_while(|&number| {
            let taken_up = affinities.comes_alone(7, number, Time(1));
            affinities.carried_out(7, false);
            taken_up
        });
        assert_eq!(writes.count(), usize::from(PERHAPS));
        affinities.was_lost(8, 0, Time(1));
        let every_other = (1..50).map(|number| 2 * number);
        let reads = every_other.take_while(|&number| affinities.comes_alone(8, number, Time(1)));
        assert!(reads.count() < usize::from(PERHAPS));
    }
}
