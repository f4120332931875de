//! A caller's knowledge of how many cores a node has.
//!
//! Every handshake names the number. A core that cannot be reached may be gone, because its node has
//! restarted with fewer. The node then counts as having one core, until its core 0 tells the true number.

use raft::ids::Time;

use crate::config::CORES_MAX;

/// The time after a sign of life from one of a node's cores in which their number is not doubted.
const CERTAIN_NS: u64 = 200_000_000;

/// What is known of one node's cores.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KnownCores {
    named: u16,
    certain_until: Time,
    is_doubted: bool,
}

impl KnownCores {
    pub(crate) const fn of_layout(cores: u16) -> Self {
        Self {
            named: cores,
            certain_until: Time(0),
            is_doubted: false,
        }
    }

    /// Returns the number by which requests are routed.
    pub(crate) const fn count(self) -> u16 {
        if self.is_doubted { 1 } else { self.named }
    }

    /// Records that a connection works, whose handshake has named this number.
    pub(crate) fn confirm(&mut self, cores: u16, now: Time) {
        (self.named, self.is_doubted) = (cores.clamp(1, CORES_MAX), false);
        self.certain_until = now.plus(CERTAIN_NS);
    }

    /// Records that a core cannot be reached. If it is core 0, the other cores get their requests again.
    pub(crate) fn miss(&mut self, core: u16, now: Time) {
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
