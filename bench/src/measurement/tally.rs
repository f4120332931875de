//! The counts and latencies that one load thread records in the measured window.
//!
//! - Each thread has its own tally, so recording needs no synchronisation. The tallies are merged
//!   once, after the load.

use crate::measurement::seconds::Seconds;
use crate::measurement::stages::{CLIENT_CHAIN, CLIENT_E2E, CLIENT_LAG, CLIENT_OUTSIDE, latencies};
use hdrhistogram::Histogram;
use ledger::status::CreateTransferStatus::{self, PendingsFull, TransfersFull};
use net::request::Status;
use std::collections::BTreeMap;

/// The largest number of gaps between requests that are kept for testing the arrival process.
const GAPS_MAX: usize = 20_000;
pub(crate) const SECOND_NS: u64 = 1_000_000_000;
/// A request counts as late if the generator itself delays it by more than this many nanoseconds.
const LATE_NS: u64 = 1_000_000;

/// The times at which the phases of the load begin, in nanoseconds on the run's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Timeline {
    /// The start of the load, which begins with the warm-up.
    pub(crate) begin: u64,
    /// The start of the measured window.
    pub(crate) open: u64,
    /// The end of the measured window. No new request starts after it.
    pub(crate) close: u64,
    /// The time after which outstanding replies are no longer awaited.
    pub(crate) give_up: u64,
}

impl Timeline {
    /// Returns whether a time lies in the measured window.
    pub(crate) fn measures(&self, instant: u64) -> bool {
        (self.open..self.close).contains(&instant)
    }

    fn second_of(&self, instant: u64) -> usize {
        ((instant - self.open) / SECOND_NS) as usize
    }

    fn seconds(&self) -> usize {
        (self.close - self.open).div_ceil(SECOND_NS) as usize
    }
}

/// The times at which a request should and could have been sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Departure {
    /// The scheduled time of the request.
    pub(crate) intended: u64,
    /// The earliest time at which the request could be sent. It is later than the scheduled time if
    /// all sessions had their limit of requests in flight.
    pub(crate) ready: u64,
}

/// The counts and latencies of one load thread.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    timeline: Timeline,
    /// The time from the scheduled start to the reply, for requests scheduled in the measured
    /// window.
    pub(crate) e2e: Histogram<u64>,
    /// The time from sending a request to its reply, minus the time that it spent in the server.
    pub(crate) outside: Histogram<u64>,
    /// The time from the scheduled start to the end of a cross-group chain. `e2e` excludes chains.
    pub(crate) chains: Histogram<u64>,
    /// The numbers of chains that were acknowledged and refused in the measured window.
    pub(crate) chains_accepted: u64,
    pub(crate) chains_refused: u64,
    /// The time from when a request could be sent to when it was sent.
    pub(crate) lag: Histogram<u64>,
    /// The times that reads took, by the name of their kind.
    pub(crate) reads: BTreeMap<&'static str, Histogram<u64>>,
    /// The latencies above, grouped by the second of their scheduled start, if an interval log was
    /// requested.
    pub(crate) intervals: Option<Seconds>,
    /// The number of transfers that were acknowledged in each second of the measured window.
    pub(crate) by_second: Vec<u64>,
    /// The number of transfers that were acknowledged in the measured window.
    pub(crate) accepted: u64,
    /// The number of requests that were answered in the measured window.
    pub(crate) requests: u64,
    /// The number of transfers that were refused in the measured window, by the ledger's status.
    pub(crate) refused: BTreeMap<u32, u64>,
    /// The number of transfers in requests that were refused entirely, by the request's status.
    pub(crate) refused_requests: BTreeMap<u8, u64>,
    /// The name of the first status that reported a full table or disk. It may come from outside the measured window.
    pub(crate) full: Option<String>,
    /// The number of requests that were scheduled in the measured window and were sent.
    pub(crate) departed: u64,
    /// The number of sent requests that the generator itself delayed by more than `LATE_NS`.
    pub(crate) late: u64,
    /// The number of sent requests that had to wait because all sessions had their limit of requests in
    /// flight.
    pub(crate) held: u64,
    /// The number of scheduled requests that were never sent.
    pub(crate) dropped: u64,
    /// The gaps between the first requests of the measured window, in nanoseconds.
    pub(crate) gaps: Vec<u64>,
    last_departure: Option<u64>,
    /// The number of replies with the status `Busy` or `Unavailable`.
    pub(crate) busy: u64,
    /// The number of replies with the status `NotLeader` or `ShuttingDown`.
    pub(crate) not_leader: u64,
    /// The number of times that a connection was opened again.
    pub(crate) reconnects: u64,
}

