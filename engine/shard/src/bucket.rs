//! A token bucket that limits a rate in bytes per second.
//!
//! - In any period it allows the rate times the period, plus a burst of a quarter of a second's
//!   worth.
//! - A request is granted completely or not at all. One that is larger than the burst waits until
//!   enough tokens have accumulated.

use raft::ids::Time;

const SECOND: u64 = 1_000_000_000;

/// A token bucket in which one token stands for one byte.
#[derive(Clone, Copy, Debug)]
pub struct Bucket {
    per_second: u64,
    level: u64,
    at: Time,
}

impl Bucket {
    /// Creates a full bucket with a rate in bytes per second. A rate of 0 means no limit.
    #[must_use]
    pub fn new(per_second: u64, now: Time) -> Self {
        Self {
            per_second,
            level: per_second / 4,
            at: now,
        }
    }

    /// Puts back tokens that were taken and not used.
    pub(crate) const fn give_back(&mut self, bytes: u64) {
        self.level = self.level.saturating_add(bytes);
    }

    /// Takes `bytes` tokens from the bucket, or none if it holds too few.
    ///
    /// # Errors
    /// Returns the time at which the bucket will hold enough tokens.
    pub fn take(&mut self, bytes: u64, now: Time) -> Result<(), Time> {
        if self.per_second == 0 {
            return Ok(());
        }
        let full = (self.per_second / 4).max(bytes);
        let passed = u128::from(now.since(self.at)) * u128::from(self.per_second);
        let gained = u64::try_from(passed / u128::from(SECOND)).unwrap_or(u64::MAX);
        if gained > 0 {
            self.level = self.level.saturating_add(gained).min(full);
            self.at = now;
        }
        if self.level >= bytes {
            self.level -= bytes;
            return Ok(());
        }
        let missing = u128::from(bytes - self.level) * u128::from(SECOND);
        let wait = missing.div_ceil(u128::from(self.per_second));
        Err(now.plus(u64::try_from(wait).unwrap_or(u64::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_than_the_rate_is_moved() {
        let mut bucket = Bucket::new(1_000_000, Time(0));
        let (mut now, mut moved) = (Time(0), 0);
        while now.0 < 10 * SECOND {
            match bucket.take(64_000, now) {
                Ok(()) => moved += 64_000,
                Err(at) => {
                    assert!(at > now, "asking again helps");
                    now = at;
                }
            }
        }
        assert!((9_900_000..=10_320_000).contains(&moved), "{moved}");
    }

    #[test]
    fn a_piece_larger_than_the_bucket_passes_in_its_time() {
        let mut bucket = Bucket::new(1000, Time(0));
        let at = bucket.take(4000, Time(0)).expect_err("it is too early");
        assert_eq!(bucket.take(4000, at), Ok(()));
        assert_eq!(Bucket::new(0, Time(0)).take(u64::MAX, Time(0)), Ok(()));
    }
}
