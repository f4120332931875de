//! Makes the pages of a time-ordered query over several groups final, so that no later write adds a
//! row to a page.
//!
//! Each group has its own clock, so a slow group could later create a row that sorts before the end of
//! a page. To prevent this, the coordinator first asks every group to *close its time*: the group
//! returns a timestamp, and promises to assign only later ones. Groups that are behind are then asked
//! to advance to the highest of these timestamps. Finally, the query is limited to the earliest closed
//! time.
//!
//! An auditor's request never advances a group's time. A client's request advances it at most to the time on some
//! node's clock. If a group is still a little behind, the coordinator waits until that group's time has passed the
//! highest timestamp (commit wait), so that the query sees every write that was acknowledged before the query began.

use bytes::Bytes;
use ledger::change::ChangeEventsFilter;
use ledger::filter::{QueryFilter, TransferFilter};
use ledger::instruction::operation::{CLOSE_TIME, FIND_TRANSFERS};
use net::tigerbeetle::batches::Batches;
use net::tigerbeetle::operation::{GET_CHANGE_EVENTS, QUERY_ACCOUNTS, QUERY_TRANSFERS};
use zerocopy::FromBytes;
use zerocopy::little_endian::U64;

use crate::service::coordinator::client_request::{ClientRequest, RequestStep};
use crate::service::coordinator::instants::{self, QueryInstant};
use crate::service::coordinator::plan::{Phase, PlannedRequest};
use crate::service::coordinator::routing::Routing;

/// The maximum number of rounds in which the groups are requested to close a timestamp.
const ROUNDS_MAX: u32 = 5;
/// A query waits for a group that is at most this many nanoseconds behind. If the group is further
/// behind, the query's time range ends at that group's time.
const BEHIND_NS_MAX: u64 = 2_000_000_000;

/// The progress of one query in obtaining a closed timestamp from every group.
#[derive(Debug)]
pub(super) struct Closing {
    /// For each group, the closed timestamp. The group assigns only later timestamps.
    closed: Vec<u64>,
    /// The groups that were queried in the current round.
    queried: Vec<u64>,
    /// The number of rounds that have ended.
    rounds: u32,
    /// The highest closed timestamp of the first round, which all groups should reach.
    goal: u64,
    /// The nanoseconds to wait before the current round.
    pub(super) pause_ns: u64,
}

impl Closing {
    /// Records the answers of a round. Returns the end of the query's time range, or `None` if the
    /// groups in `queried` need another round.
    fn answered(&mut self, answers: &[Bytes]) -> Option<u64> {
        for (group, answer) in self.queried.iter().zip(answers) {
            self.closed[*group as usize] = U64::read_from_bytes(answer).map_or(0, U64::get);
        }
        self.rounds += 1;
        if self.rounds == 1 {
            self.goal = self.closed.iter().copied().max().unwrap_or(0);
        }
        let earliest = self.closed.iter().copied().min().unwrap_or(0);
        let lag = self.goal.saturating_sub(earliest);
        if lag == 0 || self.rounds == ROUNDS_MAX || self.rounds > 1 && lag > BEHIND_NS_MAX {
            return Some(earliest);
        }
        let behind = (0..).zip(&self.closed).filter(|(_, at)| **at < self.goal);
        self.queried = behind.map(|(group, _)| group).collect();
        // Wait longer than the lag, because a group's time runs a tenth slower while it is ahead of
        // the nodes' clocks.
        self.pause_ns = if self.rounds > 1 { lag + lag / 8 } else { 0 };
        None
    }
}

/// Returns the size of an operation's filter. Every filter except that of change events begins with
/// a [`QueryFilter`].
const fn filter_bytes(operation: u8) -> usize {
    match operation {
        FIND_TRANSFERS => size_of::<TransferFilter>(),
        _ => size_of::<QueryFilter>(),
    }
}

/// Returns the offset at which the filters in a body end. In a multi-batch body, a trailer follows
/// them.
fn filters_end(operation: u8, body: &[u8]) -> usize {
    if operation == GET_CHANGE_EVENTS {
        return body.len();
    }
    let batches = Batches::parse(body, filter_bytes(operation));
    batches.expect("it was not objected to").elements().len()
}

/// Returns true if the body queries all ledgers in ascending order of time, and therefore needs a
/// closed timestamp from every group.
fn is_timeline(operation: u8, body: &[u8]) -> bool {
    match operation {
        GET_CHANGE_EVENTS => true,
        QUERY_ACCOUNTS | QUERY_TRANSFERS | FIND_TRANSFERS => {
            let filters = &body[..filters_end(operation, body)];
            let mut filters = filters.chunks_exact(filter_bytes(operation));
            filters.any(|filter| {
                let (filter, _) = QueryFilter::ref_from_prefix(filter).expect("64 bytes");
                let reversed = filter.flags.get() & QueryFilter::REVERSED != 0;
                filter.ledger.get() == 0 && !reversed
            })
        }
        _ => false,
    }
}

/// Returns a copy of the body in which no filter's time range extends beyond `end_time`.
pub(super) fn until(operation: u8, body: &Bytes, end_time: u64) -> Bytes {
    let end = filters_end(operation, body);
    let mut body = body.to_vec();
    for filter in body[..end].chunks_exact_mut(filter_bytes(operation)) {
        let end = if operation == GET_CHANGE_EVENTS {
            let filter = ChangeEventsFilter::mut_from_bytes(filter).expect("64 bytes");
            &mut filter.timestamp_max
        } else {
            let (filter, _) = QueryFilter::mut_from_prefix(filter).expect("64 bytes");
            &mut filter.timestamp_max
        };
        if end.get() == 0 || (end_time..=i64::MAX as u64).contains(&end.get()) {
            *end = end_time.into();
        }
    }
    body.into()
}

