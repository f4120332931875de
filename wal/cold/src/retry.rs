//! Retry delays: exponential backoff with jitter, so that nodes do not all retry at the same time.

/// The longest delay after the first failure, in nanoseconds.
const FIRST: u64 = 200_000_000;
/// The upper limit of any delay, in nanoseconds.
const LONGEST: u64 = 30_000_000_000;

/// The number of attempts of a task after which its error is passed to the job.
pub const ATTEMPTS_MAX: u32 = 10;

/// Returns the delay in nanoseconds after `failures` consecutive failures. The maximum delay doubles
/// with each failure, and `random` picks a value between half and all of that maximum.
#[must_use]
pub(crate) fn wait(failures: u32, random: u64) -> u64 {
    let span = FIRST
        .saturating_mul(1 << failures.saturating_sub(1).min(20))
        .min(LONGEST);
    span / 2 + random % (span / 2 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_and_stay_bounded() {
        assert_eq!(
            (wait(1, 0), wait(1, u64::MAX - 5)),
            (100_000_000, wait(1, u64::MAX - 5))
        );
        for failures in 1..40 {
            for random in [0, 1, u64::MAX / 2, u64::MAX] {
                let wait = wait(failures, random);
                let span = (200_000_000_u64 << (failures - 1).min(20)).min(30_000_000_000);
                assert!((span / 2..=span).contains(&wait), "{failures}: {wait}");
            }
        }
    }
}
