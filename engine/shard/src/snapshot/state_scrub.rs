//! Scrubs the state machines' states in memory, to find damage in rows that no log entry touches.

use machine::ids::Time;

use crate::group::replica::Replica;
use crate::turn::reply::Replies;

/// The bytes that a core verifies at one heartbeat. That is the size of 2,048 accounts.
const HEARTBEAT_BYTES: usize = 256 << 10;
/// The fixed cost that is charged for each replica, in bytes, in addition to the state that is
/// verified.
const VISIT_BYTES: usize = 256;
/// The minimum time in nanoseconds between the beginnings of two passes over a core's replicas.
const PASS_NS: u64 = 1_000_000_000;

/// One shard's progress in its present pass of verifying the states in memory.
#[derive(Debug, Default)]
pub(crate) struct StateScrub {
    slot: usize,
    next_pass: Time,
}

impl StateScrub {
    /// Lets the next state machines verify a part of their states against their checksums. Call it
    /// with every heartbeat.
    pub(crate) fn advance(&mut self, replicas: &mut [Replica], replies: &mut Replies, now: Time) {
        if self.slot >= replicas.len() && now >= self.next_pass {
            (self.slot, self.next_pass) = (0, now.plus(PASS_NS));
        }
        let mut budget = HEARTBEAT_BYTES;
        while let Some(replica) = replicas.get_mut(self.slot).filter(|_| budget > 0) {
            let has_ended = replica.is_void || replica.machine.hooks_mut().scrub(&mut budget);
            replies.look_for_damage(replica);
            self.slot += usize::from(has_ended);
            budget = budget.saturating_sub(VISIT_BYTES);
        }
    }
}
