//! Lets a gateway answer reads from its own node's replicas, with bounded staleness.
//!
//! - Only the first try of a sub-request goes to the local node. Any further one goes to the
//!   leader, whose answer satisfies every bound.
//! - A client sees the writes that it has made through this gateway, because after each write its
//!   reads go to the leader until the staleness bound has passed.
//! - A stale read needs no read lease, and its session is checked at the local node too. It thus needs
//!   no message to another site, unless it is a query for which every group must first close a
//!   timestamp (promise to assign only later ones).

use machine::ids::Time;
use rustc_hash::FxHashMap;

use crate::service::coordinator::requests::Requests;
use crate::service::gateway::once;

/// The bound on the staleness of a gateway's reads, and the clients that are exempt from it.
#[derive(Debug, Default)]
pub(super) struct StaleReads {
    /// The bound, or `None` if no read may be stale.
    pub(super) bound_ms: Option<u32>,
    /// The clients that have written, each with the time until which its reads must not be stale. The time is `None`
    /// during a write, and is set by the first `sweep` after the write.
    writers: FxHashMap<u128, Option<Time>>,
}

impl StaleReads {
    /// Returns whether a client's new request is a read that may be stale. If the request is a write, records the
    /// client as a recent writer.
    pub(super) fn may_be_stale(&mut self, client: u128, operation: u8) -> bool {
        if self.bound_ms.is_some() && once::once(operation).is_some() {
            self.writers.insert(client, None);
        }
        self.bound_ms.is_some() && !self.writers.contains_key(&client)
    }

    /// Forgets the clients whose last write is older than the staleness bound, since even a stale read sees that write.
    pub(super) fn sweep(&mut self, requests: &Requests, now: Time) {
        let end = now.plus(u64::from(self.bound_ms.unwrap_or(0)) * 1_000_000);
        let is_write = |id: u64| once::once(requests.all[&id].request.operation).is_some();
        self.writers.retain(|client, until| {
            requests.of_client(*client).is_some_and(is_write) || now < *until.get_or_insert(end)
        });
    }
}
