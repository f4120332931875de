//! Measures the time that reads take in each turn of the event loop, and decides how much time they
//! get.
//!
//! - While the core handles writes, reads get a short slice per turn, or a quarter of a long turn.
//! - A single step can take much longer than a slice, for example if it waits for a page from the disk.
//!   Reads of that kind then pause, so that few such steps delay any one write.
//! - If other threads compete for the processor, or a CPU quota applies, the core sleeps between
//!   slices. Otherwise it would be preempted for longer, which would delay its writes and heartbeats
//!   too. While such a core handles writes, reads get no slice until the sleep would have ended, even
//!   if a request wakes the core earlier. Without writes, the sleep is only a quarter of a slice.
//! - The rows that a read reports as processed count as time too, so a slice also ends if the clock
//!   stands still.
//! - Checks (reads that are steps of writes) have a budget of their own, and neither pause nor sleep. Writes wait for
//!   them, so throttling them would only leave the core idle.

use machine::ids::Time;

use crate::clock::Clock;
use crate::context::NextRun;
use crate::limits;

/// The work, in rows, after which the clock is read again.
const LOOK_ROWS: usize = 32;
/// The minimum time that is charged for reading one row, in nanoseconds.
const ROW_NS: u64 = 2;
/// The bytes of a reply that take about as long to send as a row takes to read.
const REPLY_BYTES_PER_ROW: usize = 8;
/// For this many nanoseconds after its last write, a core still counts as handling writes.
const WRITING_NS: u64 = 1_000_000_000;
/// The longest pause of reads after a step that overran its budget, in nanoseconds. A step that
/// would call for a longer pause was probably preempted rather than busy.
const PAUSE_NS_MAX: u64 = 4_000_000;

/// If the gap between two turns is at least this many nanoseconds, the core's thread counts as preempted.
const LOST_NS: u64 = 1_000_000;
/// After being preempted, the core sleeps between slices of reads. It keeps doing so for this
/// multiple of the time that it lost, but at most for `CROWDED_NS_MAX`.
const CROWDED_FACTOR: u64 = 512;
const CROWDED_NS_MAX: u64 = 4_000_000_000;

/// Remembers whether a core has recently written to its log, or was preempted.
#[derive(Default)]
pub(super) struct Share {
    written: u64,
    writing_until: Time,
    /// The time at which the reads asked for the next turn to start immediately.
    requested_at: Option<Time>,
    crowded_until: Time,
    /// The time before which the reads get no slice.
    resting_until: Time,
}

impl Share {
    /// Starts to measure the reads of a turn that started at `began`. `written` is a number that
    /// changes whenever the core writes to its log.
    pub(super) fn meter<'a, C>(
        &mut self,
        clock: &'a C,
        began: Time,
        now: Time,
        written: u64,
    ) -> Meter<'a, C> {
        if std::mem::replace(&mut self.written, written) != written {
            self.writing_until = now.plus(WRITING_NS);
        }
        let lost = self.requested_at.take().map_or(0, |at| began.since(at));
        if lost >= LOST_NS {
            self.crowded_until = now.plus(lost.saturating_mul(CROWDED_FACTOR).min(CROWDED_NS_MAX));
        }
        let is_writing = now < self.writing_until;
        let least = match is_writing {
            true => limits::READ_SLICE_NS,
            false => limits::READ_SLICE_NS_IDLE,
        };
        let budget = least.max(now.since(began) / limits::READ_SHARE);
        Meter::new(clock, now, budget, is_writing)
    }

    /// Returns the time at which reads may run again, if they must not run in this turn.
    pub(super) fn rest(&self, now: Time) -> Option<Time> {
        (now < self.resting_until).then_some(self.resting_until)
    }

    /// Returns when the reads get their next turn, if they have work left.
    pub(super) fn next_turn(&mut self, now: Time, is_slice_used_up: bool) -> NextRun {
        if now < self.crowded_until {
            let is_writing = now < self.writing_until;
            let next = now.plus(match is_writing {
                true => limits::READ_SHARE * limits::READ_SLICE_NS,
                false => limits::READ_SLICE_NS_IDLE / 4,
            });
            if is_slice_used_up && is_writing {
                self.resting_until = next;
            }
            return NextRun::Wait(Some(next));
        }
        self.requested_at = Some(now);
        NextRun::Again
    }
}

/// The time that reads have taken in this turn.
pub(super) struct Meter<'a, C> {
    clock: &'a C,
    began: Time,
    is_writing: bool,
    /// The nanoseconds that the reads may take. `spent` is what they have taken.
    budget: u64,
    spent: u64,
    rows: usize,
    /// The value of `rows` at which the clock is read next.
    look_at: usize,
}

impl<'a, C> Meter<'a, C> {
    const fn new(clock: &'a C, now: Time, budget: u64, is_writing: bool) -> Self {
        Self {
            clock,
            began: now,
            is_writing,
            budget,
            rows: 0,
            look_at: LOOK_ROWS,
            spent: 0,
        }
    }

