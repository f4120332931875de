//! One call of the ledger client, from its events to its results.
//!
//! A group may hand back the events of a request because one of them waits for an open chain or for
//! the object store. Their calls are then sent again in requests of half as many calls, until the call
//! that waits is alone. That one is tried again from time to time, and keeps no session busy in between.

use std::sync::Arc;

use ledger::operations::Operation;
use ledger::status::CreateResult;
use raft::caller::Caller;
use raft::ids::Time;
use zerocopy::{FromBytes, IntoBytes};

use crate::service::gateway::coordinator::withdrawal::WITHDRAWN;
use crate::service::gateway::limits::{PAUSE_NS_MAX, PAUSE_NS_MIN};
use crate::service::ledger_client::slot::{Pending, Slot};

/// A call, with the slot that receives its result.
#[derive(Debug)]
pub(super) struct Ask {
    pub(super) operation: u8,
    pub(super) caller: Option<Caller>,
    /// The events that have no result yet, or the body of a read.
    pub(super) elements: Vec<u8>,
    pub(super) slot: Arc<Slot>,
    /// The most calls that a request with this call may have.
    pub(super) calls_max: usize,
    /// The time before which the call is not sent again, if it is known to wait.
    pub(super) held_until: Option<Time>,
    pause_ns: u64,
    /// The results so far, if some events have been withdrawn.
    results: Vec<CreateResult>,
}

fn is_withdrawn(result: &CreateResult) -> bool {
    result.status == WITHDRAWN
}

impl Ask {
    pub(super) fn new<R>(operation: u8, elements: Vec<u8>) -> (Self, Pending<R>) {
        let slot = Arc::new(Slot::default());
        let pending = Pending::of(Arc::clone(&slot));
        let ask = Self {
            operation,
            caller: None,
            elements,
            slot,
            calls_max: usize::MAX,
            held_until: None,
            pause_ns: PAUSE_NS_MIN,
            results: Vec::new(),
        };
        (ask, pending)
    }

    fn writes(&self) -> bool {
        Operation::find(self.operation).is_some_and(|row| row.writes)
    }

    /// Returns true if the call is a read whose caller no longer waits for it.
    pub(super) fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.slot) == 1 && !self.writes()
    }

    /// Takes the call's part of a reply, and delivers its result. If events were withdrawn, it
    /// returns the call with only these.
    pub(super) fn answer(mut self, rows: &[u8]) -> Option<Self> {
        let new = <[CreateResult]>::ref_from_bytes(rows)
            .ok()
            .filter(|_| self.writes());
        let new = new.unwrap_or_default();
        if self.results.is_empty() && !new.iter().any(is_withdrawn) {
            self.slot.put(Ok(rows.to_vec()));
            return None;
        }
        let open = self
            .results
            .iter_mut()
            .filter(|result| is_withdrawn(result));
        open.zip(new).for_each(|(result, new)| *result = *new);
        if self.results.is_empty() {
            self.results = new.to_vec();
        }
        if !new.iter().any(is_withdrawn) {
            self.slot.put(Ok(self.results.as_bytes().to_vec()));
            return None;
        }
        let events = self
            .elements
            .chunks(self.elements.len() / new.len())
            .zip(new);
        let left = events.filter(|(_, result)| is_withdrawn(result));
        self.elements = left.flat_map(|(event, _)| event).copied().collect();
        Some(self)
    }

    /// Plans the next attempt, after this many calls of one request were withdrawn.
    pub(super) fn split(&mut self, withdrawn: usize, now: Time) {
        self.calls_max = withdrawn.div_ceil(2);
        if withdrawn == 1 {
            self.held_until = Some(now.plus(self.pause_ns));
            self.pause_ns = (2 * self.pause_ns).min(PAUSE_NS_MAX);
        }
    }
}

#[test]
fn only_withdrawn_events_are_sent_again_and_the_results_keep_their_order() {
    use ledger::instruction::operation::CREATE_TRANSFERS;

    let reply = |statuses: &[u32]| {
        Vec::from_iter(statuses.iter().map(|status| CreateResult::new(0, *status)))
    };
    let (ask, pending) = Ask::new::<CreateResult>(CREATE_TRANSFERS, b"aabbccdd".to_vec());
    let ask = ask
        .answer(reply(&[WITHDRAWN, 2, WITHDRAWN, WITHDRAWN]).as_bytes())
        .expect("three are left");
    assert_eq!(ask.elements, b"aaccdd");
    let ask = ask
        .answer(reply(&[1, WITHDRAWN, 4]).as_bytes())
        .expect("one is left");
    assert_eq!(ask.elements, b"cc");
    assert!(ask.answer(reply(&[3]).as_bytes()).is_none());
    assert_eq!(
        pending.wait().expect("it is complete"),
        reply(&[1, 2, 3, 4])
    );
}
