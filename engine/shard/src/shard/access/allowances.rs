//! Limits the rate at which each *holder* (the user or service that a certificate identifies) may use shared resources.
//!
//! Each holder has a token bucket for each rate. A bucket that has refilled completely may be dropped from memory.

use std::collections::BTreeMap;

use foundation::token_bucket::TokenBucket;
use machine::ids::Time;
use net::tls::name::Holder;

const SECOND: u64 = 1_000_000_000;

/// The capacity and the refill rate of a token bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rate {
    pub(crate) burst: u64,
    pub(crate) per_second: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Allowances(BTreeMap<(Holder, Rate), TokenBucket>);

impl Allowances {
    /// Takes a token from the holder's bucket. Returns false if it has none.
    pub(crate) fn take(&mut self, holder: Holder, rate: Rate, now: Time) -> bool {
        if !self.0.contains_key(&(holder, rate)) {
            self.0.retain(|_, bucket| !bucket.is_full(now.0));
        }
        let cost_ns = SECOND / rate.per_second;
        let full = TokenBucket::of_time(rate.burst * cost_ns);
        let bucket = self.0.entry((holder, rate)).or_insert(full);
        bucket.take(cost_ns, now.0).is_ok()
    }
}

#[test]
fn a_holder_has_its_burst_then_its_rate_and_nobody_elses() {
    let (mut allowances, burst, per_second) = (Allowances::default(), 50, 10);
    let mut taken = |node, seconds: u64| {
        let (holder, rate) = (Holder::Node(node), Rate { burst, per_second });
        let takes = |_: &u32| allowances.take(holder, rate, Time(seconds * SECOND));
        ((0..1_000).take_while(takes).count(), allowances.0.len())
    };
    assert_eq!([taken(1, 0), taken(2, 0)], [(50, 1), (50, 2)]);
    assert_eq!([taken(1, 2), taken(3, 60)], [(20, 2), (50, 1)]);
}
