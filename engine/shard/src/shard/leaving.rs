//! Graceful shutdown, in which a core transfers its leaderships and takes snapshots before it stops.
//!
//! Clients then wait for a few round trips instead of an election timeout, and the next start replays
//! only the entries that arrived during the snapshots.
//!
//! - The core gives up the transfers after two election timeouts, or if no node can take over.
//! - Its peers learn immediately that it is stopping, so nodes that stop at the same time transfer
//!   nothing to each other.
//! - After the transfers, the core keeps running for a moment to redirect its clients to the new
//!   leaders.
//! - The snapshots only save time, because the log has every entry. The core gives them up if they take
//!   long, or at the first failure.

use machine::ids::Time;
use raft::effects::Role;

use crate::group::Groups;
use crate::peers::balance::successor;
use crate::shard::shared_state::SharedState;
use crate::snapshot::maintenance::Maintenance;
use crate::turn::persist::Persisted;
use crate::turn::reply::Status;
use crate::turn::{Turn, decide};

/// The interval at which a stopping core checks whether its leaderships were taken over, in
/// nanoseconds.
const LOOK_NS: u64 = 5_000_000;
/// The time for which a stopping core keeps redirecting clients to the new leaders, in nanoseconds.
const STAY_NS: u64 = 100_000_000;
/// The longest time for which a stopping core waits for its snapshots, in nanoseconds.
const SNAPSHOTS_NS: u64 = 5_000_000_000;

#[derive(Default)]
pub(crate) struct Shutdown {
    leaving: Option<Leaving>,
    /// The time at which the final snapshots are given up, once they have been requested.
    snapshots_until: Option<Time>,
}

/// The progress of a shutdown that has begun.
#[derive(Clone, Copy, Debug)]
struct Leaving {
    /// The time at which the transfers end in any case.
    until: Time,
    /// True if leaderships were transferred, so that clients must be redirected.
    has_handed_over: bool,
    /// True once the core leads no group that another node could take over.
    is_done: bool,
    /// If set, the only write operations that the core still accepts.
    operations: Option<&'static [u8]>,
}

impl Shutdown {
    /// Implements [`crate::Shard::leave`].
    pub(super) fn leave(
        &mut self,
        shared: &mut SharedState,
        maintenance: &mut Maintenance,
        now: Time,
    ) -> Option<Time> {
        let next = self.advance(shared, now);
        if next.is_some() || shared.setup.retention.snapshot_bytes == 0 {
            return next;
        }
        let until = *self.snapshots_until.get_or_insert_with(|| {
            maintenance.want_final_snapshots(&mut shared.groups.replicas);
            now.plus(SNAPSHOTS_NS)
        });
        let has_room = shared.turn.storage != Persisted::Full;
        if now >= until || !has_room || !maintenance.expects_snapshots(now) {
            return None;
        }
        self.allow_only(&[]);
        // The core may have won an election since its transfers ended.
        hand_over(shared, now);
        Some(now.plus(LOOK_NS))
    }

    /// Ends the shutdown if it is waiting only for its snapshots, and returns whether that was the case.
    pub(super) fn give_up_snapshots(&mut self) -> bool {
        let until = self.snapshots_until.as_mut();
        until.is_some_and(|until| std::mem::take(until) > Time(0))
    }

    /// Transfers the leaderships and redirects their clients. Returns the latest time for the next
    /// turn, or `None` once that is over.
    fn advance(&mut self, shared: &mut SharedState, now: Time) -> Option<Time> {
        let mut leaving = match self.leaving {
            Some(leaving) => leaving,
            None => begin_to_leave(shared, now),
        };
        if !leaving.is_done {
            let (handed_over, is_waiting) = hand_over(shared, now);
            leaving.has_handed_over |= handed_over;
            if !is_waiting {
                leaving.is_done = true;
                let stays = if leaving.has_handed_over { STAY_NS } else { 0 };
                leaving.until = leaving.until.min(now.plus(stays));
            }
        }
        self.leaving = Some(leaving);
        let next = leaving.until.min(now.plus(LOOK_NS));
        (now < leaving.until).then_some(next)
    }

    /// Implements [`crate::Shard::linger`].
    pub(super) fn linger(
        &mut self,
        shared: &mut SharedState,
        now: Time,
        operations: &'static [u8],
    ) -> Time {
        let next = self.advance(shared, now);
        self.allow_only(operations);
        next.unwrap_or(now.plus(LOOK_NS))
    }

    const fn allow_only(&mut self, operations: &'static [u8]) {
        if let Some(leaving) = &mut self.leaving {
            leaving.operations = Some(operations);
        }
    }

    pub(super) const fn has_begun(&self) -> bool {
        self.leaving.is_some()
    }

    /// Refuses a leader's waiting writes, except for the operations still allowed during shutdown.
    /// A follower goes on redirecting its clients.
    pub(super) fn refuse_late_writes(&mut self, groups: &mut Groups, turn: &mut Turn, slot: u32) {
        let Some(operations) = self.leaving.and_then(|leaving| leaving.operations) else {
            return;
        };
        let replica = &mut groups[slot];
        if replica.raft.role() != Role::Leader {
            return;
        }
        let waiting = std::mem::take(&mut replica.waiting).into_iter();
        let (taken, late) = waiting.partition(|it| operations.contains(&it.head.operation));
        replica.waiting = late;
        turn.waiting.forget(&replica.waiting);
        decide::refuse(replica, &mut turn.replies, Status::Busy);
        replica.waiting = taken;
    }
}

fn begin_to_leave(shared: &mut SharedState, now: Time) -> Leaving {
    shared.metrics.health.leaves();
    let fitness = shared.metrics.health.fitness();
    for peer in shared.cluster.peers.iter_mut() {
        peer.our_fitness = fitness;
        if peer.connection.is_some() {
            peer.ensure_begun(now);
        }
    }
    shared.turn.activity.was_done = false;
    Leaving {
        until: now.plus(2 * shared.setup.election_timeout),
        has_handed_over: false,
        is_done: false,
        operations: None,
    }
}

/// Requests a transfer for each group that this core leads. Returns whether a transfer was
/// begun, and whether a leadership is left that another node could take.
fn hand_over(shared: &mut SharedState, now: Time) -> (bool, bool) {
    let (mut offered, mut is_waiting) = (false, false);
    for slot in 0..shared.groups.replicas.len() as u32 {
        let replica = &mut shared.groups[slot];
        if replica.raft.role() != Role::Leader {
            continue;
        }
        let Some(to) = successor(replica, &shared.cluster.peers, &shared.setup) else {
            continue;
        };
        is_waiting = true;
        if replica.raft.transfer(to, now).is_ok() {
            offered = true;
            shared.metrics.counts.transfers += 1;
            decide::carry(replica, slot, &mut shared.turn, now);
        }
    }
    (offered, is_waiting)
}
