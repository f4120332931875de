//! Hands events back to a ledger client, unexecuted, if they would block its session.
//!
//! A session has one request at a time, and a ledger client batches unrelated calls into that request.
//! So nothing in the request may wait for an open chain, for another region or for the object store.
//!
//! - If a group's part of the request has to wait (is *held*), the part is *withdrawn*: it is returned
//!   unexecuted, and the client sends its calls again separately.
//! - A ledger client's own coordinator also withdraws a whole request that has to wait before its first write, because
//!   a lookup or a check of its ids needs the object store.
//! - The coordinator does not start a chain over several groups. The client sends the chains of each call
//!   again in a request without a session. That is safe because transactions are idempotent, and thousands of
//!   such requests can be in flight at once.
//!
//! Another copy of a held part may still be on its way to the group. In that case, the coordinator first sends an empty
//! part under the same request number. The group executes either the copy or the empty part, and its answer shows
//! which.

use bytes::Bytes;
use ledger::status::CreateResult;
use net::request::Status;
use net::tigerbeetle::batches::{self, Batches};
use transaction::mutants::{Mutant, is_planted};
use zerocopy::IntoBytes;

use crate::service::coordinator::client_request::ClientRequest;
use crate::service::coordinator::plan::Phase;
use crate::service::coordinator::routing::Routing;
use crate::service::coordinator::sub_requests::SubRequest;
use crate::service::gateway::once::LEDGER_ONCE;
use crate::service::gateway::origins::Origin;
use crate::service::gateway::route::Chains;

/// The value of the header field `parent` that marks a request in a ledger client's session. TigerBeetle's clients put
/// a checksum in that field.
pub(crate) const OF_LEDGER_CLIENT: u128 = 1;
/// The value of `parent` in a request without a session, whose chains all run as transactions.
pub(crate) const WITHOUT_SESSION: u128 = 2;

/// A ledger client puts this value into the header field `latency` if a lookup should return the matching rows of all
/// groups. Any other non-zero value limits the read to that ledger's group.
pub(crate) const WITH_DUPLICATES: u32 = u32::MAX;

/// The status of an event that was withdrawn and not executed. The ledger has no such status.
pub(crate) const WITHDRAWN: u32 = u32::MAX - 1;
/// The status of an event that the coordinator has not started. The client must send it again in a request
/// without a session.
pub(crate) const NOT_BEGUN: u32 = u32::MAX - 2;

impl ClientRequest {
    pub(super) const fn is_of_ledger_client(&self) -> bool {
        matches!(self.request.parent, OF_LEDGER_CLIENT | WITHOUT_SESSION)
    }

    pub(super) const fn wants_duplicates(&self) -> bool {
        self.is_of_ledger_client() && self.request.latency == WITH_DUPLICATES
    }

    pub(super) fn only_ledger(&self) -> Option<u32> {
        let ledger = self.is_of_ledger_client().then_some(self.request.latency);
        ledger.filter(|ledger| ![0, WITH_DUPLICATES].contains(ledger))
    }

    pub(super) const fn is_without_session(&self) -> bool {
        self.request.parent == WITHOUT_SESSION
    }

    /// Returns the results that tell the client that a group's part was not executed, or `None` if
    /// the current phase has no parts.
    pub(super) fn withdrawn(&self, part: usize) -> Option<Bytes> {
        match &self.phase {
            Phase::Whole => Some(self.hand_back(&self.body)),
            Phase::Spread(spread) => Some(self.hand_back(&spread.parts[part].body)),
            _ => None,
        }
    }

    /// Returns results that hand the whole request back to the client, if the request has written nothing yet and
    /// `status` means that it must wait.
    ///
    /// A gateway never does that, because another gateway may have executed the request.
    pub(super) fn withdrawn_whole(&self, status: Status, routing: &Routing) -> Option<Bytes> {
        let waits =
            matches!(self.phase, Phase::Lookups(_) | Phase::Ids(_)) && status == Status::Busy;
        let is_only_copy = routing.own.is_none() && self.writes == 0;
        (waits && is_only_copy && self.request.parent == OF_LEDGER_CLIENT)
            .then(|| self.hand_back(&self.body))
    }

    fn hand_back(&self, events: &[u8]) -> Bytes {
        let events = Batches::parse(events, self.shape().event_bytes).expect("it was checked");
        let counts = Vec::from_iter(events.counts().map(|count| count as u16));
        let result = CreateResult::new(0, WITHDRAWN);
        let mut results = result.as_bytes().repeat(events.counts().sum());
        batches::close(&mut results, 0, &counts, size_of::<CreateResult>());
        results.into()
    }

    /// Returns how the request's chains over several groups are executed.
    pub(super) fn chains(&self) -> Chains {
        match self.request.parent {
            WITHOUT_SESSION => Chains::AllTransactions,
            _ if is_planted(Mutant::ChainsKeepSession) => Chains::AfterParts,
            OF_LEDGER_CLIENT => Chains::HandedBack,
            _ => Chains::AfterParts,
        }
    }

    /// Returns whether the request's parts may be returned to the client unexecuted.
    ///
    /// That is not allowed if the coordinator runs the request's chains itself, because those chains must be executed
    /// after the parts.
    pub(super) fn may_withdraw(&self) -> bool {
        let has_chains =
            matches!(&self.phase, Phase::Spread(spread) if !spread.crossings.is_empty());
        self.is_of_ledger_client() && !has_chains
    }
}

impl SubRequest {
    /// Returns true if no copy of this part can still be executed.
    pub(super) fn is_refused_everywhere(&self, routing: &Routing) -> bool {
        routing.own.is_none() && self.refusals == self.tries
            || is_planted(Mutant::WithdrawnUnfenced)
    }

    /// Replaces the part by an empty one. Returns false if it was empty already.
    pub(super) fn make_empty(&mut self, event_bytes: usize) -> bool {
        let mut body = Vec::new();
        batches::close(&mut body, 0, &[0], event_bytes);
        if LEDGER_ONCE.iter().any(|once| once.told == self.operation) {
            body.extend_from_slice(&self.body[self.body.len() - size_of::<Origin>()..]);
        }
        let is_new = self.body != body;
        (self.crc, self.body) = (net::checksum::crc(&body), body.into());
        is_new
    }
}
