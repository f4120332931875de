//! Client identities, which the code calls `Origin`, and the rate limit on session registrations per client
//! identity.
//!
//! - A client identity is the holder of a certificate, or a local user that the gateway has
//!   identified. Otherwise it is an IPv4 address or the /64 network of an IPv6 address, since a
//!   host can choose the lower 64 bits freely.
//! - The limit is a token bucket per client identity. The number of buckets is bounded, and a
//!   bucket may be forgotten once it is full again.

use std::fmt::Display;
use std::net::IpAddr;

use foundation::token_bucket::TokenBucket;
use machine::ids::Time;
use rustc_hash::FxHashMap;

use crate::service::gateway::limits::{
    ORIGINS_MAX, REGISTER_EVERY_NS, REGISTERS_PER_CONNECTION, REGISTERS_PER_ORIGIN,
};
use crate::service::sessions::origins;

/// A client's name or source address, reduced to 32 bits ([`origins`]).
pub type Origin = u32;

/// Returns the identity of a client with this address. The result is never 0.
#[must_use]
pub(crate) fn origin_of(address: IpAddr) -> Origin {
    let folded = match address.to_canonical() {
        IpAddr::V4(address) => address.to_bits(),
        IpAddr::V6(address) => {
            let network = (address.to_bits() >> 64) as u64;
            // The top bit stays clear, so that the result cannot equal an identity that is derived from
            // a name.
            (network.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 33) as u32
        }
    };
    folded.max(1)
}

/// Returns the identity of a client that is known by its certificate or as a local user.
pub(super) fn origin_of_name(name: &impl Display) -> Origin {
    origins::of_gateway_client(machine::sender::hash_name(name))
}

/// The registration rate limiter of one gateway.
#[derive(Debug, Default)]
pub(crate) struct Allowances {
    buckets: FxHashMap<Origin, TokenBucket>,
}

impl Allowances {
    /// Returns whether the client identity may register one more session, and counts the registration if so.
    pub(crate) fn take(&mut self, origin: Origin, now: Time) -> bool {
        if self.buckets.len() >= ORIGINS_MAX {
            self.buckets.retain(|_, bucket| !bucket.is_full(now.0));
        }
        if self.buckets.len() >= ORIGINS_MAX && !self.buckets.contains_key(&origin) {
            return false;
        }
        let full = TokenBucket::of_time(REGISTERS_PER_ORIGIN * REGISTER_EVERY_NS);
        let bucket = self.buckets.entry(origin).or_insert(full);
        bucket.take(REGISTER_EVERY_NS, now.0).is_ok()
    }
}

const _: () = assert!(
    REGISTERS_PER_ORIGIN >= REGISTERS_PER_CONNECTION as u64,
    "one connection may have all that it may have"
);

#[cfg(test)]
mod tests {
    use machine::ids::Time;

    use super::{Allowances, origin_of};
    use crate::service::gateway::limits::{ORIGINS_MAX, REGISTER_EVERY_NS, REGISTERS_PER_ORIGIN};

    fn origin(address: &str) -> u32 {
        origin_of(address.parse().expect("an address"))
    }

    #[test]
    fn an_origin_is_an_address_or_a_network() {
        assert_eq!(origin("10.0.0.1"), origin("::ffff:10.0.0.1"));
        assert_ne!(origin("10.0.0.1"), origin("10.0.0.2"));
        assert_eq!(origin("2001:db8:1:2::1"), origin("2001:db8:1:2:ffff::9"));
        assert_ne!(origin("2001:db8:1:2::1"), origin("2001:db8:1:3::1"));
        assert_ne!(origin("0.0.0.0"), 0);
    }

    #[test]
    fn an_origin_has_its_burst_then_its_rate_and_nobody_elses() {
        let mut allowances = Allowances::default();
        let taken = |allowances: &mut Allowances, origin, now| {
            (0..10_000)
                .take_while(|_| allowances.take(origin, Time(now)))
                .count() as u64
        };
        assert_eq!(taken(&mut allowances, 1, 5), REGISTERS_PER_ORIGIN);
        assert_eq!(taken(&mut allowances, 2, 5), REGISTERS_PER_ORIGIN);
        assert_eq!(taken(&mut allowances, 1, 5 + REGISTER_EVERY_NS - 1), 0);
        assert_eq!(taken(&mut allowances, 1, 5 + 3 * REGISTER_EVERY_NS), 3);
        let later = 5 + 1000 * REGISTERS_PER_ORIGIN * REGISTER_EVERY_NS;
        assert_eq!(taken(&mut allowances, 1, later), REGISTERS_PER_ORIGIN);
    }

    #[test]
    fn what_is_remembered_of_origins_is_bounded() {
        let mut allowances = Allowances::default();
        let most = ORIGINS_MAX as u32;
        assert!((1..=most).all(|origin| allowances.take(origin, Time(0))));
        assert!(
            !allowances.take(most + 1, Time(0)),
            "more than are remembered"
        );
        assert!(allowances.take(most + 1, Time(REGISTER_EVERY_NS)));
    }
}
