//! The token bucket behind every rate limit.
//!
//! In any period a bucket grants at most its rate times the period, plus its capacity. Tokens are whole
//! numbers, so a limit of only a few events per second uses nanoseconds as its tokens
//! ([`TokenBucket::of_time`]).

const SECOND_NS: u64 = 1_000_000_000;

/// A bucket that gains tokens at a fixed rate, up to its capacity.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket {
    per_second: u64,
    capacity: u64,
    /// The number of tokens, which is negative while the bucket is in debt.
    tokens: i128,
    refilled_ns: u64,
}

impl TokenBucket {
    /// Returns a full bucket.
    pub const fn new(per_second: u64, capacity: u64, now_ns: u64) -> Self {
        Self {
            per_second,
            capacity,
            tokens: capacity as i128,
            refilled_ns: now_ns,
        }
    }

    /// Returns a full bucket that gains one token in each nanosecond. Each event then takes as many tokens as the
    /// required interval between events has nanoseconds.
    pub const fn of_time(capacity_ns: u64) -> Self {
        Self::new(SECOND_NS, capacity_ns, 0)
    }

    /// Returns a full bucket of bytes, with a burst of a quarter second. The rate 0 means no limit.
    pub const fn of_bytes(per_second: u64, now_ns: u64) -> Self {
        let rate = if per_second == 0 {
            u64::MAX
        } else {
            per_second
        };
        Self::new(rate, rate / 4, now_ns)
    }

    /// Changes the capacity, which applies from the next refill on.
    pub const fn set_capacity(&mut self, capacity: u64) {
        self.capacity = capacity;
    }

    /// Returns the tokens that the bucket holds at this time, or its debt as a negative number.
    pub fn available(&mut self, now_ns: u64) -> i128 {
        self.refill(now_ns, self.capacity);
        self.tokens
    }

    /// Returns true if the bucket is full. It then equals a new bucket, so its owner may drop it.
    pub fn is_full(&mut self, now_ns: u64) -> bool {
        self.available(now_ns) >= i128::from(self.capacity)
    }

    /// Takes all of these tokens or none. A request above the capacity is granted when enough
    /// tokens have accumulated for it.
    ///
    /// # Errors
    /// Returns the time at which the bucket will hold enough tokens.
    pub fn take(&mut self, tokens: u64, now_ns: u64) -> Result<(), u64> {
        self.refill(now_ns, self.capacity.max(tokens));
        let missing = i128::from(tokens) - self.tokens;
        if missing <= 0 {
            self.tokens = -missing;
            return Ok(());
        }
        let wait_ns = (missing.unsigned_abs() * u128::from(SECOND_NS))
            .div_ceil(u128::from(self.per_second.max(1)));
        Err(now_ns.saturating_add(u64::try_from(wait_ns).unwrap_or(u64::MAX)))
    }

    /// Takes these tokens even if that leaves the bucket in debt.
    pub fn spend(&mut self, tokens: u64, now_ns: u64) {
        self.tokens = self.available(now_ns) - i128::from(tokens);
    }

    /// Puts back tokens that were taken and not used.
    pub const fn give_back(&mut self, tokens: u64) {
        self.tokens += tokens as i128;
    }

    fn refill(&mut self, now_ns: u64, capacity: u64) {
        let elapsed_ns = u128::from(now_ns.saturating_sub(self.refilled_ns));
        let gained = (elapsed_ns * u128::from(self.per_second) / u128::from(SECOND_NS)) as i128;
        if gained > 0 {
            self.tokens = (self.tokens + gained).min(capacity.into());
            self.refilled_ns = now_ns;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_than_the_rate_and_the_capacity_is_granted() {
        let mut bucket = TokenBucket::new(1_000_000, 250_000, 0);
        let (mut now_ns, mut granted) = (0, 0);
        while now_ns < 10 * SECOND_NS {
            match bucket.take(64_000, now_ns) {
                Ok(()) => granted += 64_000,
                Err(ready_ns) => {
                    assert!(ready_ns > now_ns);
                    now_ns = ready_ns;
                }
            }
        }
        assert!((10_186_000..=10_250_000).contains(&granted), "{granted}");
    }

    #[test]
    fn a_debt_is_paid_off_before_anything_is_granted() {
        let mut bucket = TokenBucket::of_time(100);
        bucket.spend(400, 0);
        assert_eq!(bucket.take(50, 100), Err(350));
        assert_eq!(bucket.take(50, 350), Ok(()));
        assert!(!bucket.is_full(449) && bucket.is_full(450));
    }
}
