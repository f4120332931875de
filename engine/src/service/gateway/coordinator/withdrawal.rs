//! Hands a ledger client back the events that have to wait for an open chain or for old history.
//!
//! A group executes its part of a write as a whole, or not at all while one event depends on an
//! intent or on a page in the object store. That can last as long as another region or the store is
//! silent. A ledger client joins unrelated calls in one request, so it takes the part back and sends
//! its calls again separately.
//!
//! - A part is withdrawn only if every copy of it was refused, because another might still be executed.
//! - A request with cross-group chains is not withdrawn, because these must follow its parts.

use ledger::status::CreateResult;
use net::tigerbeetle::batches::{self, Batches};
use raft::ids::Time;
use zerocopy::IntoBytes;

use crate::service::gateway::coordinator::plan::Phase;
use crate::service::gateway::coordinator::{Coordinator, Effect};

/// The status of an event that was withdrawn and not executed. The ledger has no such status.
pub(crate) const WITHDRAWN: u32 = u32::MAX - 1;

impl Coordinator {
    /// Makes the coordinator answer held events with [`WITHDRAWN`] instead of waiting for them.
    pub(crate) const fn withdrawing(mut self) -> Self {
        self.withdraws = true;
        self
    }

    /// Handles an answer which says that a copy of the sub-request `id` was not executed. `is_held`
    /// is true if only some of its events have to wait. It is then withdrawn if it may be, and is
    /// otherwise repeated later.
    pub(super) fn wait_or_withdraw(
        &mut self,
        id: u64,
        is_held: bool,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let sub_request = self.sub_requests.get_mut(&id).expect("it was answered");
        sub_request.refusals += 1;
        let (request, part) = (sub_request.in_flight, sub_request.part);
        let may_withdraw = self.withdraws && sub_request.refusals == sub_request.tries && is_held;
        let Some(in_flight) = self.in_flight.get(&request).filter(|_| may_withdraw) else {
            return self.ask_later(id, now);
        };
        let events = match &in_flight.phase {
            Phase::Whole => &in_flight.body,
            Phase::Spread(spread) if spread.crossings.is_empty() => &spread.parts[part].body,
            _ => return self.ask_later(id, now),
        };
        let events = Batches::parse(events, in_flight.shape().event_bytes).expect("it was checked");
        let counts = Vec::from_iter(events.counts().map(|count| count as u16));
        let result = CreateResult::new(0, WITHDRAWN);
        let mut results = result.as_bytes().repeat(events.counts().sum());
        batches::close(&mut results, 0, &counts, size_of::<CreateResult>());
        self.forget(&[id]);
        self.keep_answer(request, part, results.into(), now, out);
    }
}
