//! Adaptive busy-polling, which decides whether an idle thread polls once more or sleeps.
//!
//! - A thread polls only for a limited time after the last event, so an idle node uses no CPU.
//! - If most of the recent events arrived after that time had passed, polling would be wasted, and the thread sleeps at
//!   once.
//! - The thread yields before each poll. If another thread then runs for long, the CPU is
//!   contended, and the polling thread goes to sleep.

use std::thread;

use machine::ids::Time;

use crate::config::clock::SystemClock;

/// If a yield takes longer than this, another thread used the processor.
const CROWDED_NS: u64 = 50_000;

/// The fixed-point representation of 100 %.
const ALL: u32 = 1 << 10;

/// A thread busy-polls while at least this share of its waits for events is short.
const ENOUGH: u32 = ALL * 2 / 3;

/// The smoothing factor of the moving average: each new wait has the weight `1 / WEIGHT`.
const WEIGHT: u32 = 8;

/// The busy-polling state of one thread. Each core and the gateway have their own.
#[derive(Debug)]
pub struct BusyPoll {
    most: u64,
    until: Time,
    /// The time of the last event.
    last: Time,
    /// The exponential moving average of the share of waits that took at most `most` nanoseconds.
    short: u32,
}

impl BusyPoll {
    /// Creates a state that polls for at most `most` nanoseconds after each event. 0 disables
    /// polling.
    pub fn new(most: u64) -> Self {
        Self {
            most,
            until: Time(0),
            last: Time(0),
            short: ALL,
        }
    }

    /// Records an event. The wait before the event enters the moving average whether the thread slept or polled.
    pub fn stirred(&mut self, now: Time) {
        let is_short = now.since(self.last) <= self.most;
        self.short -= self.short / WEIGHT;
        if is_short {
            self.short += ALL / WEIGHT;
        }
        self.last = now;
        self.until = if self.short >= ENOUGH {
            now.plus(self.most)
        } else {
            now
        };
    }

    #[cfg(feature = "glommio")]
    pub(crate) const fn last_event(&self) -> Time {
        self.last
    }

    /// Yields the CPU between two turns of a busy event loop, because other threads may produce the
    /// events that the loop waits for.
    pub fn give_way() {
        thread::yield_now();
    }

    /// Yields, then returns whether to poll again before sleeping until `due`.
    pub fn looks_again(&mut self, due: Option<Time>) -> bool {
        let now = SystemClock.now();
        let until = due.map_or(self.until, |due| due.min(self.until));
        if now >= until {
            return false;
        }
        Self::give_way();
        if SystemClock.now().since(now) >= CROWDED_NS {
            self.until = Time(0);
            return false;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use machine::ids::Time;

    use super::BusyPoll;
    use crate::config::clock::SystemClock;

    const HOUR: u64 = 3_600_000_000_000;

    #[test]
    fn without_news_it_sleeps() {
        assert!(!BusyPoll::new(HOUR).looks_again(None));
    }

    #[test]
    fn who_is_never_to_stay_awake_sleeps_after_news_too() {
        let mut never = BusyPoll::new(0);
        never.stirred(SystemClock.now());
        assert!(!never.looks_again(None));
    }

    #[test]
    fn what_is_due_is_not_overslept() {
        let mut busy_poll = BusyPoll::new(HOUR);
        busy_poll.stirred(SystemClock.now());
        assert!(!busy_poll.looks_again(Some(Time(1))));
    }

    #[test]
    fn after_news_it_looks_again_until_its_time_is_over() {
        // On a busy machine another thread may run during the yield, so repeat until one attempt
        // polls.
        let mut busy_poll = BusyPoll::new(HOUR);
        let looks = std::iter::repeat_with(|| {
            busy_poll.stirred(SystemClock.now());
            busy_poll.looks_again(None)
        });
        assert!(looks.into_iter().any(|looks| looks));
        let mut brief = BusyPoll::new(1);
        brief.stirred(Time(1));
        assert!(!brief.looks_again(None));
    }

    #[test]
    fn news_that_comes_late_is_slept_for_until_it_comes_early_again() {
        const MOST: u64 = 200_000;
        let mut busy_poll = BusyPoll::new(MOST);
        let mut now = Time(HOUR);
        let mut stays_after = |wait: u64, times: u32| {
            for _ in 0..times {
                now = now.plus(wait);
                busy_poll.stirred(now);
            }
            busy_poll.until > now
        };
        assert!(stays_after(MOST, 1));
        assert!(stays_after(2 * MOST, 2), "a few late ones are no habit");
        assert!(!stays_after(2 * MOST, 10));
        assert!(!stays_after(MOST / 2, 1));
        assert!(stays_after(MOST / 2, 20));
    }
}
