//! Runs a request's cross-group and cross-region chains as two-phase commits, after the groups have
//! executed their ordinary parts.
//!
//! - [`transaction`] implements the protocol. This module sends its messages as ordinary
//!   sub-requests.
//! - A retried request continues the same transactions at any gateway, because their numbers are
//!   derived from the request.

use bytes::Bytes;
use ledger::status::{CreateAccountStatus, CreateResult, CreateTransferStatus};
use net::tigerbeetle::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS};
use transaction::address;
use transaction::request_chains::{ChainSpan, RequestEvents};
use transaction::sequence::IntentCoordinator;

use crate::service::coordinator::client_request::{ClientRequest, RequestStep};
use crate::service::coordinator::notes::{Note, Notes};
use crate::service::coordinator::plan::{Phase, PlannedRequest};
use crate::service::coordinator::routing::Routing;
use crate::service::gateway::route::{self, Spread};
use crate::service::region::remote::RemoteRegions;
use crate::service::sessions;

/// The state of a request's transactions, with the answers to the rest of the request.
pub(super) struct Crossings {
    spread: Spread,
    answers: Vec<Bytes>,
    pub(super) coordinator: IntentCoordinator,
}

impl std::fmt::Debug for Crossings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.spread.fmt(f)
    }
}

impl Crossings {
    pub(super) const fn pause_ns(&self) -> u64 {
        self.coordinator.pause_ns()
    }
}

impl ClientRequest {
    /// Advances the request's transactions after a round of answers. Returns the next round or the reply, and
    /// adds the notifications for other regions to `news`.
    pub(super) fn cross(
        &mut self,
        answers: Vec<Bytes>,
        routing: &Routing,
        notes: &mut Notes,
        news: &mut Vec<PlannedRequest>,
    ) -> RequestStep {
        let mut crossings = match std::mem::replace(&mut self.phase, Phase::Whole) {
            Phase::Spread(spread) if self.rerouting.suspended.is_some() => {
                self.resume(&spread, routing)
            }
            Phase::Spread(spread) if spread.crossings.is_empty() => {
                self.note_mistake(spread.refusals(), routing, notes);
                return self.created(spread.join(&answers), routing);
            }
            Phase::Spread(spread) => Box::new(Crossings {
                coordinator: coordinator_of(self, &spread, routing),
                spread,
                answers,
            }),
            Phase::Cross(mut crossings) => {
                if crossings.coordinator.answered(&answers).is_err() {
                    return self.created(None, routing);
                }
                self.time = self.time.max(crossings.coordinator.after());
                crossings
            }
            _ => unreachable!("only these cross"),
        };
        let remote = routing.remote.as_ref();
        if let Some(remote) = remote {
            crossings.coordinator.follow_successors(remote.map());
        }
        let round = crossings.coordinator.asks();
        let put = |planned: transaction::Ask| PlannedRequest {
            group: remote.map_or(planned.group, |remote| remote.seen_from_here(planned.group)),
            operation: planned.operation,
            body: planned.body.into(),
        };
        news.extend(crossings.coordinator.take_news().into_iter().map(put));
        if !round.is_empty() {
            return RequestStep::Enter(
                Phase::Cross(crossings),
                round.into_iter().map(put).collect(),
            );
        }
        if crossings.coordinator.is_unrouted() {
            self.rerouting.suspended = Some(crossings);
            return self.read_directory();
        }
        self.join_crossings(&crossings, routing, notes)
    }

    /// Resumes the transactions that were suspended because a ledger has moved, and reroutes their events according to
    /// the request's new plan.
    fn resume(&mut self, replanned: &Spread, routing: &Routing) -> Box<Crossings> {
        let mut crossings = self
            .rerouting
            .suspended
            .take()
            .expect("the caller has seen them");
        let (chains, groups) = (
            &crossings.spread.crossings,
            self.directory(routing).groups(),
        );
        let later = replanned.later_groups.iter();
        let later = later.map(|one| addresses(one, chains, routing)).collect();
        crossings
            .coordinator
            .reroute(later, groups, self.rerouting.is_settled);
        crossings
    }

