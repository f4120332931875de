//! A limit in bytes per second, which allows a burst of a quarter of a second's worth.

use foundation::token_bucket::TokenBucket;
use raft::ids::Time;

/// A token bucket in which one token stands for one byte.
#[derive(Clone, Copy, Debug)]
pub struct Bucket(TokenBucket);

impl Bucket {
    /// Creates a full bucket with a rate in bytes per second. A rate of 0 means no limit.
    #[must_use]
    pub fn new(per_second: u64, now: Time) -> Self {
        Self(TokenBucket::new(per_second, per_second / 4, now.0))
    }

    /// Puts back tokens that were taken and not used.
    pub(crate) const fn give_back(&mut self, bytes: u64) {
        self.0.give_back(bytes);
    }

    /// Takes `bytes` tokens from the bucket, or none if it holds too few.
    ///
    /// # Errors
    /// Returns the time at which the bucket will hold enough tokens.
    pub fn take(&mut self, bytes: u64, now: Time) -> Result<(), Time> {
        if self.0.per_second() == 0 {
            return Ok(());
        }
        self.0.take(bytes, now.0).map_err(Time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_larger_than_the_bucket_passes_in_its_time() {
        let mut bucket = Bucket::new(1000, Time(0));
        let at = bucket.take(4000, Time(0)).expect_err("it is too early");
        assert_eq!(bucket.take(4000, at), Ok(()));
        assert_eq!(Bucket::new(0, Time(0)).take(u64::MAX, Time(0)), Ok(()));
    }
}
