//! An optional deadline, stored in one word.
//!
//! "Never" is the largest value, so the earlier of two alarms is their minimum.

use machine::ids::Time;

/// The time at which a timer expires, or `NEVER` if the timer is not set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Alarm(Time);

impl Alarm {
    /// An alarm that is not set.
    pub(crate) const NEVER: Self = Self(Time(u64::MAX));

    #[inline]
    pub(crate) const fn at(time: Time) -> Self {
        Self(time)
    }

    #[inline]
    pub(crate) fn is_set(self) -> bool {
        self != Self::NEVER
    }

    /// Returns whether the alarm is set and has expired by `now`.
    #[inline]
    pub(crate) fn is_due(self, now: Time) -> bool {
        self.is_set() && self.0 <= now
    }

    /// Returns the deadline, or `None` if the alarm is not set.
    #[inline]
    pub(crate) fn time(self) -> Option<Time> {
        self.is_set().then_some(self.0)
    }
}

/// The timers of a follower or candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C)]
pub(crate) struct Alarms {
    /// The time at which the replica starts an election, unless it hears from a leader first.
    pub(crate) campaign_at: Alarm,
    /// The time at which the replica checks again whether its leader is alive.
    pub(crate) check_at: Alarm,
}

impl Alarms {
    /// No timer is set: the replica has a live leader, or may not campaign.
    pub(crate) const REST: Self = Self {
        campaign_at: Alarm::NEVER,
        check_at: Alarm::NEVER,
    };

    pub(crate) const fn campaign(time: Time) -> Self {
        Self {
            campaign_at: Alarm::at(time),
            check_at: Alarm::NEVER,
        }
    }

    /// Returns the timer that expires first.
    #[inline]
    pub(crate) fn next(self) -> Alarm {
        self.campaign_at.min(self.check_at)
    }
}
