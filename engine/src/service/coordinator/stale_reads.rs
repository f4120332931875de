//! Lets a gateway answer reads from its own node's replicas, with bounded staleness.
//!
//! - Only the first try of a sub-request goes to the local node. Any further one goes to the
//!   leader, whose answer satisfies every bound.
//! - A client sees its own writes and everything that it has read, whichever gateways it uses. A *run* is a sequence of
//!   a session's requests that are all reads, and that the local replicas alone have answered. The first read of a run
//!   is a quorum read, and no later one may be staler than the run is old.
//! - Request numbers cannot show that a run continues, because a client sends each request to several gateways, and may
//!   have taken another gateway's reply. So a reply in a run has the node's *mark* in its `context`, which the client
//!   returns as the `parent` of its next request.
//! - A ledger client returns no `context`, and spreads its calls over several sessions, so its reads are never stale.
//! - A stale read needs no read lease, and its session is checked at the local node too. It thus needs
//!   no message to another site, unless it is a query for which every group must first close a
//!   timestamp (promise to assign only later ones).

use machine::ids::Time;
use net::tigerbeetle::message::Request;
use net::tigerbeetle::operation::REGISTER;
use rustc_hash::FxHashMap;

use crate::service::coordinator::withdrawal::{OF_LEDGER_CLIENT, WITHOUT_SESSION};
use crate::service::gateway::{limits, once};

/// Every mark has this bit, so that it differs from the values of `parent` that identify a ledger client.
const MARKED: u32 = 1 << 31;

/// A run that is younger than this and than the bound uses quorum reads. A smaller bound would make the replicas
/// confirm their state in advance many times a second.
const AGE_MS_MIN: u32 = 200;

/// The bound on the staleness of a gateway's reads, and the runs of its clients.
#[derive(Debug, Default)]
pub(super) struct StaleReads {
    /// The bound, or `None` if no read may be stale.
    bound_ms: Option<u32>,
    mark: u32,
    runs: FxHashMap<u128, Run>,
}

#[derive(Clone, Copy, Debug)]
struct Run {
    session: u64,
    /// The number of the run's newest request.
    number: u32,
    began: Beginning,
}

#[derive(Clone, Copy, Debug)]
enum Beginning {
    /// The client has neither written nor read anything before the run.
    WithSession,
    /// All the client's earlier requests had ended by this time.
    At(Time),
}

impl StaleReads {
    pub(super) fn new(bound_ms: Option<u32>, node_id: u32) -> Self {
        Self {
            bound_ms,
            mark: MARKED | node_id,
            runs: FxHashMap::default(),
        }
    }

    /// Returns whether a request is a read that the local node may answer.
    pub(super) fn may_be_stale(&self, request: &Request) -> bool {
        self.bound_ms.is_some()
            && request.operation != REGISTER
            && once::once(request.operation).is_none()
            && !matches!(request.parent, OF_LEDGER_CLIENT | WITHOUT_SESSION)
    }

    /// Returns the configured bound. It suffices for the session and the directory, which show the client no rows.
    pub(super) fn bound_ms_max(&self) -> u32 {
        self.bound_ms.unwrap_or(0)
    }

    /// Returns the number of milliseconds by which the answers to this read may be stale. 0 demands a quorum read.
    pub(super) fn bound_ms(&self, read: &Request, now: Time) -> u32 {
        let age_ms = match self.beginning(read) {
            None => 0,
            Some(Beginning::WithSession) => u32::MAX,
            Some(Beginning::At(at)) => u32::try_from(now.since(at) / 1_000_000).unwrap_or(u32::MAX),
        };
        let bound_ms = self.bound_ms_max();
        match age_ms < bound_ms.min(AGE_MS_MIN) {
            true => 0,
            false => bound_ms.min(age_ms),
        }
    }

    /// Records that the local replicas alone have answered a read, and returns the mark for its reply.
    pub(super) fn answered(&mut self, read: &Request, now: Time) -> u32 {
        let run = Run {
            session: read.session,
            number: read.number,
            began: self.beginning(read).unwrap_or(Beginning::At(now)),
        };
        if self.runs.len() >= limits::KNOWN_MAX && !self.runs.contains_key(&read.client) {
            self.runs.clear();
        }
        self.runs.insert(read.client, run);
        self.mark
    }

    /// Returns the beginning of the run that this read continues, or whose newest request it repeats.
    fn beginning(&self, read: &Request) -> Option<Beginning> {
        if read.number == 1 {
            return Some(Beginning::WithSession);
        }
        let run = self.runs.get(&read.client)?;
        let follows =
            read.number.checked_sub(1) == Some(run.number) && read.parent == u128::from(self.mark);
        (run.session == read.session && (follows || read.number == run.number)).then_some(run.began)
    }
}

#[cfg(test)]
mod tests {
    use net::tigerbeetle::operation::{CREATE_TRANSFERS, LOOKUP_ACCOUNTS};

    use super::*;

    const BOUND_MS: u32 = 500;

    fn read(number: u32, mark: u32) -> Request {
        Request {
            parent: mark.into(),
            client: 7,
            session: 9,
            timestamp: 0,
            number,
            operation: LOOKUP_ACCOUNTS,
            latency: 0,
            checksum: 0,
        }
    }

    fn at(milliseconds: u64) -> Time {
        Time(milliseconds * 1_000_000)
    }

    #[test]
    fn a_read_is_current_after_a_request_that_went_elsewhere() {
        let mut reads = StaleReads::new(Some(BOUND_MS), 1);
        assert_eq!(reads.bound_ms(&read(1, 0), at(0)), BOUND_MS);
        let mark = reads.answered(&read(1, 0), at(0));
        assert_eq!(reads.bound_ms(&read(2, mark), at(1)), BOUND_MS);
        assert_eq!(reads.bound_ms(&read(3, 0), at(1)), 0);
        // Another thread of the same node may have begun a later run.
        assert_eq!(reads.bound_ms(&read(4, mark), at(1)), 0);
    }

    #[test]
    fn a_read_is_current_if_the_client_has_taken_the_reply_of_another_gateway() {
        let [mut near, mut far] = [1, 2].map(|node| StaleReads::new(Some(BOUND_MS), node));
        near.answered(&read(1, 0), at(0));
        for mark in [0, far.answered(&read(1, 0), at(0))] {
            assert_eq!(near.bound_ms(&read(2, mark), at(1)), 0);
        }
    }

    #[test]
    fn a_read_is_no_staler_than_its_run_is_old() {
        let mut reads = StaleReads::new(Some(BOUND_MS), 1);
        let mark = reads.answered(&read(5, 0), at(1_000));
        reads.answered(&read(6, mark), at(1_100));
        for next in [read(6, mark), read(7, mark)] {
            let bounds = [1_150, 1_300, 9_000].map(|now| reads.bound_ms(&next, at(now)));
            assert_eq!(bounds, [0, 300, BOUND_MS]);
        }
    }

    #[test]
    fn only_the_reads_of_tigerbeetles_clients_may_be_stale() {
        let reads = StaleReads::new(Some(BOUND_MS), 1);
        assert!(reads.may_be_stale(&read(1, 0)));
        for (operation, parent) in [
            (REGISTER, 0),
            (CREATE_TRANSFERS, 0),
            (LOOKUP_ACCOUNTS, OF_LEDGER_CLIENT),
            (LOOKUP_ACCOUNTS, WITHOUT_SESSION),
        ] {
            let request = Request {
                operation,
                parent,
                ..read(1, 0)
            };
            assert!(!reads.may_be_stale(&request));
        }
    }
}
