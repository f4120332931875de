//! A timer with a finer resolution than the millisecond timeouts of epoll.

use crate::basics::error::BenchError;
use rustix::event::{PollFd, PollFlags};
use rustix::fd::{AsRawFd, OwnedFd, RawFd};
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};

/// A timerfd, which can be polled like any other file descriptor.
#[derive(Debug)]
pub(crate) struct Ticker {
    timer: OwnedFd,
}

impl Ticker {
    pub(crate) fn unset() -> Result<Self, BenchError> {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let timer = rustix::time::timerfd_create(TimerfdClockId::Monotonic, flags)
            .map_err(|errno| BenchError::io("making a timer")(errno.into()))?;
        Ok(Self { timer })
    }

    /// Creates a timer that fires every `period_ns` nanoseconds.
    pub(crate) fn every(period_ns: u64) -> Result<Self, BenchError> {
        let ticker = Self::unset()?;
        ticker.set(period_ns, period_ns)?;
        Ok(ticker)
    }

    /// Sets the timer to fire once, after `delay_ns`. A delay of 0 becomes 1, because 0 would disarm the timer.
    pub(crate) fn once_in(&self, delay_ns: u64) -> Result<(), BenchError> {
        self.set(delay_ns.max(1), 0)
    }

    fn set(&self, first_ns: u64, period_ns: u64) -> Result<(), BenchError> {
        let spec = Itimerspec {
            it_value: timespec(first_ns),
            it_interval: timespec(period_ns),
        };
        rustix::time::timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &spec)
            .map_err(|errno| BenchError::io("setting a timer")(errno.into()))?;
        Ok(())
    }

    /// Waits until the timer fires, and returns how often it has fired since it was last read.
    /// Returns 0 if a signal interrupts the wait.
    pub(crate) fn wait(&self) -> u64 {
        let woken = rustix::event::poll(&mut [PollFd::new(&self.timer, PollFlags::IN)], None);
        if woken.is_ok() { self.fired() } else { 0 }
    }

    /// Returns how often the timer has fired since it was last read, without waiting.
    pub(crate) fn fired(&self) -> u64 {
        let mut count = [0; 8];
        // The read fails with EAGAIN if the timer has not fired.
        rustix::io::read(&self.timer, &mut count).map_or(0, |_| u64::from_ne_bytes(count))
    }
}

impl AsRawFd for Ticker {
    fn as_raw_fd(&self) -> RawFd {
        self.timer.as_raw_fd()
    }
}

impl rustix::fd::AsFd for Ticker {
    fn as_fd(&self) -> rustix::fd::BorrowedFd<'_> {
        self.timer.as_fd()
    }
}

pub(crate) fn timespec(ns: u64) -> Timespec {
    let seconds =
        i64::try_from(ns / 1_000_000_000).expect("64 bits of nanoseconds are few seconds");
    Timespec {
        tv_sec: seconds,
        tv_nsec: i64::try_from(ns % 1_000_000_000).expect("below a second"),
    }
}
