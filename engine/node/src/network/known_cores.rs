//! Tracks how many cores a remote node has, for clients and gateways.
//!
//! Every handshake reports the node's number of cores. An unreachable core may no longer exist, because
//! its node may have restarted with fewer cores. The node then counts as having one core, until its
//! core 0 reports the true number.

use machine::ids::Time;

use crate::config::CORES_MAX;

/// After a connection to a node has worked, failed connections to its other cores are ignored for this
/// many nanoseconds.
const CERTAIN_NS: u64 = 200_000_000;

/// Tracks how many cores a remote node has, so that a client can send each request to the right port.
#[derive(Clone, Copy, Debug)]
pub struct KnownCores {
    named: u16,
    certain_until: Time,
    is_doubted: bool,
}

impl KnownCores {
    /// Assumes that the node has the layout's number of cores.
    pub const fn of_layout(cores: u16) -> Self {
        Self {
            named: cores,
            certain_until: Time(0),
            is_doubted: false,
        }
    }

    /// Returns the number of cores that the caller must assume when it routes a request.
    pub const fn count(self) -> u16 {
        if self.is_doubted { 1 } else { self.named }
    }

    /// Records that a connection to the node works, and that its handshake reported `cores` cores.
    pub fn confirm(&mut self, cores: u16, now: Time) {
        (self.named, self.is_doubted) = (cores.clamp(1, CORES_MAX), false);
        self.certain_until = now.plus(CERTAIN_NS);
    }

    /// Records that a core cannot be reached. If that core is core 0, routing returns to the number of cores that the
    /// node last reported.
    pub fn miss(&mut self, core: u16, now: Time) {
        self.is_doubted = core > 0 && now >= self.certain_until;
    }
}

#[test]
fn one_unreachable_core_does_not_take_the_requests_of_the_others() {
    let mut known = KnownCores::of_layout(4);
    known.miss(3, Time(1));
    assert_eq!(known.count(), 1);
    known.miss(0, Time(2));
    assert_eq!(known.count(), 4, "core 0 cannot tell the number");
    known.confirm(3, Time(3));
    known.miss(2, Time(4));
    assert_eq!(known.count(), 3, "another core has just answered");
    known.miss(2, Time(3 + CERTAIN_NS));
    assert_eq!(known.count(), 1);
}
