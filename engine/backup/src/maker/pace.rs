//! Limits the rate of restore points under a light load, where requests cost more than stored bytes.
//!
//! It is a token bucket, in which a restore point costs one token. One token is added in each `period`,
//! and more if the log grows fast enough. A few tokens are reserved for writes that follow a pause, so
//! that a single transfer need not wait a whole period for its restore point.

use foundation::token_bucket::TokenBucket;

/// The number of tokens that can be saved.
const TOKENS_MAX: u64 = 8;
/// The number of tokens that a continuous load must leave in the bucket.
const RESERVED: u64 = 4;
/// The bytes of stored log that earn a token. That much log holds one or two thousand transfers.
const TOKEN_BYTES: u64 = 32 << 10;

pub(super) struct Pace {
    /// The time in nanoseconds that earns one token. Saved tokens are counted in nanoseconds too.
    period: u64,
    credit: TokenBucket,
    /// The monotonic time at which the last token was spent.
    spent_at: u64,
    /// The arguments of the last call of `look`: the monotonic time, the stored bytes of log, and
    /// `changes`.
    seen: (u64, u64, u64),
    has_paused: bool,
}

impl Pace {
    pub(super) const fn new(period: u64) -> Self {
        Self {
            period,
            credit: TokenBucket::of_time(period.saturating_mul(TOKENS_MAX)),
            spent_at: 0,
            seen: (0, 0, 0),
            has_paused: false,
        }
    }

    /// Records the bytes of log that were stored so far, and `changes`, a number that rises whenever a
    /// group changes.
    pub(super) fn look(&mut self, now: u64, bytes: u64, changes: u64) {
        let seen = std::mem::replace(&mut self.seen, (now, bytes, changes));
        let of_bytes = (bytes - seen.1).saturating_mul(self.period / TOKEN_BYTES);
        self.credit.give_back(of_bytes.saturating_sub(now - seen.0));
        self.credit.available(now);
        self.has_paused = changes == seen.2;
    }

    /// Returns whether a restore point may be started at the time of the last call of `look`, and
    /// spends a token if so.
    pub(super) fn spend(&mut self) -> bool {
        let (now, tokens) = (self.seen.0, if self.has_paused { 1 } else { 1 + RESERVED });
        let credit = u64::try_from(self.credit.available(now)).unwrap_or(u64::MAX);
        let is_due =
            now - self.spent_at >= self.period || credit >= self.period.saturating_mul(tokens);
        if is_due {
            self.credit.spend(self.period.min(credit), now);
            self.spent_at = now;
        }
        is_due
    }
}
