//! Feeds client requests into the core's metrics at three points: when a request arrives, while a read runs, and when
//! the reply has left.

use machine::caller::Caller;
use machine::ids::Time;
use net::demand::Demand;
use net::frame::Kind;
use net::request::{Consistency, RequestHead};
use net::transport::{ConnectionId, Event, Transport};
use net::waits::Waits;
use raft::effects::Role;

use crate::metrics::origins::{Origin, caller_name};
use crate::metrics::slow::Slice;
use crate::shard::access::slot_of_request;
use crate::shard::shared_state::SharedState;
use crate::turn::receive;

/// The minimum number of bytes that one call adds to a request, which is the size of an id.
const CALL_BYTES_MIN: usize = 16;

/// Removes the waiting times that a gateway or client has attached to a request, and counts the
/// request in the statistics of the busiest accounts and clients.
#[inline(never)]
pub(super) fn received(
    shared: &mut SharedState,
    transport: &impl Transport,
    event: &mut Event,
    now: Time,
) {
    let (connection, frame) = match event {
        Event::Received(connection, frame) if frame.kind == Kind::REQUEST => (*connection, frame),
        _ => return,
    };
    let calls_max = u16::try_from(frame.bulk.len() / CALL_BYTES_MIN + 1).unwrap_or(u16::MAX);
    let waits = Waits::take(&mut frame.head, calls_max);
    let Some(head) = receive::parse(frame) else {
        return;
    };
    let Some(slot) = slot_of_request(&shared.groups, &head) else {
        return;
    };
    let replica = &shared.groups.replicas[slot];
    let claimed = Caller::of_bytes(RequestHead::split_name(&frame.head).1);
    let is_fresh_read = || matches!(Demand::decode(head.group), Some((Demand::Fresh(_), _)));
    // Any other request is redirected to the leader, which counts it.
    if replica.raft.role() == Role::Leader
        || head.consistency == Consistency::Local
        || is_fresh_read()
    {
        let caller = || caller_name(transport, connection, claimed, head.client);
        let busiest = &mut shared.metrics.busiest;
        match replica.machine.hooks().placement.transfer_rows() {
            Some(_) => busiest.count(head.operation, &frame.bulk, waits.calls(), &caller, now),
            None => busiest.count_commands(head.operation, &frame.bulk, &caller, now),
        }
    }
    if !waits.is_none()
        || claimed.is_some()
        || replica
            .machine
            .hooks()
            .admitting
            .needs_caller(head.operation)
    {
        let origin = Origin {
            operation: head.operation,
            claimed,
            waits,
        };
        (shared.turn.replies.origins).insert(connection, head.id, origin);
    }
}

/// Records the time slices in which reads have just run.
pub(super) fn have_read(
    shared: &mut SharedState,
    transport: &impl Transport,
    slices: &mut Vec<Slice>,
) {
    for slice in slices.drain(..) {
        shared.metrics.slow.has_read(&slice, || {
            let origin = shared.turn.replies.origins.get(slice.connection, slice.id);
            let claimed = origin.and_then(|origin| origin.claimed);
            (
                origin.map_or(slice.operation, |origin| origin.operation),
                caller_name(transport, slice.connection, claimed, slice.client),
            )
        });
    }
}

/// Records the latency of the request whose reply has this token. The reply left at the time `at`.
#[inline(never)]
pub(super) fn sent(
    shared: &mut SharedState,
    transport: &impl Transport,
    connection: ConnectionId,
    token: u64,
    at: Time,
) {
    let (replies, metrics) = (&mut shared.turn.replies, &mut shared.metrics);
    let Some(mut answered) = replies.untrack(token) else {
        return;
    };
    let origin = replies.origins.take(connection, answered.id);
    let origin = origin.unwrap_or_else(|| Origin::plain(answered.operation));
    answered.operation = origin.operation;
    answered.group = Demand::decode(answered.group).map_or(answered.group, |(_, group)| group);
    answered.record(&origin.waits, at, &mut metrics.watch);
    let caller = || caller_name(transport, connection, origin.claimed, answered.client);
    metrics.slow.offer(connection, answered, at, caller);
}
