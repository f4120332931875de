//! Accounts for the memory that a core uses for entries, requests and messages.
//!
//! - The queues count their own bytes, so the allocator's overhead is not included. Neither are the
//!   state machines, which account for themselves, or the buffers of the network and the log.
//! - Each category has a bound in `limits`.

use net::transport::Transport;
use wal::Device;

use crate::shard::Shard;

/// The bytes that one core holds in memory, by purpose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Memory {
    /// The bytes of the groups' newest entries, which are held until they are applied, durable, and
    /// no longer kept for followers.
    pub windows: usize,
    /// The bytes of the requests that wait to be proposed, confirmed or read.
    pub waiting: usize,
    /// The bytes of backfilled entries that have arrived from peers and wait for earlier ones.
    pub backfilled: usize,
    /// The bytes of the envelopes that wait because a peer's connection is congested.
    pub outboxes: usize,
}

impl Memory {
    /// Returns the sum of all categories in bytes.
    #[must_use]
    pub const fn total(self) -> usize {
        self.windows + self.waiting + self.backfilled + self.outboxes
    }
}

impl<D: Device, T: Transport> Shard<D, T> {
    /// Returns the bytes that this core holds in memory, by purpose.
    #[must_use]
    pub fn memory(&self) -> Memory {
        let replicas = || self.shared.groups.replicas.iter();
        let peers = self.shared.cluster.peers.iter();
        let requests = replicas().flat_map(|one| one.waiting.iter().chain(&one.waiting_reads));
        Memory {
            windows: replicas().map(|one| one.window.bytes()).sum(),
            waiting: requests.map(|request| request.payload.len()).sum::<usize>()
                + self.clients.reads.bytes().0,
            backfilled: self.background.archived_log.backfill.bytes(),
            outboxes: peers.map(|peer| peer.outbox_bytes()).sum(),
        }
    }
}
