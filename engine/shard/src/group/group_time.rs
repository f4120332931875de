//! The *group's time*, which a leader writes into the group's entries. It is normally the leader's wall-clock time, but
//! it can be ahead of the wall clock.
//!
//! If a clock was once ahead by days, the group has timestamps in the future. Its time must not go
//! back. It must not stand still until the clocks have caught up either, because a pending transfer
//! with a timeout of a minute would then be held for days.
//!
//! - The group's time never goes back. While it is ahead, it is slewed to nine tenths of real
//!   speed, so that the clocks catch up. A pending transfer is then held a ninth longer, and never
//!   shorter.
//! - The group's time follows the times that leaders wrote into entries, and not the state machine's
//!   time. A request may move the state machine's time a little beyond the time of the request's entry.
//!   If the next entry continued from there, such steps would add up without bound.
//! - Like the wall clock, it is only a hint to the state machine, which decides by the times in the
//!   log.

use machine::ids::Time;

/// The speed of a group's time while it is ahead of the wall clock, in tenths of real speed.
const TENTHS: u64 = 9;
/// How far, in nanoseconds, a state machine's time may be ahead of its entries' timestamps without advancing the
/// group's time.
///
/// A request can move the ledger's time ahead by one second, so this limit is slightly more.
const BEYOND_NS: u64 = 1_100_000_000;

/// One replica's estimate of its group's time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GroupTime {
    /// The group's time in nanoseconds since the Unix epoch, as of the monotonic time `at`.
    shown: u64,
    at: Time,
    /// The latest time of the entries that were applied since the start of the process.
    applied: u64,
    /// True once this node's time has been confirmed by the clocks of a majority of the group's voters.
    pub(crate) is_checked: bool,
}

impl GroupTime {
    /// Records the time of an entry that is applied.
    #[inline]
    pub(crate) fn applies(&mut self, time: u64) {
        self.applied = self.applied.max(time);
    }

    /// Returns the latest timestamp of the applied entries, clamped to the range from `of_machine - BEYOND_NS` to
    /// `of_machine`, the state machine's time.
    ///
    /// After a restart or a restore that timestamp is unknown, so the result is the lower bound.
    pub(crate) fn written(&self, of_machine: u64) -> u64 {
        (self.applied).clamp(of_machine.saturating_sub(BEYOND_NS), of_machine)
    }

    /// Advances the group's time to the latest timestamp of the applied entries, as `written` estimates it.
    pub(crate) fn saw(&mut self, of_machine: u64, now: Time) {
        self.adopt(self.written(of_machine), now);
    }

    /// Advances the group's time to at least `newest`, a timestamp that the leader of any group has written.
    pub(crate) fn adopt(&mut self, newest: u64, now: Time) {
        if newest > self.passed(now) {
            (self.shown, self.at) = (newest, now);
        }
    }

    fn passed(&self, now: Time) -> u64 {
        let passed = now.since(self.at) / 10 * TENTHS;
        self.shown.saturating_add(passed)
    }

    /// Returns the timestamp for an entry that is proposed now.
    pub(crate) fn now(&self, now: Time, wall: u64) -> u64 {
        if self.shown <= wall {
            return wall;
        }
        self.passed(now).max(wall)
    }

    /// Estimates the wall-clock time at which the group's time will reach `instant`. The estimate
    /// may be early, but not late.
    pub(crate) fn to_wall(self, instant: u64, now: Time, wall: u64) -> u64 {
        instant.saturating_sub(self.now(now, wall) - wall)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;
    const DAY: u64 = 86_400 * SECOND;
    const WALL: u64 = 1_700_000_000 * SECOND;

    #[test]
    fn it_is_the_wall_clock_unless_the_group_is_ahead() {
        let mut time = GroupTime::default();
        assert_eq!(time.now(Time(5), WALL), WALL);
        time.adopt(WALL, Time(5));
        assert_eq!(time.now(Time(6), WALL + 1), WALL + 1);
        assert_eq!(time.to_wall(WALL + 9, Time(6), WALL + 1), WALL + 9);
    }

    #[test]
    fn time_that_is_ahead_passes_and_is_caught_up() {
        let mut time = GroupTime::default();
        time.adopt(WALL + 30 * DAY, Time(0));
        let after = |time: GroupTime, passed: u64| time.now(Time(passed), WALL + passed);
        let ahead = WALL + 30 * DAY;
        assert_eq!(after(time, 0), ahead);
        assert_eq!(after(time, 10 * SECOND), ahead + 9 * SECOND);
        // Entries that are applied meanwhile do not advance the group's time any further.
        time.adopt(ahead + 9 * SECOND, Time(10 * SECOND));
        assert_eq!(after(time, 20 * SECOND), ahead + 18 * SECOND);
        assert_eq!(after(time, 400 * DAY), WALL + 400 * DAY);
        let due = time.to_wall(ahead + 60 * SECOND, Time(0), WALL);
        assert_eq!(due, WALL + 60 * SECOND);
    }

    #[test]
    fn the_steps_of_requests_do_not_add_up_even_across_restarts() {
        for start in [WALL, WALL + 30 * DAY] {
            let (mut time, mut of_machine) = (GroupTime::default(), start);
            for request in 0..1_000 {
                if request % 10 == 0 {
                    time = GroupTime::default();
                }
                time.saw(of_machine, Time(0));
                let of_entry = time.now(Time(0), WALL);
                time.applies(of_entry);
                of_machine = of_machine.max(of_entry + SECOND);
            }
            assert!(of_machine <= start + SECOND, "{}", of_machine - start);
        }
    }
}
