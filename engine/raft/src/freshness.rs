//! Deprecated. The shard serves reads of bounded staleness without this module.
//!
//! Bounded-staleness reads: a replica learns how old its state may be, without synchronised clocks.
//!
//! The technique is known as closed timestamps. The leader publishes a pair of a time and an index
//! (`Closed`). It promises that every entry reported as committed before that time, on the leader's
//! clock, is at or below the index. A replica that has applied the index is up to date as of that
//! time.
//!
//! - A closed timestamp stays true permanently.
//! - Its time is the instant at which a confirmed read-index round was sent, or any instant during a
//!   valid lease.
//! - A node converts the leader's time to its own clock and rounds towards the past. It uses the
//!   clock readings in the heartbeats and the bound on clock drift.
//! - The result of `reflects` never decreases while a process runs. It is `None` until the state
//!   machine has applied an entry.

use crate::ids::{Index, NodeId, Time};
use crate::liveness::Liveness;
use crate::raft::Raft;

/// A closed timestamp: every entry that was known to be committed before `at` has an index of at
/// most `index`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Closed {
    /// A time on the sender's clock.
    pub at: Time,
    /// An upper bound on the commit index at that time.
    pub index: Index,
}

/// The closed timestamps that one replica has received, converted to its own clock.
///
/// Three are enough: the latest whose index is applied, the one whose index is awaited, and the
/// newest, which will be awaited next.
#[derive(Clone, Debug, Default)]
pub(crate) struct Freshness {
    reached: Option<Time>,
    awaited: Option<Closed>,
    newest: Option<Closed>,
}

impl Freshness {
    /// Records a closed timestamp. One that promises less than an earlier one changes nothing.
    fn record(&mut self, closed: Closed, applied: Index) {
        self.reached = self.reflects(applied);
        for slot in [&mut self.awaited, &mut self.newest] {
            *slot = slot.filter(|waiting| waiting.index > applied);
        }
        if closed.index <= applied {
            self.reached = self.reached.max(Some(closed.at));
            return;
        }
        if self.awaited.is_none() {
            self.awaited = self.newest.take();
        }
        let latest = self.newest.or(self.awaited).map(|latest| latest.at);
        if latest < Some(closed.at) {
            let slot = match self.awaited {
                None => &mut self.awaited,
                Some(_) => &mut self.newest,
            };
            *slot = Some(closed);
        }
    }

    /// Returns the latest closed timestamp whose index is at most `applied`.
    fn reflects(&self, applied: Index) -> Option<Time> {
        let waiting = [self.awaited, self.newest].into_iter().flatten();
        waiting
            .filter(|closed| closed.index <= applied)
            .map(|closed| closed.at)
            .max()
            .max(self.reached)
    }
}

impl Raft {
    /// Deprecated: the product uses no leases.
    ///
    /// Starts a read-index round although no read waits, to renew the lease and the result of
    /// `closed`.
    ///
    /// A leader whose followers serve bounded-staleness reads should call this as often as their
    /// freshness requires. The call does nothing on other replicas, or before an entry of the
    /// leader's own term is committed.
    #[deprecated(since = "0.1.0", note = "the product uses no leases")]
    pub fn renew(&mut self, now: Time) {
        self.now = self.now.max(now);
        let commit = self.commit;
        if let Some(leader_state) = self.leader_state.as_deref_mut()
            && commit >= leader_state.first_own
        {
            leader_state.reads.renew();
        }
    }

    /// Deprecated: the product uses no leases.
    ///
    /// Returns the closed timestamp that a leader may send with its heartbeats, for followers to
    /// pass to `closed_at`.
    ///
    /// Its time is `now` while a lease is valid, and otherwise the time at which the latest
    /// confirmed round was sent. Returns `None` if this replica does not lead or has confirmed no
    /// round yet.
    #[must_use]
    #[deprecated(since = "0.1.0", note = "the product uses no leases")]
    pub fn closed(&self, now: Time) -> Option<Closed> {
        let leader_state = self.leader_state.as_deref()?;
        let known = self.commit >= leader_state.first_own;
        if known && self.lease_until().is_some_and(|until| now < until) {
            return Some(Closed {
                at: now,
                index: self.commit,
            });
        }
        #[cfg(feature = "testing")]
        if known && self.is_mutant(crate::mutants::Mutant::ClosedWithoutRound) {
            return Some(Closed {
                at: now,
                index: self.commit,
            });
        }
        leader_state.reads.closed()
    }

