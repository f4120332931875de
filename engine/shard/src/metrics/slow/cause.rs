//! Names the cause of a slow request.
//!
//! The longest stage says where a request waited, but not why, because a descheduled or busy core is late to notice
//! disk completions and acknowledgements. So the analysis first examines how the core itself spent that stage.

use std::collections::BTreeMap;

use machine::ids::Time;
use net::transport::ConnectionId;

use super::timeline::{Piece, Timeline};
use super::{ACTIVITIES, Activity, Answered, SlowRequest};
use crate::metrics::stopwatch::Stage;

/// The reason why a request took as long as it did.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// The core had work but did not run, because it was paused, had no processor, or was blocked in the kernel.
    Paused,
    /// The request waited for the disk of this node's log.
    Disk,
    /// The request waited for the acknowledgement of a follower, whose id is given if it is known.
    Follower(Option<u32>),
    /// The request is a long query, or has waited behind one.
    Query {
        /// The number of the query's operation.
        operation: u8,
        /// The query's caller, as in [`SlowRequest::caller`].
        caller: String,
    },
    /// The core was busy with this activity.
    Busy(Activity),
    /// The client or the network was slow to deliver the request or to accept the reply.
    Client,
    /// The core was idle, while the request waited for a quorum's confirmation, for old history or for memory.
    Waiting,
}

/// Determines why a request was slow. All fields of the request but its cause must be set.
pub(super) fn find(
    request: &SlowRequest,
    connection: ConnectionId,
    answered: &Answered,
    timeline: &Timeline,
) -> Cause {
    let longest = (request.stages.iter()).max_by_key(|(_, from, to)| to.since(*from));
    let (stage, from, to) = *longest.expect("every request has a stage");
    let (took, length) = (request.ended.since(request.began), to.since(from));
    if 2 * request.absent_between(from, to) > length || 2 * request.absent_ns() > took {
        return Cause::Paused;
    }
    let queries = Queries::between(timeline, from, to);
    // Reads run in time slices and compete for them, so a long read runs for only a part of its
    // elapsed time.
    if let Some((own, own_ns)) = queries.0.get(&(connection, answered.id))
        && 4 * own_ns >= queries.longest().map_or(0, |(_, nanos)| nanos)
        && 8 * queries.total_ns() >= length
    {
        return Cause::of_query(own);
    }
    let busy_with = |activity, nanos: u64| match queries.longest() {
        Some((query, _)) if activity == Activity::Reply && 2 * queries.total_ns() >= nanos => {
            Cause::of_query(query)
        }
        _ => Cause::Busy(activity),
    };
    for (activity, began, ended) in &request.activities {
        let overlap = to.min(*ended).since(from.max(*began));
        if 2 * overlap > length {
            return busy_with(*activity, overlap);
        }
    }
    let busiest = ACTIVITIES.into_iter().zip(request.activity_ns);
    let (activity, nanos) = (busiest.max_by_key(|(_, nanos)| *nanos)).expect("there are some");
    let is_busy = 2 * request.activity_ns.iter().sum::<u64>() > took - request.unrecorded_ns;
    let persist_ns = answered.stamps.durable.since(answered.stamps.decided);
    match stage {
        Stage::Persist => Cause::Disk,
        Stage::Replicate => Cause::Follower(timeline.awaited(answered).map(|node| node.0)),
        // Nothing is proposed while the disk lags behind. In that case, the request's own log write is slow too.
        Stage::Decide if 8 * persist_ns >= length && !is_busy => Cause::Disk,
        _ if is_busy => busy_with(activity, nanos),
        Stage::Arrive | Stage::Reply => Cause::Client,
        _ => Cause::Waiting,
    }
}

impl Cause {
    fn of_query(piece: &Piece) -> Self {
        Self::Query {
            operation: piece.operation,
            caller: piece.caller.clone(),
        }
    }
}

/// The reads that ran in some period. For each read it holds one recorded piece, which describes the read, and the
/// total running time in nanoseconds.
struct Queries<'a>(BTreeMap<(ConnectionId, u64), (&'a Piece, u64)>);

impl<'a> Queries<'a> {
    fn between(timeline: &'a Timeline, from: Time, to: Time) -> Self {
        let mut all = BTreeMap::new();
        for (piece, nanos) in timeline.reads(from, to) {
            all.entry(piece.read).or_insert((piece, 0)).1 += nanos;
        }
        Self(all)
    }

    fn longest(&self) -> Option<(&'a Piece, u64)> {
        self.0.values().copied().max_by_key(|(_, nanos)| *nanos)
    }

    fn total_ns(&self) -> u64 {
        self.0.values().map(|(_, nanos)| nanos).sum()
    }
}
