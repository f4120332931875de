//! Checks whether a rate was sustained, by comparing the beginning of a run with its end.

use serde::Serialize;

/// The change of the rate during the measured window.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct Trend {
    /// The rate at the start of the window.
    pub first_tx_per_s: f64,
    /// The rate at its end.
    pub last_tx_per_s: f64,
    /// The time over which each rate is averaged.
    pub seconds: u32,
    /// The decrease, which is negative if the rate rose.
    pub falls_pct: f64,
}

impl Trend {
    /// Compares the first and the last sixth of the transfer counts per second. Returns `None` for
    /// fewer than twelve seconds, or if the first rate is zero.
    #[must_use]
    pub(crate) fn of(by_second: &[u64]) -> Option<Self> {
        let seconds = by_second.len() / 6;
        if seconds < 2 {
            return None;
        }
        let mean = |part: &[u64]| part.iter().sum::<u64>() as f64 / part.len() as f64;
        let first = mean(&by_second[..seconds]);
        let last = mean(&by_second[by_second.len() - seconds..]);
        (first > 0.0).then(|| Self {
            first_tx_per_s: first,
            last_tx_per_s: last,
            seconds: u32::try_from(seconds).unwrap_or(u32::MAX),
            falls_pct: (1.0 - last / first) * 100.0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Trend;

    #[test]
    fn a_rate_that_falls_is_told_with_its_ends() {
        assert_eq!(Trend::of(&[9; 11]), None, "too short");
        assert_eq!(Trend::of(&[0; 12]), None, "nothing was done");
        let mut seconds = [100; 30];
        seconds[25..].fill(40);
        let trend = Trend::of(&seconds).expect("it is long enough");
        assert_eq!((trend.first_tx_per_s, trend.last_tx_per_s), (100.0, 40.0));
        assert_eq!((trend.seconds, trend.falls_pct), (5, 60.0));
    }
}
