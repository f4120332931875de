//! Lets a gateway answer reads from its own node's replicas, with bounded staleness.
//!
//! - Only the first try of a sub-request goes to the own node. Any further one goes to the leader, whose
//!   answer satisfies every bound.
//! - A client sees the writes that it has made through this gateway, because for the length of the bound
//!   after each, its reads are not stale.
//! - Such a read needs no claim, and its session is checked at the own node too. It thus needs no message
//!   to another site, unless it has to close the groups' time.

use net::demand::{Demand, Freshness};
use raft::ids::Time;
use rustc_hash::FxHashMap;

use crate::service::gateway::coordinator::Coordinator;
use crate::service::gateway::coordinator::client_request::SubRequest;
use crate::service::gateway::coordinator::plan::Phase;
use crate::service::gateway::once;

/// The bound on the staleness of a gateway's reads, and the clients that are exempt from it.
#[derive(Debug)]
pub(super) struct StaleReads {
    bound_ms: u32,
    /// The clients that have written, each with the time until which its reads must not be stale. That
    /// time is `None` from a write's arrival until the next sweep after its end.
    writers: FxHashMap<u128, Option<Time>>,
}

impl Coordinator {
    /// Lets a gateway's reads miss the writes of other clients from the last `bound_ms` milliseconds.
    #[must_use]
    pub fn with_stale_reads(mut self, bound_ms: Option<u32>) -> Self {
        self.stale_reads = bound_ms.map(|bound_ms| StaleReads {
            bound_ms,
            writers: FxHashMap::default(),
        });
        self
    }

    /// Returns whether a client's new request is a read that may be stale, and notes it if it is a write.
    pub(super) fn may_be_stale(&mut self, client: u128, operation: u8) -> bool {
        let Some(stale) = &mut self.stale_reads else {
            return false;
        };
        if once::once(operation).is_some() {
            stale.writers.insert(client, None);
        }
        !stale.writers.contains_key(&client)
    }

    /// Forgets the writers whose writes every permitted read sees by now.
    pub(super) fn sweep_writers(&mut self, now: Time) {
        let Some(stale) = &mut self.stale_reads else {
            return;
        };
        let end = now.plus(u64::from(stale.bound_ms) * 1_000_000);
        let is_writing = |client: &u128| {
            let request = self
                .under_way
                .get(client)
                .and_then(|id| self.in_flight.get(id));
            request.is_some_and(|one| once::once(one.request.operation).is_some())
        };
        (stale.writers)
            .retain(|client, until| is_writing(client) || now < *until.get_or_insert(end));
    }

    /// Returns the own node's index and the demand for it, if this try of a sub-request goes there.
    pub(super) fn stale_way(&self, sub_request: &SubRequest) -> Option<(usize, Demand)> {
        let bound_ms = self.stale_reads.as_ref()?.bound_ms;
        let request = self.in_flight.get(&sub_request.in_flight)?;
        let reads = matches!(request.phase, Phase::Session | Phase::Read(_));
        (request.may_be_stale && reads && sub_request.tries == 0)
            .then_some((self.place?, Demand::Fresh(Freshness::WithinMs(bound_ms))))
    }
}
