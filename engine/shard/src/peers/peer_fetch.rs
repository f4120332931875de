//! Assigns ids to the requests that a core sends to its peers, and limits the rate at which it
//! fetches data.

use raft::ids::Time;

use crate::bucket::Bucket;

/// The request counter and the rate limiter of one shard.
pub(crate) struct PeerFetch {
    next_id: u64,
    /// The rate limiter for the bytes that are fetched from peers.
    pub(crate) bucket: Bucket,
}

impl PeerFetch {
    pub(crate) fn new(bytes_per_second: u64, now: Time) -> Self {
        Self {
            next_id: now.0,
            bucket: Bucket::new(bytes_per_second, now),
        }
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }
}