fn close_requests(groups: &[u64], seen: u64) -> Vec<PlannedRequest> {
    let plan_for = |&group: &u64| PlannedRequest {
        group,
        operation: CLOSE_TIME,
        body: Bytes::copy_from_slice(&seen.to_le_bytes()),
    };
    groups.iter().map(plan_for).collect()
}

/// Returns the first round of sub-requests that ask the groups for a closed timestamp, or `None` if
/// the query does not need them.
pub(super) fn begin(
    operation: u8,
    body: &[u8],
    groups: u64,
) -> Option<(Phase, Vec<PlannedRequest>)> {
    if groups == 1 || !is_timeline(operation, body) {
        return None;
    }
    let queried: Vec<u64> = (0..groups).collect();
    let planned = close_requests(&queried, 0);
    let closing = Closing {
        closed: vec![0; queried.len()],
        queried,
        rounds: 0,
        goal: 0,
        pause_ns: 0,
    };
    Some((Phase::Close(closing), planned))
}

impl ClientRequest {
    /// Handles the closed times that the groups have returned. Asks any lagging groups again, or else starts the reads.
    pub(super) fn closed(&mut self, answers: &[Bytes], routing: &Routing) -> RequestStep {
        let Phase::Close(mut closing) = std::mem::replace(&mut self.phase, Phase::Whole) else {
            unreachable!("only this phase closes time");
        };
        if let Some(earliest) = closing.answered(answers) {
            return self.read_until(earliest, routing);
        }
        let planned = close_requests(&closing.queried, closing.goal);
        RequestStep::Enter(Phase::Close(closing), planned)
    }

    /// Starts the reads of the query, limited to the rows up to the time `closed`.
    fn read_until(&self, closed: u64, routing: &Routing) -> RequestStep {
        let (operation, directory) = (self.request.operation, self.directory(routing));
        let (body, groups) = (self.body_until(closed), directory.groups());
        let (phase, planned) = instants::begin(operation, self.shape(), &body, closed, groups)
            .unwrap_or_else(|| self.query_at(QueryInstant { closed, cut: &[] }, directory));
        RequestStep::Enter(phase, planned)
    }

    /// Returns the request's filters, limited to timestamps up to `end`. An `end` of 0 means no limit.
    pub(super) fn body_until(&self, end: u64) -> Bytes {
        match end {
            0 => self.body.clone(),
            _ => until(self.request.operation, &self.body, end),
        }
    }
}

#[cfg(test)]
mod tests {
    use net::tigerbeetle::batches;
    use zerocopy::{FromZeros, IntoBytes};

    use super::*;

    fn body(filters: &[QueryFilter]) -> Bytes {
        let mut body = filters.as_bytes().to_vec();
        batches::close(
            &mut body,
            0,
            &vec![1; filters.len()],
            size_of::<QueryFilter>(),
        );
        body.into()
    }

    #[test]
    fn filters_end_where_time_is_closed_and_no_later() {
        let ends = [0, 5, 10, 11, i64::MAX as u64, u64::MAX];
        let filters = ends.map(|end| {
            let mut filter = QueryFilter::new_zeroed();
            filter.timestamp_max = end.into();
            filter
        });
        let ended = until(QUERY_TRANSFERS, &body(&filters), 10);
        let (ended, trailer) = ended.split_at(filters.as_bytes().len());
        assert_eq!(trailer, &body(&filters)[ended.len()..]);
        let ended = <[QueryFilter]>::ref_from_bytes(ended).expect("filters");
        let ended: Vec<u64> = ended
            .iter()
            .map(|filter| filter.timestamp_max.get())
            .collect();
        // An invalid filter stays invalid.
        assert_eq!(ended, [10, 5, 10, 10, 10, u64::MAX]);
    }

    #[test]
    fn a_query_waits_for_a_group_that_is_a_little_behind_and_not_for_ever() {
        let rounds = |rounds: &[&[u64]]| {
            let begun = begin(QUERY_ACCOUNTS, &body(&[QueryFilter::new_zeroed()]), 2);
            let Some((Phase::Close(mut closing), _)) = begun else {
                panic!("it needs closed time");
            };
            let mut end = None;
            for times in rounds {
                assert_eq!(end, None);
                let answer = |time: &u64| Bytes::copy_from_slice(&time.to_le_bytes());
                end = closing.answered(&times.iter().map(answer).collect::<Vec<_>>());
            }
            end.ok_or((closing.queried, closing.pause_ns))
        };
        assert_eq!(rounds(&[&[900, 90]]), Err((vec![1], 0)));
        assert_eq!(rounds(&[&[900, 90], &[901]]), Ok(900));
        assert_eq!(rounds(&[&[900, 90], &[100]]), Err((vec![1], 900)));
        assert_eq!(rounds(&[&[900, 90], &[100], &[1_000]]), Ok(900));
        assert_eq!(rounds(&[&[900, 1], &[2], &[3], &[4], &[5]]), Ok(5));
        assert_eq!(rounds(&[&[2 * BEHIND_NS_MAX, 90], &[100]]), Ok(100));
    }

    #[test]
    fn one_ledger_and_the_newest_first_need_no_closed_time() {
        let mut filter = QueryFilter::new_zeroed();
        assert!(begin(QUERY_ACCOUNTS, &body(&[filter]), 2).is_some());
        assert!(begin(QUERY_ACCOUNTS, &body(&[filter]), 1).is_none());
        filter.flags = QueryFilter::REVERSED.into();
        assert!(begin(QUERY_ACCOUNTS, &body(&[filter]), 2).is_none());
        let mut filter = QueryFilter::new_zeroed();
        filter.ledger = 1.into();
        assert!(begin(QUERY_ACCOUNTS, &body(&[filter]), 2).is_none());
    }
}
