//! The coordinator's cache of client sessions. The sessions themselves are stored in the groups.

use std::sync::Arc;

use machine::ids::Time;
use machine::levels::LEVEL_MIN;
use net::tigerbeetle::Release;
use net::tigerbeetle::message::{Envelope, Reason, Request};
use net::tigerbeetle::operation::REGISTER;
use rustc_hash::FxHashMap;

use crate::service::coordinator::Effect;
use crate::service::coordinator::affinity::Affinities;
use crate::service::coordinator::client_request::ClientRequest;
use crate::service::coordinator::plan::{self, PlannedRequest};
use crate::service::coordinator::presence::Presence;
use crate::service::coordinator::routing::Routing;
use crate::service::coordinator::sub_requests::SubRequests;
use crate::service::gateway::limits;
use crate::service::gateway::origins::Origin;
use crate::service::gateway::registrations::Registrations;
use crate::service::sessions;

/// The number of the session that all auditors share.
const AUDITORS_SESSION: u32 = u32::MAX;

/// The cached state of a client's session.
#[derive(Clone, Copy, Debug)]
pub(super) struct Known {
    session: u32,
    /// The client identity under which the session was registered, according to group 0.
    pub(super) origin: Origin,
    pub(super) release: Release,
    checked_at: Time,
    /// The number of the newest request that this coordinator has seen in the session.
    pub(super) number: u32,
}

/// The sessions of one coordinator's clients.
#[derive(Debug, Default)]
pub(super) struct ClientSessions {
    pub(super) known: FxHashMap<u128, Known>,
    pub(super) affinities: Affinities,
    pub(super) presence: Presence,
    pub(super) registrations: Arc<Registrations>,
    /// The clients whose session ended before any part of their request was executed.
    pub(super) untouched: Vec<u128>,
}

impl ClientSessions {
    /// Returns true if this gateway should ignore the request, because the client has also sent it
    /// to the leader's gateway. See [`super::affinity`].
    pub(super) fn is_the_leaders(
        &mut self,
        envelope: &Envelope,
        request: &Request,
        routing: &Routing,
        now: Time,
    ) -> bool {
        if !routing.is_at_follower() {
            return false;
        }
        // A view number identifies the leader. If the client's view differs from this gateway's, this node may have
        // become the leader, so serve the request. Always serve a registration: registering twice is harmless, and is
        // no evidence of which gateways the client uses.
        if envelope.view != routing.view || request.operation == REGISTER {
            self.affinities
                .was_lost(request.client, request.number, now);
            return false;
        }
        !self
            .affinities
            .comes_alone(request.client, request.number, now)
    }

    /// Returns the request's session from the cache, or `None` if group 0 has to confirm the session first.
    pub(super) fn cached(&mut self, request: &Request, now: Time) -> Option<Known> {
        let known = self.known.get_mut(&request.client).filter(|known| {
            u64::from(known.session) == request.session
                && now.since(known.checked_at) < limits::KNOWN_NS
        })?;
        known.number = request.number;
        Some(*known)
    }

    /// Compares a request's session with the one in group 0's answer. An error is the reason for eviction.
    pub(super) fn confirm(
        &mut self,
        checked: &ClientRequest,
        answer: &[u8],
        routing: &Routing,
        now: Time,
    ) -> Result<Known, Reason> {
        let number_at = |at: usize| {
            let bytes = answer.get(at..at + 4)?.first_chunk::<4>()?;
            Some(u32::from_le_bytes(*bytes))
        };
        // The answer has four 32-bit fields: session, last request, client identity and format level.
        let session = match number_at(0) {
            Some(session) if u64::from(session) == checked.request.session => session,
            Some(session) if u64::from(session) > checked.request.session => {
                return Err(Reason::SessionTooLow);
            }
            _ => return Err(Reason::NoSession),
        };
        // A group at an old format level would misread the requests of a transaction. An auditor is exempt, because it
        // begins no transaction and is not told the level.
        let may_cross = routing.has_several_groups() && session != AUDITORS_SESSION;
        if may_cross && number_at(12).unwrap_or(0) < LEVEL_MIN.into() {
            return Err(Reason::ReleaseTooHigh);
        }
        self.presence.given(session);
        let known = Known {
            session,
            origin: number_at(8).unwrap_or(0),
            release: checked.release,
            checked_at: now,
            number: checked.request.number,
        };
        // Writes rely on the session cache, so an answer that may be stale is not cached.
        if !checked.may_be_stale {
            self.remember(checked.request.client, known);
        }
        Ok(known)
    }

    /// Records the session that group 0 has registered for this request.
    pub(super) fn registered(&mut self, request: &ClientRequest, routing: &Routing, now: Time) {
        let (connection, client) = (request.connection, request.request.client);
        let session = u32::try_from(request.index).unwrap_or(u32::MAX);
        self.presence.given(session);
        self.presence.seen(connection, client, session.into());
        // Cache the session only if no request can reach several groups. A request for several groups
        // needs the client identity from group 0, because another gateway may have registered the session
        // first.
        if !routing.has_several_groups() {
            self.remember(
                client,
                Known::new(session, connection.origin, request.release, now),
            );
        }
    }

    fn remember(&mut self, client: u128, known: Known) {
        if self.known.len() >= limits::KNOWN_MAX {
            self.known.clear();
        }
        self.known.insert(client, known);
    }

    /// Sends the keep-alives that are due, so that the sessions of idle clients are not evicted by
    /// new ones.
    pub(super) fn send_keep_alives(
        &mut self,
        sub_requests: &mut SubRequests,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        if !self.presence.follow(self.registrations.total()) {
            return;
        }
        let leads = sub_requests.routing.leaders.of(0) == sub_requests.routing.own;
        for due in self
            .presence
            .due(|client| leads || self.affinities.is_alone(client))
        {
            let (operation, body) = plan::keep_alive(due.group, due.connection.origin);
            let planned = PlannedRequest {
                group: due.group,
                operation,
                body,
            };
            let sender = (due.client, sessions::number(due.session, 0));
            sub_requests.send_unawaited(planned, sender, false, now, out);
        }
    }
}

impl Known {
    /// Returns a session that has had no request yet.
    pub(super) const fn new(session: u32, origin: Origin, release: Release, now: Time) -> Self {
        Self {
            session,
            origin,
            release,
            checked_at: now,
            number: 0,
        }
    }
}
