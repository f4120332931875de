//! One call of the ledger client, from its events to its results.

use std::sync::Arc;

use ledger::instruction::operation::CREATE_ACCOUNTS;
use ledger::operations::{Operation, selection};
use ledger::pieces;
use ledger::status::CreateResult;
use machine::caller::Caller;
use machine::ids::Time;
use net::tigerbeetle::batches::trailer_bytes;
use net::tigerbeetle::operation::BODY_BYTES_MAX;
use node::client::batcher::{Allowance, Call};
use node::client::leaders::{PAUSE_NS_MAX, PAUSE_NS_MIN};
use xxhash_rust::xxh3::xxh3_128;
use zerocopy::{FromBytes, IntoBytes};

use crate::service::coordinator::withdrawal::{NOT_BEGUN, WITHDRAWN};
use crate::service::gateway::shapes::shape_of;
use crate::service::ledger_client::slot::{Filled, Pending, Slot};
use crate::service::ledger_client::{LedgerClientError, events_max};

/// A call that has already waited long, for example for a failed site, backs off for `1 / LONG_WAIT_SHARE` of its wait
/// so far, up to a maximum.
const LONG_WAIT_SHARE: u64 = 16;
const LONG_PAUSE_NS_MAX: u64 = 2_000_000_000;

/// A call's operation and the id of its first event. A new call with the same key may be a repetition, so this key
/// avoids hashing the events of every call.
pub(super) type Key = (u8, u128);

/// A call, with the slot that receives its result.
#[derive(Debug)]
pub(super) struct QueuedCall {
    pub(super) operation: u8,
    pub(super) caller: Option<Caller>,
    /// The time from which the call's latency is measured, or `None` once a core has measured it.
    pub(super) arrived: Option<Time>,
    /// The value for the header field `latency`, which selects the groups whose rows a read
    /// returns.
    pub(super) read_option: u32,
    /// The events that have no result yet, or the body of a read.
    pub(super) elements: Vec<u8>,
    pub(super) slot: Arc<Slot>,
    pub(super) allowance: Allowance,
    /// True once the groups of the call's request in flight have been probed.
    pub(super) is_probed: bool,
    /// The time before which the call is not sent again, if it is known to wait.
    pub(super) held_until: Option<Time>,
    pub(super) key: Key,
    /// The hash of all the call's events, computed on first use.
    fingerprint: Option<u128>,
    /// True if the call is registered as an original, so that identical later calls wait until it ends.
    pub(super) is_original: bool,
    /// The pause before the next attempt. `paused_ns` is the sum of the earlier pauses.
    pause_ns: u64,
    paused_ns: u64,
    /// The results so far, if some events came back unexecuted.
    results: Vec<CreateResult>,
    /// For each event, the number of extra events (pieces) that carry its details. Only set if the call may have
    /// details.
    pub(super) piece_counts: Vec<u32>,
}

/// The state of a call after a reply.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    Done(Vec<u8>),
    /// Some events came back unexecuted, because at least one event in their group's part had to wait.
    Withdrawn,
    /// Only cross-group chains, and the events that must follow those chains, remain to be executed.
    HasChains,
}

const fn is_open(result: &CreateResult) -> bool {
    matches!(result.status.get(), WITHDRAWN | NOT_BEGUN)
}

impl QueuedCall {
    pub(super) fn new<R>(operation: u8, elements: Vec<u8>) -> (Self, Pending<R>) {
        let slot = Arc::new(Slot::default());
        let pending = Pending::of(Arc::clone(&slot));
        let call = Self {
            operation,
            caller: None,
            arrived: None,
            read_option: 0,
            key: (
                operation,
                elements
                    .first_chunk()
                    .map_or(0, |id| u128::from_le_bytes(*id)),
            ),
            elements,
            slot,
            allowance: Allowance::default(),
            is_probed: false,
            held_until: None,
            fingerprint: None,
            is_original: false,
            pause_ns: PAUSE_NS_MIN,
            paused_ns: 0,
            results: Vec::new(),
            piece_counts: Vec::new(),
        };
        (call, pending)
    }

    pub(super) fn writes(&self) -> bool {
        Operation::find(self.operation).is_some_and(|row| row.writes)
    }

