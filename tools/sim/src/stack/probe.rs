//! The requests of the clients that talk directly to the shards in a world with the production stack.
//!
//! The payers generate the load there, so these clients only probe whether the groups accept writes.

use bytes::Bytes;
use ledger::instruction::operation::PULSE;
use net::request::Consistency;

use crate::history::Request;
use crate::verdict::Scope;

/// The generator of probes for the `chains` workload. There is one per client.
#[derive(Debug)]
pub struct ChainsWorkload {
    client: usize,
    cluster: usize,
    groups: u64,
    requests: u64,
}

impl ChainsWorkload {
    #[must_use]
    pub(crate) fn new(client: usize, cluster: usize, groups: u64) -> Self {
        Self {
            client,
            cluster,
            groups,
            requests: 0,
        }
    }

    /// Returns a probe of the next group in turn.
    pub(crate) fn next_request(&mut self) -> Request {
        self.write_to(self.requests % self.groups)
    }

    /// Returns a request to the given group that is certain to be a write.
    pub(crate) fn write_to(&mut self, group: u64) -> Request {
        self.requests += 1;
        Request {
            number: (self.client as u64 + 1) << 32 | self.requests,
            scope: Scope {
                cluster: self.cluster,
                group,
            },
            operation: PULSE,
            payload: Bytes::new(),
            consistency: Consistency::Linearizable,
            is_once: false,
            is_repeat: false,
        }
    }
}