impl Tally {
    /// Returns an empty tally. If `intervals` is true, it also keeps separate latencies for each second.
    pub(crate) fn new(timeline: Timeline, intervals: bool) -> Self {
        let seconds = timeline.seconds();
        Self {
            timeline,
            e2e: latencies(),
            outside: latencies(),
            chains: latencies(),
            chains_accepted: 0,
            chains_refused: 0,
            lag: latencies(),
            reads: BTreeMap::new(),
            intervals: intervals.then(Seconds::default),
            by_second: vec![0; seconds],
            accepted: 0,
            requests: 0,
            refused: BTreeMap::new(),
            refused_requests: BTreeMap::new(),
            full: None,
            departed: 0,
            late: 0,
            held: 0,
            dropped: 0,
            gaps: Vec::new(),
            last_departure: None,
            busy: 0,
            not_leader: 0,
            reconnects: 0,
        }
    }

    pub(crate) fn timeline(&self) -> Timeline {
        self.timeline
    }

    /// Records that a request is sent for the first time.
    pub(crate) fn departs(&mut self, departure: Departure, at: u64) {
        if !self.timeline.measures(departure.intended) {
            return;
        }
        let lag = at.saturating_sub(departure.ready);
        self.lag.saturating_record(lag.max(1));
        self.note(CLIENT_LAG, departure.intended, lag);
        self.departed += 1;
        self.late += u64::from(lag > LATE_NS);
        self.held += u64::from(departure.ready > departure.intended);
        if let Some(last) = self.last_departure
            && self.gaps.len() < GAPS_MAX
        {
            self.gaps.push(at - last);
        }
        self.last_departure = Some(at);
    }

    fn note(&mut self, name: &str, intended: u64, nanos: u64) {
        if let Some(intervals) = &mut self.intervals {
            intervals.record(self.timeline.second_of(intended), name, nanos.max(1), 1);
        }
    }

    /// Records the final reply to a request that was sent at `left`, was answered at `at`, and
    /// spent `server_ns` in the server.
    pub(crate) fn answered(&mut self, departure: Departure, left: u64, at: u64, server_ns: u64) {
        if self.timeline.measures(departure.intended) {
            let outside = at.saturating_sub(left).saturating_sub(server_ns);
            self.outside.saturating_record(outside.max(1));
            self.note(CLIENT_OUTSIDE, departure.intended, outside);
        }
        self.completed(departure, at);
    }

    /// Records the final reply to a request whose time in the server is unknown.
    pub(crate) fn completed(&mut self, departure: Departure, at: u64) {
        if self.timeline.measures(departure.intended) {
            let e2e = at.saturating_sub(departure.intended).max(1);
            self.e2e.saturating_record(e2e);
            self.note(CLIENT_E2E, departure.intended, e2e);
        }
        self.requests += u64::from(self.timeline.measures(at));
    }

    /// Records a read of the kind with this name.
    pub(crate) fn has_read(&mut self, name: &'static str, left: u64, at: u64) {
        if self.timeline.measures(left) {
            let times = self.reads.entry(name).or_insert_with(latencies);
            times.saturating_record((at - left).max(1));
            self.note(name, left, at - left);
        }
    }

    /// Records the end of a cross-group chain.
    pub(crate) fn chain_ended(&mut self, departure: Departure, at: u64, is_created: bool) {
        if self.timeline.measures(departure.intended) {
            let e2e = at.saturating_sub(departure.intended).max(1);
            self.chains.saturating_record(e2e);
            self.note(CLIENT_CHAIN, departure.intended, e2e);
        }
        if self.timeline.measures(at) {
            self.requests += 1;
            self.chains_accepted += u64::from(is_created);
            self.chains_refused += u64::from(!is_created);
        }
    }

    pub(crate) fn accepts(&mut self, transfers: u64, at: u64) {
        if self.timeline.measures(at) {
            self.accepted += transfers;
            self.by_second[self.timeline.second_of(at)] += transfers;
        }
    }

    pub(crate) fn refuses(&mut self, status: u32, at: u64) {
        let known = CreateTransferStatus::from_number(status);
        if let Some(full @ (TransfersFull | PendingsFull)) = known {
            self.full.get_or_insert_with(|| full.name().to_owned());
        }
        if self.timeline.measures(at) {
            *self.refused.entry(status).or_default() += 1;
        }
    }

