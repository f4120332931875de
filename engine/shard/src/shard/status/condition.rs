//! Checks with every heartbeat whether a problem has begun or ended.

use machine::ids::Time;
use net::transport::Transport;
use raft::effects::Role;
use wal::{Device, Shortage};

use crate::group::replica::Replica;
use crate::io::Io;
use crate::limits;
use crate::log_archive::offload::StoreCounts;
use crate::metrics::condition::SpaceLeft;
use crate::metrics::notice::Notice;
use crate::mutants::{Mutant, is_planted};
use crate::setup::Setup;
use crate::shard::background::Background;
use crate::shard::shared_state::SharedState;
use crate::snapshot::Snapshots;

/// The number of replicas that one heartbeat checks for stalls.
const STALL_CHECKS_MAX: usize = 256;
/// The minimum time without progress after which a stall is reported, in nanoseconds. If three election timeouts are
/// longer, they apply instead.
const STALL_NS_MIN: u64 = 3_000_000_000;
/// The nanoseconds for which pending uploads to the object store may block writes before the core
/// reports its log as full to its peers.
const HELD_UP_NS: u64 = 1_000_000_000;
/// Once the object store has been failing for this many nanoseconds, other nodes should lead and try to use it.
const STORE_FAILS_NS: u64 = 30_000_000_000;

/// Checks the log's space, the disk and the object store, and reports the changes since the last
/// heartbeat as notices.
pub(crate) fn check_storage(
    shared: &mut SharedState,
    io: &Io<impl Device, impl Transport>,
    background: &Background,
    is_full: bool,
    now: Time,
) {
    let room = match (
        background.archived_log.is_cut_off(io, &shared.setup),
        is_full,
    ) {
        (true, _) => SpaceLeft::HeldUp,
        (false, true) => SpaceLeft::Full,
        (false, false) => SpaceLeft::Enough,
    };
    if room != shared.metrics.condition.room {
        shared.metrics.condition.room = room;
        shared.metrics.condition.room_since = now;
        match room {
            SpaceLeft::Enough => shared.turn.notices.tell(Notice::LogHasRoom),
            // The process lacks a resource such as file descriptors, which is reported separately. A
            // `LogFull` notice would wrongly blame the disk.
            SpaceLeft::Full if shortage(io.wal.shortage(), &background.snapshots).is_some() => {}
            SpaceLeft::Full => shared.turn.notices.tell(Notice::LogFull),
            SpaceLeft::HeldUp => shared.turn.notices.tell(Notice::StoreHoldsUp),
        }
    }
    let (appended, durable) = (io.wal.appended(), io.wal.durable());
    if let Some(notice) = shared.metrics.condition.disk(appended, durable, now) {
        shared.turn.notices.tell(notice);
    }
    if now.since(shared.metrics.condition.store.looked_at) >= limits::TEND_NS
        && let Some(store) = background.archived_log.offloading.store()
    {
        let error_at = store.trouble().map_or(0, |(second, _)| second);
        let health = &mut shared.metrics.condition.store;
        if let Some(notice) = health.look(error_at, achieved(&store.counts()), now) {
            shared.turn.notices.tell(notice);
        }
    }
}

/// Returns whether some group of this core cannot take writes. The core then hands over its leaderships, and reports
/// its log as full.
///
/// Its peers therefore transfer no leadership to it, and do not mistake its groups for idle.
pub(crate) fn cannot_write(shared: &SharedState, now: Time) -> bool {
    let condition = &shared.metrics.condition;
    condition.is_blocked
        || condition.room == SpaceLeft::HeldUp && now.since(condition.room_since) >= HELD_UP_NS
}

/// Returns whether the core cannot do some part of a leader's work, although it may still take writes.
pub(crate) fn is_impaired(shared: &SharedState, background: &Background, now: Time) -> bool {
    let store_fails_since = shared.metrics.condition.store.failing_since();
    shared.cluster.time.away().is_some()
        || shared.metrics.space.has_failed
        || background.archived_log.offloading.standing.fault.is_some()
        || store_fails_since.is_some_and(|since| now.since(since) >= STORE_FAILS_NS)
}

/// Checks the next batch of replicas for stalls.
pub(crate) fn check_stalls(shared: &mut SharedState, now: Time) {
    let (replicas, condition) = (&mut shared.groups.replicas, &mut shared.metrics.condition);
    let snapshot_bytes = shared.turn.write_queue.snapshot_bytes;
    let files_fail = snapshot_bytes > 0 && shared.metrics.space.has_failed;
    let from = condition.stall_cursor;
    let end = replicas.len().min(from + STALL_CHECKS_MAX);
    condition.stall_cursor = if end == replicas.len() { 0 } else { end };
    for replica in &mut replicas[from..end] {
        if replica.is_absent() {
            replica.stall.check(replica.applied, false, true, now);
            continue;
        }
        replica.time.is_checked = shared.cluster.time.may_stamp(replica);
        let lacks_time = !replica.time.is_checked && replica.raft.role() == Role::Leader;
        let is_blocked = lacks_time || files_fail && replica.is_crowded(snapshot_bytes);
        condition.finds_blocked |= is_blocked;
        let can_write = match replica.raft.leader().filter(|_| !is_blocked) {
            None => false,
            Some(leader) if leader == shared.setup.node => condition.room == SpaceLeft::Enough,
            Some(leader) => (shared.cluster.peers.of_group(replica.group, leader))
                .is_some_and(|peer| peer.alive && !peer.is_full),
        };
        let has_work = replica.raft.last_index() > replica.applied
            || !replica.waiting.is_empty()
            || !replica.prefetches.is_empty();
        (replica.stall).check(replica.applied, has_work, can_write, now);
    }
    if condition.stall_cursor == 0 {
        condition.is_blocked = std::mem::take(&mut condition.finds_blocked);
    }
}

/// Returns the time since which a replica has made no progress, if the stall is too long for an election to explain it.
pub(crate) fn stalled_since(setup: &Setup, replica: &Replica, now: Time) -> Option<Time> {
    let limit = STALL_NS_MIN.max(3 * setup.election_timeout);
    (replica.stall.since(replica.applied, limit, now))
        .filter(|_| !is_planted(Mutant::StallUnnoticed))
}

/// Returns a number that grows with every successful operation of the object store.
const fn achieved(counts: &StoreCounts) -> u64 {
    let bytes = counts.uploaded_bytes + counts.downloaded_bytes;
    bytes + counts.chores + counts.swept_objects
}

/// Returns the resource whose lack keeps this core from writing its log or its other files.
pub(super) fn shortage(of_log: Option<Shortage>, snapshots: &Snapshots) -> Option<Shortage> {
    let lasting = snapshots.maintenance.shortages.lasting;
    let of_archive = lasting.filter(|lasting| lasting.holds_up);
    of_log.or(of_archive.map(|lasting| lasting.shortage))
}