    /// Deprecated: the product uses no leases.
    ///
    /// Records a closed timestamp that the leader's node `from` sent in its process `incarnation`.
    /// It is ignored if `Config::lease_drift` sets no bound on clock drift, or if `liveness` has no
    /// reading of that process's clock.
    #[deprecated(since = "0.1.0", note = "the product uses no leases")]
    pub fn closed_at(
        &mut self,
        from: NodeId,
        incarnation: u64,
        closed: Closed,
        liveness: &Liveness,
    ) {
        let Some(drift) = self.config.lease_drift else {
            return;
        };
        if liveness.incarnation(from) != Some(incarnation) {
            return;
        }
        #[cfg(feature = "testing")]
        let drift = if self.is_mutant(crate::mutants::Mutant::DriftForgotten) {
            0
        } else {
            drift
        };
        let per = self.config.election_timeout;
        if let Some(at) = liveness.own_clock_at(from, closed.at, drift, per) {
            let index = closed.index;
            let freshness = self.freshness.get_or_insert_default();
            freshness.record(Closed { at, index }, self.applied);
        }
    }

    /// Deprecated: the product uses no leases.
    ///
    /// Returns the time, on this node's clock, as of which the applied state is known to be up to
    /// date, or `None` if no such time is known.
    ///
    /// The state includes every entry that was reported as committed before that time. This replica
    /// may serve a read that tolerates the resulting staleness.
    #[must_use]
    #[deprecated(since = "0.1.0", note = "the product uses no leases")]
    pub fn reflects(&self, now: Time) -> Option<Time> {
        let own = self.closed(now);
        let own = own.filter(|closed| closed.index <= self.applied);
        let received = self.freshness.as_ref();
        received
            .and_then(|freshness| freshness.reflects(self.applied))
            .max(own.map(|closed| closed.at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn closed(at: u64, index: u64) -> Closed {
        Closed {
            at: Time(at),
            index: Index(index),
        }
    }

    #[test]
    fn a_statement_counts_when_its_index_is_applied() {
        let mut freshness = Freshness::default();
        freshness.record(closed(10, 5), Index(4));
        assert_eq!(freshness.reflects(Index(4)), None);
        assert_eq!(freshness.reflects(Index(5)), Some(Time(10)));
        freshness.record(closed(7, 5), Index(5));
        assert_eq!(freshness.reflects(Index(5)), Some(Time(10)), "an old one");
    }

    #[test]
    fn a_state_machine_that_lags_all_the_time_is_not_starved() {
        // A closed timestamp arrives at every step, and the state machine is always three entries
        // behind its index.
        let mut freshness = Freshness::default();
        for step in 4..100 {
            freshness.record(closed(step, step), Index(step - 3));
            let reflects = freshness.reflects(Index(step - 3));
            if step > 10 {
                let age = reflects.map(|at| step - at.0);
                assert!(age.is_some_and(|age| age <= 6), "{step}: {age:?}");
            }
        }
    }

    /// Compares `reflects` with a plain list of all closed timestamps. It must never report a later
    /// time than the list, never decrease, and keep advancing.
    #[test]
    fn no_more_is_claimed_than_was_told() {
        let mut freshness = Freshness::default();
        let mut received: Vec<Closed> = Vec::new();
        let (mut applied, mut number, mut before) = (0, 1_u64, None);
        for step in 0..5_000_u64 {
            number = number.wrapping_mul(6_364_136_223_846_793_005) + 1;
            let statement = closed(step + (number >> 33) % 5, applied + (number >> 40) % 4);
            received.push(statement);
            freshness.record(statement, Index(applied));
            applied += (number >> 50) % 3;
            let truth = received.iter().filter(|closed| closed.index.0 <= applied);
            let truth = truth.map(|closed| closed.at).max();
            let claimed = freshness.reflects(Index(applied));
            assert!(claimed <= truth, "{step}: {claimed:?} {truth:?}");
            assert!(claimed >= before, "{step}: it fell");
            before = claimed;
        }
        assert!(before > Some(Time(4_900)));
    }
}
