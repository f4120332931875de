//! The calls of a node's background services. They are sub-requests without a client, and so share the
//! coordinator's knowledge of leaders and peering ports, and its retries.

use bytes::Bytes;
use machine::ids::Time;
use net::request::{Consistency, ReplyHead, Status};
use transaction::Ask;

use crate::service::coordinator::sub_requests::{CALL, SubRequest, SubRequests};
use crate::service::coordinator::{Coordinator, Effect, plan};
use node::client::is_passing;

/// The reply to a call, or the status of its refusal.
pub(crate) type Outcome = Result<Bytes, Status>;

impl Coordinator {
    /// Makes the ids of all requests begin after `id`.
    pub(crate) const fn numbered_from(mut self, id: u64) -> Self {
        self.sub_requests.last_id = id;
        self
    }

    /// Begins a call, and returns its id. The call is retried until it has an outcome or is cancelled. A local read
    /// goes to the local node.
    pub(crate) fn call(
        &mut self,
        planned: Ask,
        consistency: Consistency,
        now: Time,
        out: &mut Vec<Effect>,
    ) -> u64 {
        let planned = plan::PlannedRequest {
            group: planned.group,
            operation: planned.operation,
            body: planned.body.into(),
        };
        let sub_request = SubRequest {
            in_flight: CALL,
            consistency,
            ..SubRequest::new(planned, now)
        };
        let id = self.sub_requests.next_id();
        self.sub_requests.begin(id, sub_request, 0, now, out);
        id
    }

    pub(crate) fn end_call(&mut self, id: u64) {
        self.sub_requests.remove(id);
    }

    /// Removes and returns the ids and the outcomes of the calls that have ended.
    pub(crate) fn take_outcomes(&mut self) -> Vec<(u64, Outcome)> {
        std::mem::take(&mut self.outcomes)
    }

    /// Forgets the known leaders, so that the next calls learn them from the local node.
    pub(crate) fn forget_leaders(&mut self) {
        self.sub_requests.routing.leaders.forget_all();
    }

    pub(crate) const fn has_pool(&self) -> bool {
        self.sub_requests.routing.roster.has_pool
    }
}

/// Handles the answer to a call. Returns its outcome, or `None` if the call is retried.
pub(super) fn answered(
    head: &ReplyHead,
    body: Bytes,
    sub_requests: &mut SubRequests,
    now: Time,
) -> Option<Outcome> {
    let call = &sub_requests.all[&head.id];
    match head.status {
        Status::NotLeader if head.leader != 0 && call.tries == 1 && !call.is_remote() => {
            sub_requests.retry_now(head.id, now);
        }
        Status::Ok => return sub_requests.remove(head.id).and(Some(Ok(body))),
        // Retry a remote region's refusal, because its other nodes may have a different map of
        // regions.
        status if call.is_remote() || is_passing(status) => sub_requests.retry_later(head.id, now),
        status => return sub_requests.remove(head.id).and(Some(Err(status))),
    }
    None
}