    fn join_crossings(
        &self,
        crossings: &Crossings,
        routing: &Routing,
        notes: &mut Notes,
    ) -> RequestStep {
        let mut results = crossings.coordinator.event_results();
        if routing.own.is_some() && !self.is_of_ledger_client() {
            in_tigerbeetles_terms(&mut results, self.request.operation);
        }
        let spread = &crossings.spread;
        let mut rest = &results[..];
        let spanning = spread.crossings.iter().filter_map(|chain| {
            let groups = &spread.groups[chain.events.clone()];
            (rest.split_off(..groups.len())).filter(|_| groups.iter().any(|one| *one != groups[0]))
        });
        // Do not log this status as a mistake in a cross-group chain, because a group would refuse
        // the same flags outside of a chain too.
        let flags = CreateTransferStatus::FlagsAreMutuallyExclusive.number();
        let statuses = spanning
            .flatten()
            .map(|one| one.status.get())
            .filter(|status| *status != flags);
        self.note_mistake(spread.refusals().chain(statuses), routing, notes);
        self.created(spread.join_all(&crossings.answers, &results), routing)
    }

    /// Logs the first of these statuses that indicates a programming mistake in the client.
    fn note_mistake(
        &self,
        mut statuses: impl Iterator<Item = u32>,
        routing: &Routing,
        notes: &mut Notes,
    ) {
        if self.request.operation == CREATE_TRANSFERS
            && let Some(note) = statuses.find_map(Note::of_chain)
        {
            notes.add(self.connection, note, routing);
        }
    }
}

/// Replaces Quorate's statuses for a full table, because TigerBeetle's clients abort on a status that they do not know.
///
/// Like the original status, the substitute tells the client that nothing was booked and that the id is still usable.
fn in_tigerbeetles_terms(results: &mut [CreateResult], operation: u8) {
    let status = match operation {
        CREATE_TRANSFERS => CreateTransferStatus::PendingTransferExpired.number(),
        _ => CreateAccountStatus::LinkedEventFailed.number(),
    };
    let own = results.iter_mut().filter(|result| route::is_full(result));
    own.for_each(|result| result.status.set(status));
}

fn leaves_region(groups: &[u64]) -> bool {
    groups.iter().any(|group| address::cluster(*group) != 0)
}

/// Returns the group of each of a request's events. In chains between regions, the group's address also
/// includes its cluster's number.
fn addresses(groups: &[u64], chains: &[ChainSpan], routing: &Routing) -> Vec<u64> {
    let mut groups = groups.to_vec();
    let Some(remote) = &routing.remote else {
        return groups;
    };
    for chain in chains {
        let groups = &mut groups[chain.events.clone()];
        if leaves_region(groups) {
            (groups.iter_mut()).for_each(|group| *group = remote.seen_from_elsewhere(*group));
        }
    }
    groups
}

/// Creates the two-phase commit coordinator for a request's chains.
fn coordinator_of(
    in_flight: &ClientRequest,
    spread: &Spread,
    routing: &Routing,
) -> IntentCoordinator {
    let (layout, remote) = (&routing.layout, routing.remote.as_ref());
    let (session, request) = (in_flight.session(), in_flight.request.number);
    let (cluster, across) = (layout.cluster, remote.map(RemoteRegions::across));
    let mut chains = spread.crossings.clone();
    for chain in &mut chains {
        chain.has_accounts = in_flight.request.operation == CREATE_ACCOUNTS;
        chain.across = across.filter(|_| leaves_region(&spread.groups[chain.events.clone()]));
    }
    let addresses = |groups: &Vec<u64>| addresses(groups, &spread.crossings, routing);
    let events = RequestEvents {
        events: spread.events().to_vec(),
        groups: addresses(&spread.groups),
        later_groups: spread.later_groups.iter().map(addresses).collect(),
        routing: 0,
        origin: (
            cluster,
            in_flight.request.client,
            sessions::number(session, request),
        ),
    };
    let deciders = remote.map(RemoteRegions::deciders).unwrap_or_default();
    let routes = remote.map(RemoteRegions::routes).unwrap_or_default();
    let coordinator =
        IntentCoordinator::of_request(events, chains, in_flight.time, &deciders).by_routes(&routes);
    match in_flight.checks_ids() || routing.unique_ids.covers(spread.events()) {
        true => {
            coordinator.unique_among(in_flight.directory(routing).groups(), routing.own.is_none())
        }
        false => coordinator,
    }
}