    /// Starts to measure the checks of a turn that started at `began`.
    pub(super) fn of_checks(clock: &'a C, began: Time, now: Time) -> Self {
        let budget = limits::CHECK_SLICE_NS.max(now.since(began));
        Self::new(clock, now, budget, true)
    }
}

impl<C: Clock> Meter<'_, C> {
    pub(super) fn now(&self) -> Time {
        self.clock.now()
    }

    pub(super) const fn has_time(&self) -> bool {
        self.spent < self.budget
    }

    /// Counts work, and returns whether time is left.
    #[inline]
    pub(super) fn spend(&mut self, rows: usize) -> bool {
        self.rows = self.rows.saturating_add(rows);
        if self.rows >= self.look_at {
            self.look_at = self.rows.saturating_add(LOOK_ROWS);
            let least = ROW_NS.saturating_mul(self.rows as u64);
            self.spent = self.clock.now().since(self.began).max(least);
        }
        self.has_time()
    }

    /// Charges the cost of sending a reply in advance, because it is sent after the reads have run.
    pub(super) fn spend_on_reply(&mut self, bytes: usize) {
        self.spend(bytes / REPLY_BYTES_PER_ROW);
    }

    /// Ends one step of a read queue. If the step overran the remaining budget by far while the
    /// core handles writes, returns the time until which queues of the same kind must pause.
    pub(super) fn end_step(&mut self, has_worked: bool) -> Option<Time> {
        self.spend(if has_worked { LOOK_ROWS } else { 4 });
        let excess = self.spent.saturating_sub(self.budget);
        let pause = excess.saturating_mul(limits::READ_SHARE).min(PAUSE_NS_MAX);
        let is_due = has_worked && self.is_writing && excess > 2 * limits::READ_SLICE_NS;
        is_due.then(|| self.clock.now().plus(pause))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    struct Set(Cell<u64>);

    impl Clock for Set {
        fn now(&self) -> Time {
            Time(self.0.get())
        }

        fn wall(&self) -> u64 {
            0
        }
    }

    /// Simulates one turn of reads in steps of `step` nanoseconds. Returns the time that they got, and
    /// the pause after them.
    fn turn(share: &mut Share, busy: u64, now: u64, written: u64, step: u64) -> (u64, u64) {
        let clock = Set(Cell::new(now));
        let mut meter = share.meter(&clock, Time(now - busy), Time(now), written);
        while meter.has_time() {
            clock.0.set(clock.0.get() + step);
            meter.spend(LOOK_ROWS);
        }
        let pause = meter.end_step(true).map_or(0, |at| at.since(clock.now()));
        (clock.0.get() - now, pause)
    }

    #[test]
    fn a_core_that_has_lost_its_processor_sleeps_between_slices_for_a_while() {
        let mut share = Share::default();
        let mut next = |now: u64| {
            turn(&mut share, 0, now, 0, 1_000);
            share.next_turn(Time(now), true)
        };
        assert_eq!([next(0), next(LOST_NS / 2)], [NextRun::Again; 2]);
        for now in [3 * LOST_NS, 100 * LOST_NS] {
            assert_eq!(next(now), NextRun::Wait(Some(Time(now + 50_000))));
        }
        assert_eq!(next(2_000 * LOST_NS), NextRun::Again);
    }

    #[test]
    fn a_crowded_core_that_writes_rests_after_a_whole_slice() {
        for (written, is_used_up, rests) in [(1, true, true), (1, false, false), (0, true, false)] {
            let mut share = Share::default();
            for now in [0, LOST_NS] {
                assert_eq!(share.rest(Time(now)), None);
                turn(&mut share, 0, now, written, 1_000);
                share.next_turn(Time(now), is_used_up);
            }
            let end = Time(LOST_NS + 150_000);
            assert_eq!(share.rest(Time(LOST_NS + 1)), rests.then_some(end));
            assert_eq!(share.rest(end), None);
        }
    }

    #[test]
    fn reads_get_a_slice_or_a_quarter_of_a_turn_and_pause_after_a_slow_step() {
        let (mut share, now) = (Share::default(), 10 * WRITING_NS);
        assert_eq!(turn(&mut share, 0, now, 1, 1_000), (50_000, 0));
        assert_eq!(turn(&mut share, 900_000, now, 2, 1_000), (300_000, 0));
        assert_eq!(turn(&mut share, 0, now, 2, 450_000), (450_000, 1_200_000));
        let later = now + WRITING_NS;
        assert_eq!(turn(&mut share, 0, later, 2, 1_000), (200_000, 0));
        assert_eq!(turn(&mut share, 0, later, 2, 900_000), (900_000, 0));
        assert_eq!(
            turn(&mut share, 0, later, 3, 0),
            (0, 0),
            "a clock that stands"
        );
    }
}