    /// Returns true if the caller no longer waits for the call.
    pub(super) fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.slot) == 1
    }

    pub(super) fn set_repetition(&self, is_repetition: bool) {
        self.slot.with(|state| state.is_repetition = is_repetition);
    }

    pub(super) fn fingerprint(&mut self) -> u128 {
        *self
            .fingerprint
            .get_or_insert_with(|| xxh3_128(&self.elements))
    }

    /// Records the call's part of a reply, and keeps only the events that came back unexecuted.
    pub(super) fn answer(&mut self, rows: &[u8]) -> Progress {
        self.arrived = None;
        let new = <[CreateResult]>::ref_from_bytes(rows)
            .ok()
            .filter(|_| self.writes());
        let new = new.unwrap_or_default();
        if self.results.is_empty() && !new.iter().any(is_open) {
            return Progress::Done(rows.to_vec());
        }
        let open = self.results.iter_mut().filter(|result| is_open(result));
        open.zip(new).for_each(|(result, new)| *result = *new);
        if self.results.is_empty() {
            self.results = new.to_vec();
        }
        if !new.iter().any(is_open) {
            return Progress::Done(self.results.as_bytes().to_vec());
        }
        self.fingerprint();
        if !new.iter().all(is_open) {
            let events = self
                .elements
                .chunks(self.elements.len() / new.len())
                .zip(new);
            let left = events.filter(|(_, result)| is_open(result));
            self.elements = Vec::from_iter(left.map(|(event, _)| event)).concat();
        }
        match new.iter().any(|result| result.status == WITHDRAWN) {
            true => Progress::Withdrawn,
            false => Progress::HasChains,
        }
    }

    /// Delivers the call's result. `Refused` promises that nothing was executed, so it is replaced by `Forgotten`
    /// (outcome unknown) if some events were executed.
    pub(super) fn end(mut self, result: Result<Vec<u8>, LedgerClientError>) -> Filled {
        self.allowance.charge = None;
        let result = result.map(|bytes| match <[CreateResult]>::ref_from_bytes(&bytes) {
            Ok(all) if !self.piece_counts.is_empty() => {
                pieces::fold(all, &self.piece_counts, self.operation == CREATE_ACCOUNTS)
                    .as_bytes()
                    .to_vec()
            }
            _ => bytes,
        });
        let result = result.map_err(|error| match error {
            LedgerClientError::Refused(_) if !self.results.iter().all(is_open) => {
                LedgerClientError::Forgotten
            }
            error => error,
        });
        self.slot.fill(|state| state.result = Some(result))
    }

    /// Plans the next attempt of a call that came back unexecuted although it was alone in its request.
    pub(super) fn hold(&mut self, now: Time) {
        self.allowance.items_max = 1;
        self.held_until = Some(now.plus(self.pause_ns));
        self.paused_ns += self.pause_ns;
        let most = (self.paused_ns / LONG_WAIT_SHARE).clamp(PAUSE_NS_MAX, LONG_PAUSE_NS_MAX);
        self.pause_ns = (2 * self.pause_ns).min(most);
    }
}

/// The calls of a request, their events, and the results that its reply may have.
#[derive(Default)]
pub(super) struct Usage {
    calls: usize,
    events: usize,
    results: usize,
}

/// A call is a single item, because its events may be linked.
impl Call for QueuedCall {
    type Usage = Usage;

    fn items(&self) -> usize {
        1
    }

    fn fit(&self, usage: &mut Usage, most: usize) -> usize {
        let shape = shape_of(self.operation).expect("a call is one of these");
        let events = self.elements.len() / shape.event_bytes;
        usage.calls += 1;
        usage.events += events;
        usage.results += match shape.filters {
            true => {
                let limit = selection(self.operation, &self.elements).limit;
                (limit as usize).min(shape.results_max())
            }
            false => events,
        };
        let has_room =
            |count, bytes| count * bytes + trailer_bytes(usage.calls, bytes) <= BODY_BYTES_MAX;
        let fits = (shape.filters || usage.events <= events_max(self.operation, shape))
            && has_room(usage.events, shape.event_bytes)
            && has_room(usage.results, shape.result_bytes);
        usize::from(usage.calls == 1 || fits).min(most)
    }

    fn is_like(&self, other: &Self) -> bool {
        let kind = |call: &Self| (call.operation, call.caller, call.read_option);
        kind(self) == kind(other)
    }

    fn bytes(&self) -> usize {
        self.elements.len()
    }

    fn allowance(&mut self) -> &mut Allowance {
        &mut self.allowance
    }
}

#[test]
fn only_the_events_that_were_handed_back_are_sent_again_and_the_results_keep_their_order() {
    use ledger::instruction::operation::CREATE_TRANSFERS;

    let reply = |statuses: &[u32]| {
        let results = statuses.iter().map(|status| CreateResult::new(0, *status));
        Vec::from_iter(results).as_bytes().to_vec()
    };
    let (mut call, _) = QueuedCall::new::<CreateResult>(CREATE_TRANSFERS, b"aabbccdd".to_vec());
    assert_eq!(
        call.answer(&reply(&[WITHDRAWN, 2, NOT_BEGUN, WITHDRAWN])),
        Progress::Withdrawn
    );
    assert_eq!(call.elements, b"aaccdd");
    assert_eq!(call.answer(&reply(&[1, NOT_BEGUN, 4])), Progress::HasChains);
    assert_eq!(call.elements, b"cc");
    assert_eq!(
        call.answer(&reply(&[3])),
        Progress::Done(reply(&[1, 2, 3, 4]))
    );
}
