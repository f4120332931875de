//! Leaves a read to another gateway that already executes it.
//!
//! A TigerBeetle client sends each request to two gateways, and a slow one to the others too. It
//! accepts the reply from any of them. So a gateway begins a read only when it has the *claim* on
//! the request ([`shard::shard::reads::claims`]), and otherwise ignores its copy.
//!
//! - A claim is renewed while its read makes progress, so a gateway that is cut off loses it.
//! - A claim outlasts its reply for a moment, because copies may still be on their way.
//! - A claim is released when its read is refused, and when the connection for the reply closes,
//!   which may have lost the reply.
//! - An older node grants no claims, and the read begins without one.

use std::collections::hash_map::Entry;

use bytes::Bytes;
use net::checksum::crc;
use net::request::{ReplyHead, RequestHead, Status};
use raft::ids::Time;
use shard::sessions;
use shard::shard::reads::CLAIM;
use shard::shard::reads::claims::{Action, CLAIM_NS, TAKEN};

use crate::service::gateway::coordinator::client_request::ClientRequest;
use crate::service::gateway::coordinator::plan::{Ask, Phase};
use crate::service::gateway::coordinator::{ClientConnectionId, Coordinator, Effect};
use crate::service::gateway::origins::Origin;
use crate::service::gateway::{limits, once};

const _: () = assert!(limits::PROBE_NS <= CLAIM_NS / 4, "a renewal may be late");

/// A claim that this gateway has, or has asked for.
#[derive(Clone, Copy, Debug)]
pub(super) struct Claim {
    /// The id of the client request.
    request: u64,
    /// The origin under which the claim was taken.
    origin: Origin,
    /// The connection that the reply was for, once the request has ended.
    ended_on: Option<ClientConnectionId>,
    /// The head of a request about the claim, without its id.
    head: RequestHead,
    renew_at: Time,
}

impl Coordinator {
    /// Asks for the claim on a request whose session is valid. Returns false if it needs none.
    pub(super) fn claim(&mut self, id: u64, now: Time, out: &mut Vec<Effect>) -> bool {
        let in_flight = &self.in_flight[&id];
        let (request, connection) = (in_flight.request, in_flight.connection);
        let writes = once::once(request.operation).is_some();
        if writes
            || in_flight.may_be_stale
            || self.place.is_none()
            || self.roster.members().len() == 1
        {
            return false;
        }
        let head = RequestHead {
            group: CLAIM,
            operation: request.operation,
            client: request.client,
            number: sessions::number(in_flight.session(), request.number),
            ..RequestHead::default()
        };
        let claim = Claim {
            request: id,
            origin: connection.origin,
            ended_on: None,
            head,
            renew_at: now,
        };
        self.claims.insert(request.client, claim);
        let ask = Ask {
            group: 0,
            operation: request.operation,
            body: Action::Take.body(connection.origin).into(),
        };
        self.enter(id, Phase::Claim, vec![ask], now, out);
        true
    }

    /// Returns true if this request is waiting for its claim.
    pub(super) fn is_claiming(&self, id: u64) -> bool {
        let in_flight = self.in_flight.get(&id);
        in_flight.is_some_and(|in_flight| matches!(in_flight.phase, Phase::Claim))
    }

    /// Handles a core's answer from the group [`CLAIM`]. Nothing waits for the answer to a renewal
    /// or a release.
    pub(super) fn heard_about_claim(
        &mut self,
        head: &ReplyHead,
        body: Bytes,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let Some(id) = self.sub_requests.get(&head.id).map(|one| one.in_flight) else {
            return;
        };
        if matches!(head.status, Status::Ok | Status::UnknownGroup) {
            self.forget(&[head.id]);
            return self.part_done(id, 0, head, body, now, out);
        }
        self.note_leader(&ReplyHead { group: 0, ..*head });
        self.ask_later(head.id, now);
    }

    /// Begins a read, or drops it if the answer says that another gateway has its claim.
    pub(super) fn claim_told(&mut self, id: u64, told: &[u8], now: Time, out: &mut Vec<Effect>) {
        if told != TAKEN {
            return self.split(id, now, out);
        }
        self.counters.ignored.add(1);
        if let Some(in_flight) = self.close(id) {
            self.claims.remove(&in_flight.request.client);
        }
    }

    /// Renews the claims that are due, and forgets those that have lapsed.
    pub(super) fn renew_claims(&mut self, now: Time) {
        let mut claims = std::mem::take(&mut self.claims);
        claims.retain(|&client, claim| {
            let Some(in_flight) = self.in_flight.get(&claim.request) else {
                return now < claim.renew_at.plus(CLAIM_NS);
            };
            if now >= claim.renew_at
                && !self.is_claiming(claim.request)
                && (now.since(in_flight.heard_at) < limits::PATIENCE_NS
                    || self.is_reading_for(client, now))
            {
                claim.renew_at = now.plus(limits::PROBE_NS);
                self.tell_all(claim, Action::Renew);
            }
            true
        });
        self.claims = claims;
    }

    /// Notes the connection on which a request has ended, since it may have moved to another.
    pub(super) fn note_end_of_claim(&mut self, id: u64, ended: &ClientRequest) {
        let claim = self.claims.get_mut(&ended.request.client);
        if let Some(claim) = claim.filter(|claim| claim.request == id) {
            claim.ended_on = Some(ended.connection);
        }
    }

    /// Drops a request without a reply, and releases its claim so that any gateway can take it.
    pub(super) fn refuse_read(&mut self, id: u64) {
        self.counters.ignored.add(1);
        let client = self.close(id).map(|ended| ended.request.client);
        if let Some(Entry::Occupied(claim)) = client.map(|client| self.claims.entry(client))
            && claim.get().request == id
        {
            let claim = claim.remove();
            self.tell_all(&claim, Action::Release);
        }
    }

    /// Releases the claims of the requests that have ended on a closed connection.
    pub(super) fn release_claims(&mut self, connection: ClientConnectionId) {
        let has_ended = |_: &u128, claim: &mut Claim| claim.ended_on == Some(connection);
        let ended: Vec<(u128, Claim)> = self.claims.extract_if(has_ended).collect();
        for (_, claim) in ended {
            self.tell_all(&claim, Action::Release);
        }
    }

    fn tell_all(&mut self, claim: &Claim, action: Action) {
        let body = Bytes::from(action.body(claim.origin));
        let core = self.core_of(0);
        for &place in self.roster.members() {
            self.next += 1;
            self.reads.outbox.push(Effect::Ask {
                place,
                core,
                head: RequestHead {
                    id: self.next,
                    ..claim.head
                },
                crc: crc(&body),
                body: body.clone(),
            });
        }
    }
}

#[cfg(test)]
mod tests;