    /// Records that an entire request was refused, with all its transfers.
    pub(crate) fn refuses_request(&mut self, status: u8, transfers: u64, at: u64) {
        if let Ok(full @ (Status::StateFull | Status::StorageFull)) = Status::try_from(status) {
            self.full.get_or_insert_with(|| format!("{full:?}"));
        }
        if self.timeline.measures(at) {
            *self.refused_requests.entry(status).or_default() += transfers;
        }
    }

    /// Adds the tally of another thread, which must have the same timeline.
    pub(crate) fn merge(&mut self, other: Tally) {
        const SAME: &str = "all histograms have the same bounds";
        self.e2e.add(&other.e2e).expect(SAME);
        self.outside.add(&other.outside).expect(SAME);
        self.lag.add(&other.lag).expect(SAME);
        self.chains.add(&other.chains).expect(SAME);
        self.chains_accepted += other.chains_accepted;
        self.chains_refused += other.chains_refused;
        if let Some((mine, theirs)) = self.intervals.as_mut().zip(other.intervals) {
            mine.merge(&theirs);
        }
        for (name, theirs) in other.reads {
            self.reads
                .entry(name)
                .or_insert_with(latencies)
                .add(theirs)
                .expect(SAME);
        }
        for (mine, theirs) in self.by_second.iter_mut().zip(&other.by_second) {
            *mine += theirs;
        }
        for (status, count) in other.refused {
            *self.refused.entry(status).or_default() += count;
        }
        for (status, count) in other.refused_requests {
            *self.refused_requests.entry(status).or_default() += count;
        }
        self.accepted += other.accepted;
        self.requests += other.requests;
        self.departed += other.departed;
        self.late += other.late;
        self.held += other.held;
        self.dropped += other.dropped;
        // All threads have the same rate, so their gaps are samples of the same distribution.
        self.gaps.extend(other.gaps);
        self.busy += other.busy;
        self.not_leader += other.not_leader;
        self.reconnects += other.reconnects;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMELINE: Timeline = Timeline {
        begin: 0,
        open: SECOND_NS,
        close: 3 * SECOND_NS,
        give_up: 4 * SECOND_NS,
    };

    fn meant(intended: u64) -> Departure {
        Departure {
            intended,
            ready: intended,
        }
    }

    #[test]
    fn latency_counts_from_the_intended_instant_and_only_in_the_window() {
        let mut tally = Tally::new(TIMELINE, true);
        for intended in [SECOND_NS - 1, SECOND_NS, 3 * SECOND_NS - 1, 3 * SECOND_NS] {
            let left = intended + 2 * LATE_NS;
            tally.departs(meant(intended), left);
            tally.answered(meant(intended), left, left + 1000, 400);
            tally.accepts(10, left + 1000);
        }
        assert_eq!(
            (tally.departed, tally.late, tally.held, tally.e2e.len()),
            (2, 2, 0, 2)
        );
        assert!(tally.e2e.min() >= 2 * LATE_NS && tally.outside.max() <= 600);
        assert_eq!(
            (tally.accepted, tally.requests),
            (20, 2),
            "by the instant of the reply"
        );
        assert_eq!(tally.by_second, [20, 0]);
        let seconds = tally.intervals.expect("they were requested");
        let e2e = seconds
            .histograms()
            .filter(|(_, name, _)| *name == CLIENT_E2E);
        assert_eq!(
            Vec::from_iter(e2e.map(|(second, _, all)| (second, all.len()))),
            [(0, 1), (1, 1)]
        );
    }

    #[test]
    fn a_request_held_back_by_full_windows_is_not_late() {
        let mut tally = Tally::new(TIMELINE, false);
        let departure = Departure {
            intended: SECOND_NS,
            ready: 2 * SECOND_NS,
        };
        tally.departs(departure, 2 * SECOND_NS + 5);
        tally.answered(departure, 2 * SECOND_NS + 5, 2 * SECOND_NS + 10, 0);
        assert_eq!((tally.late, tally.held), (0, 1));
        assert!(tally.e2e.max() >= SECOND_NS, "the wait counts all the same");
    }

    #[test]
    fn threads_add_up() {
        let mut one = Tally::new(TIMELINE, true);
        one.accepts(5, SECOND_NS);
        one.refuses(46, SECOND_NS);
        let mut other = one.clone();
        other.refuses_request(7, 100, SECOND_NS);
        one.merge(other);
        assert_eq!(
            (one.accepted, one.refused[&46], one.refused_requests[&7]),
            (10, 2, 100)
        );
        assert_eq!(one.by_second, [10, 0]);
    }
}
