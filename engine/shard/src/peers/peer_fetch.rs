//! Assigns ids to the requests that a core sends to its peers, and limits the rate at which it
//! fetches data.

use foundation::token_bucket::TokenBucket;
use machine::ids::Time;

/// The request counter and the rate limiter of one shard.
pub(crate) struct PeerFetch {
    next_id: u64,
    /// The rate limiter for the bytes that are fetched from peers.
    pub(crate) bucket: TokenBucket,
}

impl PeerFetch {
    pub(crate) fn new(bytes_per_second: u64, now: Time) -> Self {
        Self {
            next_id: now.0,
            bucket: TokenBucket::of_bytes(bytes_per_second, now.0),
        }
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }
}
